"""Reads the list of what a shop consists of, and its lock, which lies beside it."""

from dataclasses import replace
from pathlib import Path
from typing import Any

from thems_jobs.config.yaml_loader import KeyPath, build_config_error, parse_as, read_document, read_text
from thems_jobs.core.shop import lockfile
from thems_jobs.core.shop.lockfile import Lock
from thems_jobs.core.shop.manifest import Manifest, validate

LOCK_LIMIT = 4 << 20  # bytes; an entry has about 300


def read_manifest(path: Path) -> Manifest:
    """Given a site's list, return it. Raise UsageError with all mistakes in it."""
    document = read_document(path, "site's list")
    if isinstance(document.data, dict):
        document = replace(document, data={key: _expand_shorthand(key, value) for key, value in document.data.items()})
    site = parse_as(document, Manifest)
    if found := validate(site):
        places: list[KeyPath] = [tuple(mistake.path.split(".")) for mistake in found]
        raise document.build_error([document.format_error(*pair) for pair in zip(found, places, strict=True)])
    return site


def _expand_shorthand(key: str, value: Any) -> Any:
    """Given a value of the list, return it with parts in full: people write `woocommerce: 10.*`, or nothing at all."""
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
    """Given a site's list, return where its lock is."""
    return site.with_suffix(".lock.json")


def read_lock(path: Path) -> Lock:
    """Given a lock file, return the lock; an empty one if there is no such file. Raise UsageError if it is none."""
    if not path.exists():
        return Lock()
    try:
        return lockfile.read(read_text(path, "lock", LOCK_LIMIT))
    except ValueError as error:
        again = "Restore it from git, or remove it: then the versions on the list are chosen anew."
        raise build_config_error(path, [f"{error}. {again}"]) from error


def write_lock(path: Path, content: Lock) -> None:
    """Write a lock file at once: nobody ever finds half of it."""
    new = path.with_suffix(".new")
    new.write_text(lockfile.write(content))
    new.replace(path)
