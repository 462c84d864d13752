"""Offsite replication of object storage: comparison with the replica, the delete limit, and the run's result."""

import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from datetime import datetime, timedelta
from zoneinfo import ZoneInfo

from thems_jobs.core.humanize import format_iso
from thems_jobs.core.outcome import ExitCode
from thems_jobs.core.plan import Refusal
from thems_jobs.core.roles.database.archive import format_folder
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.roles.database.retention import list_superseded, retention_policy
from thems_jobs.core.roles.store import get_binlog_prefix
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.schema.store import Store
from thems_jobs.errors import Refused

METADATA_PREFIX = "thems-copy/"  # key prefix of thems-jobs' own objects, which are never replicated
SYNC_MARKER_KEY = f"{METADATA_PREFIX}whole.json"  # time and object counts of the last full sync
SYNCED_KEY = f"{METADATA_PREFIX}synced"  # in the site's own object storage: when the last complete pass began
SYNCED_HEADER = "x-amz-meta-thems-synced"  # that time again, on each binlog segment in the replica
# Two sites may have the same platform file and secrets, so a site's ID is kept with its data.
SITE_KEY = f"{METADATA_PREFIX}site"  # in the site's own object storage: its random ID
WRITER_KEY = f"{METADATA_PREFIX}writer.json"  # in each bucket of the replica: the only site that may change it
METADATA_BACKUP_PREFIX = f"{METADATA_PREFIX}names/"  # object metadata backups; see docs/how-to/object-store.md
DELETE_LIMIT_DIVISOR, DELETE_LIMIT_MIN = 20, 3  # 5 % of a bucket, or 3 objects, may be deleted without confirmation
MAX_FAILURES_LISTED = 5  # distinct failures; most are alike
DOWNLOADS_PREFIX = "woocommerce_uploads/"  # downloadable products, also stored by month
MAX_LAG_S = 600.0  # a pass begins every 45 s; this allows for a late build and the nightly full sync
CLOCK_MARGIN_S = 3600.0  # an object's time is by the store's clock, and may be the start of its upload
FULL_SYNC_HOUR = 2  # the daily full sync is due from this hour, in the platform's time zone
RESYNC_S = 3600  # not sooner: a full sync holds up new binlog segments, and an object may fail every time


@dataclass(frozen=True)
class ObjectEntry:
    """One object in a bucket listing. `size` is in bytes."""

    size: int
    etag: str
    written_at: float = 0.0  # Unix time

    @property
    def is_multipart(self) -> bool:
        """Whether it was a multipart upload. The ETag then depends on the part sizes, not only on the content."""
        return "-" in self.etag


Listing = Mapping[str, ObjectEntry]


@dataclass(frozen=True)
class Differences:
    """The object keys by which a replica differs from its source."""

    missing: tuple[str, ...] = ()
    other: tuple[str, ...] = ()  # present, with different content
    doubtful: tuple[str, ...] = ()  # same size, different multipart ETag: only the stored source ETag can decide
    extra: tuple[str, ...] = ()  # not in the source


def compare(source: Listing, replica: Listing) -> Differences:
    """Compare two listings by size and ETag. Timestamps are ignored, because a replica is always newer."""
    missing, other, doubtful = list[str](), list[str](), list[str]()
    for name, one in source.items():
        there = replica.get(name)
        if there is None:
            missing.append(name)
        elif there.size != one.size:
            other.append(name)
        elif there.etag != one.etag:
            (doubtful if one.is_multipart or there.is_multipart else other).append(name)
    extra = [name for name in replica if name not in source and not name.startswith(METADATA_PREFIX)]
    return Differences(tuple(missing), tuple(other), tuple(doubtful), tuple(extra))


def exceeds_delete_limit(gone: int, there: int) -> bool:
    """Return whether deleting `gone` of a bucket's `there` objects needs confirmation.

    Mass deletion suggests that the source was lost and rebuilt: it is then empty, or has only a few new objects.
    """
    return gone > max(DELETE_LIMIT_MIN, there // DELETE_LIMIT_DIVISOR) or 2 * gone > there


@dataclass(frozen=True)
class BucketResult:
    """The result for one bucket: `there` of its `objects` are in the replica."""

    bucket: str
    objects: int
    there: int
    copied: int = 0
    deleted: int = 0
    held_back: int = 0  # deletions withheld by the delete limit
    failures: tuple[str, ...] = ()  # one sentence each
    unguarded: str = ""  # why a stolen access key could destroy the replica; "": it could not


@dataclass(frozen=True)
class SyncMarker:
    """The result of the last full sync, stored in the replica. The field names are the stored JSON keys."""

    at: float
    there: int
    objects: int
    buckets: Mapping[str, int] = field(default_factory=dict)  # object count by bucket

    @property
    def whole(self) -> bool:
        """Whether the replica was in sync."""
        return self.there == self.objects


def build_sync_marker(results: Iterable[BucketResult], at: float) -> SyncMarker:
    """Return the marker for a full sync at `at` (Unix time)."""
    results = list(results)
    return SyncMarker(
        at, sum(one.there for one in results), sum(one.objects for one in results),
        {one.bucket: one.objects for one in results},
    )  # fmt: skip


def write_sync_marker(marker: SyncMarker) -> bytes:
    """Serialize a sync marker as JSON."""
    return json.dumps(asdict(marker)).encode()


def read_sync_marker(text: bytes) -> SyncMarker:
    """Parse a sync marker. Raise ValueError if it is invalid."""
    try:
        return SyncMarker(**json.loads(text))
    except TypeError as error:
        raise ValueError("not a valid sync marker") from error


@dataclass(frozen=True)
class Writer:
    """The site that may change the replica, since `at` (Unix time). The field names are the stored JSON keys."""

    site: str
    at: int
    ready: bool = True  # False during a takeover: the site lacks objects, and would delete them from the replica


def serialize_writer(writer: Writer) -> bytes:
    """Serialize a writer as JSON."""
    return json.dumps(asdict(writer)).encode()


def parse_writer(text: bytes) -> Writer | None:
    """Parse a writer; None if it is invalid."""
    try:
        data = json.loads(text)
        return Writer(str(data["site"]), int(data["at"]), bool(data["ready"]))
    except (ValueError, TypeError, KeyError, OverflowError):
        return None


def expect_writer(bucket: str, text: bytes | None, site: str) -> None:
    """Raise Refused unless `site` may change a bucket of the replica with this WRITER_KEY; None: it has none."""
    writer = parse_writer(text) if text is not None else None
    if text is None or (writer and writer.site == site and writer.ready):
        return
    remedy = "If the shop is to run at this site: thems-jobs store-replicate --take-over"
    if writer is None:
        found = f"its {WRITER_KEY} is invalid, so its writer is unknown."
    elif writer.site == site:
        found, remedy = "this site's takeover has not finished.", "Finish it: thems-jobs store-replicate --take-over"
    else:
        own = f"site {site[:8]}" if site else "a site that has never replicated"
        found = f"site {writer.site[:8]} is its writer since {format_iso(writer.at)}, and this is {own}."
    raise Refused("replica-other-writer", f"bucket {bucket} of the offsite replica", found, remedy)


def is_full_sync_due(marker: SyncMarker | None, now: float, zone: str) -> bool:
    """Return whether no full sync has succeeded since the most recent `FULL_SYNC_HOUR`.

    One that failed is repeated after RESYNC_S: incremental passes do not find the old binlog segments that it missed.
    """
    here = datetime.fromtimestamp(now, ZoneInfo(zone))
    night = here.replace(hour=FULL_SYNC_HOUR, minute=0, second=0, microsecond=0)
    due_at = (night if night <= here else night - timedelta(days=1)).timestamp()
    return marker is None or marker.at < due_at or (not marker.whole and now >= marker.at + RESYNC_S)


def select_marker_bucket(store: Store) -> str:
    """Return the bucket for the sync marker and metadata backups: a private one if there is any."""
    return sort_buckets(store)[0]


def select_synced_bucket(platform: Platform, store: Store) -> str:
    """Return the bucket for SYNCED_KEY: one without Object Lock, which would keep each version, and not the shop's."""
    uploads = platform.shop.uploads if platform.shop else None
    of_shop = (uploads.public_bucket, uploads.private_bucket) if uploads else ()
    unlocked = (name for name in sort_buckets(store) if store.buckets[name].object_lock_days is None)
    return next((name for name in unlocked if name not in of_shop), select_marker_bucket(store))


def sort_buckets(store: Store) -> list[str]:
    """Return the names of the buckets, private ones first."""
    return sorted(store.buckets, key=lambda name: (store.buckets[name].public, name))


def list_expired(platform: Platform, source: Listing, extra: Collection[str], now: float) -> set[str]:
    """Return the backups and binlog segments of `extra` that retention has removed from the source."""
    cluster = get_cluster_config(platform)
    if not (cluster and cluster.backup):
        return set()
    policy = retention_policy(cluster.backup)
    backups = list_superseded(extra, source, f"{platform.name}-{cluster.tier}-", policy, now)
    return backups | _list_expired_binlogs(get_binlog_prefix(platform), policy.daily, source, extra, now)


def _list_expired_binlogs(prefix: str, days: int, source: Listing, extra: Iterable[str], now: float) -> set[str]:
    """Return the segments that are older than the daily backups and than all of the source, which must have some."""
    first = min((name for name in source if name.startswith(prefix)), default="")
    end = min(first, prefix + format_folder(now - max(0, days - 1) * 86400))
    return {name for name in extra if name.startswith(prefix) and name < end}


def recent_prefixes(platform: Platform, bucket: str, now: float, binlogs_since: float | None = None) -> Sequence[str]:
    """Return the key prefixes of most of a bucket's new objects: this month's for upload buckets, otherwise "".

    The binlog archive is too large to list, so its hours from `binlogs_since` (by default, now) on are named.
    The shop and the platform may have different time zones, so on a month's first and last day both months count.
    """
    uploads = platform.shop.uploads if platform.shop else None
    if uploads is None or bucket not in (uploads.public_bucket, uploads.private_bucket):
        cluster = get_cluster_config(platform)
        has_binlogs = cluster and cluster.backup and cluster.backup.bucket == bucket
        hours = range(int(binlogs_since or now) - 3600, int(now) + 3601, 3600) if has_binlogs else ()
        return ("", *(get_binlog_prefix(platform) + format_folder(at) for at in hours))
    days = (datetime.fromtimestamp(now + hours * 3600, ZoneInfo("UTC")) for hours in (-24, 24))
    months = sorted({f"{day:%Y/%m}/" for day in days})
    return [f"{folder}{month}" for folder in ("", DOWNLOADS_PREFIX) for month in months]


def select_written(objects: Listing, prefixes: Sequence[str], since: float) -> tuple[Listing, list[str]]:
    """Return the objects outside `prefixes` that were written since a Unix time, and prefixes that cover them.

    WordPress stores a new picture of an old post under that post's month, and plugins write where they like.
    """
    found = {
        name: entry for name, entry in objects.items()
        if entry.written_at >= since - CLOCK_MARGIN_S and not name.startswith((*prefixes, METADATA_PREFIX))
    }  # fmt: skip
    return found, sorted({name[: name.rfind("/") + 1] or name for name in found})


@dataclass(frozen=True)
class ReplicationResult:
    """The outcome of a replication run, for the terminal and for Jenkins."""

    exit: ExitCode
    message: str
    refusals: tuple[Refusal, ...] = ()
    warnings: tuple[str, ...] = ()


def merge_bucket_results(before: Sequence[BucketResult], now: Sequence[BucketResult]) -> list[BucketResult]:
    """Return the results of the latest pass, with the earlier ones' counts, and what only a full sync finds, added."""
    done = {one.bucket: one for one in before}

    def merge(new: BucketResult, old: BucketResult) -> BucketResult:
        counts = replace(new, copied=new.copied + old.copied, deleted=new.deleted + old.deleted)
        return replace(counts, held_back=max(new.held_back, old.held_back), unguarded=new.unguarded or old.unguarded)

    return [merge(one, done[one.bucket]) if one.bucket in done else one for one in now]


def summarize_replication(results: Sequence[BucketResult], everything: bool, back: bool = False) -> ReplicationResult:
    """Return the run's outcome. `everything`: it was a full sync. `back`: it restored from the replica (failback)."""
    there, objects = sum(one.there for one in results), sum(one.objects for one in results)
    copied, deleted = sum(one.copied for one in results), sum(one.deleted for one in results)
    failures = [f"{one.bucket}: {failure}" for one in results for failure in one.failures]
    in_sync = there == objects and not failures
    if back:
        state = f"object storage has {there:,} of the replica's {objects:,} objects"
    elif everything:
        state = f"the replica is {'in sync' if in_sync else 'out of sync'}: {there:,} of {objects:,}"
    else:
        state = f"recent objects in the replica: {there:,} of {objects:,}"
    done = [f"{copied:,} copied"] * bool(copied) + [f"{deleted:,} deleted"] * bool(deleted)
    message = f"{'; '.join([state, *done])}."
    refusals = tuple(_delete_limit_refusal(one) for one in results if one.held_back)
    unprotected = tuple(
        f"A stolen access key could destroy the replica: {one.unguarded}." for one in results if one.unguarded
    )
    failure = tuple(dict.fromkeys(failures))
    code = ExitCode.HALTED if not in_sync else ExitCode.DEGRADED if refusals or unprotected else ExitCode.OK
    return ReplicationResult(
        code, message[:1].upper() + message[1:], refusals, (*failure[:MAX_FAILURES_LISTED], *unprotected)
    )


def summarize_dry_run(results: Sequence[BucketResult], back: bool) -> ReplicationResult:
    """Return a dry run's outcome. Here, `copied` and `deleted` count what a run would do. `back`: a failback."""
    copied, deleted = sum(one.copied for one in results), sum(one.deleted for one in results)
    changes = "in object storage" if back else "in the replica"
    message = f"Dry run: {copied:,} to copy and {deleted:,} to delete {changes}. Nothing was changed."
    refusals = tuple(_delete_limit_refusal(one) for one in results if one.held_back)
    failures = tuple(f"{one.bucket}: {failure}" for one in results for failure in one.failures)
    return ReplicationResult(ExitCode.DEGRADED if refusals or failures else ExitCode.OK, message, refusals, failures)


def _delete_limit_refusal(one: BucketResult) -> Refusal:
    return Refusal(
        "replica-delete-limit", f"bucket {one.bucket}",
        f"replication would delete {one.held_back:,} objects from the offsite replica",
        "confirmation, because that exceeds the limit for automatic deletion",
        f"To confirm: thems-jobs store-replicate --max-delete {one.held_back}. "
        "To restore the objects instead: thems-jobs store-replicate --from-replica",
    )  # fmt: skip
