"""Known holes in WordPress, plugins and themes: which of them a shop has."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from thems_jobs.core.shop.lockfile import Locked
from thems_jobs.core.shop.versions import sort_key

ANY = "*"


@dataclass(frozen=True)
class VersionRange:
    """Versions from `first` to `last`; ANY is no limit. `without_…`: all between, but not that one."""

    first: str
    last: str
    without_first: bool = False
    without_last: bool = False

    def contains(self, version: str) -> bool:
        """Return whether a version is one of them."""
        mine = sort_key(version)
        late = self.first == ANY or (
            mine > sort_key(self.first) if self.without_first else mine >= sort_key(self.first)
        )
        early = self.last == ANY or (mine < sort_key(self.last) if self.without_last else mine <= sort_key(self.last))
        return late and early


@dataclass(frozen=True)
class Vulnerability:
    """One hole of one part: its key as in the lock, a sentence about it, and the versions that have it."""

    key: str
    title: str
    spans: tuple[VersionRange, ...]

    def affects(self, version: str) -> bool:
        """Return whether a version of the part has it."""
        return any(span.contains(version) for span in self.spans)


def vulnerable_components(parts: Mapping[str, Locked], holes: Iterable[Vulnerability]) -> dict[str, str]:
    """Given what a shop has, return its parts with a hole, and a sentence about the first one of each."""
    found = dict[str, str]()
    for hole in holes:
        part = parts.get(hole.key)
        if part and hole.affects(part.version):
            found.setdefault(hole.key, f"{hole.key.rpartition('/')[2]} {part.version}: {hole.title}")
    return found
