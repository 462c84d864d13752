"""Constants, files, redirects, languages and packages: from the site manifest into the release, and out of it again."""

import io
import json
import os
import subprocess
import zipfile
from pathlib import Path

import pytest

from tests.integration.jobs.test_build_release import LIST, Site, org, site
from tests.support.fake_wordpress_org import WordPressServer, plugin, theme
from thems_jobs.clients.releases.archives import read_release_settings
from thems_jobs.config.site_file import get_lock_path, locate_secret
from thems_jobs.core.shop.lockfile import component_in_error, describe_changes
from thems_jobs.errors import StepFailed, UsageError

__all__ = ["org", "site"]

ADDITIONS = """
constants: {WP_MEMORY_LIMIT: 256M}
mu_plugins: {tweaks.php: extra/tweaks.php}
drop_ins: {object-cache.php: {plugin: our-checkout, path: checkout.php}}
root_files: {ads.txt: extra/ads.txt, .well-known: extra}
redirects: {/old/: /new/}
packages: [ghostscript]
"""


def write_extra(site: Site, text: str) -> None:
    (site.home / "extra").mkdir(exist_ok=True)
    for name in ("tweaks.php", "ads.txt"):
        (site.home / "extra" / name).write_text(text)


def test_additions_show_in_the_plan_and_leave_nothing_behind(site: Site) -> None:
    plain = site.lock()
    write_extra(site, "one")
    site.path.write_text(LIST + ADDITIONS)
    added = site.lock()
    assert describe_changes(plain, added) == tuple(f"{name} (new)" for name in (
        "constants WP_MEMORY_LIMIT", "drop_ins object-cache.php", "mu_plugins tweaks.php", "packages ghostscript",
        "redirects", "root_files .well-known", "root_files ads.txt",
    ))  # fmt: skip
    files = site.files(added.release)
    assert files["ads.txt"] == files[".well-known/ads.txt"] == files["wp-content/mu-plugins/tweaks.php"] == b"one"
    assert files["wp-content/object-cache.php"] == files["wp-content/plugins/our-checkout/checkout.php"]
    assert json.loads(files[".release.json"])["packages"] == ["ghostscript"]
    assert site.lock() == added
    write_extra(site, "two")
    changed = site.lock()
    assert "root_files ads.txt (changed)" in describe_changes(added, changed)
    assert component_in_error(added, changed, "in wp-content/mu-plugins/tweaks.php:3") == "site/mu_plugins/tweaks.php"
    site.path.write_text(LIST + "writable_directories: {cache/css: shared}\npublic_upload_directories: [guides]\n")
    named = {"writable_directories cache/css (new)", "public_upload_directories guides (new)"}
    assert named <= {*describe_changes(plain, site.lock())}
    site.path.write_text(LIST)
    assert site.lock().release == plain.release, "core is reused from the deployed release, without the additions"


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("root_files: {wp-load.php: extra/ads.txt}", "a path of WordPress"),
        ("root_files: {ads.txt: missing.txt}", "there is none"),
        ("drop_ins: {object-cache.php: {plugin: woocommerce, path: no.php}}", "of the plugin woocommerce"),
        ("drop_ins: {object-cache.php: extra}", "expected a file"),
    ],
)
def test_wrong_files_are_refused(site: Site, text: str, error: str) -> None:
    write_extra(site, "one")
    site.path.write_text(LIST + text)
    with pytest.raises(UsageError, match=error):
        site.lock()


def load_constants(site: Site, release: str, settings: dict[str, object], secrets: dict[str, str]) -> list[object]:
    """Return what wp-config.php of a release defines."""
    folder = site.home / "unpacked" / release
    for name, data in {**site.files(release), f"../constants/{release}.json": json.dumps(secrets).encode()}.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(data)
    database = {"address": "db", "name": "shop", "user": "shop", "password": "x"}
    (path := folder.with_name("settings.json")).write_text(
        json.dumps({"address": "", "key": "", "database": database, **settings})
    )
    (folder / "wp-settings.php").write_text("<?php echo json_encode([WP_CACHE, TEXT, NUMBERS, TOKEN]);")
    found = subprocess.check_output(["php", folder / "wp-config.php"], env={**os.environ, "THEMS_SITE": str(path)})
    return list(json.loads(found))


def test_constants_are_defined_and_a_secret_one_stays_out_of_the_release(site: Site, tmp_path: Path) -> None:
    (token := tmp_path / "token").write_text("first-secret\n")
    constants = f"""{{WP_CACHE: false, TEXT: "'$x\\\\", NUMBERS: [1, 2.5], TOKEN: {{file: {token}}}}}"""
    site.path.write_text(f"{LIST}constants: {constants}")
    first = site.lock()
    assert b"first-secret" not in b"".join([*site.files(first.release).values(), get_lock_path(site.path).read_bytes()])
    secrets = {"TOKEN": "first-secret"}
    assert load_constants(site, first.release, {}, secrets) == [False, "'$x\\", [1, 2.5], "first-secret"]
    assert load_constants(site, first.release, {"trial": True}, secrets)[-1] != "first-secret"
    token.write_text("second-secret\n")
    second = site.lock()
    assert describe_changes(first, second) == ("constants TOKEN (changed)",)
    archive = (site.archives.folder / f"{second.release}.tar.gz").read_bytes()
    assert read_release_settings(second.release, io.BytesIO(archive))["secrets"]["TOKEN"]["file"] == str(token)
    with pytest.raises(StepFailed, match="another checksum"):
        read_release_settings(first.release, io.BytesIO(archive))


def test_a_secret_constant_is_found_after_its_directory_has_moved(tmp_path: Path) -> None:
    secrets = tmp_path / "moved" / "secrets"
    (secrets / "site-constants").mkdir(parents=True)
    for name in ("site-constants/AUTH_KEY", "smtp", "token"):
        (secrets / name).write_text("x")
    old = ("/lost/secrets/site-constants/AUTH_KEY", "/lost/secrets/smtp", "/lost/payu/token")
    found = [locate_secret(path, str(secrets / "shop-key")) for path in old]
    assert found == [str(secrets / "site-constants/AUTH_KEY"), str(secrets / "smtp"), old[2]], "not the API token"


def pack(name: str) -> bytes:
    with zipfile.ZipFile(data := io.BytesIO(), "w") as archive:
        archive.writestr(name, name)
    return data.getvalue()


def test_each_language_gets_its_packs_and_keeps_them_until_there_are_new_ones(site: Site, org: WordPressServer) -> None:
    def list_translations() -> set[str]:
        return {name.partition("languages/")[2] for name in site.files(site.lock().release) if name.endswith(".mo")}

    for locale in ("de_DE", "de_DE_formal"):
        org.translations[f"core/6.9/{locale}"] = pack(f"{locale}.mo")
        org.translations[f"plugin/our-checkout/1.0/{locale}"] = pack(f"our-checkout-{locale}.mo")
    (site.home / "languages").mkdir()
    (site.home / "languages" / "szl.mo").write_text("own")
    site.path.write_text(f"{LIST}languages: [de_DE, de_DE_formal, pt_PT_ao90, szl]\ntranslations: languages")
    german = {"de_DE.mo", "plugins/our-checkout-de_DE.mo"}
    formal = {name.replace("DE.", "DE_formal.") for name in german}
    assert list_translations() == {*german, *formal, "szl.mo"}
    assert [warning.partition(":")[0] for warning in site.builder.warnings] == [
        "WordPress has no translation for pt_PT_ao90"
    ]
    org.translations["core/6.9/pt_PT_ao90"] = pack("pt_PT_ao90.mo")
    assert "pt_PT_ao90.mo" in list_translations()
    site.edit_ours("1.1")
    site.path.write_text(f"{LIST}language: de_DE")
    assert list_translations() == german


def test_any_slug_and_any_main_file_is_accepted(site: Site, org: WordPressServer) -> None:
    org.offer("plugins/js_composer", "8.0", plugin("js_composer", "8.0") | plugin("addon", "1.0"))
    org.offer("themes/Divi.5", "5.0", theme("Divi", "5.0"))
    (site.home / "hello.php").write_text("<?php /* plugin name: Hello */")
    before = site.lock()
    site.path.write_text(
        "title: T\ntheme: Divi.5\nthemes: {Divi.5: }\nplugins: {js_composer: , Hi: {folder: hello.php}}"
    )
    listed = json.loads(site.files((made := site.lock()).release)[".release.json"])
    assert listed["plugins"] == ["js_composer/js_composer.php", "Hi/hello.php"]
    assert component_in_error(before, made, "in wp-content/themes/Divi.5/functions.php:3") == "themes/Divi.5"
