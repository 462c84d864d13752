"""What thems-release prints. It passes the results of wordpress.php on as they are."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Releases:
    """The live release, all usable ones, and an OPcache warning or ""."""

    current: str
    kept: list[str]
    slow: str = ""
    needs_secrets: bool | None = None  # only after `install`


@dataclass(frozen=True)
class Changes:
    """The files of the live release that differ from its archive: modified, missing or added."""

    changes: list[str]


@dataclass(frozen=True)
class StagingReport:
    """What the release on staging does to the page cache, and where it could not write so far."""

    pages: dict[str, tuple[int, list[tuple[str, str]]]]  # status and headers by path, after one redirect
    writes: list[tuple[str, str, str]]  # component, path, kind


@dataclass(frozen=True)
class HookWarnings:
    """What went wrong in the plugins' hooks during a rollback."""

    warnings: tuple[str, ...] = ()
