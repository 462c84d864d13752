"""A machine's Debian packages: the installed ones, pending upgrades, and those of its template."""

import hashlib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from thems_jobs.core.facts import Unknown

STALE_INDEX_S = (
    2 * 86400.0
)  # machines ask their archive twice a day; after this time, the list of upgrades is out of date


@dataclass(frozen=True)
class Update:
    """A pending upgrade of a package. `since`: unix time at which the machine first knew of it, and `version_since` of
    this very version, which may mend an earlier one."""

    installed: str
    version: str
    security: bool
    since: float
    version_since: float = 0.0


@dataclass(frozen=True)
class Packages:
    """What a machine has, and its pending upgrades, by package. `refreshed_at`: when its archive last answered, or 0.

    `broken` packages are installed only in part: their upgrade failed.
    """

    release: str
    installed: Mapping[str, str]
    broken: tuple[str, ...] = ()
    pending: Mapping[str, Update] = field(default_factory=dict)
    refreshed_at: float = 0.0

    @property
    def digest(self) -> str:
        """Equal for two machines that have the same packages in the same versions."""
        lines = [f"{name} {version}" for name, version in sorted(self.installed.items())]
        lines += [f"{name} broken" for name in sorted(self.broken)]
        return hashlib.sha256("\n".join(lines).encode()).hexdigest()[:12]


@dataclass(frozen=True)
class TemplatePackages:
    """The packages of a template, by name. `text` is what an upgrade needs: their addresses and checksums, too.

    `build` names the template, if the list was offered to its tier's machines.
    """

    release: str
    versions: Mapping[str, str]
    text: str
    build: str = ""


@dataclass(frozen=True)
class UpgradeResult:
    """The result of an upgrade, or of undoing one. `changed`: versions before and after, by package; "" for none.

    `lost` are old versions that the archive no longer has, so they cannot be restored. `set_aside` are configuration
    files that were changed on the machine and were kept; the package's new ones are beside them, as NAME.dpkg-dist.
    `restart`: packages have changed since the machine booted.
    """

    changed: Mapping[str, tuple[str, str]]
    lost: tuple[str, ...]
    set_aside: tuple[str, ...]
    restart: bool = False


def diff_packages(template: TemplatePackages, machine: Packages) -> dict[str, tuple[str, str]]:
    """Return, for each package that differs, the template's version and the machine's ("" for none).

    Packages that only the machine has do not count, such as a tool that somebody installed, or the previous kernel.
    """
    return {
        name: (version, machine.installed.get(name, ""))
        for name, version in template.versions.items()
        if machine.installed.get(name) != version
    }


def find_security_updates(machines: Iterable[Packages | Unknown], now: float) -> dict[str, float] | Unknown:
    """Given a tier's machines, return by package the security updates pending on any of them, and since when."""
    answered = [m for m in machines if isinstance(m, Packages) and m.refreshed_at > now - STALE_INDEX_S]
    if not answered:
        return Unknown("no machine has reached its archive for two days")
    found: dict[str, float] = {}
    for packages in answered:
        for name, update in packages.pending.items():
            if update.security:
                found[name] = min(update.since, found.get(name, update.since))
    return found
