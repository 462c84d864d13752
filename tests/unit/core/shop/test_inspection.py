"""What the staging test says about refused writes and uncached pages."""

import pytest

from thems_jobs import resources
from thems_jobs.core.shop import inspection
from thems_jobs.core.shop.inspection import Inspection, RefusedWrite, explain_uncached, warn_uncached


def warn(path: str, kind: str, is_new: bool = True, harmless: str = "-") -> list[str]:
    after = Inspection(frozenset({RefusedWrite("plugins/hats", path, kind)}))
    return inspection.warn_refused_writes(Inspection() if is_new else after, after, {"plugins/hats": [harmless]})


@pytest.mark.parametrize(
    ("path", "kind", "remedy"),
    [
        ("wp-content/hats", "directory", "Add `hats: shared` to `writable_directories`"),
        ("wp-content/cache/hats/a.css", "file", "Add `cache: shared` to `writable_directories`"),
        ("wp-content/plugins/hats/logs/a.log", "check", "Add `plugins/hats/logs: shared`"),
        ("wp-content/plugins/hats/a.log", "file", "set it to use uploads"),
        ("wp-content/hats.log", "file", "set it to use uploads"),
        ("wp-content", "check", "set it to use uploads"),
        ("/var/log/hats.log", "file", "set it to use uploads"),
        ("wp-content/object-cache.php", "file", "`drop_ins`"),
        ("wp-content/mu-plugins/hats.php", "file", "`mu_plugins`"),
        ("wp-content/cache/view.php", "file", "never runs"),
        ("wp-config.php", "check", "`constants`"),
        ("ads.txt", "file", "`root_files`"),
        (".htaccess", "file", "`redirects`"),
        ("wp-content/hats/.htaccess", "file", "Add `hats: shared`"),
    ],
)
def test_a_refused_write_names_the_plugin_the_path_and_the_key(path: str, kind: str, remedy: str) -> None:
    (warning,) = warn(path, kind)
    assert warning.startswith(f"hats cannot write to {path}. ")
    assert remedy in warning


def test_only_a_failed_write_with_a_cure_is_repeated_at_every_update() -> None:
    assert warn("wp-content/hats", "directory", is_new=False)
    assert not warn("wp-content/hats", "check", is_new=False)
    assert not warn(".htaccess", "file", is_new=False)
    assert not warn("wp-content/hats", "directory", harmless="wp-content/hats")
    assert not warn("wp-content/hats", "directory", harmless="*")


def test_a_directory_is_reported_once_and_without_its_files() -> None:
    files = (RefusedWrite("plugins/hats", f"wp-content/hats/{name}", "file") for name in ("a.1.tmp", "web.config"))
    after = Inspection(frozenset({RefusedWrite("plugins/hats", "wp-content/hats", "directory"), *files}))
    (warning,) = inspection.warn_refused_writes(Inspection(), after, {})
    assert warning.startswith("hats cannot write to wp-content/hats. Add")


def test_a_response_is_judged_as_the_load_balancer_does() -> None:
    config = resources.find_resource("ansible", "roles", "balancer", "templates", "haproxy.cfg.j2").read_text()
    for name, pattern in inspection.UNCACHEABLE.items():
        assert f"res.fhdr({name}) -m reg -i {pattern}\n" in config
    assert explain_uncached(200, [("Set-Cookie", "language=pl; path=/")]) == "sets the cookie language"
    assert explain_uncached(200, [("Cache-Control", "No-Store")]) == "sends Cache-Control: No-Store"
    assert explain_uncached(302, []) == "returns 302"
    assert explain_uncached(200, [("Vary", "Accept-Encoding")]) == ""
    assert explain_uncached(200, [("Vary", "Accept-Encoding, accept,content-type")]) == ""
    assert explain_uncached(200, [("Vary", "Accept, Origin")]) == "sends Vary: Accept, Origin"
    assert inspection.UNCACHEABLE["vary"] in resources.find_resource("load-test", "driver.py").read_text()


def test_pages_that_stop_being_cached_are_a_warning_and_so_is_a_shop_without_any() -> None:
    sound = Inspection(uncached={"/": "", "/hat/": "", "/cart/": "sends no-store"})
    worse = Inspection(uncached={**sound.uncached, "/hat/": "sets the cookie seen"})
    never = Inspection(uncached={"/": "sets the cookie seen", "/hat/": "sets the cookie seen"})
    assert not warn_uncached(sound, sound)
    assert not warn_uncached(worse, worse)
    assert [text.partition(":")[0] for text in warn_uncached(sound, worse)] == ["The page cache cannot keep /hat/"]
    assert [text.partition(":")[0] for text in warn_uncached(never, never)] == ["The page cache cannot keep /, /hat/"]
