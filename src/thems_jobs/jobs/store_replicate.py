"""The `store-replicate` command: replicate object storage to the offsite replica and report whether it is in sync.

Each pass lists both sides and copies the differences, so an interrupted run is completed by the next one. It does not
take the run lock, because other runs do not depend on what it changes. Only the replica's writer changes it.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from io import BytesIO
from pathlib import Path

from thems_jobs.clients.releases.archives import ARCHIVE_NAME, RETAINED_IN_BUCKET
from thems_jobs.clients.s3 import ReplicationEndpoint
from thems_jobs.clients.s3.replication import SOURCE_ETAG_HEADER
from thems_jobs.clock import Clock, Stopped, run_detached
from thems_jobs.core import replication
from thems_jobs.core.facts import Unknown
from thems_jobs.core.outcome import ExitCode
from thems_jobs.core.replication import BucketResult, Listing, ReplicationResult, SyncMarker
from thems_jobs.core.roles.database.facts import JOURNAL
from thems_jobs.core.roles.database.retention import RetentionPolicy, list_superseded
from thems_jobs.core.roles.store import get_binlog_prefix, get_store_cluster, list_endpoints
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.schema.store import Store
from thems_jobs.errors import Refused, ThemsError, Transient, Unreachable
from thems_jobs.ops.connect import open_backups
from thems_jobs.ops.release_history import list_needed_releases
from thems_jobs.ops.replica_writer import ReplicationPair, expect_replica_buckets, open_replica

CONCURRENCY, LARGE, LARGE_CONCURRENCY = 16, 8 << 20, 2  # parallel transfers; fewer for objects over LARGE bytes
PAUSE_S = 45.0  # between the starts of two passes; with the binlog's 5 s and the pass itself, the RPO is a minute
SLOW_PASS_S = 30.0
SLOW_SCAN_PAUSE_S = 300.0  # between two scans of the upload buckets, if they are slow
MAX_FAILURES = 10  # consecutive failures after which the target is considered down


@dataclass(frozen=True)
class Parameters:
    """Options: only recent objects unless a full sync is due; failback; the deletion limit; a dry run; a takeover."""

    incremental: bool = False
    from_replica: bool = False
    max_delete: int = 0
    dry_run: bool = False
    take_over: bool = False


Copies = tuple[list[str], int]  # the errors, and the number of successes


@dataclass(frozen=True)
class Pass:
    """One comparison of all buckets, which begins at `now` (Unix time)."""

    pair: ReplicationPair
    options: Parameters
    now: float
    stopping: Callable[[], bool]
    scans: bool  # it looks for new objects in all of an upload bucket, and not only in this month
    until: float | None  # Unix time at which the run's loop ends; None without a loop
    # By bucket: copies of large objects that go on across passes. Otherwise a backup would hold up the binlog.
    background: dict[str, Future[Copies]]


def validate(platform: Platform, parameters: Parameters = Parameters()) -> list[str]:
    """Return an error message if there is no replica or the options conflict."""
    if platform.store is None or platform.store.replica is None:
        return ["The platform file has no store.replica, so there is nowhere to replicate to."]
    option = "--take-over" if parameters.take_over else "--from-replica" if parameters.from_replica else ""
    if option and (parameters.incremental or parameters.max_delete):
        return [f"{option} copies everything and deletes nothing: omit --incremental and --max-delete."]
    return []


def replicate(platform: Platform, options: Parameters, clock: Clock, for_s: float = 0.0) -> ReplicationResult:
    """Replicate and return the result. Repeat every PAUSE_S for `for_s` seconds, or until a pass fails.

    The passes go on for as long as large objects are being copied.
    A dry run compares once and writes nothing. Raise Unreachable if either side is down, Refused if another site is the
    replica's writer or a bucket to restore is missing, and Stopped on a stop request.
    """
    if options.from_replica or options.take_over:
        expect_replica_buckets(platform)
    if options.take_over:
        return _take_over(platform, options, clock)
    until, done, next_scan = clock.now() + for_s, list[BucketResult](), 0.0
    background = dict[str, Future[Copies]]()
    while True:
        began, pair = clock.now(), ReplicationPair(platform)
        this = Pass(pair, options, began, clock.is_stopping, began >= next_scan, until if for_s else None, background)
        seen, everything = _replicate_once(this, is_first=not done)
        done = replication.merge_bucket_results(done, seen)
        if clock.is_stopping():
            raise Stopped
        if options.dry_run:
            return replication.summarize_dry_run(done, options.from_replica)
        summary = replication.summarize_replication(done, everything, options.from_replica)
        if (everything or this.scans) and summary.exit is not ExitCode.HALTED and not options.from_replica:
            bucket = replication.select_synced_bucket(platform, pair.store)
            pair.primary.overwrite_internal(bucket, replication.SYNCED_KEY, f"{int(began)}".encode())
        is_over = summary.exit is ExitCode.HALTED or began + PAUSE_S > until
        if is_over and (summary.exit is ExitCode.HALTED or not background):
            return summary
        if this.scans and clock.now() - began > SLOW_PASS_S:  # a huge bucket must not hold up the binlog each time
            next_scan = began + SLOW_SCAN_PAUSE_S
        clock.wait([*background.values()] if is_over else (), max(0.0, began + PAUSE_S - clock.now()))


def _take_over(platform: Platform, options: Parameters, clock: Clock) -> ReplicationResult:
    """Shut the other site out, copy what this site lacks, and only then let it write."""
    pair, copying = ReplicationPair(platform), replace(options, from_replica=True, take_over=False)
    if options.dry_run:
        return replicate(platform, copying, clock)
    pair.name_writer(pair.store.buckets, clock.now(), ready=False)
    try:
        result = replicate(platform, copying, clock)
        if result.exit is ExitCode.OK:
            # The marker is the other site's. Without it, the next run is a full sync.
            pair.replica.remove(replication.select_marker_bucket(pair.store), replication.SYNC_MARKER_KEY)
            pair.name_writer(pair.store.buckets, clock.now())
            return replace(result, message=f"{result.message} This site is now the replica's writer.")
    except (Transient, Unreachable) as error:
        result = ReplicationResult(ExitCode.HALTED, str(error))
    return replace(result, message=f"{result.message} No site replicates until --take-over has finished.")


def _replicate_once(this: Pass, is_first: bool) -> tuple[list[BucketResult], bool]:
    """Replicate all buckets. Return their results, and whether this was a full sync.

    The first pass of a run compares all binlogs since the last full sync: an outage may have delayed some.
    """
    pair, options, now = this.pair, this.options, this.now
    unnamed = [] if options.from_replica else pair.expect_writer()
    pair.name_writer([] if options.dry_run else unnamed, now)
    marker_bucket = replication.select_marker_bucket(pair.store)
    marker = _read_marker(pair.replica, pair.store) if options.incremental else None
    # A full sync would copy a large object that is on its way once more, and hold up the binlog meanwhile.
    everything = not this.background and replication.is_full_sync_due(marker, now, pair.platform.time_zone)
    results, since = list[BucketResult](), marker.at if marker and is_first else now
    synced_at = (
        (_read_synced_at(pair.primary, pair.platform, pair.store) or marker.at) if marker and marker.whole else 0.0
    )
    for bucket in replication.sort_buckets(pair.store):  # the binlog first
        prefixes = None if everything else replication.recent_prefixes(pair.platform, bucket, now, since)
        results.append(_replicate_bucket(this, bucket, prefixes, synced_at))
    if not everything or options.from_replica or options.dry_run or this.stopping():
        return results, everything
    results = [
        replace(one, unguarded=pair.replica.find_protection_gap(one.bucket)) if one.there else one for one in results
    ]
    if pair.replica.list_objects(marker_bucket, [replication.METADATA_PREFIX]) is not None:
        pair.expect_writer([marker_bucket])
        replicate_metadata(pair, marker_bucket, now)
        text = replication.write_sync_marker(replication.build_sync_marker(results, now))
        pair.replica.write_internal(marker_bucket, replication.SYNC_MARKER_KEY, BytesIO(text), len(text))
    return results, everything


def fetch_sync_marker(platform: Platform) -> SyncMarker | str | None:
    """Return the replica's sync marker, or why it is unavailable or another site's; None if there is no replica."""
    store = platform.store
    if store is None or store.replica is None:
        return None
    try:
        marker = _read_marker(open_replica(store), store)
        with suppress(Transient, Unreachable):  # the marker matters most when the primary is down
            ReplicationPair(platform).expect_writer()
    except Refused as error:
        return f"{error.detail} See: thems-jobs explain {error.reference}"
    except ThemsError as error:
        return error.detail
    return marker or "no full sync has completed yet"


def _read_marker(replica: ReplicationEndpoint, store: Store) -> SyncMarker | None:
    text = replica.read_internal(replication.select_marker_bucket(store), replication.SYNC_MARKER_KEY)
    with suppress(ValueError):
        return replication.read_sync_marker(text) if text else None
    return None


def fetch_synced_at(platform: Platform) -> float | Unknown | None:
    """Return the Unix time up to which the replica has all objects; None if there is no replica.

    Large objects may still be on their way. Only this site's object storage is asked: the replica may be down.
    """
    if platform.store is None or platform.store.replica is None:
        return None
    try:
        at = _read_synced_at(ReplicationEndpoint(platform.store, list_endpoints(platform)), platform, platform.store)
    except ThemsError as error:
        return Unknown(error.detail)
    return at or Unknown("no replication has completed yet")


def fetch_replica_synced_at(store: Store, bucket: str, segment: str) -> float:
    """Return the Unix time up to which the replica has all small objects; 0 if unknown. Only the replica is asked.

    `segment` is the key of its latest binlog segment in `bucket`, or "". A marker of its own would leave a version
    with each pass, which the replica's key may not delete. Raise Unreachable or Transient on failure.
    """
    replica = open_replica(store)
    stamp = replica.fetch_header(bucket, segment, replication.SYNCED_HEADER) if segment else ""
    marker = _read_marker(replica, store)
    return max(float(stamp) if stamp.isdigit() else 0.0, marker.at if marker and marker.whole else 0.0)


def _read_synced_at(primary: ReplicationEndpoint, platform: Platform, store: Store) -> float:
    """Return the time in SYNCED_KEY, or 0. An earlier version wrote it to the marker's bucket."""
    buckets = replication.select_synced_bucket(platform, store), replication.select_marker_bucket(store)
    text = next(filter(None, (primary.read_internal(name, replication.SYNCED_KEY) for name in buckets)), b"")
    return float(text) if text.isdigit() else 0.0


def _list_sides(
    this: Pass, sides: Sequence[ReplicationEndpoint], bucket: str, prefixes: Sequence[str] | None, since: float
) -> tuple[Listing | None, Listing | None]:
    """Return what the source and the target have of the objects to compare; None for a side without the bucket.

    Those are the objects with one of `prefixes` (None: all), and any others that were written `since` (Unix time).
    """
    scope = (prefixes, get_binlog_prefix(this.pair.platform)) if prefixes else (("",), "")
    with ThreadPoolExecutor(2) as both:
        at_source, at_target = both.map(lambda side: side.list_objects(bucket, *scope), sides)
    if not (this.scans and prefixes) or "" in prefixes or at_source is None or at_target is None:
        return at_source, at_target
    written, folders = replication.select_written(sides[0].list_objects(bucket) or {}, prefixes, since)
    there = sides[1].list_objects(bucket, folders) or {}
    return {**at_source, **written}, at_target | {name: there[name] for name in written.keys() & there.keys()}


def _replicate_bucket(this: Pass, bucket: str, prefixes: Sequence[str] | None, since: float) -> BucketResult:
    """Replicate the objects of one bucket that `_list_sides` selects. The replica was complete at `since`, unless 0."""
    pair, options, binlogs = this.pair, this.options, get_binlog_prefix(this.pair.platform)
    source, target = (pair.replica, pair.primary) if options.from_replica else (pair.primary, pair.replica)
    earlier_failures, earlier_copies = _collect_background(this, bucket)  # before the listing, which then has them
    at_source, at_target = _list_sides(this, (source, target), bucket, prefixes, since)
    at_source = {
        name: entry for name, entry in (at_source or {}).items() if not name.startswith(replication.METADATA_PREFIX)
    }
    if at_target is None:
        failure = f"there is no bucket {target.name_bucket(bucket)} at {target.endpoint}: create it."
        return BucketResult(bucket, len(at_source), 0, failures=(failure,))
    if not options.from_replica:  # again: the listing may have objects of a site that has taken over meanwhile
        pair.expect_writer([bucket])
    seen = replication.compare(at_source, at_target)
    other = [*seen.other, *_find_differing(source, target, bucket, at_source, at_target, seen.doubtful)]
    if options.from_replica:  # only objects that are newer on the replica are copied back
        other = [name for name in other if at_source[name].written_at > at_target[name].written_at]
    missing = {name: at_source[name].size for name in (*seen.missing, *other)}
    extra, held_back = {} if options.from_replica else dict.fromkeys(seen.extra, 0), 0
    if len(extra) > options.max_delete and _needs_confirmation(this, bucket, prefixes, at_source, at_target):
        extra, held_back = {}, len(extra)
    in_sync = len(at_source) - len(missing)
    if options.dry_run:
        return BucketResult(bucket, len(at_source), in_sync, len(missing), len(extra), held_back)
    stamp = {replication.SYNCED_HEADER: str(int(since))} if since and not options.from_replica else {}
    copy = partial(
        _run_parallel, lambda name: _copy(source, target, bucket, name, stamp if name.startswith(binlogs) else {})
    )
    later = dict[str, int]()
    if prefixes and this.until:
        later = {name: missing.pop(name) for name, size in [*missing.items()] if size > LARGE}
        if later and bucket not in this.background and not earlier_failures and this.now <= this.until:
            this.background[bucket] = run_detached(partial(copy, later, this.stopping))
    failures, copied = copy(missing, this.stopping)
    due = {} if later else extra  # an expired backup stays until its successor has arrived
    errors, deleted = _run_parallel(partial(_delete, source, target, bucket), due, this.stopping)
    return BucketResult(
        bucket, len(at_source) - len(later), in_sync + copied, earlier_copies + copied, deleted, held_back,
        (*earlier_failures, *failures, *errors),
    )  # fmt: skip


def _needs_confirmation(
    this: Pass, bucket: str, prefixes: Sequence[str] | None, at_source: Listing, at_target: Listing
) -> bool:
    """Return whether the deletions that retention does not explain exceed the delete limit."""
    platform, binlogs = this.pair.platform, get_binlog_prefix(this.pair.platform)
    gone = {*replication.compare(at_source, at_target).extra}
    gone -= replication.list_expired(platform, at_source, gone, this.now) | _list_pruned(platform, at_source, gone)
    # Thousands of binlog segments and journal entries must not raise the limit for the few backups.
    uncounted = (replication.METADATA_PREFIX, binlogs, binlogs.removesuffix("binlog/") + JOURNAL)
    if not replication.exceeds_delete_limit(len(gone), sum(not name.startswith(uncounted) for name in at_target)):
        return False
    if prefixes is None or "" in prefixes:
        return True
    # The listings have only this month's uploads, of which one picture with its sizes can be most.
    return replication.exceeds_delete_limit(len(gone), len(this.pair.primary.list_objects(bucket) or ()))


def _list_pruned(platform: Platform, at_source: Listing, gone: Iterable[str]) -> set[str]:
    """Return the release archives of `gone` that no recovery point needs, if the source has enough others."""
    releases = {name: found[1] for name in gone if (found := ARCHIVE_NAME.fullmatch(name))}
    if not releases or len([*filter(ARCHIVE_NAME.fullmatch, at_source)]) < RETAINED_IN_BUCKET:
        return set()
    backups = open_backups(platform, Path())
    needed = list_needed_releases(backups) if backups else set()
    return set() if needed is None else {name for name, release in releases.items() if release not in needed}


def _collect_background(this: Pass, bucket: str) -> Copies:
    """Return the result of a bucket's large copies, once they have ended."""
    running = this.background
    return running.pop(bucket).result() if bucket in running and running[bucket].done() else ([], 0)


def _find_differing(
    source: ReplicationEndpoint,
    target: ReplicationEndpoint,
    bucket: str,
    at_source: Listing,
    at_target: Listing,
    doubtful: Sequence[str],
) -> Iterator[str]:
    """Yield the objects for which neither side's source ETag shows that it was copied from the other."""

    def differs(name: str) -> bool:
        if target.fetch_header(bucket, name, SOURCE_ETAG_HEADER) == at_source[name].etag:
            return False
        return source.fetch_header(bucket, name, SOURCE_ETAG_HEADER) != at_target[name].etag

    with ThreadPoolExecutor(CONCURRENCY) as pool:
        yield from (
            name for name, is_different in zip(doubtful, pool.map(differs, doubtful), strict=True) if is_different
        )


def _run_parallel(act: Callable[[str], None], names: Mapping[str, int], stopping: Callable[[], bool]) -> Copies:
    """Call `act` for each object in `names` (name: size in bytes). Return the errors and the number of successes.

    After MAX_FAILURES consecutive failures, the remaining objects are skipped.
    """
    failures, done, in_a_row = list[str](), 0, 0

    def attempt(name: str) -> str:
        if in_a_row >= MAX_FAILURES or stopping():
            return "skipped until the next run"
        try:
            act(name)
        except ThemsError as error:
            return error.detail
        return ""

    small = [name for name, size in names.items() if size <= LARGE]
    for some, at_once in ((small, CONCURRENCY), ([name for name in names if names[name] > LARGE], LARGE_CONCURRENCY)):
        with ThreadPoolExecutor(at_once) as pool:
            for failure in pool.map(attempt, some):
                done, in_a_row = (done, in_a_row + 1) if failure else (done + 1, 0)
                failures += [failure] if failure else []
    return failures, done


def _copy(
    source: ReplicationEndpoint, target: ReplicationEndpoint, bucket: str, name: str, headers: Mapping[str, str]
) -> None:
    try:
        with source.open_object(bucket, name) as content:
            target.write(bucket, name, replace(content, headers={**content.headers, **headers}))
    except ThemsError:
        if source.has_object(bucket, name):
            raise  # otherwise it was deleted after the listing


def _delete(source: ReplicationEndpoint, target: ReplicationEndpoint, bucket: str, name: str) -> None:
    """Delete an object from the target, unless it appeared at the source after the listing."""
    if not source.has_object(bucket, name):
        target.remove(bucket, name)


def replicate_metadata(pair: ReplicationPair, bucket: str, now: float) -> None:
    """Mirror the object metadata backups, which `backup` stores on the control node, to the replica."""
    cluster = get_store_cluster(pair.platform)
    folder = Path(cluster.metadata_backup_folder) if cluster and cluster.metadata_backup_folder else None
    if folder is None or not folder.is_dir():
        return
    prefix = f"{pair.platform.name}-{cluster.tier if cluster else ''}-"
    kept = {path.name: path for path in folder.glob(f"{prefix}*") if not path.name.endswith(".partial")}
    at_target = pair.replica.list_objects(bucket, [replication.METADATA_BACKUP_PREFIX]) or {}
    for name, path in kept.items():
        entry = at_target.get(replication.METADATA_BACKUP_PREFIX + name)
        if entry is None or entry.size != path.stat().st_size:
            with path.open("rb") as file:
                pair.replica.write_internal(
                    bucket, replication.METADATA_BACKUP_PREFIX + name, file, path.stat().st_size
                )
    # A new control node has none of the earlier backups. They stay until its own supersede them.
    gone = {name.removeprefix(replication.METADATA_BACKUP_PREFIX) for name in at_target} - kept.keys()
    for name in list_superseded(gone, kept, prefix, RetentionPolicy(), now):
        pair.replica.remove(bucket, replication.METADATA_BACKUP_PREFIX + name)
