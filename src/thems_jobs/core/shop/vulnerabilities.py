"""Matching of the installed WordPress core, plugins and themes against a vulnerability feed."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from thems_jobs.core.shop.lockfile import Locked
from thems_jobs.core.shop.versions import sort_key

ANY = "*"


@dataclass(frozen=True)
class VersionRange:
    """Versions from `first` to `last`. ANY means unbounded; `without_first` and `without_last` exclude that bound."""

    first: str
    last: str
    without_first: bool = False
    without_last: bool = False

    def contains(self, version: str) -> bool:
        """Return whether the version is in this range."""
        key = sort_key(version)
        late = self.first == ANY or (key > sort_key(self.first) if self.without_first else key >= sort_key(self.first))
        early = self.last == ANY or (key < sort_key(self.last) if self.without_last else key <= sort_key(self.last))
        return late and early


@dataclass(frozen=True)
class Vulnerability:
    """One vulnerability: the component's key in the lock file, a title, and the affected version ranges."""

    key: str
    title: str
    spans: tuple[VersionRange, ...]

    def affects(self, version: str) -> bool:
        """Return whether this version of the component is vulnerable."""
        return any(span.contains(version) for span in self.spans)


def vulnerable_components(components: Mapping[str, Locked], feed: Iterable[Vulnerability]) -> dict[str, str]:
    """Return {component key: description of its first vulnerability} for each vulnerable component."""
    found = dict[str, str]()
    for entry in feed:
        component = components.get(entry.key)
        if component and entry.affects(component.version):
            found.setdefault(entry.key, f"{entry.key.rpartition('/')[2]} {component.version}: {entry.title}")
    return found


def list_fixes(old: Mapping[str, Locked], new: Mapping[str, Locked], feed: Iterable[Vulnerability]) -> list[str]:
    """Return a description of each vulnerability that the `old` components have, and the `new` ones do not."""
    fixed = (entry for entry in feed if not vulnerable_components(new, [entry]))
    return [text for entry in fixed for text in vulnerable_components(old, [entry]).values()]
