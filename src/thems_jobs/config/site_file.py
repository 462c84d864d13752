"""Loading of the site manifest, and reading and writing of its lock file."""

import hashlib
import os
import re
from dataclasses import replace
from pathlib import Path
from typing import Any

from thems_jobs.config.yaml_loader import (
    Document,
    KeyPath,
    build_config_error,
    format_key_path,
    parse_as,
    read_document,
    read_text,
)
from thems_jobs.core.shop import lockfile
from thems_jobs.core.shop.lockfile import Lock
from thems_jobs.core.shop.manifest import CORE, Manifest, validate

LOCK_LIMIT = 4 << 20  # bytes; an entry has about 300
SECRET_LIMIT = 64 << 10  # bytes; a service account's key has 3 KiB
SHORTHANDS = {"mu_plugins": "path", "drop_ins": "path", "root_files": "path", "redirects": "to"}  # of a plain value


def read_manifest(path: Path) -> Manifest:
    """Load and validate a site manifest. Raise UsageError with all validation errors."""
    document = read_document(path, "site manifest")
    if isinstance(document.data, dict):
        document = replace(document, data={key: _expand_shorthand(key, value) for key, value in document.data.items()})
    site = parse_as(document, Manifest)
    if found := validate(site):
        raise document.build_error([document.format_error(one, _find_place(document, one.path)) for one in found])
    return site


def _find_place(document: Document, path: str) -> KeyPath:
    """Return the deepest key of the file on a dotted path. Keys may contain dots themselves."""
    places = [place for place in document.lines if f"{path}.".startswith(f"{format_key_path(place)}.")]
    return max(places, key=len, default=())


def check_folders(path: Path) -> None:
    """Load a site manifest. Raise UsageError if it is invalid, or if a local file or directory does not exist."""
    site = read_manifest(path)
    missing = [
        f"{'core' if key == CORE else key.replace('/', '.')}.folder: found {part.folder!r}, expected a directory, "
        f"relative to the manifest. There is none at {path.parent / part.folder}."
        for key, part in site.components.items()
        if part.folder and not (path.parent / part.folder).exists()
    ]
    local = {
        f"{key}.{name}": one.path for key, files in site.files.items() for name, one in files.items() if not one.plugin
    }
    missing += [
        f"{key}: found {name!r}, expected a path relative to the manifest. There is nothing at {path.parent / name}."
        for key, name in (local | {"translations": site.translations}).items()
        if not (path.parent / name).exists()
    ]
    if missing:
        raise build_config_error(path, missing)


def _expand_shorthand(key: str, value: Any) -> Any:
    """Expand the components under a top-level key: `woocommerce: 10.*` is a version, and no value is any version."""
    if key in SHORTHANDS and isinstance(value, dict):
        return {name: {SHORTHANDS[key]: one} if isinstance(one, str) else one for name, one in value.items()}
    if key in (*SHORTHANDS, "constants") and value is None:
        return {}
    if key == "core":
        return _expand_component(value)
    if key in ("plugins", "themes"):
        return (
            {name: _expand_component(part) for name, part in value.items()} if isinstance(value, dict) else value or {}
        )
    return value


def _expand_component(value: Any) -> Any:
    return value if isinstance(value, dict) else {} if value is None else {"version": str(value)}


def get_secret_variable(path: str) -> str:
    """Return the variable that overrides a secret constant's path, as in THEMS_CONSTANT_SMTP_1A2B3C_FILE."""
    name, digest = re.sub(r"[^A-Za-z0-9]+", "_", Path(path).name), hashlib.sha256(path.encode()).hexdigest()[:6]
    return f"THEMS_CONSTANT_{name}_{digest}_FILE".upper()


def locate_secret(path: str, key_file: str) -> str:
    """Return where a secret constant's file is on this control node.

    A release names its path for ever. If the secrets have moved since, it is in the same place below the shop's key.
    In a Jenkins build, it is a credential.
    """
    if bound := os.environ.get(get_secret_variable(path)):
        return bound
    old, folder = Path(path), Path(key_file).parent
    moved = (one / old.parent.name / old.name for one in (folder, folder.parent))
    return path if os.path.lexists(path) else next((str(one) for one in moved if one.is_file()), path)


def read_secret(path: str) -> str:
    """Return the value of a secret constant, without its final line break. Raise UsageError if there is none."""
    if value := read_text(Path(path), "secret constant's file", SECRET_LIMIT).rstrip("\r\n"):
        return value
    raise build_config_error(Path(path), ["the secret constant's file is empty."])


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
