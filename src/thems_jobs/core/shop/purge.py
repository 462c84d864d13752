"""What belongs to a picture or page that must be gone, and who still has it."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

# What WordPress adds to the name of a picture for its sizes, and for what somebody edited. Plugins add other formats,
# and a document's first page is a picture, too: offer-pdf.jpg.
VARIANT_SUFFIX = r"(-e\d{9,})?(-scaled|-rotated|-\d+x\d+)?"
FORMAT = r"\.(webp|avif|jpe?g|png)"
SIZE = re.compile(r"(.+?)(-scaled|-rotated|-\d+x\d+|-e\d{9,})(\.\w+)", re.DOTALL)
UNKNOWN = 0  # in place of an HTTP status: no answer


@dataclass(frozen=True)
class PurgeTarget:
    """One address that people want gone. A picture is an object in a bucket; a page has none."""

    address: str  # a path, as browsers write it
    bucket: str = ""
    name: str = ""

    @property
    def stem(self) -> str:
        """What the names of a picture and all its sizes begin with."""
        stem, _, ending = self.name.rpartition(".")
        return self.name if "/" in ending else stem or self.name

    def includes(self, name: str) -> bool:
        """True if an object is this picture, or a size or another format that was made of it."""
        ending = self.name.removeprefix(self.stem)
        made = f"{VARIANT_SUFFIX}{re.escape(ending)}({FORMAT})?|-{re.escape(ending[1:])}{VARIANT_SUFFIX}{FORMAT}"
        return bool(re.fullmatch(f"{re.escape(self.stem)}({made})", name))

    @property
    def original(self) -> str:
        """If this is named like a size of another picture, that picture's name, else ""."""
        match = SIZE.fullmatch(self.name)
        return f"{match[1]}{match[3]}" if match else ""


@dataclass(frozen=True)
class PurgeResult:
    """What one machine shows at an address: who, and why it counts as gone or not."""

    who: str
    address: str
    has: bool | None  # None: it is not known
    why: str = ""
    made: bool = False  # WordPress makes this page, so it is shown anew


def build_purge_results(who: str, statuses: Mapping[str, Iterable[int]], pictures: Iterable[str]) -> list[PurgeResult]:
    """Given the HTTP statuses that a machine's visitors get, by address, return what that says of each."""
    return [_build_purge_result(who, address, {*seen}, address in pictures) for address, seen in statuses.items()]


def _build_purge_result(who: str, address: str, seen: set[int], picture: bool) -> PurgeResult:
    if any(200 <= status < 300 for status in seen):
        return PurgeResult(who, address, True, "still shows it" if picture else "shows it anew", made=not picture)
    if silent := {status for status in seen if status == UNKNOWN or status >= 429}:
        status = max(silent)
        return PurgeResult(who, address, None, f"answered {status}" if status else "did not answer")
    return PurgeResult(who, address, False)
