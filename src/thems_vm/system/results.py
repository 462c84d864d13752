"""What thems-packages prints. A template's package list is passed on as it is."""

from dataclasses import dataclass


@dataclass(frozen=True)
class PendingUpgrade:
    """An available upgrade. It is pending `since` a Unix time, and in this version since `version_since`."""

    installed: str
    version: str
    security: bool
    since: float
    version_since: float = 0


@dataclass(frozen=True)
class PackageStatus:
    """The Debian release, versions by package, half-installed packages, and the upgrades of the last refresh."""

    release: str
    installed: dict[str, str]
    broken: list[str]
    pending: dict[str, PendingUpgrade]
    refreshed_at: float


@dataclass(frozen=True)
class Comparison:
    """The packages that are older than on another VM, each as "NAME VERSION instead of VERSION"."""

    downgrades: list[str]


@dataclass(frozen=True)
class UpgradeReport:
    """The result of an upgrade or a rollback."""

    changed: dict[str, tuple[str, str]]  # old and new version by package; "" if not installed
    lost: list[str]  # versions that cannot be restored
    set_aside: list[str]  # locally modified configuration files that were kept
    restart: bool  # packages have changed since the boot
