"""What is known about third-party plugins, and the warnings for a site manifest that lists them."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from thems_jobs.core.schema.local_file import STRICT
from thems_jobs.core.shop.manifest import Manifest


@dataclass(frozen=True)
class Conflict:
    """Why a kind of plugin conflicts with the platform, and what to use instead. Both are full sentences."""

    reason: str
    instead: str
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class KnownPlugin:
    """One plugin. resources/wordpress/known-plugins.yaml explains the keys."""

    name: str
    version: str = ""
    tried: str = ""
    result: str = ""
    conflict: str = ""
    needs: dict[str, Any] = field(default_factory=dict)
    otherwise: str = ""
    harmless_writes: tuple[str, ...] = ()
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class KnownPlugins:
    """The kinds of conflict by name, and the plugins by slug."""

    conflicts: dict[str, Conflict] = field(default_factory=dict)
    plugins: dict[str, KnownPlugin] = field(default_factory=dict)
    __pydantic_config__ = STRICT


def warn_known_plugins(site: Manifest, known: KnownPlugins) -> tuple[str, ...]:
    """Return a warning for each plugin of the manifest that conflicts with the platform or lacks a setting."""
    warnings = []
    for slug in site.plugins:
        if (plugin := known.plugins.get(slug.lower())) is None:
            continue
        if conflict := known.conflicts.get(plugin.conflict):
            warnings.append(f"{slug} conflicts with the platform. {conflict.reason} {conflict.instead}")
        elif missing := [*_find_missing(site, plugin.needs)]:
            settings = " and ".join(f"`{format_setting(key, value)}`" for key, value in missing)
            warnings.append(f"{slug} needs {settings} in the site manifest. Otherwise, {plugin.otherwise}.")
    return tuple(warnings)


def format_setting(key: str, value: Any) -> str:
    """Return a key of the site manifest with its value, as one line of YAML."""
    if isinstance(value, Mapping):
        return f"{key}: {{{', '.join(format_setting(*item) for item in value.items())}}}"
    if isinstance(value, list):
        return f"{key}: [{', '.join(value)}]"
    return f"{key}: {str(value).lower() if isinstance(value, bool) else value}"


def _find_missing(site: Manifest, needs: Mapping[str, Any]) -> Iterator[tuple[str, Any]]:
    """Yield the needed (key, value) that the manifest lacks. Only names count, and a directory covers those in it."""
    for key, value in needs.items():
        if isinstance(value, bool):
            is_present = getattr(site, key) == value
        else:
            present = tuple(f"{name.strip('/')}/" for name in getattr(site, key))
            is_present = all(f"{name}/".startswith(present) for name in value)
        if not is_present:
            yield key, value
