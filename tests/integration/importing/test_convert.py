"""`import assess` and `import convert`, with a fake wordpress.org."""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from tests.integration.importing.conftest import NEW_URL, PUBLISHED
from tests.support.fake_wordpress_org import WordPressServer, plugin, wordpress_server
from tests.support.old_site import PREFIX, OldSite
from thems_jobs import resources
from thems_jobs.clients.wordpress_org import WordPressOrg
from thems_jobs.config.platform_file import read_platform
from thems_jobs.config.site_file import read_lock, read_manifest, read_secret
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.shop.extras import KEYS
from thems_jobs.errors import UsageError
from thems_jobs.jobs.import_convert import assess, convert
from thems_jobs.ops.importing.code import fetch_versions, list_uncopied_code
from thems_jobs.ops.importing.source import open_source
from thems_jobs.output.assessment import write_assessment


@pytest.fixture
def published() -> Iterator[WordPressServer]:
    with wordpress_server() as world:
        for key, (version, files) in PUBLISHED.items():
            world.offer(key, version, files)
        yield world


@pytest.fixture
def platform(tmp_path: Path) -> Platform:
    example = read_platform(resources.find_resource("platforms", "lab.yaml"))
    assert example.shop
    (tmp_path / "key").write_text("k" * 64)
    own = {"key_file": str(tmp_path / "key"), "cache_folder": str(tmp_path / "cache"), "release_bucket": ""}
    return replace(example, shop=replace(example.shop, url=NEW_URL, vulnerability_feed=None, **own))  # type: ignore[arg-type]


def connect(world: WordPressServer) -> WordPressOrg:
    return WordPressOrg(world.url, world.url, pause_s=0)


@pytest.mark.nightly
def test_the_assessment(site: OldSite, platform: Platform, published: WordPressServer, tmp_path: Path) -> None:
    before = {path: path.stat().st_mtime for path in site.root.rglob("*")}
    found = assess(platform, open_source([site.address], print), connect(published), print)
    rows = {one.subject: f"{one.level}: {one.text}" for findings in found.sections.values() for one in findings}
    kept = "It is copied for git, and gets no automatic updates."
    expected = {
        "wordpress 6.9.1": "ok: As published", "hats 1.0": "ok: As published",
        "bags 2.0": f"check: Modified. {kept} These files differ: tweak.php",
        "erp 0.3": "note: Premium or custom", "updraftplus 1.0": "check: In conflict", "silk 3.0": "ok: As published",
        "1 executable upload": "imported: 2019/tool.php.", "1 administrator": "check: owner (owner@old.example). ",
        "storage engine": f"{PREFIX}visits (MyISAM).", "primary key": f": {PREFIX}visits.", "other sites": "blog_posts",
        "stored programs": "trigger count_labels", "order numbers": "1001, 1004", "URL": f"replaced by {NEW_URL}",
        "old constants": "DISABLE_WP_CRON",
    }  # fmt: skip
    assert {subject: rows.get(subject) for subject, text in expected.items() if text not in rows.get(subject, "")} == {}
    assert (found.figures["Orders"], found.figures["Uploads"][-7:]) == ("2", "3 files")
    page = write_assessment(found, tmp_path).read_text()
    assert "ERP_TOKEN" in page
    assert "secret token" not in page
    assert {path: path.stat().st_mtime for path in site.root.rglob("*")} == before


@pytest.mark.nightly
def test_the_page_lists_every_executable_upload(
    site: OldSite, platform: Platform, published: WordPressServer, tmp_path: Path
) -> None:
    names = [f"2020/picture-{number}.php.jpg" for number in range(50)]
    site.write({f"wp-content/uploads/{name}": "harmless" for name in names})
    found = assess(platform, open_source([site.address], print), connect(published), print)
    page = write_assessment(found, tmp_path).read_text()
    assert not [name for name in names if name not in page]
    assert found.sections["Security"][0].short_text.endswith("lists all)")


def test_the_manifest_keeps_own_code_and_settings_and_has_no_secret(
    site: OldSite, platform: Platform, published: WordPressServer, tmp_path: Path
) -> None:
    output = tmp_path / "site"
    convert(platform, open_source([site.address], print), output, connect(published), print)
    manifest, lock = read_manifest(output / "site.yaml"), read_lock(output / "site.lock.json")
    assert {key: one.folder or one.version for key, one in manifest.components.items()} == {
        "wordpress": "6.9.1", "plugins/hats": "1.0", "plugins/bags": "plugins/bags", "plugins/erp": "plugins/erp.php",
        "themes/silk": "3.0",
    }  # fmt: skip
    files = {str(path.relative_to(output)): path.read_text() for path in output.rglob("*") if path.is_file()}
    assert {name for name in files if not name.startswith("plugins/bags/")} == {
        "site.yaml", "site.lock.json", "plugins/erp.php", "mu-plugins/tweaks.php", "root/ads.txt",
    }  # fmt: skip
    assert (manifest.table_prefix, lock.parts["plugins/erp"].version) == (PREFIX, "0.3")
    assert manifest.constants.keys() == {*KEYS, "ERP_TOKEN", "WP_MEMORY_LIMIT", "WP_HTTP_BLOCK_EXTERNAL"}
    for name in (*KEYS, "ERP_TOKEN"):
        value, file = read_secret(manifest.constants[name]["file"]), Path(manifest.constants[name]["file"])
        assert f"'{value}'" in (site.root / "wp-config.php").read_text()
        assert (file.stat().st_mode & 0o777, value in "".join(files.values())) == (0o600, False)
    site.write_config()  # another shop, with other salts
    (tmp_path / "elsewhere").mkdir()
    with pytest.raises(UsageError, match="it has other values of AUTH_KEY"):
        convert(platform, open_source([site.address], print), tmp_path / "elsewhere/site", connect(published), print)
    assert not [*(tmp_path / "elsewhere").iterdir()]


@pytest.mark.nightly
def test_code_that_came_after_the_conversion_is_found(
    site: OldSite, platform: Platform, published: WordPressServer, tmp_path: Path
) -> None:
    def list_uncopied() -> set[str]:
        source, manifest = open_source([site.address], print), read_manifest(tmp_path / "site/site.yaml")
        active = fetch_versions(source.files, source.old)
        return {*list_uncopied_code(source.files, source.old, active, manifest, tmp_path / "site")}

    convert(platform, open_source([site.address], print), tmp_path / "site", connect(published), print)
    site.write({"wp-content/plugins/bags/error_log": "a new line"})
    assert not list_uncopied()
    changed = {"plugins/bags/tweak.php", "plugins/bags/new.js", "mu-plugins/tweaks.php", "mu-plugins/new.php"}
    site.write({f"wp-content/{name}": "// new" for name in changed})
    site.write({"wp-content/plugins/belts/belts.php": plugin("belts", "1.0")["belts.php"]})
    site.run_sql(
        f"UPDATE {PREFIX}options SET option_value = REPLACE(option_value, '13:\"hats/hats', '15:\"belts/belts')"
    )
    assert list_uncopied() == {*changed, "plugins/belts"}


@pytest.mark.nightly
def test_an_insecure_wordpress_gets_its_patch_release_and_latin1_stays(
    site: OldSite, platform: Platform, published: WordPressServer, tmp_path: Path
) -> None:
    published.offer(
        "wordpress", "6.9.2", {**PUBLISHED["wordpress"][1], "wp-includes/version.php": "$wp_version = '6.9.2';"}
    )
    published.insecure.add("6.9.1")
    site.write({"wp-config.php": (site.root / "wp-config.php").read_text().replace("utf8mb4", "latin1")})
    warnings = convert(platform, open_source([site.address], print), tmp_path / "site", connect(published), print)
    assert "Insecure" in warnings[0]
    assert read_lock(tmp_path / "site" / "site.lock.json").parts["wordpress"].version == "6.9.2"
    assert read_manifest(tmp_path / "site" / "site.yaml").constants["DB_CHARSET"] == "latin1"
