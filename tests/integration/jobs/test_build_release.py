"""Building a release from the site manifest and wordpress.org, also when wordpress.org fails."""

import io
import json
import subprocess
import tarfile
import time
import zipfile
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

import pytest

from tests.support.fake_wordpress_org import WordPressServer, core, plugin, theme, wordpress_server, zipped
from tests.support.sample_platforms import make_platform
from thems_jobs.clients.releases import Archives, read_zip
from thems_jobs.clients.wordpress_org import WordPressOrg
from thems_jobs.config.site_file import get_lock_path, read_lock, read_manifest, write_lock
from thems_jobs.core.record import ReleaseState
from thems_jobs.core.schema.shop import Administrator, ShopConfig
from thems_jobs.core.shop.lockfile import (
    Lock,
    describe_changes,
    find_faulty_version,
    list_updated_components,
    record_previous_versions,
    select_updates,
)
from thems_jobs.core.shop.vulnerabilities import VersionRange, Vulnerability
from thems_jobs.errors import Refused, StepFailed, ThemsError, Unreachable, UsageError
from thems_jobs.jobs.wordpress_update import Parameters, prepare
from thems_jobs.ops.shop.build_release import MANIFEST, ReleaseBuilder
from thems_jobs.ops.shop.repository import SiteFiles

LIST = """
title: Test
theme: storefront
core: ">=6.8"
plugins:
  woocommerce: 10.*
  our-checkout: {folder: ours}
themes:
  storefront: "*"
"""


@pytest.fixture
def org() -> Iterator[WordPressServer]:
    with wordpress_server() as world:
        world.offer("wordpress", "6.8.1", core("6.8.1"))
        world.offer("wordpress", "6.9", core("6.9"))
        world.offer("plugins/woocommerce", "10.2.0", plugin("woocommerce", "10.2.0", Requires_at_least="6.8"))
        world.offer("plugins/woocommerce", "10.10.0", plugin("woocommerce", "10.10.0", Requires_at_least="6.9"))
        world.offer("plugins/woocommerce", "11.0.0", plugin("woocommerce", "11.0.0", Requires_at_least="6.9"))
        world.offer("themes/storefront", "4.6", theme("Storefront", "4.6"))
        yield world


class Site:
    """A site manifest and its lock file in a folder."""

    def __init__(self, home: Path, org: WordPressServer) -> None:
        self.home, self._org, self.path = home, org, home / "site.yaml"
        self.archives, self.vulnerabilities = Archives(home / "releases", None), list[Vulnerability]()
        (home / "ours").mkdir()
        self.edit_ours("1.0")
        self.path.write_text(LIST)

    def edit_ours(self, version: str) -> None:
        files = plugin("our-checkout", version, Requires_Plugins="woocommerce")
        (self.home / "ours" / "checkout.php").write_text(files["our-checkout.php"])

    def lock(self, force: bool = False) -> Lock:
        """Resolve versions as wordpress-update does, and write the lock file as after a successful deployment."""
        old = read_lock(get_lock_path(self.path))
        client = WordPressOrg(self._org.url, self._org.url, pause_s=0.01)
        (key := self.home / "shop-key").write_text("k" * 64)
        builder = ReleaseBuilder(read_manifest(self.path), self.home, self.archives, client, old, key_file=str(key))
        builder.vulnerabilities = self.vulnerabilities
        new, self.waiting, self.builder = builder.resolve(force), builder.waiting, builder
        write_lock(get_lock_path(self.path), new)
        return new

    def files(self, release: str) -> dict[str, bytes]:
        with tarfile.open(self.home / "releases" / f"{release}.tar.gz") as archive:
            return {entry.name: (archive.extractfile(entry) or io.BytesIO()).read() for entry in archive}


@pytest.fixture
def site(tmp_path: Path, org: WordPressServer) -> Site:
    return Site(tmp_path, org)


def test_a_release_has_exactly_the_components_in_the_manifest(site: Site) -> None:
    made = site.lock()
    assert {key: part.version for key, part in made.parts.items() if key != "thems-jobs"} == {
        "wordpress": "6.9", "plugins/woocommerce": "10.10.0", "plugins/our-checkout": "1.0", "themes/storefront": "4.6"
    }  # fmt: skip
    files = site.files(made.release)
    assert {"wp-load.php", "wp-content/plugins/woocommerce/woocommerce.php", "wp-content/themes/storefront/style.css",
            "wp-content/plugins/our-checkout/checkout.php", "wp-config.php"} <= files.keys()  # fmt: skip
    assert b"Read/write splitting" in files["wp-content/db.php"]
    assert "wp-content/plugins/hello.php" not in files, "bundled plugins are not in the manifest"
    told = json.loads(files[MANIFEST])
    assert told["plugins"] == ["woocommerce/woocommerce.php", "our-checkout/checkout.php"]
    assert (told["stylesheet"], told["template"]) == ("storefront", "storefront")


def test_new_versions_wait_for_the_minimum_release_age(site: Site, org: WordPressServer) -> None:
    site.path.write_text(f"{LIST}min_release_age_hours: 24\n")
    assert site.lock().parts["plugins/woocommerce"].version == "10.10.0", "a new shop takes the newest"
    hour = 3600
    for key, version, files, age_h in (
        ("plugins/woocommerce", "10.10.1", plugin("woocommerce", "10.10.1"), 23),
        ("themes/storefront", "4.7", theme("Storefront", "4.7"), 25),
        ("wordpress", "6.9.1", core("6.9.1"), 1),
    ):
        org.offer(key, version, files)
        org.published[f"{key}@{version}"] = time.time() - age_h * hour
    parts = site.lock().parts
    assert parts["plugins/woocommerce"].version == "10.10.0"
    assert parts["themes/storefront"].version == "4.7"
    assert parts["wordpress"].version == "6.9.1", "core patch releases do not wait"
    assert [text.rpartition(" for ")[0] for text in site.waiting] == ["woocommerce 10.10.1 is too new and waits"]


def test_a_security_fix_does_not_wait(site: Site, org: WordPressServer) -> None:
    site.path.write_text(f"{LIST}min_release_age_hours: 24\n")
    site.lock()
    org.offer("plugins/woocommerce", "10.10.1", plugin("woocommerce", "10.10.1"))
    org.published["plugins/woocommerce@10.10.1"] = time.time()
    assert site.lock().parts["plugins/woocommerce"].version == "10.10.0"
    site.vulnerabilities = [
        Vulnerability("plugins/woocommerce", "Anybody may read orders", (VersionRange("*", "10.10.0"),))
    ]
    assert site.lock().parts["plugins/woocommerce"].version == "10.10.1"


def test_pre_releases_and_versions_newer_than_stable_are_not_used(site: Site, org: WordPressServer) -> None:
    for version in ("10.9.0-rc.1", "10.10.1-beta1", "10.11.0"):
        org.offer("plugins/woocommerce", version, plugin("woocommerce", version))
    org.stable["plugins/woocommerce"] = "10.10.0"
    assert site.lock().parts["plugins/woocommerce"].version == "10.10.0"
    site.path.write_text(LIST.replace("woocommerce: 10.*", "woocommerce: 10.9.*"))
    with pytest.raises(Refused, match=r"a version that matches 10\.9"):
        site.lock()


def test_a_withdrawn_version_stays_until_the_manifest_pins_an_older_one(site: Site, org: WordPressServer) -> None:
    org.offer("plugins/woocommerce", "10.11.0", plugin("woocommerce", "10.11.0"))
    deployed = site.lock()
    org.stable["plugins/woocommerce"] = "10.10.0"
    assert site.lock().release == deployed.release
    assert "woocommerce stays at 10.11.0: it is no longer offered. To downgrade to 10.10.0" in site.builder.warnings[0]
    site.path.write_text(LIST.replace("woocommerce: 10.*", "woocommerce: 10.10.0"))
    assert site.lock().parts["plugins/woocommerce"].version == "10.10.0"


def test_a_postponed_release_is_built_only_once(site: Site, org: WordPressServer) -> None:
    old = site.lock()
    org.offer("themes/storefront", "4.7", theme("Storefront", "4.7"))
    new = site.lock()
    assert new.release != old.release
    write_lock(get_lock_path(site.path), old)  # it was not deployed, because of an event
    org.asked.clear()
    assert site.lock() == new
    assert not [path for path in org.asked if path.endswith(".zip")]


def test_after_a_rollback_the_next_update_has_only_newer_versions(tmp_path: Path) -> None:
    home = Home(tmp_path, plugins=("hats", "bags"))
    first = home.update(ReleaseState())
    home.tag("hats", "2.0")
    second = home.update(ReleaseState(first.lock.release))
    back = ReleaseState(first.lock.release, undone=second.lock.release)
    hour = home.prepare(back)
    assert (hour.lock.release, hour.changed) == (first.lock.release, ())
    home.tag("bags", "2.0")
    third = home.update(back)
    assert (third.changed, third.unfixed) == (("bags 1.0 → 2.0",), ())
    assert "hats 2.0 is blocked: its release was rolled back" in home.prepare(ReleaseState(third.lock.release)).waiting
    assert home.prepare(back, force=True).lock.parts["plugins/hats"].version == "2.0"


class Home:
    """A shop whose plugins come from local git repositories. It does not use wordpress.org."""

    def __init__(self, folder: Path, plugins: Sequence[str]) -> None:
        for name, files in {"core": core("6.9"), "storefront": theme("Storefront", "1")}.items():
            for path, text in files.items():
                (folder / name / path).parent.mkdir(parents=True, exist_ok=True)
                (folder / name / path).write_text(text)
        self.folder = folder
        for name in plugins:
            (folder / name).mkdir()
            self.git(name, "init", "--quiet")
            self.tag(name, "1.0")
        listed = {name: {"git": f"file://{folder / name}"} for name in plugins}
        site = {"title": "Test", "theme": "storefront", "core": {"folder": str(folder / "core")}, "plugins": listed}
        themes = {"storefront": {"folder": str(folder / "storefront")}}
        (folder / "site.yaml").write_text(json.dumps(site | {"themes": themes}))
        administrator = Administrator("ada", "ada@example.com", str(folder / "password"))
        shop = ShopConfig("http://shop", str(folder / "site.yaml"), "key", administrator, str(folder / "releases"))
        self.platform = replace(make_platform(), shop=shop)

    def git(self, name: str, *command: str) -> None:
        who = ("-c", "user.name=anna", "-c", "user.email=anna@example.com")
        subprocess.run(["git", *who, *command], cwd=self.folder / name, check=True)

    def tag(self, name: str, version: str) -> None:
        """Publish a version of a plugin."""
        (self.folder / name / f"{name}.php").write_text(plugin(name, version)[f"{name}.php"])
        self.git(name, "add", ".")
        self.git(name, "commit", "--quiet", "--message", version)
        self.git(name, "tag", version)

    def prepare(self, delivered: ReleaseState, force: bool = False) -> Parameters:
        return prepare(self.platform, delivered, force, lambda _: None)

    def update(self, delivered: ReleaseState) -> Parameters:
        """Prepare a release and write the lock file, as wordpress-update does once the database is migrated."""
        made = self.prepare(delivered)
        assert self.platform.shop
        SiteFiles(self.platform.shop).write_lockfile(record_previous_versions(made.old, made.lock), "Update")
        return made


def test_a_manifest_that_jenkins_would_undo_is_a_warning(tmp_path: Path) -> None:
    (folder := tmp_path / "platform").mkdir()
    home = Home(folder, [])

    def list_warned_after(*commands: str) -> list[bool]:
        warned = []
        for command in commands:
            home.git(".", *command.split())
            warned.append("site.yaml is not pushed" in str(home.prepare(ReleaseState()).warnings))
        return warned

    assert list_warned_after("init -b main", "commit --allow-empty -m first") == [False, False], "no upstream branch"
    home.git("..", "init", "--bare", "origin")
    home.git(".", "remote", "add", "origin", "../origin")
    assert list_warned_after("push -u origin main", "add site.yaml", "commit -m new", "push") == [True] * 3 + [False]
    (folder / "site.yaml").write_text((folder / "site.yaml").read_text().replace("Test", "Hats"))
    assert list_warned_after("status", "commit -am title", "push") == [True, True, False]
    assert list_warned_after("reset --hard HEAD~") == [False], "it needs a pull"
    (folder / "site.yaml").rename(folder / "real.yaml")
    (folder / "site.yaml").symlink_to("real.yaml")
    assert list_warned_after("add site.yaml real.yaml", "commit -m link", "push --force") == [True, True, False]


def test_a_version_that_broke_a_release_is_blocked_until_a_newer_one_exists(site: Site, org: WordPressServer) -> None:
    old = site.lock()
    org.offer("plugins/woocommerce", "10.11.0", plugin("woocommerce", "10.11.0"))
    new = site.lock()
    error = "PHP cannot parse 1 files: wp-content/plugins/woocommerce/x.php line 3: unexpected token"
    assert find_faulty_version(old, new, error) == "plugins/woocommerce 10.11.0"
    assert find_faulty_version(new, new, error) == "", "it is not new"
    assert not find_faulty_version(old, new, f"WordPress database error: cannot reconnect to the writer ({error})")
    assert find_faulty_version(old, new, f"WordPress database error: [Unknown column 'a'] SELECT a ({error})")
    assert find_faulty_version(old, new, error.replace("woocommerce", "our-checkout")) == "", (
        "in-house plugins are never blocked"
    )
    write_lock(get_lock_path(site.path), replace(old, left_out={"plugins/woocommerce 10.11.0": "PHP cannot parse it"}))
    assert site.lock() == read_lock(get_lock_path(site.path))
    assert site.waiting == ["woocommerce 10.11.0 is blocked: PHP cannot parse it"]
    org.offer("plugins/woocommerce", "10.11.1", plugin("woocommerce", "10.11.1"))
    assert site.lock().parts["plugins/woocommerce"].version == "10.11.1"


def test_the_same_manifest_gives_the_same_release_and_downloads_nothing_twice(site: Site, org: WordPressServer) -> None:
    first = site.lock()
    org.asked.clear()
    assert site.lock() == first
    assert not [path for path in org.asked if path.endswith(".zip")]
    assert site.lock(force=True) == first, "rebuilt from new downloads"


def test_a_change_to_an_in_house_plugin_is_a_new_release(site: Site) -> None:
    old = site.lock()
    site.edit_ours("1.1")
    new = site.lock()
    assert describe_changes(old, new) == ("our-checkout 1.0 → 1.1",)
    assert new.release != old.release


def test_a_writable_directory_is_a_new_release_unless_it_hides_code(site: Site) -> None:
    (data := site.home / "ours" / "data").mkdir()
    (data / "index.php").write_text("<?php // Silence is golden.")
    before = site.lock().release
    site.path.write_text(f"{LIST}writable_directories: {{plugins/our-checkout/data: local}}")
    assert (release := site.lock().release) != before
    assert json.loads(site.files(release)[MANIFEST])["writable_directories"] == {"plugins/our-checkout/data": "local"}
    (data / "rates.php").write_text("<?php")
    with pytest.raises(Refused, match=r"would hide wp-content/plugins/our-checkout/data/rates\.php"):
        site.lock()


def test_insecure_versions_are_not_taken(site: Site, org: WordPressServer) -> None:
    org.insecure.add("6.9")
    assert site.lock().parts["wordpress"].version == "6.8.1"


def test_a_plugin_waits_for_the_wordpress_that_it_needs(site: Site, org: WordPressServer) -> None:
    site.path.write_text(LIST.replace('">=6.8"', "6.8.*"))
    made = site.lock()
    assert made.parts["plugins/woocommerce"].version == "10.2.0"
    assert site.waiting == ["woocommerce 10.10.0 waits for WordPress 6.9"]
    assert b"Version: 10.2.0" in site.files(made.release)["wp-content/plugins/woocommerce/woocommerce.php"]
    org.asked.clear()
    assert site.lock() == made
    assert not [path for path in org.asked if path.endswith(".zip")], "a postponed version was downloaded again"
    site.path.write_text(LIST)
    assert {"woocommerce 10.2.0 → 10.10.0", "wordpress 6.8.1 → 6.9"} <= {*describe_changes(made, site.lock())}


def test_a_plugin_waits_for_the_php_that_it_needs(site: Site, org: WordPressServer) -> None:
    write_lock(get_lock_path(site.path), replace(site.lock(), php="8.4.16"))
    org.offer("plugins/woocommerce", "10.11.0", plugin("woocommerce", "10.11.0", Requires_PHP="8.5"))
    assert site.lock().parts["plugins/woocommerce"].version == "10.10.0"
    assert site.waiting == ["woocommerce 10.11.0 needs PHP 8.5, and the web servers have 8.4.16"]


def test_a_release_may_have_only_some_of_the_new_versions(site: Site, org: WordPressServer) -> None:
    old = site.lock()
    org.offer("plugins/woocommerce", "10.11.0", plugin("woocommerce", "10.11.0"))
    org.offer("themes/storefront", "4.7", theme("Storefront", "4.7"))
    new = site.lock()
    assert list_updated_components(old, new) == ("plugins/woocommerce", "themes/storefront")
    mixed = site.files(site.builder.build_release(select_updates(old, new, ["themes/storefront"])))
    assert b"Version: 4.7" in mixed["wp-content/themes/storefront/style.css"]
    assert b"Version: 10.10.0" in mixed["wp-content/plugins/woocommerce/woocommerce.php"]


@pytest.mark.parametrize("moods", [["busy", "broken"], ["half", "busy", "half"], ["", "", "half", "broken", "busy"]])
def test_transient_failures_are_retried(site: Site, org: WordPressServer, moods: list[str]) -> None:
    org.moods += moods
    assert site.lock().release


def test_the_shop_keeps_its_release_if_wordpress_org_stays_down(site: Site, org: WordPressServer) -> None:
    org.moods += ["broken"] * 50
    with pytest.raises(Unreachable, match=r"wordpress\.org: wordpress: .*502.*The shop keeps its current release"):
        site.lock()
    assert not get_lock_path(site.path).exists()


@pytest.mark.parametrize(
    ("change", "said"),
    [
        (("woocommerce: 10.*", "woocomerce: 10.*"), r"plugins/woocomerce: wordpress\.org does not have it"),
        (("woocommerce: 10.*", "woocommerce: 12.*"), r"available: 10\.2\.0, 10\.10\.0, 11\.0\.0.*matches 12\.\*"),
        (("  woocommerce: 10.*\n", ""), r"plugins/our-checkout: .*woocommerce is not in the manifest"),
        (
            ("10.*", "10.10.*"),
            r"plugins/woocommerce: WordPress is 6\.8\.1; required: .*10\.10\.0 waits for WordPress 6\.9",
        ),
    ],
)
def test_an_unsatisfiable_manifest_is_refused_with_the_component_name(
    site: Site, org: WordPressServer, change: tuple[str, str], said: str
) -> None:
    org.insecure |= {"6.9"} if change[1] == "10.10.*" else set()
    site.path.write_text(LIST.replace(*change))
    with pytest.raises(Refused, match=said):
        site.lock()


def test_a_misspelled_plugin_name_gets_a_suggestion(site: Site) -> None:
    site.path.write_text(LIST.replace("woocommerce:", "woocomerce:"))
    with pytest.raises(Refused, match=r"Did you mean woocommerce\?"):
        site.lock()


def test_translations_for_the_language_of_the_shop_are_included(site: Site, org: WordPressServer) -> None:
    pack = io.BytesIO()
    with zipfile.ZipFile(pack, "w") as archive:
        archive.writestr("woocommerce-pl_PL.mo", "koszyk")
    org.translations["plugin/woocommerce/10.10.0/pl_PL"] = pack.getvalue()
    site.path.write_text(f"{LIST}language: pl_PL\n")
    made = site.lock()
    assert site.files(made.release)["wp-content/languages/plugins/woocommerce-pl_PL.mo"] == b"koszyk"
    assert "woocommerce's translation 10.10.0 (new)" in describe_changes(Lock(), made)
    assert site.lock() == made


def test_a_plugin_comes_from_its_own_repository_by_tag(site: Site, tmp_path: Path) -> None:
    home = tmp_path / "stamps"
    home.mkdir()
    git = ("git", "-c", "user.name=anna", "-c", "user.email=anna@example.com")
    for version in ("1.0", "1.1", "2.0"):
        (home / "stamps.php").write_text(plugin("stamps", version)["stamps.php"])
        for command in ("init --quiet", "add .", f"commit --quiet --message {version}", f"tag v{version}"):
            subprocess.run([*git, *command.split()], cwd=home, check=True)
    site.path.write_text(LIST.replace("plugins:\n", f"plugins:\n  stamps: {{git: 'file://{home}', version: 1.*}}\n"))
    made = site.lock()
    assert made.parts["plugins/stamps"].version == "1.1"
    assert "wp-content/plugins/stamps/stamps.php" in site.files(made.release)
    assert site.lock(force=True) == made


def test_the_license_key_of_a_paid_plugin_is_not_in_errors(tmp_path: Path, org: WordPressServer) -> None:
    client = WordPressOrg(org.url, org.url, pause_s=0.01)
    org.offer("plugins/sesame", "1.0", plugin("bought", "1.0"))
    assert client.download("plugins/bought", f"{org.url}/get/plugins/{{key}}@1.0.zip", tmp_path / "a.zip", "sesame")
    for place in (f"{org.url}/missing/{{key}}", "http://127.0.0.1:1/{key}"):
        with pytest.raises(ThemsError) as caught:
            client.download("plugins/bought", place, tmp_path / "a.zip", "sesame")
        assert "sesame" not in f"{caught.value!r} {caught.value.__cause__!r}"


def test_a_plugin_that_was_closed_is_refused_with_the_reason(site: Site, org: WordPressServer) -> None:
    org.closed.add("plugins/woocommerce")
    with pytest.raises(Refused, match=r"has been closed as of May 3, 2026"):
        site.lock()


def test_an_unavailable_component_does_not_block_the_others(site: Site, org: WordPressServer) -> None:
    old = site.lock()
    site.path.write_text(LIST.replace("plugins:\n", "plugins:\n  new-hats: '*'\n"))
    org.closed |= {"plugins/woocommerce", "plugins/new-hats"}
    del org.offered["plugins/woocommerce"]  # its archives are gone, too
    org.offer("themes/storefront", "4.7", theme("Storefront", "4.7"))
    new = site.lock()
    assert "storefront 4.6 → 4.7" in describe_changes(old, new)
    assert new.parts["plugins/woocommerce"] == old.parts["plugins/woocommerce"]
    files = site.files(new.release)
    assert b"10.10.0" in files["wp-content/plugins/woocommerce/woocommerce.php"]
    assert json.loads(files[MANIFEST])["plugins"] == ["woocommerce/woocommerce.php", "our-checkout/checkout.php"]
    told = " ".join(site.builder.warnings)
    assert "woocommerce stays at 10.10.0" in told
    assert "new-hats is not installed yet" in told
    assert told.count("closed as of May 3, 2026") == 2


def test_a_partial_outage_of_wordpress_org_postpones_only_the_affected_components(
    site: Site, org: WordPressServer
) -> None:
    old = site.lock()
    org.offer("themes/storefront", "4.7", theme("Storefront", "4.7"))
    org.offer("wordpress", "6.9.1", core("6.9.1"))
    org.moods += ["broken"] * 4  # all requests for core
    new = site.lock()
    assert describe_changes(old, new) == ("storefront 4.6 → 4.7",)
    assert "wordpress stays at 6.9: wordpress: it returned 502." in site.waiting
    org.moods += ["broken"] * 50
    with pytest.raises(Unreachable):
        site.lock()
    org.moods.clear()
    assert describe_changes(new, site.lock()) == ("wordpress 6.9 → 6.9.1",)


def test_a_version_with_a_missing_dependency_waits(site: Site, org: WordPressServer) -> None:
    old = site.lock()
    files = plugin("woocommerce", "10.11.0", Requires_Plugins="more-hats")
    org.offer("plugins/woocommerce", "10.11.0", files)
    org.offer("wordpress", "6.9.1", core("6.9.1"))
    assert describe_changes(old, site.lock()) == ("wordpress 6.9 → 6.9.1",)
    assert site.waiting == ["woocommerce 10.11.0 waits: it needs the plugin more-hats"]


def test_a_core_update_does_not_wait_for_translations(site: Site, org: WordPressServer) -> None:
    def packed(text: str) -> bytes:
        file = io.BytesIO()
        with zipfile.ZipFile(file, "w") as archive:
            archive.writestr("pl_PL.mo", text)
        return file.getvalue()

    site.path.write_text(f"{LIST}language: pl_PL\n")
    org.translations["core/6.9/pl_PL"] = packed("koszyk")
    site.lock()
    for version, translation in (("6.9.1", "koszyk"), ("6.9.2", "nowy koszyk")):
        org.offer("wordpress", version, core(version))
        if translation != "koszyk":
            org.translations[f"core/{version}/pl_PL"] = packed(translation)
        made = site.lock()
        assert made.parts["wordpress"].version == version
        assert site.files(made.release)["wp-content/languages/pl_PL.mo"] == translation.encode()


def test_other_bytes_under_the_same_version_are_refused(site: Site, org: WordPressServer) -> None:
    site.lock()
    org.offer("plugins/woocommerce", "10.10.0", plugin("woocommerce", "10.10.0") | {"new.php": "<?php evil();"})
    with pytest.raises(Refused, match=r"plugins/woocommerce.*checksum") as caught:
        site.lock(force=True)
    assert caught.value.reference == "checksum-mismatch"
    with pytest.raises(Refused, match=r"plugins/woocommerce.*checksum"):
        site.lock(force=True)


def test_a_republished_version_that_was_never_deployed_waits_alone(site: Site, org: WordPressServer) -> None:
    deployed = site.lock()
    org.offer("plugins/woocommerce", "10.11.0", plugin("woocommerce", "10.11.0"))
    site.lock()
    write_lock(get_lock_path(site.path), deployed)  # it was not deployed, because of an event
    org.offer("plugins/woocommerce", "10.11.0", plugin("woocommerce", "10.11.0") | {"readme.txt": "Tested up to: 7"})
    org.offer("wordpress", "6.9.1", core("6.9.1"))
    with pytest.raises(Refused, match=r"plugins/woocommerce.*checksum"):
        site.lock()
    assert [site.lock().parts[key].version for key in ("wordpress", "plugins/woocommerce")] == ["6.9.1", "10.10.0"]
    assert site.waiting == ["woocommerce 10.11.0 has changed since its first download, and waits for --force"]
    assert site.lock(force=True).parts["plugins/woocommerce"] == site.lock().parts["plugins/woocommerce"]
    assert not site.waiting


@pytest.mark.parametrize(
    ("mistake", "said"),
    [("theme: storefrnt", "theme"), ("plugin: {}", "plugin"), ("core: newest", "core"), ("title: [a", "line")],
)
def test_an_invalid_manifest_is_refused_with_the_location_of_the_error(site: Site, mistake: str, said: str) -> None:
    key = mistake.split(":")[0]
    kept = [line for line in LIST.splitlines() if not line.startswith(f"{key}:")]
    site.path.write_text("\n".join([*kept, mistake]))
    with pytest.raises(UsageError, match=said):
        read_manifest(site.path)


def hostile(name: str, data: str = "<?php", mode: int = 0o100644) -> bytes:
    """Return an archive with one malicious entry."""
    file = io.BytesIO(zipped("plugin", {"plugin.php": "<?php"}))
    with zipfile.ZipFile(file, "a") as archive:
        entry = zipfile.ZipInfo(name)
        entry.external_attr = mode << 16
        archive.writestr(entry, data)
    return file.getvalue()


@pytest.mark.parametrize(
    "archive",
    [
        hostile("plugin/../../evil.php"), hostile("/etc/cron.d/evil"), hostile("other/evil.php"),
        hostile("plugin\\..\\..\\evil.php"), hostile("plugin/link", "/etc/passwd", 0o120777), b"PK\3\4 and no more",
        zipped("plugin", {"plugin.php": "<?php"})[:-30],
    ],
)  # fmt: skip
def test_malicious_and_corrupt_archives_are_not_unpacked(tmp_path: Path, archive: bytes) -> None:
    path = tmp_path / "a.zip"
    path.write_bytes(archive)
    with pytest.raises(StepFailed, match=r"its archive was not used") as caught:
        read_zip(path, "plugins/plugin")
    assert caught.value.reference == "checksum-mismatch"


def test_a_zip_bomb_is_not_unpacked(tmp_path: Path) -> None:
    path = tmp_path / "a.zip"
    with (
        zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED, compresslevel=1) as archive,
        archive.open("plugin/bomb", "w", force_zip64=True) as file,
    ):
        for _ in range(1100):
            file.write(bytes(1 << 20))
    with pytest.raises(ThemsError, match=r"exceeds the size or file count limit"):
        read_zip(path, "plugins/plugin")
