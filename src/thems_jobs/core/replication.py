"""What a copy of the object store lacks, and what must not be deleted there without a person's yes."""

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from datetime import datetime, timedelta
from zoneinfo import ZoneInfo

from thems_jobs.core.outcome import ExitCode
from thems_jobs.core.plan import Refusal
from thems_jobs.core.schema.platform import Platform, Store

METADATA_PREFIX = "thems-copy/"  # what the names of our own objects in a copy begin with
SYNC_MARKER_KEY = f"{METADATA_PREFIX}whole.json"  # when everything was last compared, and how much there was
METADATA_BACKUP_PREFIX = f"{METADATA_PREFIX}names/"  # copies of the list of all names; see docs/object-store.md
DELETE_LIMIT_DIVISOR, DELETE_LIMIT_MIN = 20, 3  # of the copy, one part in so many may go unasked, or so many objects
MAX_FAILURES_LISTED = 5  # different failures; they are mostly alike
DOWNLOADS_PREFIX = "woocommerce_uploads/"  # where files lie that customers buy, by month, too
FULL_SYNC_HOUR = 2  # in the platform's time zone: from then on, everything is compared once


@dataclass(frozen=True)
class ObjectEntry:
    """One object in a list."""

    size: int
    etag: str
    written_at: float = 0.0  # unix seconds

    @property
    def is_multipart(self) -> bool:
        """True if its ETag depends on the parts that it was sent in, so that the same bytes may have another one."""
        return "-" in self.etag


Listing = Mapping[str, ObjectEntry]


@dataclass(frozen=True)
class Differences:
    """How a copy differs from its original; names of objects."""

    missing: tuple[str, ...] = ()
    other: tuple[str, ...] = ()  # they are there, with other content
    doubtful: tuple[str, ...] = ()  # of the same size; only what the copy has noted tells whether they are the same
    extra: tuple[str, ...] = ()  # the original has no such object


def compare(original: Listing, copy: Listing) -> Differences:
    """Given both lists, return how the copy differs. Times say nothing: the copy of an old object is newer."""
    missing, other, doubtful = list[str](), list[str](), list[str]()
    for name, one in original.items():
        there = copy.get(name)
        if there is None:
            missing.append(name)
        elif there.size != one.size:
            other.append(name)
        elif there.etag != one.etag:
            (doubtful if one.is_multipart or there.is_multipart else other).append(name)
    extra = [name for name in copy if name not in original and not name.startswith(METADATA_PREFIX)]
    return Differences(tuple(missing), tuple(other), tuple(doubtful), tuple(extra))


def exceeds_delete_limit(gone: int, there: int) -> bool:
    """Given how many objects of how many would be deleted, return whether something is wrong with the original.

    A store that was lost and made anew is empty, or has a few new objects.
    """
    return gone > max(DELETE_LIMIT_MIN, there // DELETE_LIMIT_DIVISOR) or 2 * gone > there


@dataclass(frozen=True)
class BucketResult:
    """What became of one bucket. `there` of its `objects` are in the copy."""

    bucket: str
    objects: int
    there: int
    copied: int = 0
    deleted: int = 0
    held_back: int = 0  # the original has them no more, and they are too many to go unasked
    failures: tuple[str, ...] = ()  # a sentence each
    unguarded: str = ""  # why a thief of the copy's key could destroy it


@dataclass(frozen=True)
class SyncMarker:
    """What a copy itself says of the last time that everything was compared."""

    at: float
    there: int
    objects: int
    buckets: Mapping[str, int] = field(default_factory=dict)  # how many objects each had

    @property
    def whole(self) -> bool:
        """True if nothing was missing."""
        return self.there == self.objects

    def __str__(self) -> str:
        return f"{'whole' if self.whole else 'not whole'}: {self.there:,} of {self.objects:,}"


def build_sync_marker(results: Iterable[BucketResult], at: float) -> SyncMarker:
    """Given what became of all buckets, return the note for next time."""
    results = list(results)
    return SyncMarker(
        at, sum(one.there for one in results), sum(one.objects for one in results),
        {one.bucket: one.objects for one in results},
    )  # fmt: skip


def write_sync_marker(note: SyncMarker) -> bytes:
    """Return a note as it is kept."""
    return json.dumps(asdict(note)).encode()


def read_sync_marker(text: bytes) -> SyncMarker:
    """Given a note, return what it says. Raise ValueError if it is none."""
    try:
        return SyncMarker(**json.loads(text))
    except TypeError as error:
        raise ValueError("this is no note of a copy") from error


def is_full_sync_due(note: SyncMarker | None, now: float, zone: str) -> bool:
    """True if everything has not been compared since last night."""
    here = datetime.fromtimestamp(now, ZoneInfo(zone))
    night = here.replace(hour=FULL_SYNC_HOUR, minute=0, second=0, microsecond=0)
    return note is None or note.at < (night if night <= here else night - timedelta(days=1)).timestamp()


def select_marker_bucket(store: Store) -> str:
    """Return the bucket that has our own objects: one that not everybody may read, if there is any."""
    return min(store.buckets, key=lambda name: (store.buckets[name].public, name))


def recent_prefixes(platform: Platform, bucket: str, now: float) -> Sequence[str]:
    """Return what the names of a bucket's new objects begin with: in uploads, this month; elsewhere, anything.

    The shop and the platform may have different time zones, so on a month's first and last day both months count.
    """
    uploads = platform.shop.uploads if platform.shop else None
    if uploads is None or bucket not in (uploads.pictures, uploads.others):
        return ("",)
    days = (datetime.fromtimestamp(now + hours * 3600, ZoneInfo("UTC")) for hours in (-24, 24))
    months = sorted({f"{day:%Y/%m}/" for day in days})
    return [f"{folder}{month}" for folder in ("", DOWNLOADS_PREFIX) for month in months]


@dataclass(frozen=True)
class ReplicationResult:
    """How a run ended, for people and for Jenkins."""

    exit: ExitCode
    message: str
    refusals: tuple[Refusal, ...] = ()
    warnings: tuple[str, ...] = ()


def merge_bucket_results(before: Sequence[BucketResult], now: Sequence[BucketResult]) -> list[BucketResult]:
    """Given what became of all buckets at two looks, return how they are now, and all that was done."""
    done = {one.bucket: one for one in before}
    return [
        replace(one, copied=one.copied + done[one.bucket].copied, deleted=one.deleted + done[one.bucket].deleted)
        if one.bucket in done
        else one
        for one in now
    ]


def summarize_replication(results: Sequence[BucketResult], everything: bool, back: bool = False) -> ReplicationResult:
    """Given what became of all buckets, return how the run ended. `back`: our store was filled from the copy."""
    there, objects = sum(one.there for one in results), sum(one.objects for one in results)
    copied, deleted = sum(one.copied for one in results), sum(one.deleted for one in results)
    failures = [f"{one.bucket}: {why}" for one in results for why in one.failures]
    whole = there == objects and not failures
    where = "our store has" if back else "the copy is" if everything else "the copy has what is new"
    if back:
        said = f"{where} {there:,} of the copy's {objects:,} objects"
    elif everything:
        said = f"{where} {'whole' if whole else 'not whole'}: {there:,} of {objects:,}"
    else:
        said = f"{where}: {there:,} of {objects:,}"
    done = [f"{copied:,} copied now"] * bool(copied) + [f"{deleted:,} deleted there"] * bool(deleted)
    message = f"{'; '.join([said, *done])}."
    refusals = tuple(_delete_limit_refusal(one) for one in results if one.held_back)
    weak = tuple(f"Whoever has the copy's key can destroy it: {one.unguarded}." for one in results if one.unguarded)
    why = tuple(dict.fromkeys(failures))
    code = ExitCode.HALTED if not whole else ExitCode.DEGRADED if refusals or weak else ExitCode.OK
    return ReplicationResult(code, message[:1].upper() + message[1:], refusals, (*why[:MAX_FAILURES_LISTED], *weak))


def _delete_limit_refusal(one: BucketResult) -> Refusal:
    return Refusal(
        "copy-would-shrink", f"bucket {one.bucket}",
        f"our store no longer has {one.held_back:,} objects that the copy has", "so many go only if a person says so",
        f"If all of them are meant to be gone: thems-jobs store-copy --delete {one.held_back}. "
        "If our store was lost: thems-jobs store-copy --back",
    )  # fmt: skip
