"""Plugins' and themes' hooks run as in wp-admin when one release follows another. Real WordPress, PHP and MariaDB."""

import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.loopback_shop import RUNNER, LoopbackShop, run_database

pytestmark = pytest.mark.timeout(300)

# Notes an event, and what is unlike wp-admin about it.
NOTE = """<?php function note(string $what): void {
    $odd = is_admin() && current_user_can('activate_plugins') ? '' : ' outside wp-admin';
    file_put_contents(getenv('NOTES'), "$what$odd\n", FILE_APPEND);
}"""
HATS = """
$hats = 'global';
register_activation_hook(__FILE__, function () {
    check_admin_referer('activate-plugin_' . $_REQUEST['plugin']);
    echo 'Welcome';
    add_filter('got_rewrite', fn() => note('writes .htaccess'));
    flush_rewrite_rules();
    note('hats on');
});
register_deactivation_hook(__FILE__, function () { wp_clear_scheduled_hook('brush'); note('hats off'); });
add_action('init', fn() => wp_next_scheduled('brush') || wp_schedule_event(time() + 3600, 'daily', 'brush'));
add_action('init', fn() => wp_doing_cron() && note("cron {$GLOBALS['hats']}"));
add_action('activated_plugin', function () { wp_safe_redirect(admin_url()); exit; });
add_action('activated_plugin', fn($plugin) => note("activated $plugin"), 20);
add_action('upgrader_process_complete', fn($by, $what) => note(get_class($by) . " {$what['plugins'][0]}"), 10, 2);
add_action('admin_init', function () { wp_safe_redirect(admin_url('?page=wizard')); exit; }, 5);
add_action('admin_init', fn() => update_option('hats', 'VERSION') && note("tables VERSION {$GLOBALS['hats']}"));
"""
THEME = """<?php
add_action('switch_theme', fn($new) => note("NAME left for $new"));
add_action('after_switch_theme', function () { note('NAME entered'); wp_redirect(admin_url()); exit; });
"""


class Releases:
    """Releases side by side, as on a web server."""

    def __init__(self, shop: LoopbackShop) -> None:
        self.shop, self.count, self.notes = shop, 0, shop.home / "notes"
        self.current = shop.home / "current"

    def make(self, theme: str = "red", version: str = "1", **plugins: str) -> Path:
        """Return a new release with these plugins, given as {slug: code}."""
        self.count += 1
        folder = self.shop.home / "releases" / str(self.count)
        folder.parent.mkdir(exist_ok=True)
        subprocess.run(["cp", "-al", self.shop.release, folder], check=True)
        (folder / ".release.json").unlink()
        listed = {"plugins": [f"{slug}/main.php" for slug in plugins], "stylesheet": theme, "template": theme}
        files = {
            "../.release.json": json.dumps(listed), "mu-plugins/note.php": NOTE, f"themes/{theme}/index.php": "",
            f"themes/{theme}/style.css": f"/* Theme Name: {theme} */",
            f"themes/{theme}/functions.php": THEME.replace("NAME", theme),
        }  # fmt: skip
        for slug, code in plugins.items():
            header = f"<?php\n/*\nPlugin Name: {slug}\nVersion: {version}\n*/"
            files[f"plugins/{slug}/main.php"] = header + code.replace("VERSION", version)
        for name, text in files.items():
            (path := folder / "wp-content" / name).parent.mkdir(exist_ok=True)
            path.write_text(text)
        return folder

    def run(self, folder: Path, *command: str) -> tuple[dict[str, Any], list[str]]:
        """Deploy a release, or run another command. Return the result, and what the hooks have noted."""
        self.notes.write_text("")
        environment = {**os.environ, "THEMS_SITE": str(self.shop.home / "settings.json"), "NOTES": str(self.notes)}
        done = subprocess.run(
            ["php", RUNNER, folder, *(command or ["plugins"])], env=environment, capture_output=True, check=False
        )
        result = json.loads(done.stdout)
        if "error" not in result and command != ("events",):
            self.current.unlink(missing_ok=True)
            self.current.symlink_to(folder)
        return result, self.notes.read_text().splitlines()

    def is_scheduled(self, hook: str) -> bool:
        return bool(self.shop.php(f"echo wp_next_scheduled('{hook}');"))


@pytest.fixture(scope="module")
def releases(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Releases]:
    shop = LoopbackShop(tmp_path_factory.mktemp("lifecycle"))
    with run_database(shop.home / "database", shop.database_port):
        shop.configure()
        shop.make_release()
        assert "error" not in (result := shop.run("schema")), result
        made = Releases(shop)
        assert made.run(made.make())[1] == ["red entered"]
        yield made


def test_each_hook_runs_once_although_plugins_print_redirect_and_exit(releases: Releases) -> None:
    first, second = releases.make(js_composer=HATS), releases.make(version="2", js_composer=HATS)
    result, notes = releases.run(first)
    assert (result["new"], result["warnings"]) == (["js_composer/main.php"], [])
    assert notes == ["hats on", "activated js_composer/main.php", "tables 1 global"]
    assert releases.run(first)[1] == []
    assert releases.run(second)[1] == ["Plugin_Upgrader js_composer/main.php", "tables 2 global"]

    assert releases.is_scheduled("brush")
    assert releases.run(without := releases.make())[1] == ["hats off"]
    assert releases.run(second, "events")[1] == ["cron global outside wp-admin"]  # the old release still serves
    assert not releases.is_scheduled("brush")

    assert releases.run(second, "go-back", without.name)[1] == ["hats on", "activated js_composer/main.php"]
    assert releases.is_scheduled("brush")
    assert releases.run(without, "go-back", second.name)[1] == ["hats off"]


@pytest.mark.parametrize(
    "death",
    ["wp_die('No licence');", *(pytest.param(code, marks=pytest.mark.nightly) for code in (
        "die('No licence');", "throw new Error('No licence');", "trigger_error('No licence', E_USER_ERROR);"
    ))],
)  # fmt: skip
def test_a_plugin_that_dies_is_named_and_the_live_release_keeps_its_plugins(releases: Releases, death: str) -> None:
    coats = "register_activation_hook(__FILE__, fn() => note('on'));"
    coats += f"register_deactivation_hook(__FILE__, function () {{ note('off'); {death} }});"
    releases.run(releases.make(coats=coats))
    result, notes = releases.run(releases.make(Bags=f"register_activation_hook(__FILE__, function () {{ {death} }});"))
    assert result["error"].startswith("The activation of Bags failed: ")
    assert "No licence" in result["error"]
    assert "wp-content/plugins/Bags/main.php" in result["error"]
    assert notes == ["off", "on"]
    (warning,) = releases.run(releases.make())[0]["warnings"]
    assert warning.startswith("The deactivation of coats failed: "), "a broken plugin must be removable"


@pytest.mark.nightly
def test_plugins_that_need_a_later_one_or_redirect_every_page_are_activated(releases: Releases) -> None:
    on = "register_activation_hook(__FILE__, fn() => {}note('{}'));"
    wizard = "add_action('init', function () { if (is_admin()) { wp_redirect('/wizard'); exit; } });"
    addon = on.format("!defined('BASE') ? wp_die('Needs base') : ", "addon")
    release = releases.make(
        wizard=wizard + on.format("", "wizard"), addon=addon, base=f"define('BASE', 1); {on.format('', 'base')}"
    )
    result, notes = releases.run(release)
    assert (result["warnings"], sorted(notes)) == ([], ["addon", "base", "wizard"])
    result, notes = releases.run(releases.make(addon=addon, base="define('BASE', 1);"))
    assert (result["warnings"], notes) == ([], [])
    releases.run(releases.make())
    assert releases.run(releases.make(addon=addon, base="define('BASE', 1);"))[1] == ["addon"]
    releases.run(releases.make())


@pytest.mark.nightly
def test_the_old_theme_cleans_up_and_the_new_one_sets_up(releases: Releases) -> None:
    red, blue = releases.current.resolve(), releases.make("blue")
    assert releases.run(blue)[1] == ["red left for blue", "blue entered"]
    assert releases.run(red, "go-back", blue.name)[1] == ["blue left for red", "red entered"]
