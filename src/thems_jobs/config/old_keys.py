"""Translation of renamed configuration keys, by the tables in core/renamed.py."""

import logging
from dataclasses import replace
from functools import cache
from typing import Any, Literal

from thems_jobs.config.yaml_loader import Document, KeyPath, format_key_path
from thems_jobs.core.renamed import CONFIG_KEYS
from thems_jobs.core.schema.platform import ConfigError

log = logging.getLogger(__name__)


def translate_old_keys(document: Document, kind: Literal["platform", "site"]) -> Document:
    """Return the document with each old key under its new name, and log a warning for each.

    Raise UsageError if a key is given under both names.
    """
    lines, problems = dict(document.lines), list[str]()

    def translate(value: Any, written: KeyPath, translated: KeyPath) -> Any:
        if not isinstance(value, dict):
            return value
        result = {}
        for key, item in value.items():
            name = _find_new_name(CONFIG_KEYS[kind], (*translated, key)) or key
            old, new = (*written, key), (*translated, name)
            if name != key and name in value:
                error = ConfigError(format_key_path(old), f"both {key} and its new name {name}", f"only {name}")
                problems.append(document.format_error(error, old))
            elif name != key:
                where = f"{document.path}, line {document.find_line(old)}"
                _warn_once(f"{where}: {format_key_path(old)} is deprecated. Rename it to {format_key_path(new)}.")
                lines.update({(*new, *at[len(old) :]): n for at, n in document.lines.items() if at[: len(old)] == old})
            result[name] = translate(item, old, new)
        return result

    data = translate(document.data, (), ())
    if problems:
        raise document.build_error(problems)
    return replace(document, data=data, lines=lines)


def _find_new_name(table: dict[str, str], place: KeyPath) -> str | None:
    for pattern, name in table.items():
        parts = pattern.split(".")
        if len(parts) == len(place) and all(part in ("*", key) for part, key in zip(parts, place, strict=True)):
            return name
    return None


@cache
def _warn_once(message: str) -> None:
    """Log a warning once per process: some commands read a file several times."""
    log.warning("%s", message)
