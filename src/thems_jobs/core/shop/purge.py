"""Purging of pages and media: which objects belong to an image, and which VMs still serve a URL."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

# Suffixes that WordPress adds to an image's name for resized and edited versions. Plugins add other formats, and a
# document's first page gets a preview image: offer-pdf.jpg.
VARIANT_SUFFIX = r"(-e\d{9,})?(-scaled|-rotated|-\d+x\d+)?"
FORMAT = r"\.(webp|avif|jpe?g|png)"
SIZE = re.compile(r"(.+?)(-scaled|-rotated|-\d+x\d+|-e\d{9,})(\.\w+)", re.DOTALL)
CONVERTED = re.compile(r"(?:(?<=\.jpg)|(?<=\.jpeg)|(?<=\.png)|(?<=\.avif))\.webp$", re.IGNORECASE)  # thems-images.php
UNKNOWN = 0  # in place of an HTTP status: no response


@dataclass(frozen=True)
class PurgeTarget:
    """One URL to purge. For media, `bucket` and `name` identify the object; for a page both are ""."""

    address: str  # URL path, percent-encoded
    bucket: str = ""
    name: str = ""

    @property
    def stem(self) -> str:
        """The common prefix of the object names of an image and all its sizes."""
        stem, _, ending = self.name.rpartition(".")
        return self.name if "/" in ending else stem or self.name

    def includes(self, name: str) -> bool:
        """Return whether an object is this image, or a size or format derived from it."""
        ending = self.name.removeprefix(self.stem)
        made = f"{VARIANT_SUFFIX}{re.escape(ending)}({FORMAT})?|-{re.escape(ending[1:])}{VARIANT_SUFFIX}{FORMAT}"
        return bool(re.fullmatch(f"{re.escape(self.stem)}({made})", name))

    @property
    def original(self) -> str:
        """The original's object name if this one is named like a resized image, otherwise ""."""
        source = CONVERTED.sub("", self.name)
        match = SIZE.fullmatch(source)
        return f"{match[1]}{match[3]}" if match else source if source != self.name else ""


@dataclass(frozen=True)
class PurgeResult:
    """Whether the VM `who` still serves a URL, with the reason."""

    who: str
    address: str
    has: bool | None  # None: unknown
    why: str = ""
    made: bool = False  # WordPress still generates this page


def build_purge_results(who: str, statuses: Mapping[str, Iterable[int]], pictures: Iterable[str]) -> list[PurgeResult]:
    """Return one result per URL. `statuses` maps each URL to the HTTP statuses that the VM `who` returned for it."""
    return [_build_purge_result(who, address, {*seen}, address in pictures) for address, seen in statuses.items()]


def _build_purge_result(who: str, address: str, seen: set[int], picture: bool) -> PurgeResult:
    if any(200 <= status < 300 for status in seen):
        return PurgeResult(who, address, True, "still serves it" if picture else "regenerates it", made=not picture)
    if failed := {status for status in seen if status == UNKNOWN or status >= 429}:
        status = max(failed)
        return PurgeResult(who, address, None, f"returned {status}" if status else "did not respond")
    return PurgeResult(who, address, False)
