"""Reading and writing the release history."""

from contextlib import suppress

from thems_jobs.clients.backups import Backups
from thems_jobs.clients.backups.journal import RELEASES, Journal
from thems_jobs.clock import run_detached
from thems_jobs.config.site_file import get_lock_path, read_lock
from thems_jobs.core.record import ReleaseState
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.shop import history
from thems_jobs.core.shop.history import Deployment
from thems_jobs.core.shop.lockfile import Lock
from thems_jobs.errors import ThemsError
from thems_jobs.ops.binlog_archive import get_backups
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.shop.repository import SiteFiles

WRITE_S = 10.0  # a rollback does not wait longer for the backups' storage


def find_deployment(journal: Journal, at: float) -> Deployment | None:
    """Return what was live at a Unix time; None if the history starts later. Raise ThemsError on failure."""
    entries = journal.list_entries(RELEASES)
    index = history.find_live([(entry.at, entry.label) for entry in entries], at)
    return None if index is None else journal.read(entries[index], history.parse_deployment)


def read_current(platform: Platform, journal: Journal, delivered: ReleaseState) -> Deployment:
    """Return what is live. Raise ThemsError if the history cannot be read.

    This control node's lock file counts only if it belongs to the live release: it may be out of date.
    """
    last, lock = find_deployment(journal, float("inf")), Lock()
    with suppress(ThemsError):
        lock = read_lock(get_lock_path(SiteFiles(platform.shop).get_cached_manifest())) if platform.shop else lock
    locks = (lock, last.lock if last else lock)
    own = next((one for one in locks if one.release and one.release in (delivered.release, delivered.undone)), Lock())
    is_stale = last and last.lock.release == own.release and own.left_out.keys() < last.lock.left_out.keys()
    return Deployment(delivered.release, delivered.undone, last.lock if last and is_stale else own, delivered.before)


def record_deployment(
    platform: Platform, clients: Clients, delivered: ReleaseState, lock: Lock | None = None
) -> tuple[str, ...]:
    """Add the live release to the history, unless that ends with it. Return a warning if it fails."""
    backups = get_backups(clients)
    if backups is None or not delivered.release:
        return ()

    def write() -> None:
        current = Deployment(delivered.release, delivered.undone, lock, delivered.before) if lock else None
        current = current or read_current(platform, backups.journal, delivered)
        if current != find_deployment(backups.journal, float("inf")):
            text = history.format_deployment(current)
            backups.journal.append(RELEASES, clients.clock.now(), delivered.release, text)

    try:
        run_detached(write).result(WRITE_S)
    except (ThemsError, TimeoutError) as error:
        reason = error.detail if isinstance(error, ThemsError) else "their storage does not respond."
        return (f"The backups do not know this release yet: {reason} Then run: thems-jobs backup",)
    return ()


def list_needed_releases(backups: Backups) -> set[str] | None:
    """Return the releases that recovery points need; None if that is unknown."""
    try:
        releases = [(entry.at, entry.label) for entry in backups.journal.list_entries(RELEASES)]
        present = backups.list_backups()
        horizon = backups.find_horizon() or float("inf")
        return history.list_needed_releases(releases, [one.point_at for one in present], horizon)
    except ThemsError:
        return None
