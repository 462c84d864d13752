"""Loading of the site manifest, and reading and writing of its lock file."""

from dataclasses import replace
from pathlib import Path
from typing import Any

from thems_jobs.config.old_keys import translate_old_keys
from thems_jobs.config.yaml_loader import KeyPath, build_config_error, parse_as, read_document, read_text
from thems_jobs.core.shop import lockfile
from thems_jobs.core.shop.lockfile import Lock
from thems_jobs.core.shop.manifest import CORE, Manifest, validate

LOCK_LIMIT = 4 << 20  # bytes; an entry has about 300


def read_manifest(path: Path) -> Manifest:
    """Load and validate a site manifest. Raise UsageError with all validation errors."""
    document = translate_old_keys(read_document(path, "site manifest"), "site")
    if isinstance(document.data, dict):
        document = replace(document, data={key: _expand_shorthand(key, value) for key, value in document.data.items()})
    site = parse_as(document, Manifest)
    if found := validate(site):
        places: list[KeyPath] = [tuple(error.path.split(".")) for error in found]
        raise document.build_error([document.format_error(*pair) for pair in zip(found, places, strict=True)])
    return site


def check_folders(path: Path) -> None:
    """Load a site manifest. Raise UsageError if it is invalid, or if a component's `folder` does not exist."""
    missing = [
        f"{'core' if key == CORE else key.replace('/', '.')}.folder: found {part.folder!r}, expected a directory, "
        f"relative to the manifest. There is none at {path.parent / part.folder}."
        for key, part in read_manifest(path).components.items()
        if part.folder and not (path.parent / part.folder).is_dir()
    ]
    if missing:
        raise build_config_error(path, missing)


def _expand_shorthand(key: str, value: Any) -> Any:
    """Expand the components under a top-level key: `woocommerce: 10.*` is a version, and no value is any version."""
    if key == "core":
        return _expand_component(value)
    if key in ("plugins", "themes"):
        return (
            {name: _expand_component(part) for name, part in value.items()} if isinstance(value, dict) else value or {}
        )
    return value


def _expand_component(value: Any) -> Any:
    return value if isinstance(value, dict) else {} if value is None else {"version": str(value)}


def get_lock_path(site: Path) -> Path:
    """Return the path of a manifest's lock file."""
    return site.with_suffix(".lock.json")


def read_lock(path: Path) -> Lock:
    """Read a lock file; a missing one counts as empty. Raise UsageError if it is invalid."""
    if not path.exists():
        return Lock()
    try:
        return lockfile.read(read_text(path, "lock file", LOCK_LIMIT))
    except ValueError as error:
        remedy = "Restore it from git, or delete it to resolve the manifest's versions again."
        raise build_config_error(path, [f"{error}. {remedy}"]) from error


def write_lock(path: Path, content: Lock) -> None:
    """Write a lock file atomically."""
    new = path.with_suffix(".new")
    new.write_text(lockfile.write(content))
    new.replace(path)
