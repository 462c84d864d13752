"""The list of known plugins is sound, and a manifest that names one gets its warning."""

from pathlib import Path

from thems_jobs.config.site_file import read_manifest
from thems_jobs.core.shop.known_plugins import format_setting, warn_known_plugins
from thems_jobs.ops.shop.known_plugins import read_known_plugins

KNOWN = read_known_plugins()


def warn(folder: Path, slug: str, *settings: str) -> tuple[str, ...]:
    lines = ["title: Shop", "theme: a", "themes: {a: '*'}", f"plugins: {{hats: '*', {slug}: '*'}}", *settings]
    (folder / "site.yaml").write_text("\n".join(lines))
    return warn_known_plugins(read_manifest(folder / "site.yaml"), KNOWN)


def test_a_conflict_is_reported_with_the_reason_and_the_alternative(tmp_path: Path) -> None:
    (warning,) = warn(tmp_path, "updraftplus")
    assert warning.startswith("updraftplus conflicts with the platform. It writes archives")
    assert "thems-jobs backup" in warning


def test_the_settings_that_a_warning_names_are_valid_and_end_it(tmp_path: Path) -> None:
    for slug, plugin in KNOWN.plugins.items():
        if settings := [format_setting(*item) for item in plugin.needs.items()]:
            assert settings[0] in warn(tmp_path, slug)[0]
            assert not warn(tmp_path, slug, *settings)


def test_every_entry_is_complete() -> None:
    for slug, plugin in KNOWN.plugins.items():
        assert slug == slug.lower()
        assert plugin.conflict in ("", *KNOWN.conflicts), slug
        assert bool(plugin.version) == bool(plugin.tried) == bool(plugin.result), slug
        assert bool(plugin.needs) == bool(plugin.otherwise), slug
        assert plugin.tried or plugin.conflict or plugin.needs, f"{slug} would be in no table"
