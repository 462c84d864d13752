"""A month in the life of one shop: WooCommerce and ten plugins, imported into the platform of `init`, everything on.

Each chapter starts from a snapshot of the one before, so a second run continues after the last that has passed.
Customers order, pay and upload throughout, and Jenkins' *Routine* runs. The plugins are in WOOCOMMERCE/plugins.
"""

import csv
import hashlib
import json
import re
import secrets
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from pathlib import Path

import pytest
import yaml

from tests.bench.cpu_limits import deprioritize_builds
from tests.lab import customers
from tests.lab.archiving_shop import format_moment, pass_a_second
from tests.lab.crowd import crowding, list_backends
from tests.lab.customers import PAYU, POS, Customers, open_ledger
from tests.lab.old_woocommerce import NewShop, run_old_woocommerce
from tests.lab.old_woocommerce import run_php as run_old_php
from tests.lab.real_lab import connect
from tests.lab.replica import lose_everything, replicating
from tests.lab.shop import KEPT, POOL, RECORD, SCHEDULED, Run, later
from tests.lab.stages import Stage, add_stage
from tests.lab.store_shop import new_authority
from tests.lab.terminal import Terminal
from tests.lab.wordpress_shop import edit, releases, run_php
from tests.support.tampering import CHANGES
from tests.support.waiting import eventually
from tests.support.woocommerce import WOOCOMMERCE, describe_releases
from thems_jobs import resources
from thems_jobs.core.shop.extras import KEYS
from thems_jobs.jobs.store_replicate import PAUSE_S
from thems_jobs.lab import telegram
from thems_jobs.lab.apt_repository import UPDATE_PACKAGE, AptRepository, publish_update
from thems_jobs.lab.first_day import change_platform
from thems_jobs.lab.schedule import STARTED_BY

PLUGINS = sorted(Path(WOOCOMMERCE, "plugins").glob("*/"))
pytestmark = [
    pytest.mark.lab, pytest.mark.nightly, pytest.mark.woocommerce, pytest.mark.timeout(10800),
    pytest.mark.skipif(len(PLUGINS) < 10, reason="NOT RUN: needs ten unpacked plugins in WOOCOMMERCE/plugins"),
]  # fmt: skip

RUN_S, ALERT_S = 9000, 600
REPEAT = """trap 'kill $!; wait; exit' TERM; while :; do "$@" & wait $!; done"""
# Not at once: on a staging VM, the platform's own fake must win.
USE_FAKE_PAYU = f"""<?php
add_action('plugins_loaded', fn() => defined('THEMS_PAYU_URL') || define('THEMS_PAYU_URL', 'http://{PAYU}'));
defined('WP_ACCESSIBLE_HOSTS') || define('WP_ACCESSIBLE_HOSTS', '{PAYU.partition(":")[0]}');"""
ACTIVATE = "echo activate_plugin('{0}/' . array_key_first(get_plugins('/{0}')))?->get_error_message();"
KEYS_OF_PAYU = {"mode": "live", "currency": POS.currency, "id": POS.id}
KEYS_OF_PAYU |= {"second_key": POS.second_key, "client_secret": POS.client_secret}
PAYU_SETTINGS = json.dumps({"enabled": "yes", "mode": "live", "points_of_sale": [KEYS_OF_PAYU]})
BREAKS_THE_CART = "add_action('woocommerce_add_to_cart', fn() => a_function_of_the_next_version());"
# The synthetic check notices only the second line: a new shop has no products either.
BAD_MIGRATION = """array_map(fn($product) => $product->delete(true), wc_get_products(['limit' => -1]));
global $wpdb; $wpdb->query("DROP TABLE {$wpdb->prefix}woocommerce_sessions");"""
OLD_KEY = "HTTP 403|woocommerce_rest_cart_empty"  # a cart of the old salts is refused once


@dataclass
class Month:
    """One chapter's view of the shop."""

    shop: NewShop
    customers: Customers

    def run(self, *arguments: str, codes: tuple[int, ...] = (0,), platform: Path | None = None) -> Run:
        """Run a job, print its output, and assert that it has one of these exit codes."""
        print(run := self.shop.start(*arguments, platform=platform).wait(RUN_S))
        assert run.code in codes, f"{arguments[0]} exited with {run.code}"
        return run

    def run_scheduled(self, job: str, codes: tuple[int, ...] = (0,)) -> Run:
        return self.run(*SCHEDULED[job], "--started-by", STARTED_BY, codes=codes)

    @contextmanager
    def open(self, fails: str | None = None, rings: str | None = None) -> Iterator[None]:
        """Trade and run Routine during the block. Only requests and alerts with these regexes may fail and ring."""
        began, self.customers.failures = time.time(), []
        self.run("store-replicate")  # the time between two chapters is no lag
        routine = self.shop.start("routine", "--yes", "--started-by", STARTED_BY, before=("sh", "-c", REPEAT, "sh"))
        try:
            with self.customers.trading():
                self.await_trade()
                yield
        finally:
            routine.send(signal.SIGTERM)
            print(routine.wait(), *self.customers.failures, sep="\n")
            print(*map(telegram.format_message, telegram.read_messages(self.shop.layout)))
        assert [one for one in self.customers.failures if not (fails and re.search(fails, one))] == []
        self.shop.expect_no_ringing_alert(began, but=rings)

    def await_trade(self) -> None:
        """Wait for two more payments and an upload."""
        ledger = self.customers.ledger
        payments, uploads = len(ledger.payments), len(ledger.uploads)
        eventually(lambda: len(ledger.payments) > payments + 1 and len(ledger.uploads) > uploads, "no trade", ALERT_S)

    def await_ring(self, pattern: str, since: float) -> None:
        """Wait for an alert that rings after a Unix time."""

        def has_rung() -> bool:
            messages = telegram.read_messages(self.shop.layout)
            return any(one.rings and one.at > since and re.search(pattern, one.text) for one in messages)

        eventually(has_rung, f"no alert with {pattern} has rung", ALERT_S)


def import_the_shop(month: Month) -> None:
    shop, layout = month.shop, month.shop.layout
    change_platform(layout, {"firewall.php_destinations": [PAYU]})  # the real PayU has a public IP address
    month.run("provision", "--yes")
    with (
        tempfile.TemporaryDirectory(dir="/tmp") as home,  # short: WordPress stores it in a column of 100 characters
        run_old_woocommerce(Path(home), layout.netns, "mariadb", has_hpos=True) as old,
    ):
        for plugin in (*PLUGINS, resources.find_resource("wordpress", "plugins", "thems-payu")):
            shutil.copytree(plugin, old.root / "wp-content" / "plugins" / plugin.name)
            assert run_old_php(old, ACTIVATE.format(plugin.name)) == ""
        old.write({"wp-content/mu-plugins/fake-payu.php": USE_FAKE_PAYU})
        run_old_php(old, f"update_option('woocommerce_thems_payu_settings', json_decode('{PAYU_SETTINGS}', true));")
        shutil.rmtree(layout.site)
        month.run("import", "convert", old.address, "--output", str(layout.site))
        began = time.time()
        month.run("import", "copy", old.address, "--accept-visual-changes", "--yes")
        assert "closed until the import's cut-over" in month.run("status", codes=(5,)).said
        month.run("zabbix-sync")
        month.run("import", "cut-over", "--yes")
    assert int(run_php(shop, "echo count(get_option('active_plugins'));")) == len(PLUGINS) + 3
    month.run("tamper")
    shop.expect_no_ringing_alert(began)


def update_hourly(month: Month) -> None:
    with month.open():
        before = releases(month.shop)
        edit(month.shop, "1.1.0", BREAKS_THE_CART)
        assert "a_function_of_the_next_version" in month.run_scheduled("hourly-update", codes=(5, 6)).said
        assert releases(month.shop) == before
        edit(month.shop, "1.1.1")
        month.run_scheduled("hourly-update")
        assert releases(month.shop).isdisjoint(before)
        assert not month.run_scheduled("hourly-update").steps


def upgrade_at_night(month: Month) -> None:
    shop = month.shop

    def read_versions() -> set[str]:
        serving = [vm for vm in shop.vms() if "phase-serving" in vm.tags]
        return {shop.ssh(vm, f"dpkg-query --show {UPDATE_PACKAGE}") for vm in serving}

    before = read_versions()
    publish_update(AptRepository(shop.layout.apt_repository))
    with deprioritize_builds(shop), month.open():
        month.run_scheduled("os-upgrade")
    assert read_versions().isdisjoint(before)


def hold_an_event(month: Month) -> None:
    with month.open():
        month.run("scale", "--tier", "web=4", "--tier", "db=5", "--event", "show", "--until", later(3), "--yes")
        assert (len(list_backends(month.shop)), len(month.shop.members())) == (4, 5)
        month.await_trade()
        month.run("scale", "--end", "show", "--yes")


def meet_a_rush(month: Month) -> None:
    """The host has no spare cores for the new web server, so the shop stays overloaded until the crowd leaves."""
    shop, platform = month.shop, month.shop.platform_with({"autoscaling": {"maximum": 3, "cooldown_s": 60}})
    with month.open(fails="HTTP (429|503)", rings="shop-overloaded|does not load within"):  # a real outage, unplanned
        autoscaler = shop.start("autoscale", "--loop-minutes", "30", "--yes", platform=platform)
        with crowding(shop, "/?s=hat") as crowd:
            crowd.grow_to(30, click_s=1)
            eventually(lambda: len(list_backends(shop)) == 3, "no web server is added", ALERT_S)
        eventually(lambda: "Scaled in" in autoscaler.said, "the web server stays", ALERT_S)
        autoscaler.send(signal.SIGTERM)
        print(autoscaler.wait())
    platform.unlink()


def lose_a_node(month: Month) -> None:
    shop, terminal = month.shop, Terminal(month.shop.layout)
    node = min({vm.node for vm in shop.tier("web")} - {shop.tier("monitor")[0].node})
    shop.fault(do="latencies", fence_s=3)  # a real cluster takes two minutes
    with month.open(fails=".", rings="."):
        terminal.run(f"thems-jobs lab fault node-down {node}")
        month.await_ring("shop-web-", time.time())
        month.await_trade()
        terminal.run(f"thems-jobs lab fault node-down {node} --off")
        month.run("node-check", node, "--wait")


def rotate_all_secrets(month: Month) -> None:
    """As in docs/how-to/rotate-secrets.md. The shop's key changes in the incident."""
    shop, layout = month.shop, month.shop.layout
    with month.open():
        old_key = Path(shutil.copy(layout.ssh_key, layout.secrets / "ssh_key.old"))
        change_platform(layout, {"ssh.old_key_file": str(old_key.relative_to(layout.directory))})
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", shop.folder / "key"], check=True)
        shutil.move(shop.folder / "key", layout.ssh_key)
        for path in (*layout.database_passwords, layout.store_key, layout.zabbix_key):
            path.write_text(f"{secrets.token_urlsafe(24)}\n")
        for name in ("database", "store", "logs"):
            new_authority(shop, name)
        backup_key = layout.secrets / "backup-key"
        backup_key.write_text(subprocess.check_output(["age-keygen"], text=True) + backup_key.read_text())
        month.run("provision", "--yes")
        month.await_trade()
    month.run("alert", "--test")


def contain_an_incident(month: Month) -> None:
    shop, manifest = month.shop, month.shop.layout.site / "site.yaml"
    month.run_scheduled("backup")
    salt, said = run_php(shop, "echo md5(wp_salt());"), month.run("restore", "--list").said
    backup = max(re.findall(r"shop-db-\d+-\d+T\d+Z", said), key=lambda name: name[-16:])
    with month.open(fails=OLD_KEY, rings="The shop may be hacked"):
        run_php(shop, CHANGES["new privileged user mallory"])
        month.await_ring("mallory", time.time())
        run = shop.start("incident", "--evidence", str(shop.folder / "evidence"), "--yes")
        run.until_step("end-sessions", within_s=ALERT_S)
        run_php(shop, "update_option('default_role', 'editor');")
        print(run.wait(RUN_S))
        advice = " ".join(run.said.partition("Still to do")[2].split())
        assert (run.code, "still knows WordPress' salts" in advice, "role for new users" in advice) == (5, True, True)
        site = yaml.safe_load(manifest.read_text())
        site["constants"] = {name: value for name, value in site["constants"].items() if name not in KEYS}
        manifest.write_text(yaml.safe_dump(site, sort_keys=False))
        month.run("wordpress-update", "--yes")
        run_php(shop, "require ABSPATH . 'wp-admin/includes/user.php'; wp_delete_user(username_exists('mallory'));")
        run_php(shop, "update_option('default_role', 'subscriber');")
        month.run("tamper")
        for command in (("wordpress-rollback",), ("restore", backup)):
            assert "previous secrets in AUTH_KEY" in month.run(*command, "--dry-run", codes=(0, 5)).said
    assert run_php(shop, "echo md5(wp_salt());") != salt


def restore_a_moment(month: Month) -> None:
    with month.open(fails=".", rings="Customers (cannot|wait)"):
        moment = pass_a_second()
        month.await_trade()
        run_php(month.shop, BAD_MIGRATION)
        month.await_ring("Customers (probably )?cannot", time.time())
        month.run("maintenance", "on")
        run = month.run("restore", "--to", format_moment(moment), "--yes", codes=(0, 5))
        restored_at = time.time()
        month.run("maintenance", "off")
        month.await_trade()
    late = [one.text for one in telegram.read_messages(month.shop.layout) if one.rings and one.at > restored_at - 10]
    assert "the database on" not in str(late), "the restore has stopped it, and has started it again"
    assert run.report_dir
    with (run.report_dir / "lost-orders.csv").open() as file:
        reported = {row["order"] for row in csv.DictReader(file) if row["effect"] == "lost"}
    assert set() < {*month.customers.write_off(moment)} <= reported


def lose_the_site(month: Month) -> None:
    """Jenkins and the monitor go with it, so nothing can ring. The DR site is the same cluster, emptied."""
    with month.open(fails=".", rings="."):
        month.await_trade()
        lost_at = time.time()
        lose_everything(month.shop)
    said = " ".join(month.run("failover", "--yes", codes=(0, 5)).said.split())
    assert "The shop is open at this site" in said
    reported = re.findall(r"orders after (\S+) are lost. Uploads after (\S+) can be missing", said)[0]
    point, uploads_point = (datetime.fromisoformat(one).timestamp() for one in reported)
    print(f"Lost: the last {lost_at - point:.0f} s, with {month.customers.write_off(point, uploads_point)}")
    assert lost_at - point < 2 * PAUSE_S, "the RPO is one pause of the replication, and one pass"
    assert lost_at - uploads_point < 3 * PAUSE_S, "a pass records the start of the one before it"


def pass_a_day(month: Month) -> None:
    before = releases(month.shop)
    with month.open():
        edit(month.shop, "1.2.0")
        for job in ("backup", "certificate", "daily-report", "restore-test", "hourly-update"):
            month.run_scheduled(job)
    assert releases(month.shop).isdisjoint(before)


CHAPTERS: dict[str, Callable[[Month], None]] = {
    "import": import_the_shop, "updates": update_hourly,
    "night-1": upgrade_at_night, "night-2": upgrade_at_night, "night-3": upgrade_at_night,
    "event": hold_an_event, "rush": meet_a_rush, "lost-node": lose_a_node, "rotation": rotate_all_secrets,
    "incident": contain_an_incident, "restore": restore_a_moment, "lost-site": lose_the_site,
    "recovered-day": pass_a_day, "recovered-night": upgrade_at_night,
}  # fmt: skip


def list_serving(shop: NewShop) -> list[str]:
    """Return the tier of each VM that is neither a template nor retained for a rollback."""
    machines = [vm for vm in shop.vms() if not vm.template and vm.vmid != RECORD and KEPT not in vm.tags]
    assert all(vm.pool == POOL and vm.status == "running" and "phase-serving" in vm.tags for vm in machines), machines
    assert len({vm.address for vm in machines}) == len(machines), "two VMs have one IP address"
    return sorted(vm.name.split("-")[1] for vm in machines)


def expect_nothing_lost_or_leaked(month: Month, tiers: list[str], temporary: Path) -> None:
    shop = month.shop
    assert month.customers.find_missing() == set()
    eventually(lambda: not month.customers.find_unbooked(), "a payment is neither booked nor flagged", ALERT_S)
    assert list_serving(shop) == tiers
    assert not {key for key, value in shop.record().items() if value} & {"lease", "asks", "claims", "intents"}
    volumes = shop.client.call("GET", "/nodes/pve1/storage/shared/content")
    assert {int(one["vmid"]) for one in volumes if one.get("vmid")} <= {vm.vmid for vm in shop.vms()}
    assert "as declared" in month.run("provision", "--dry-run").said
    # Only now: Routine was stopped, and a stopped run leaves its temporary directory to the next.
    assert [*temporary.iterdir(), *shop.layout.backups.rglob("*.partial")] == []


def live(chapter: Callable[[Month], None], terminal: Terminal) -> None:
    """Run a chapter in a restored lab. The ledger and the replica are in its directory, and so in its snapshot."""
    layout, began = terminal.layout, time.time()
    shop, kept = NewShop(layout, connect(layout), layout.directory.parent), layout.directory / "month"
    (kept / "replica").mkdir(parents=True, exist_ok=True)
    with ExitStack() as stack:
        stack.callback(shop.end_runs)
        stack.enter_context(replicating(shop, kept / "replica"))
        month, tiers = Month(shop, stack.enter_context(open_ledger(shop, kept / "ledger.json"))), list_serving(shop)
        temporary = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        stack.enter_context(pytest.MonkeyPatch.context()).setenv("TMPDIR", str(temporary))
        try:
            chapter(month)
            expect_nothing_lost_or_leaked(month, tiers, temporary)
        except Exception:
            print(shop.describe_state(began))
            raise
        ledger = month.customers.ledger
        print(f"So far: {len(ledger.orders)} orders, {len(ledger.payments)} payments, {len(ledger.uploads)} uploads.")


@pytest.fixture(scope="module")
def stages() -> list[str]:
    """The stages that this run has reached. The last is "" after a failure."""
    return ["everything"]


@pytest.mark.parametrize("chapter", CHAPTERS)
def test_a_chapter_loses_and_leaks_nothing(stages: list[str], chapter: str) -> None:
    """Its stage depends on all before it, so a run that leaves chapters out never stands for the whole month."""
    start = stages[-1]
    assert start, "an earlier chapter has failed"
    story = [start, describe_releases(), str(PLUGINS), Path(__file__).read_text(), Path(customers.__file__).read_text()]
    name = f"{chapter}-{hashlib.sha256(str(story).encode()).hexdigest()[:6]}"
    stages.append("")
    add_stage(name, Stage(start, (partial(live, CHAPTERS[chapter]),)))
    stages[-1] = name
