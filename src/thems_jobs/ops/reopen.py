"""The shop around a restored database: its release, counters, payments, scheduled actions and uploads.

The restored node's firewall keeps the shop out until its data has maintenance mode on. Each function can be repeated.
"""

import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, replace
from typing import Any

from thems_jobs import resources
from thems_jobs.clients.backups import Backups
from thems_jobs.clients.backups.journal import RESTORES
from thems_jobs.clients.mysql import Databases
from thems_jobs.clients.mysql.carry_over import HELD_UNTIL, REPEATABLE_HOOKS
from thems_jobs.clients.s3 import Objects
from thems_jobs.core.facts import Facts, Machine
from thems_jobs.core.job import StepResult
from thems_jobs.core.record import ReleaseState
from thems_jobs.core.roles.database import carry_over, restore
from thems_jobs.core.roles.database.facts import Backup, DatabaseFacts, MemberState
from thems_jobs.core.roles.database.members import get_cluster_config, has_joined, list_database_machines
from thems_jobs.core.roles.database.orders import Order, parse_order
from thems_jobs.core.roles.store import list_endpoints
from thems_jobs.core.schema.platform import Platform, list_addresses
from thems_jobs.core.shop import deploy, history
from thems_jobs.core.shop.history import RecoveryFacts
from thems_jobs.errors import StepFailed, ThemsError, Transient, parsing_response
from thems_jobs.ops.binlog_archive import get_backups
from thems_jobs.ops.chores.maintenance_mode import set_maintenance_mode
from thems_jobs.ops.clients import Clients, require_database_clients
from thems_jobs.ops.perform import guard_by_lease
from thems_jobs.ops.release_history import find_deployment, read_current, record_deployment
from thems_jobs.ops.roles.web import open_release_archive
from thems_jobs.ops.shop.php_scripts import PHP, build_php_script, read_with_wordpress
from thems_jobs.ops.shop.publish import build_install_settings
from thems_jobs.ops.shop.repository import SiteFiles

SCRIPT_S = 600.0  # a note for each of thousands of orders
CONNECT_S, POLL_S = 90.0, 2.0  # until the proxies have found the new cluster
OLD_PASSWORD = "The restored database accepts an old password of {}. Revoke it: thems-jobs provision"  # noqa: S105


def observe_release(platform: Platform, clients: Clients, facts: Facts, at: float) -> RecoveryFacts:
    """Return the release of a Unix time, and whether its archive still exists."""
    backups = get_backups(clients)
    found = find_deployment(backups.journal, at) if backups and clients.archives else None
    if not (backups and found and platform.shop) or found.release == facts.known_record.delivered.release:
        return RecoveryFacts(found)
    try:
        open_release_archive(clients, facts, found.release).close()
    except (StepFailed, Transient):
        return RecoveryFacts(is_lost=True)
    current = read_current(platform, backups.journal, facts.known_record.delivered)
    _, secrets = SiteFiles(platform.shop).read_cached_secrets()
    return RecoveryFacts(found, warnings=history.warn_of_return(current, found, secrets))


def save_state(platform: Platform, clients: Clients, facts: Facts, backup: Backup, orders: Sequence[Order]) -> None:
    """Store what the restore carries over from the running database. Without it, the restore uses margins."""
    backups, databases = get_backups(clients), require_database_clients(clients)
    set_back = {str(order.number): order.status for order in orders if not order.is_new}
    for member in _list_members(platform, facts) if backups else ():
        with suppress(ThemsError), databases.members.open_shop(member.name, member.address) as shop:
            state = shop.read_state(clients.clock.now(), backup.data_at, set_back)
            _append(backups, replace(state, lost=[asdict(order) for order in orders]))
            return


def read_lost_orders(clients: Clients, backup: Backup) -> list[Order] | None:
    """Return the orders that `save_state` has stored for the restore of this backup, until it reopens."""
    if (backups := get_backups(clients)) is None:
        return None
    for entry in backups.journal.list_entries(RESTORES)[-1:]:
        state = backups.journal.read(entry, carry_over.parse_carry_over)
        if state.is_exact and state.since == backup.data_at:
            return [parse_order({**row, "id": row["number"]}) for row in state.lost]
    return None


def _append(backups: Backups | None, state: carry_over.CarryOver) -> None:
    if backups:
        backups.journal.append(RESTORES, state.at, "state", carry_over.format_carry_over(state))


def _list_members(platform: Platform, facts: Facts) -> list[Machine]:
    return [machine for machine in list_database_machines(platform, facts) if has_joined(facts, machine.name)]


def keep_shop_out(platform: Platform, clients: Clients, machine: Machine, is_out: bool) -> None:
    """Close or open a database node for the proxies and web servers. Raise ThemsError on failure."""
    settings = get_cluster_config(platform)
    if settings and get_backups(clients):
        tiers = [platform.tiers[name] for name in (settings.proxy_tier, platform.balancing.web_tier)]
        sources = [address for tier in tiers for address in list_addresses(tier.network)] if is_out else []
        require_database_clients(clients).machines.block_clients(machine.name, machine.address, settings.port, sources)


def return_release(platform: Platform, clients: Clients, facts: Facts, is_drill: bool) -> StepResult:
    """Make the recovery point's release the platform's: in the lock file, the history and the record."""
    backups, found, warnings = get_backups(clients), facts.get(RecoveryFacts).deployment, list[str]()
    assert backups and found and platform.shop  # noqa: S101, PT018 - the plan has this step only then
    if facts.known_record.delivered.release and not is_drill:
        found = history.keep_blocked(found, read_current(platform, backups.journal, facts.known_record.delivered))
    delivered, files = ReleaseState(found.release, found.before, found.undone), SiteFiles(platform.shop)
    if not is_drill:
        try:
            with files.lock_folder():
                if found.lock.release:
                    files.write_lockfile(found.lock, f"Restore release {found.release[:12]}")
        except (ThemsError, OSError) as error:
            warnings.append(f"The lock file still has another release: {error}")
        warnings += record_deployment(platform, clients, delivered, found.lock)
    record = clients.proxmox.change_record(guard_by_lease(facts, lambda old: replace(old, delivered=delivered)))
    return StepResult(record=record, warnings=tuple(warnings))


def reopen(platform: Platform, clients: Clients, facts: Facts, backup: Backup, is_drill: bool) -> list[str]:
    """Prepare the restored data, and open the shop. Return the warnings. Raise ThemsError while it is still closed."""
    backups, members = get_backups(clients), _list_members(platform, facts)
    if backups is None:  # simulated VMs have no data
        return []
    if not members:
        raise Transient("the database", "no member is synced yet.")
    member, has_release = members[0], bool(platform.shop and facts.known_record.delivered.release)
    node = facts.get(DatabaseFacts).all_member_states[member.name]
    assert isinstance(node, MemberState)  # noqa: S101 - otherwise the plan is refused
    with require_database_clients(clients).members.open_shop(member.name, member.address, writes=True) as shop:
        if not shop.is_prepared(node.uuid):
            state = _read_state(backups, backup, node.emptied_at)
            raised = shop.raise_counters(state, node.emptied_at)
            shop.prepare(node.uuid, state, clients.clock.now(), has_release or is_drill, is_drill)
            _append(backups, replace(raised, at=clients.clock.now()))
    for member in members:
        keep_shop_out(platform, clients, member, is_out=False)
    warnings = _open_wordpress(platform, clients, facts, is_drill) if shop.has_wordpress and has_release else []
    return [*warnings, *warn_of_old_passwords(require_database_clients(clients).members, member.name, member.address)]


def warn_of_old_passwords(members: Databases, name: str, address: str) -> list[str]:
    """Return a warning if the data is from before a rotation. Only `provision` knows that no VM needs the password."""
    users = " and ".join(sorted(members.check_passwords(name, address).old))
    return [OLD_PASSWORD.format(users)] if users else []


def _read_state(backups: Backups, backup: Backup, wiped_at: float) -> carry_over.CarryOver:
    entries = [entry for entry in backups.journal.list_entries(RESTORES) if entry.at >= backup.data_at]
    states = [backups.journal.read(entry, carry_over.parse_carry_over) for entry in entries]
    backup_s = max((one.seconds for one in backups.list_backups()), default=0.0)
    return carry_over.merge_states(states, backup.data_at, wiped_at, backup_s)


def _open_wordpress(platform: Platform, clients: Clients, facts: Facts, is_drill: bool) -> list[str]:
    """Hold WP-Cron's events, migrate if necessary, reconcile, and end maintenance mode. Return the warnings."""
    assert platform.shop  # noqa: S101 - see reopen
    release = facts.known_record.delivered.release
    web = next(iter(deploy.list_machines_with_release(platform, facts, release)), None)
    if web is None:
        remedy = "The shop stays closed. Run thems-jobs provision, and then the same command again."
        raise StepFailed(f"tier {platform.balancing.web_tier}", "no web server is serving.", remedy, "no-web-server")
    script = resources.find_resource("web", "restore-hold.php").read_text()
    deadline = clients.clock.now() + CONNECT_S
    while True:
        try:
            hold = _run_php(clients, web, script, {"held_until": HELD_UNTIL, "repeatable": REPEATABLE_HOOKS})
            break
        except StepFailed:
            if clients.clock.now() > deadline:
                raise
            clients.clock.wait([], POLL_S)
    if is_drill or facts.get(RecoveryFacts).deployment is None:  # it ends with the smoke test
        try:
            clients.releases.migrate(web.name, web.address, release, build_install_settings(platform.shop, None))
        except StepFailed as error:
            error.remedy = "The shop stays in maintenance mode. Fix the cause, and run the same command again."
            raise
    if is_drill:
        return []
    try:
        books, failure = _run_php(clients, web, read_with_wordpress("restore-books.php"), {}), []
    except ThemsError as error:
        books, failure = {}, [f"Orders got no note, and WP-Cron reconciles the payments later: {error.detail}"]
    with parsing_response(web.name, "the scripts of the restore", StepFailed):
        found = restore.describe_leftovers(hold["held"], books, hold["stays_closed"])
    if not hold["stays_closed"]:
        set_maintenance_mode(platform, clients, on=False)
    return [*failure, *found]


def _run_php(clients: Clients, web: Machine, script: str, arguments: Mapping[str, Any]) -> dict[str, Any]:
    done = clients.ssh.run(web.address, PHP, build_php_script(script, arguments), SCRIPT_S)
    with suppress(ValueError, TypeError):
        return dict(json.loads(done.output))
    detail = f"WordPress does not run on the restored data: {' '.join(done.error.split())[-200:] or 'no connection'}"
    raise StepFailed(web.name, detail, "See thems-jobs status, and run the same command again.")


def revive_uploads(platform: Platform, at: float) -> tuple[int, tuple[str, ...]]:
    """Bring back the uploads that were deleted after a Unix time. Return their number, and warnings."""
    uploads, store, count = platform.shop.uploads if platform.shop else None, platform.store, 0
    if uploads is None or store is None:
        return 0, ()
    try:
        for bucket in (uploads.public_bucket, uploads.private_bucket):
            count += Objects(store, bucket, list_endpoints(platform)).revive(at)
    except ThemsError as error:
        return count, (f"Uploads that were deleted since may be missing: {error}",)
    return count, ()
