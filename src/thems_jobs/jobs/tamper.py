"""The tamper check: the shop's accounts, keys and checkout scripts, against a baseline in the backups' storage."""

from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

from thems_jobs.clients.backups.journal import TAMPER, Entry, Journal
from thems_jobs.clients.mysql.connection import NO_SUCH_TABLE
from thems_jobs.clients.mysql.shop_database import DatabaseError, ShopDatabase
from thems_jobs.core.humanize import format_count
from thems_jobs.core.job import RefreshScope
from thems_jobs.core.monitoring.problems import Finding, Problem, Unchecked
from thems_jobs.core.plan import Refusal
from thems_jobs.core.record import ImportPhase, Record
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.roles.database.orders import PREFIX_QUERY
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.shop.deploy import has_other_release
from thems_jobs.core.tamper.baseline import (
    CHANGE_ID,
    SCRIPT,
    Baseline,
    Snapshot,
    accept,
    compare,
    format_baseline,
    parse_baseline,
)
from thems_jobs.core.tamper.scripts import find_stored_scripts, list_scripts
from thems_jobs.core.tamper.settings import read_settings
from thems_jobs.core.times import format_time
from thems_jobs.errors import ThemsError, Transient, UsageError
from thems_jobs.ops.binlog_archive import get_backups
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.inventory.observe import observe
from thems_jobs.ops.shop.database import connect_as_shop

QUERY_S = 20.0
MAX_ALERTS = 20  # one more counts the rest
MAX_UNCHECKED_S = 3600.0
# Jobs during which the release or the data is not what the record says.
DEPLOYING = ("wordpress-update", "wordpress-rollback", "restore")
EFFECT = "The shop may be hacked"


@dataclass(frozen=True)
class Result:
    """A check. `gap` is why the checkout page was not fully checked, or "". `is_first`: it created the baseline."""

    baseline: Baseline
    gap: str
    is_first: bool


def validate(platform: Platform, accepted: Collection[str] = ()) -> list[str]:
    """Return a sentence for each thing that the check lacks, and for each ID that is malformed."""
    cluster, errors = get_cluster_config(platform), list[str]()
    if not (platform.shop and cluster and cluster.backup) or platform.reach.simulated:
        errors.append("The tamper check needs `shop` and `database.cluster.backup`, where it keeps its baseline.")
    wrong = [text for text in accepted if not CHANGE_ID.fullmatch(text)]
    return errors + [f"--accept: found {text!r}, expected the ID of a change, such as 3fa85f64." for text in wrong]


def check(platform: Platform, clients: Clients, record: Record, memory: Path) -> Result | None:
    """Compare the shop with its baseline, and store the result if it is new. None: there is no shop to check yet.

    The file `memory` has the time of this host's last check, which only narrows the period of a change.
    Raise ThemsError if the database or the backups' storage cannot be read.
    """
    imported, release, now = record.imported, record.delivered.release, clients.clock.now()
    if validate(platform) or not release or (imported and imported.phase is not ImportPhase.OPEN):
        return None
    journal, shop = _get_journal(clients), f"{imported.url} {imported.synced_at:.0f}" if imported else ""
    last, stored = read_baseline(clients)
    stored = stored if stored and shop in ("", stored.shop) else None  # a DR site's record knows no import
    with connect_as_shop(platform, QUERY_S) as database:
        prefix = stored.prefix if stored else str(database.query(PREFIX_QUERY)[0][0])
        settings, path = read_settings(partial(query_tables, database), prefix), find_checkout(database, prefix)
    if settings is None:
        raise Transient("the shop's database", f"it has no WordPress with the table prefix {prefix}.")
    scripts, gap = _read_checkout(platform, clients, record, path)
    if not gap and stored and stored.release != release:  # only the first reading accepts a new release's scripts
        is_mixed = has_other_release(observe(platform, clients, None, RefreshScope(), roles=("web",)))
        gap = "not all web servers have activated the new release" if is_mixed else ""
    before = stored or Baseline(shop, prefix, release, settings, has_scripts=False, checked_at=now)
    before = replace(before, checked_at=max(before.checked_at, _recall(memory)))
    in_database = _read_stored_scripts(platform, prefix) if scripts and (gap or release != before.release) else ()
    baseline = compare(before, settings, scripts, None if gap else release, now, in_database)
    if baseline != stored and read_baseline(clients)[0] == last:  # or it would undo an accept
        journal.append(TAMPER, clients.clock.now(), "check", format_baseline(baseline))
    if not gap:
        with suppress(OSError):
            memory.parent.mkdir(parents=True, exist_ok=True)
            memory.write_text(f"{now}")
    return Result(baseline, gap, stored is None)


def check_now(platform: Platform, clients: Clients, memory: Path) -> Result | None:
    """Read the record, and call `check`."""
    clients.proxmox.fetch_resources()  # locates the record VM
    return check(platform, clients, clients.proxmox.read_record()[0], memory)


def read_baseline(clients: Clients) -> tuple[Entry | None, Baseline | None]:
    """Return the latest baseline, after its entry in the journal. Raise ThemsError if that cannot be read."""
    journal = _get_journal(clients)
    last = next(reversed(journal.list_entries(TAMPER)), None)
    return last, journal.read(last, parse_baseline) if last else None


def _get_journal(clients: Clients) -> Journal:
    backups = get_backups(clients)
    assert backups  # noqa: S101 - validated
    return backups.journal


def _recall(memory: Path) -> float:
    """Return the Unix time of this host's last complete check; 0 if there is none."""
    try:
        return float(memory.read_text())
    except (OSError, ValueError):
        return 0.0


def query_tables(database: ShopDatabase, sql: str) -> list[list[Any]]:
    """Return a query's rows; [] if its table does not exist."""
    try:
        return database.query(sql)
    except DatabaseError as error:
        if error.code == NO_SUCH_TABLE:  # WooCommerce's
            return []
        raise


def find_checkout(database: ShopDatabase, prefix: str) -> str:
    """Return the path of WooCommerce's checkout page, or else that of the small shop."""
    sql = f"SELECT option_value FROM {prefix}options WHERE option_name = 'woocommerce_checkout_page_id'"  # noqa: S608
    return next((f"/?page_id={page}" for (page,) in query_tables(database, sql) if str(page).isdecimal()), "/cart/")


def _read_checkout(platform: Platform, clients: Clients, record: Record, path: str) -> tuple[Snapshot | None, str]:
    """Return the checkout page's scripts, or None, and the reason why they may not be the release's, or ""."""
    assert platform.shop  # noqa: S101 - validated
    balancing, url = platform.balancing, platform.shop.url
    port = (balancing.https or balancing).port
    try:
        html, onward = clients.pages.fetch_page("VIP", balancing.vip, port, path, url, bool(balancing.https))
    except Transient as error:
        return None, error.detail.rstrip(".")
    later = clients.read_record()
    later = later if isinstance(later, Record) else record
    is_deploying = any(one.lease and one.lease.work in DEPLOYING for one in (record, later) if _is_leased(one, clients))
    scripts = {f"{SCRIPT}on {onward}": frozenset({"the page redirects there"})} if onward else list_scripts(html, url)
    if is_deploying or later.delivered.release != record.delivered.release:
        return scripts, "a run is changing the release or the data"
    return scripts, ""


def _read_stored_scripts(platform: Platform, prefix: str) -> set[str]:
    assert platform.shop  # noqa: S101 - validated
    with connect_as_shop(platform, QUERY_S) as database:
        return find_stored_scripts(partial(query_tables, database), prefix, platform.shop.url)


def _is_leased(record: Record, clients: Clients) -> bool:
    return record.lease is not None and record.lease.until > clients.clock.now()


def accept_changes(clients: Clients, baseline: Baseline, ids: Collection[str]) -> Baseline:
    """Store and return the baseline with these changes accepted. Raise UsageError unless all are open."""
    if unknown := [one for one in ids if one not in {change.id for change in baseline.changes}]:
        problems = [f"--accept: {one} is no open change: it was accepted, undone or changed again." for one in unknown]
        raise UsageError("usage", "", problems, "Nothing was changed. List the changes: thems-jobs tamper")
    baseline = accept(baseline, ids)
    _get_journal(clients).append(TAMPER, clients.clock.now(), "accept", format_baseline(baseline))
    return baseline


def describe_result(result: Result, zone: str) -> tuple[str, tuple[Refusal, ...]]:
    """Return the message of `tamper`, and a refusal for each open change."""
    changes, gap = result.baseline.changes, result.gap and f" The checkout page was not fully checked: {result.gap}."
    remedy = "If it was not intended, run thems-jobs incident."
    refusals = tuple(Refusal("tamper", one.id, one.describe(zone), "no change", remedy) for one in changes)
    if changes:
        return f"{format_count(len(changes), 'suspicious change')}.{gap}", refusals
    if result.is_first:
        return f"This is the first check: the shop as it is now has become the baseline.{gap}", ()
    return f"No suspicious change{' in the database' if gap else ''}.{gap}", ()


def list_findings(platform: Platform, clients: Clients, record: Record, memory: Path) -> list[Finding]:
    """Check the shop, and return a problem for each open change, and one if no check has succeeded for an hour."""
    try:
        result = check(platform, clients, record, memory)
        found, gap = _list_problems(result.baseline, platform.time_zone) if result else [], result.gap if result else ""
    except ThemsError as error:
        found, gap = [Unchecked("tamper")], str(error)
    if gap and 0 < (checked_at := _recall(memory)) < clients.clock.now() - MAX_UNCHECKED_S:
        fact = f"the tamper check has failed since {format_time(checked_at, platform.time_zone)}: {gap}"
        found.append(Problem("tamper", "check", fact, "Run thems-jobs tamper", "A break-in would go unnoticed"))
    return found


def _list_problems(baseline: Baseline, zone: str) -> list[Finding]:
    action = "If this was intended, run thems-jobs tamper --accept {}. If not, run thems-jobs incident"
    found: list[Finding] = [
        Problem("tamper", change.id, change.describe(zone), action.format(change.id), EFFECT)
        for change in baseline.changes[:MAX_ALERTS]
    ]
    if baseline.changes[MAX_ALERTS:]:
        fact = f"there are more than {MAX_ALERTS} changes"
        found.append(Problem("tamper", "more", fact, "List them: thems-jobs tamper", EFFECT))
    return found
