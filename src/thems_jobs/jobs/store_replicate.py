"""store-copy: bring the copy of the object store in another place up to date, and say whether it is whole.

It lists both sides and copies what differs, so whatever stopped an earlier run, the next one finds what is left. It
takes no turn, as it changes nothing that other runs rely on.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from io import BytesIO
from pathlib import Path

from thems_jobs.clients.s3 import ReplicationEndpoint
from thems_jobs.clock import Clock, Stopped
from thems_jobs.core import replication
from thems_jobs.core.outcome import ExitCode
from thems_jobs.core.replication import BucketResult, Listing, ReplicationResult, SyncMarker
from thems_jobs.core.roles.store import get_replica, get_store_cluster, list_endpoints
from thems_jobs.core.schema.platform import Platform, Store
from thems_jobs.errors import ThemsError

CONCURRENCY, LARGE, LARGE_CONCURRENCY = 16, 8 << 20, 2  # objects under way; of more bytes than this, only so many
PAUSE_S = 60.0  # from the beginning of one look to the next
MAX_FAILURES = 10  # failures in a row: then the other side takes nothing any more


@dataclass(frozen=True)
class Parameters:
    """`lately`: only new objects, unless all are due. `back`: from the copy to our store. `delete`: so many may go."""

    lately: bool = False
    back: bool = False
    delete: int = 0


def validate(platform: Platform, parameters: Parameters = Parameters()) -> list[str]:
    """Given a platform and the options, return a sentence for each mistake."""
    if platform.store is None or platform.store.copy is None:
        return ["The platform file has no store.copy, so there is no other place to copy to."]
    if parameters.back and (parameters.lately or parameters.delete):
        return ["--back brings everything home and deletes nothing: leave out --lately and --delete."]
    return []


class ReplicationPair:
    """Our store and its copy. Raise Unreachable if one of them is not there."""

    def __init__(self, platform: Platform) -> None:
        store = platform.store
        copy = get_replica(store) if store else None
        if store is None or copy is None:
            raise ValueError("a copy of the store on a platform that has none")
        self.platform, self.store = platform, store
        self.home, self.away = (
            ReplicationEndpoint(store, list_endpoints(platform)),
            ReplicationEndpoint(copy, [copy.endpoint]),
        )


def replicate(platform: Platform, wanted: Parameters, clock: Clock, for_s: float = 0.0) -> ReplicationResult:
    """Copy what differs, and return how that ended. Look again every minute for so long, unless something is wrong.

    Raise Unreachable if one side is not there, and Stopped on a request to stop.
    """
    until, done = clock.now() + for_s, list[BucketResult]()
    while True:
        began = clock.now()
        seen, everything = _replicate_once(ReplicationPair(platform), wanted, began, clock.is_stopping)
        done = replication.merge_bucket_results(done, seen)
        if clock.is_stopping():
            raise Stopped
        told = replication.summarize_replication(done, everything, wanted.back)
        if told.exit is not ExitCode.OK or began + PAUSE_S > until:
            return told
        clock.wait((), max(0.0, began + PAUSE_S - clock.now()))


def _replicate_once(
    sides: ReplicationPair, wanted: Parameters, now: float, stopping: Callable[[], bool]
) -> tuple[list[BucketResult], bool]:
    """Bring all buckets; return what became of each, and whether everything was compared."""
    notes = replication.select_marker_bucket(sides.store)
    everything = not wanted.lately or replication.is_full_sync_due(
        _read_marker(sides.away, sides.store), now, sides.platform.time_zone
    )
    results = [
        _replicate_bucket(
            sides,
            bucket,
            ("",) if everything else replication.recent_prefixes(sides.platform, bucket, now),
            wanted,
            stopping,
        )
        for bucket in sides.store.buckets
    ]
    if not everything or wanted.back or stopping():
        return results, everything
    results = [
        replace(one, unguarded=sides.away.find_protection_gap(one.bucket)) if one.there else one for one in results
    ]
    if sides.away.list_objects(notes, [replication.METADATA_PREFIX]) is not None:
        _replicate_metadata(sides, notes)
        text = replication.write_sync_marker(replication.build_sync_marker(results, now))
        sides.away.write_internal(notes, replication.SYNC_MARKER_KEY, BytesIO(text), len(text))
    return results, everything


def fetch_sync_marker(platform: Platform) -> SyncMarker | str | None:
    """Return what the copy says of itself, or why it cannot be asked; None if the platform has no copy."""
    store = platform.store
    copy = get_replica(store) if store else None
    if store is None or copy is None:
        return None
    try:
        return _read_marker(ReplicationEndpoint(copy, [copy.endpoint]), store) or "everything has never been compared"
    except ThemsError as error:
        return error.detail


def _read_marker(away: ReplicationEndpoint, store: Store) -> SyncMarker | None:
    text = away.read_internal(replication.select_marker_bucket(store), replication.SYNC_MARKER_KEY)
    with suppress(ValueError):
        return replication.read_sync_marker(text) if text else None
    return None


def _replicate_bucket(
    sides: ReplicationPair, bucket: str, prefixes: Sequence[str], wanted: Parameters, stopping: Callable[[], bool]
) -> BucketResult:
    """Bring one bucket, or what begins like this in it, from one side to the other."""
    source, target = (sides.away, sides.home) if wanted.back else (sides.home, sides.away)
    with ThreadPoolExecutor(2) as both:
        there, here = both.map(lambda side: side.list_objects(bucket, prefixes), (target, source))
    if there is None:
        return BucketResult(
            bucket, len(here or {}), 0, failures=(f"there is no bucket {bucket} at {target.endpoint}: make it.",)
        )
    here = {name: entry for name, entry in (here or {}).items() if not name.startswith(replication.METADATA_PREFIX)}
    seen = replication.compare(here, there)
    other = [*seen.other, *_find_differing(source, target, bucket, here, there, seen.doubtful)]
    if wanted.back:  # what was written there in the meantime is newer; all else is as it was here
        other = [name for name in other if here[name].written_at > there[name].written_at]
    lacking = {name: here[name].size for name in (*seen.missing, *other)}
    failures, done = _run_parallel(partial(_copy, source, target, bucket), lacking, stopping)
    deleted, held_back = 0, 0
    if not wanted.back and seen.extra:
        if replication.exceeds_delete_limit(len(seen.extra), len(there)) and len(seen.extra) > wanted.delete:
            held_back = len(seen.extra)
        else:
            wrong, deleted = _run_parallel(
                partial(_delete, source, target, bucket), dict.fromkeys(seen.extra, 0), stopping
            )
            failures += wrong
    return BucketResult(bucket, len(here), len(here) - len(lacking) + done, done, deleted, held_back, tuple(failures))


def _find_differing(
    source: ReplicationEndpoint,
    target: ReplicationEndpoint,
    bucket: str,
    here: Listing,
    there: Listing,
    doubtful: Sequence[str],
) -> Iterator[str]:
    """Return those objects of which neither side has noted that they were copied from the other."""

    def differs(name: str) -> bool:
        return (
            target.fetch_source_etag(bucket, name) != here[name].etag and source.fetch_source_etag(bucket, name) != there[name].etag
        )  # fmt: skip

    with ThreadPoolExecutor(CONCURRENCY) as pool:
        yield from (name for name, unlike in zip(doubtful, pool.map(differs, doubtful), strict=True) if unlike)


def _run_parallel(
    act: Callable[[str], None], names: Mapping[str, int], stopping: Callable[[], bool]
) -> tuple[list[str], int]:
    """Do this with all objects, given their sizes; return the failures, and how many succeeded.

    After some failures in a row nothing more is tried.
    """
    failures, done, in_a_row = list[str](), 0, 0

    def attempt(name: str) -> str:
        if in_a_row >= MAX_FAILURES or stopping():
            return "left for next time"
        try:
            act(name)
        except ThemsError as error:
            return error.detail
        return ""

    small = [name for name, size in names.items() if size <= LARGE]
    for some, at_once in ((small, CONCURRENCY), ([name for name in names if names[name] > LARGE], LARGE_CONCURRENCY)):
        with ThreadPoolExecutor(at_once) as pool:
            for why in pool.map(attempt, some):
                done, in_a_row = (done, in_a_row + 1) if why else (done + 1, 0)
                failures += [why] if why else []
    return failures, done


def _copy(source: ReplicationEndpoint, target: ReplicationEndpoint, bucket: str, name: str) -> None:
    try:
        with source.open_object(bucket, name) as content:
            target.write(bucket, name, content)
    except ThemsError:
        if source.has_object(bucket, name):
            raise  # otherwise it was deleted since the lists were made


def _delete(source: ReplicationEndpoint, target: ReplicationEndpoint, bucket: str, name: str) -> None:
    """Delete an object there, unless it has come here since the lists were made."""
    if not source.has_object(bucket, name):
        target.remove(bucket, name)


def _replicate_metadata(sides: ReplicationPair, bucket: str) -> None:
    """Copy the list of all names, which the job `backup` keeps on this machine, and forget those it has removed."""
    cluster = get_store_cluster(sides.platform)
    folder = Path(cluster.names_folder) if cluster and cluster.names_folder else None
    if folder is None or not folder.is_dir():
        return
    ours = f"{sides.platform.name}-{cluster.tier if cluster else ''}-"
    kept = {path.name: path for path in folder.glob(f"{ours}*") if not path.name.endswith(".partial")}
    there = sides.away.list_objects(bucket, [replication.METADATA_BACKUP_PREFIX]) or {}
    for name, path in kept.items():
        entry = there.get(replication.METADATA_BACKUP_PREFIX + name)
        if entry is None or entry.size != path.stat().st_size:
            with path.open("rb") as file:
                sides.away.write_internal(bucket, replication.METADATA_BACKUP_PREFIX + name, file, path.stat().st_size)
    gone = there.keys() - {replication.METADATA_BACKUP_PREFIX + name for name in kept}
    if not replication.exceeds_delete_limit(len(gone), len(there)):  # a new machine for the jobs has none yet
        for name in gone:
            sides.away.remove(bucket, name)
