"""A VM's Debian packages: the installed ones, pending upgrades, and those of its template."""

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from thems_jobs.core.facts import Unknown

STALE_INDEX_S = 2 * 86400.0  # VMs refresh their APT index twice a day; an older one is out of date


@dataclass(frozen=True)
class Update:
    """A pending upgrade of a package. The field names are the JSON keys of `thems-packages`.

    `since` is when the VM first saw any upgrade (Unix time), `version_since` when it first saw this version.
    """

    installed: str
    version: str
    security: bool
    since: float
    version_since: float = 0.0


@dataclass(frozen=True)
class Packages:
    """A VM's installed versions and pending upgrades, by package. `refreshed_at`: its last APT refresh, or 0.

    `broken` packages are only partly installed, because their upgrade failed.
    """

    release: str
    installed: Mapping[str, str]
    broken: tuple[str, ...] = ()
    pending: Mapping[str, Update] = field(default_factory=dict)
    refreshed_at: float = 0.0

    @property
    def digest(self) -> str:
        """A hash that is equal for two VMs with the same packages in the same versions."""
        lines = [f"{name} {version}" for name, version in sorted(self.installed.items())]
        lines += [f"{name} broken" for name in sorted(self.broken)]
        return hashlib.sha256("\n".join(lines).encode()).hexdigest()[:12]


@dataclass(frozen=True)
class TemplatePackages:
    """A template's package versions, by name. `text` is the list for an upgrade, with URLs and checksums too.

    `build` is the template's build id, if the list was offered to the tier's VMs.
    """

    release: str
    versions: Mapping[str, str]
    text: str
    build: str = ""


def find_security_updates(machines: Sequence[Packages | Unknown], now: float) -> dict[str, float] | Unknown:
    """Return the security updates pending on any of the VMs: by package, since when. Unknown without a fresh index."""
    fresh = [m for m in machines if isinstance(m, Packages) and m.refreshed_at > now - STALE_INDEX_S]
    if not fresh:
        errors = (m for m in machines if isinstance(m, Unknown))
        return next(errors, Unknown("no VM has refreshed its APT index in the last two days"))
    found: dict[str, float] = {}
    for packages in fresh:
        for name, update in packages.pending.items():
            if update.security:
                found[name] = min(update.since, found.get(name, update.since))
    return found
