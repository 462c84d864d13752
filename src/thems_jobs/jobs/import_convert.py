"""`import assess` and `import convert`: a report on the old shop, and its site manifest. Neither contacts a VM."""

import os
import shutil
import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

import yaml

from thems_jobs.clients.advisories import VulnerabilityFeed
from thems_jobs.clients.old_shop import Files
from thems_jobs.clients.wordpress_org import WordPressOrg
from thems_jobs.config.site_file import get_lock_path, read_manifest, read_secret, write_lock
from thems_jobs.core.importing import assessment
from thems_jobs.core.importing.assessment import Assessment, Code, Component, UploadsSummary
from thems_jobs.core.importing.old_shop import UPLOADS, OldShop, is_imported, is_suspicious
from thems_jobs.core.importing.wp_config import Constants, sort_constants
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.schema.shop import ShopConfig
from thems_jobs.core.shop.known_plugins import KnownPlugin, KnownPlugins
from thems_jobs.core.shop.lockfile import Lock, Locked
from thems_jobs.core.shop.manifest import CORE, LANGUAGE
from thems_jobs.core.shop.vulnerabilities import vulnerable_components
from thems_jobs.errors import UsageError
from thems_jobs.ops.connect import open_archives
from thems_jobs.ops.importing.code import TRANSLATIONS, copy_code
from thems_jobs.ops.importing.source import Source
from thems_jobs.ops.shop.build_release import ReleaseBuilder
from thems_jobs.ops.shop.known_plugins import read_known_plugins

MANIFEST = "site.yaml"
HEADING = """\
# The site manifest of {url}, written by `thems-jobs import convert`.
# The versions are pinned to those of the old shop. After the cut-over, change them to "*" to get updates.
"""

Progress = Callable[[str], None]


def validate_output(folder: Path) -> list[str]:
    """Return an error message unless the directory can be created."""
    if folder.exists() or folder.is_symlink():
        return [f"--output: found {str(folder)!r}, which exists; expected a new directory."]
    return [] if folder.parent.is_dir() else [f"--output: found {str(folder)!r}, expected a path in a directory."]


def assess(platform: Platform, source: Source, org: WordPressOrg, on_progress: Progress) -> Assessment:
    """Return the report on the old shop. Raise UsageError or Unreachable if it cannot be read."""
    shop, cluster, old = platform.shop, get_cluster_config(platform), source.old
    assert shop and cluster  # noqa: S101, PT018 - validated
    with writing(Path(tempfile.gettempdir())), tempfile.TemporaryDirectory(prefix="thems-import-") as folder:
        code = copy_code(source.files, old, Path(folder), org, on_progress)
    uploads = _summarize_uploads(source.files, on_progress)
    sections = {
        "Plugins and themes": assessment.review_code(code, read_known_plugins(), _find_vulnerabilities(shop, code)),
        "Security": assessment.review_security(uploads, source.list_administrators()),
        "Database": assessment.review_database(old, platform.tiers[cluster.tier].baseline),
        "Settings": assessment.review_settings(old, shop.url),
    }
    figures = assessment.summarize(old, source.count_orders(), uploads, is_live=bool(source.server))
    return Assessment(old.urls[0], figures, {title: tuple(findings) for title, findings in sections.items()})


def _summarize_uploads(files: Files, on_progress: Progress) -> UploadsSummary:
    count, size, executable, unusable = 0, 0, list[str](), list[str]()
    for file in files.list_files(UPLOADS):
        on_progress(f"Listing the uploads: {count:,} so far")
        if is_imported(file):
            count, size = count + 1, size + file.size
        elif file.size < 0 or is_suspicious(file):
            (unusable if file.size < 0 else executable).append(file.path)
    return UploadsSummary(count, size, tuple(executable), tuple(unusable))


def _find_vulnerabilities(shop: ShopConfig, code: Code) -> Mapping[str, str] | None:
    if shop.vulnerability_feed is None:
        return None
    feed = VulnerabilityFeed(shop.vulnerability_feed, Path(shop.cache_folder))
    feed.refresh()
    versions = {one.key: Locked(one.version, "", "") for one in code.components if one.version}
    return vulnerable_components(versions, feed.find([*versions]))


def get_secrets_folder(shop: ShopConfig, output: Path) -> Path:
    """Return the directory for the secret constants of the manifest in `output`. It is next to the shop's key."""
    return Path(shop.key_file).absolute().parent / f"{output.name}-constants"


def convert(platform: Platform, source: Source, output: Path, org: WordPressOrg, on_progress: Progress) -> list[str]:
    """Create `output` with a site manifest, its lock file and code, and write the secrets. Return warnings.

    `output` appears only when it is complete. Raise UsageError, Refused or Unreachable on failure.
    """
    shop, archives, old, known = platform.shop, open_archives(platform), source.old, read_known_plugins()
    assert shop and archives  # noqa: S101, PT018 - validated
    partial, secrets = output.with_name(f".{output.name}.partial"), get_secrets_folder(shop, output)
    constants = sort_constants(old.config, old.root) if old.config else Constants({}, {})
    with writing(output), ExitStack() as cleanup:
        shutil.rmtree(partial, ignore_errors=True)  # of a killed run
        partial.mkdir()
        cleanup.callback(shutil.rmtree, partial, ignore_errors=True)
        code = copy_code(source.files, old, partial, org, on_progress)
        document = _build_manifest(old, code, known, partial) | _list_constants(old, constants, secrets)
        _write_secrets(secrets, constants.secret)
        text = yaml.safe_dump(document, sort_keys=False, allow_unicode=True, default_flow_style=False, width=120)
        (partial / MANIFEST).write_text(HEADING.format(url=old.urls[0]) + text)
        builder = ReleaseBuilder(
            read_manifest(partial / MANIFEST), partial, archives, org, Lock(), on_progress, key_file=shop.key_file
        )
        write_lock(get_lock_path(partial / MANIFEST), builder.resolve(force=True))
        partial.rename(output)
    findings = (*assessment.review_code(code, known, {}), *assessment.review_settings(old, shop.url))
    return [*(f"{one.subject}: {one.short_text}" for one in findings if one.level == "check"), *builder.warnings]


def _build_manifest(old: OldShop, code: Code, known: KnownPlugins, folder: Path) -> dict[str, Any]:
    """Return the manifest without its constants, and delete the copies that it does not use."""
    entries, needs = dict[str, Any](), dict[str, Any]()
    for one in code.components:
        plugin = known.plugins.get(one.name.lower() if one.key.startswith("plugins/") else "", KnownPlugin(""))
        entry = None if plugin.conflict or (one.origin == "missing" and one.key != CORE) else _choose_source(one)
        if one.path and not isinstance(entry, dict):
            shutil.rmtree(folder / one.path) if (folder / one.path).is_dir() else (folder / one.path).unlink()
        if entry:
            entries[one.key] = entry
            for key, value in plugin.needs.items():
                needs[key] = (
                    {**needs.get(key, {}), **value} if isinstance(value, dict) else [*needs.get(key, ()), *value]
                )
    language, has_shop = old.options.get("WPLANG", ""), "plugins/woocommerce" in entries
    document = {
        "title": old.options.get("blogname") or "Shop", "table_prefix": old.prefix, "core": entries[CORE],
        **{kind: {key.partition("/")[2]: entry for key, entry in entries.items() if key.startswith(f"{kind}/")}
           for kind in ("plugins", "themes")},
        "theme": old.themes[0], "language": language if LANGUAGE.fullmatch(language) else "",
        "translations": TRANSLATIONS if (folder / TRANSLATIONS).exists() else "",
        "smoke_test_pages": ["/", "/?post_type=product"] if has_shop else [],
    }  # fmt: skip
    document |= needs | {key: {**files, **needs.get(key, {})} for key, files in code.extras.items()}
    return {key: value for key, value in document.items() if value}


def _choose_source(one: Component) -> str | dict[str, str]:
    """Return a component's entry: its version at wordpress.org, or its copy."""
    if one.path and (one.origin == "unchecked" or (one.key != CORE and one.origin != "published")):
        return {"folder": one.path}
    return f"{'.'.join(one.version.split('.')[:2])}.*" if one.origin == "premium" else one.version or "*"


def _list_constants(old: OldShop, constants: Constants, secrets: Path) -> dict[str, Any]:
    charset = {} if old.charset.startswith("utf8") else {"DB_CHARSET": old.charset}  # its text is stored that way
    found = {**charset, **constants.plain, **{name: {"file": str(secrets / name)} for name in constants.secret}}
    return {"constants": found} if found else {}


def _write_secrets(folder: Path, values: Mapping[str, str]) -> None:
    """Write a file for each secret. Raise UsageError if one has another value: a running shop may use that."""
    if others := [
        name for name in values if (folder / name).exists() and read_secret(str(folder / name)) != values[name]
    ]:
        reason = f"it has other values of {', '.join(others)}."
        raise UsageError("usage", str(folder), [reason], "Choose another name for --output.")
    for name, value in values.items():
        with suppress(FileExistsError):
            folder.mkdir(0o700)
        with open(folder / name, "w", opener=lambda path, flags: os.open(path, flags, 0o600)) as file:
            file.write(f"{value}\n")


@contextmanager
def writing(folder: Path) -> Iterator[None]:
    """Translate a failure to write in `folder`, such as a full disk, to UsageError."""
    try:
        yield
    except OSError as error:
        reason = f"it cannot be written ({error.strerror or error})."
        raise UsageError(
            "import-failed", str(error.filename or folder), [reason], "Correct that, and run this again."
        ) from error
