"""A real WordPress on the local host: one database and two web servers.

Without a released WooCommerce, the tests use the lab's small shop plugin on Debian's WordPress.
"""

import json
import os
import re
import secrets
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import requests

from tests.payu.databases import Writer, member
from tests.payu.fake_payu import PayU
from tests.payu.programs import running
from tests.support.ports import free_port
from tests.support.waiting import eventually
from tests.support.woocommerce import WOOCOMMERCE

REPOSITORY = Path(__file__).parents[2]
RESOURCES = REPOSITORY / "resources" / "wordpress"
CACHE = REPOSITORY / ".cache" / "wordpress"
CONFIG = """<?php
define('DB_HOST', 'localhost:{socket}'); define('DB_NAME', 'shop');
define('DB_USER', 'root'); define('DB_PASSWORD', ''); define('DB_CHARSET', 'utf8mb4');
define('DB_COLLATE', ''); $table_prefix = 'wp_';
define('WP_HOME', '{url}'); define('WP_SITEURL', '{url}'); define('THEMS_PAYU_URL', '{payu}');
define('DISABLE_WP_CRON', true); define('AUTOMATIC_UPDATER_DISABLED', true);
define('WP_HTTP_BLOCK_EXTERNAL', true); define('WP_ACCESSIBLE_HOSTS', '127.0.0.1');
define('WP_DEBUG', true); define('WP_DEBUG_DISPLAY', false); define('WP_DEBUG_LOG', '{log}');
foreach (['AUTH', 'SECURE_AUTH', 'LOGGED_IN', 'NONCE'] as $use) {{
    define("{{$use}}_KEY", $use); define("{{$use}}_SALT", $use);
}}
defined('ABSPATH') || define('ABSPATH', __DIR__ . '/');
require_once ABSPATH . 'wp-settings.php';
"""
INSTALL = """define('WP_INSTALLING', true); require 'wp-load.php'; require 'wp-admin/includes/upgrade.php';
wp_install('Shop', 'admin', 'admin@example.com', true, '', 'admin');
update_option('permalink_structure', '/%postname%/');"""
ACTIVATE = """require 'wp-load.php'; require 'wp-admin/includes/admin.php'; wp_set_current_user(1);
foreach ($given as $plugin) {
    $error = activate_plugin($plugin);
    if (is_wp_error($error)) { throw new Exception($error->get_error_message()); }
}"""
ALL = 'global $wpdb; return $wpdb->get_results("SELECT * FROM {$wpdb->prefix}thems_payu_payments ORDER BY id");'
# Time passes for the newest order only, so that a test does not pay for the orders of all earlier ones.
RECONCILE = """Thems\\PayU\\Restore::carry_over();
global $wpdb; $newest = (int) $wpdb->get_var('SELECT MAX(order_id) FROM wp_thems_payu_payments');
$never = Thems\\PayU\\Payments::NEVER;
$wpdb->query("UPDATE wp_thems_payu_payments SET ask_at = IF(order_id = $newest AND ask_at < $never, 0, $never)");
do_action('thems_payu_reconcile');"""
CONFIGURE = """$name = 'woocommerce_thems_payu_settings'; update_option($name, $given + get_option($name, []));
Thems\\PayU\\Methods::refresh(0);"""
# Runs a test's code in a web server, where OPcache makes it several times faster than on the command line.
RUNNER = """<?php $asked = json_decode(file_get_contents('php://input'), true); require 'wp-load.php';
echo "\\n=>" . json_encode((static fn($given) => eval($asked['code']))($asked['given']));"""

SETTINGS = """flush_rewrite_rules();
if (function_exists('WC') && $given['hpos']) {  // new shops enable HPOS on the first wp-admin request
    update_option('woocommerce_custom_orders_table_enabled', 'yes');
}
if (function_exists('WC') && !get_page_by_path('classic')) {
    wp_insert_post(['post_type' => 'page', 'post_status' => 'publish', 'post_name' => 'classic',
        'post_title' => 'Classic', 'post_content' => '[woocommerce_checkout]']);
}"""


def wordpress() -> Path:
    """Return the directory of an unmodified WordPress."""
    if WOOCOMMERCE:
        return Path(WOOCOMMERCE, "wordpress")
    subprocess.run(["sh", RESOURCES / "from-debian.sh", CACHE], check=True)
    return CACHE


@dataclass
class Shop:
    """A shop with the PayU plugin. `machines` are the URLs of its web servers."""

    home: Path
    machines: tuple[str, ...]
    writer: Writer
    runner: str = field(default_factory=lambda: f"{secrets.token_hex(16)}.php")  # RUNNER's file: not to be guessed

    @property
    def url(self) -> str:
        """The shop's public URL, which is that of the first web server."""
        return self.machines[0]

    @property
    def mails(self) -> str:
        """All emails that the shop has sent."""
        path = self.home / "mails"
        return path.read_text() if path.exists() else ""

    @property
    def logs(self) -> str:
        """All log output of PHP and the shop."""
        files = [self.home / "php.log", self.home / "web.log", *self.home.glob("site/wp-content/uploads/wc-logs/*.log")]
        return "".join(path.read_text(errors="replace") for path in files if path.exists())

    def php(self, code: str, given: Any = None) -> Any:
        """Run PHP code in the shop's directory with `given` as `$given`, and return its result."""
        text = f"""<?php $_SERVER += ['HTTP_HOST' => '{self.url[7:]}', 'REQUEST_URI' => '/',
            'REQUEST_METHOD' => 'GET', 'REMOTE_ADDR' => '127.0.0.1'];
        $given = json_decode(<<<'JSON'\n{json.dumps(given)}\nJSON, true);
        $found = (static function () use ($given) {{ {code} }})(); echo "\\n=>" . json_encode($found);"""
        compiled = self.home / "compiled"  # OPcache's file cache cuts the run time to a third
        compiled.mkdir(exist_ok=True)
        kept = {"opcache.enable_cli": "1", "opcache.file_cache_only": "1", "opcache.file_cache": str(compiled)}
        command = self._php(display_errors="stderr", **kept)
        done = subprocess.run(command, input=text.encode(), cwd=self.home / "site", capture_output=True)
        parts = done.stdout.decode().rpartition("\n=>")
        if done.returncode or not parts[1]:
            shown = done.stdout.decode()[-500:], done.stderr.decode(), self.logs[-2000:]
            raise AssertionError(f"PHP ended with {done.returncode}:\n" + "\n".join(shown))
        return json.loads(parts[2])

    def ask(self, code: str, given: Any = None) -> Any:
        """Run PHP with WordPress loaded."""
        return self.php(f"require 'wp-load.php'; {code}", given)

    def ask_quickly(self, code: str, given: Any = None) -> Any:
        """Like `ask`, but in a web server."""
        text = requests.post(f"{self.url}/{self.runner}", json={"code": code, "given": given}, timeout=120).text
        if "\n=>" not in text:
            raise AssertionError(f"PHP failed:\n{text[-500:]}\n{self.logs[-2000:]}")
        return json.loads(text.rpartition("\n=>")[2])

    def configure(self, **settings: Any) -> None:
        """Change settings of the main gateway, and fetch the payment methods."""
        self.ask(CONFIGURE, settings)

    def administrator(self) -> requests.Session:
        """Log the administrator in."""
        session = requests.Session()
        session.get(f"{self.url}/wp-login.php", timeout=120)
        session.post(f"{self.url}/wp-login.php", {"log": "admin", "pwd": "admin", "testcookie": "1"}, timeout=120)
        return session

    def reconcile(self) -> None:
        """Run the five-minute reconciliation at a time when the newest order's payments are due, if they ever are."""
        self.ask_quickly(RECONCILE)

    def payments(self) -> list[dict[str, str]]:
        """Return the rows of the plugin's payments table."""
        return list(self.ask(ALL))

    def _php(self, **settings: str) -> list[str]:
        settings = {"sendmail_path": f"sh {self.home / 'mail.sh'}", "memory_limit": "256M", **settings}
        return ["php", *(word for name, value in settings.items() for word in ("-d", f"{name}={value}"))]

    @contextmanager
    def without_database(self) -> Iterator[None]:
        """Make the database unreachable, as during a writer switchover."""
        path = self.writer.path
        away = path.rename(path.with_suffix(".away"))
        try:
            yield
        finally:
            away.rename(path)

    @contextmanager
    def serving(self) -> Iterator[None]:
        """Run the web servers."""
        (self.home / "mail.sh").write_text(f"cat >> {self.home}/mails")
        environment = {**os.environ, "PHP_CLI_SERVER_WORKERS": "6"}
        one, other = ([*self._php(), "-S", url[7:], "-t", str(self.home / "site")] for url in self.machines)
        errors = (self.home / "web.log").open("ab")
        with running(one, env=environment, stderr=errors), running(other, env=environment, stderr=errors):
            for url in self.machines:
                eventually(lambda url=url: _answers(url), f"{url} does not respond", 60)
            yield


def _answers(url: str) -> bool:
    try:
        return requests.get(f"{url}/index.php?rest_route=/", timeout=60).ok
    except requests.ConnectionError:
        return False


def describe_keys(payu: PayU) -> list[dict[str, str]]:
    """Return the shop's settings for the fake's points of sale. IDs that start with 9 are in the sandbox."""
    names = ("currency", "id", "second_key", "client_secret")
    return [
        {"mode": "sandbox" if pos.id.startswith("9") else "live", **{name: getattr(pos, name) for name in names}}
        for pos in payu.points_of_sale.values()
    ]


def take_payments(shop: Shop, payu: PayU) -> None:
    """Give the shop a live point of sale for each of three currencies, and one in the sandbox."""
    payu.open("300746", "EUR")
    payu.open("300747", "HUF", algorithm="SHA-256")
    payu.open("300749", "PLN", collects=False, algorithm="SHA-512")
    payu.open("900746", "EUR")
    shop.ask(SETTINGS, {"hpos": os.environ.get("HPOS") != "no"})
    shop.configure(enabled="yes", mode="live", title="PayU", description="By card", points_of_sale=describe_keys(payu))


@contextmanager
def shop(home: Path, payu: PayU) -> Iterator[Shop]:
    """Run a shop that takes payments through this fake PayU."""
    site = home / "site"
    shutil.copytree(wordpress(), site, copy_function=_link_or_copy)
    plugins = site / "wp-content" / "plugins"
    plugins.mkdir(parents=True, exist_ok=True)
    for name in ("thems-shop", "thems-payu"):
        (plugins / name).symlink_to(RESOURCES / "plugins" / name)
    active = ["thems-shop/thems-shop.php", "thems-payu/thems-payu.php"]
    if WOOCOMMERCE:
        (plugins / "woocommerce").symlink_to(Path(WOOCOMMERCE, "woocommerce").resolve())
        active.insert(0, "woocommerce/woocommerce.php")
    with member() as first:
        machines = tuple(f"http://127.0.0.1:{free_port()}" for _ in range(2))
        made = Shop(home, machines, Writer(home / "db.sock", first))
        config = CONFIG.format(socket=made.writer.path, url=made.url, payu=payu.url, log=home / "php.log")
        (site / "wp-config.php").write_text(config)
        (site / made.runner).write_text(RUNNER)
        made.php(INSTALL)
        for plugin in active:  # one process each, as with manual activation
            made.php(ACTIVATE, [plugin])
        with made.serving():
            take_payments(made, payu)
            yield made


def _link_or_copy(source: str, target: str) -> None:
    try:
        os.link(source, target)
    except OSError:  # hard links cannot cross mounts, even on the same disk
        shutil.copy2(source, target)


def found(pattern: str, text: str) -> str:
    """Return the first group that the pattern matches. Raise AssertionError if there is no match."""
    match = re.search(pattern, text)
    if match is None:
        raise AssertionError(f"no match for {pattern} in:\n{text[:3000]}")
    return match[1]
