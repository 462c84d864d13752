"""Galera members: queried in parallel, changed one at a time."""

import logging
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from thems_jobs.clients.backups.bucket import read_identities
from thems_jobs.clients.s3.connection import get_ca_file
from thems_jobs.core import humanize
from thems_jobs.core.facts import SERVED, Facts, Machine, Phase, Unknown
from thems_jobs.core.job import RefreshScope
from thems_jobs.core.machines.identity import find_tier
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.roles.database import passwords, reads
from thems_jobs.core.roles.database.archive import is_uploaded_by_members
from thems_jobs.core.roles.database.facts import DatabaseFacts, Member, MemberState, PasswordState, Proxy
from thems_jobs.core.roles.database.members import (
    NIL_UUID,
    build_cluster,
    can_donate_ist,
    count_remaining_members,
    describe_stop_blocker,
    find_writers,
    get_cluster_config,
    get_database_version,
    has_all_data,
    has_joined,
    is_database,
    is_proxy,
    list_database_machines,
    parse_release_series,
    uses_proxysql,
)
from thems_jobs.core.roles.database.orders import Order
from thems_jobs.core.roles.database.rejoin import format_position
from thems_jobs.core.roles.store import BINLOG_USER, get_binlog_prefix, list_endpoints
from thems_jobs.core.schema.database import BackupConfig
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import StepFailed, ThemsError, Transient
from thems_jobs.ops import binlog_archive
from thems_jobs.ops.clients import Clients, DatabaseClients, require_database_clients
from thems_jobs.ops.effects import Effects
from thems_jobs.ops.release_history import record_deployment
from thems_jobs.ops.roles import proxy
from thems_jobs.ops.roles.proxy import query_proxies
from thems_jobs.ops.roles.stopped_vms import split_stopped

NEW_VIEW_S = 10.0  # for a new cluster view after a member leaves, even if its leave message is lost (5 s)
POLL_S = 0.2
READERS_GONE_S = 5.0  # for the web servers to close their sessions on a node in maintenance mode
READING = ("reader", "it is listed at /writer")  # clustercheck's responses at /reader for a node that takes reads
FRESH_S = 4.0  # interval for polling all members and proxies while a node is booting or joining


def observe_role(platform: Platform, clients: Clients, facts: Facts, scope: RefreshScope | None) -> Facts:
    """Query the members and proxies, unless no step has changed one or is waiting for one."""
    if scope is not None and not _is_affected(platform, scope) and not _due(platform, clients, facts, scope):
        return facts
    window_s = 0.0 if scope and scope.last else None
    return _observe_passwords(platform, clients, observe_databases(platform, clients, facts, window_s), scope)


def _is_affected(platform: Platform, scope: RefreshScope) -> bool:
    """Return whether a step has changed a member or a proxy, or is waiting for its peers' view of one."""
    waiting = [s.target for s in scope.waits if s.action.about.polls_peers and s.action is not Action.AWAIT_SYNC]
    tiers = {find_tier(platform, name) or "" for name in (*scope.touched, *waiting)}
    return any(is_database(platform, tier) or is_proxy(platform, tier) for tier in tiers)


def _due(platform: Platform, clients: Clients, facts: Facts, scope: RefreshScope) -> bool:
    """Return whether a joining node has synced, or a node is joining or waking and the facts are stale.

    A standby node joins as soon as it has booted, so the gates need fresh facts by then.
    """
    waits, machines = {step.target: step.action for step in scope.waits}, list_database_machines(platform, facts)
    joining = {m.name: m.address for m in machines if waits.get(m.name) is Action.AWAIT_SYNC}
    waking = any(waits.get(m.name) is Action.AWAIT_BOOT and m.stamp and m.stamp.data for m in machines)
    if (joining or waking) and facts.at - facts.get(DatabaseFacts).seen_at >= FRESH_S:
        return True
    responses = require_database_clients(clients).members.fetch_members(joining, 0.0) if joining else {}
    return any(has_all_data(response) for response in responses.values())


def _observe_passwords(platform: Platform, clients: Clients, facts: Facts, scope: RefreshScope | None) -> Facts:
    """Add whether the accounts accept the configured passwords. Checked on every full refresh, and until they do."""
    known, member = facts.get(DatabaseFacts), passwords.choose_account_member(platform, facts)
    if not member or (scope is not None and known.passwords == PasswordState()):
        return facts
    logins = require_database_clients(clients).members.check_passwords(member, facts.machines[member].address)
    return facts.updated(replace(known, passwords=logins))


def observe_databases(platform: Platform, clients: Clients, facts: Facts, window_s: float | None) -> Facts:
    """Return the facts with the current state of the Galera members and the proxies.

    Replication lag and flow control are sampled over `window_s` seconds; None uses the platform file's setting.
    """
    settings, databases = get_cluster_config(platform), clients.databases
    if settings is None or databases is None:
        return facts
    machines = [machine for machine in facts.list_machines(settings.tier) if machine.complete]
    # Skip VMs that are shutting down, or booting for the first time: they would delay every query.
    up = [m for m in machines if m.running and m.power != "stopping" and (not m.power or m.phase in SERVED)]
    # After a killed run, a node may be receiving an SST although its stamp does not show it as configured.
    up = [machine for machine in up if machine.converged or (machine.ssh_open and machine.host_key)]
    in_service = {machine.name: machine.address for machine in up if machine.phase is Phase.SERVING}
    moving = {machine.name: machine.address for machine in up if machine.phase is not Phase.SERVING}
    proxies = [
        machine
        for machine in facts.list_machines(settings.proxy_tier)
        if machine.exists and (machine.converged or machine.ssh_open) and machine.host_key and not machine.power
    ]
    running, stopped = split_stopped(clients, proxies)
    addresses = {machine.name: machine.address for machine in machines}
    copied = _find_backup_sources(databases)
    from_serving, from_others, seen = clients.clock.map_parallel(
        lambda call: call(),
        (
            lambda: databases.members.fetch_members(in_service, window_s),
            lambda: databases.members.fetch_members(moving, 0.0),  # their lag does not matter yet
            lambda: query_proxies(clients, databases, running, addresses) | stopped,
        ),
    )
    responses = {**from_serving, **from_others}
    serving = {name: view for name, view in seen.items() if facts.machines[name].phase is Phase.SERVING}
    states = read_member_states(clients, [m for m in machines if _needs_state_query(facts, m, responses)])
    before = facts.get(DatabaseFacts)
    kept = {name: before.member_states[name] for name in responses if name in before.member_states} | states
    kept = {name: state for name, state in kept.items() if isinstance(responses.get(name), Unknown)}
    known = {machine.name: _progress(machine, responses, kept) for machine in machines}
    facts = replace(facts, machines={**facts.machines, **known}).updated(replace(before, member_states=kept))
    cluster = build_cluster(platform, facts, responses, serving)
    holders = tuple(name for name, view in seen.items() if isinstance(view, Proxy) and settings.vip in view.holds)
    copied |= _find_backup_sources(databases)  # including backups that started or ended in the meantime
    not_serving = {name: view for name, view in seen.items() if name not in serving}
    cluster = (
        replace(cluster, vip_holders=holders, being_backed_up=copied, proxies_not_serving=not_serving)
        if cluster
        else None
    )
    newest = databases.backups.find_latest() if databases.backups else None
    return facts.updated(replace(before, cluster=cluster, seen_at=facts.at, member_states=kept, backup=newest))


def observe_readers(platform: Platform, clients: Clients, facts: Facts) -> Facts:
    """Add to the facts why serving nodes take no reads, as their health checks tell the web servers."""
    if not reads.is_splitting(platform):
        return facts

    def query(machine: Machine) -> str:
        port = platform.tiers[machine.tier].health.port
        try:
            text = clients.pages.fetch_text(machine.name, machine.address, port, "/reader")
        except ThemsError as error:
            return error.detail
        # Earlier versions respond to every path as to the proxies.
        return "its health check is out of date: thems-jobs provision" if text == "well" else text

    nodes = [m for m in list_database_machines(platform, facts) if m.phase is Phase.SERVING and m.running]
    answers = zip(nodes, clients.clock.map_parallel(query, nodes), strict=True)
    problems = {machine.name: text for machine, text in answers if text not in READING}
    return facts.updated(replace(facts.get(DatabaseFacts), read_problems=problems))


def _find_backup_sources(databases: DatabaseClients) -> frozenset[str]:
    return databases.backups.in_progress if databases.backups else frozenset()


def _needs_state_query(facts: Facts, machine: Machine, responses: Mapping[str, Member | Unknown]) -> bool:
    """Return whether thems-galera must be queried: the database is not responding and no cached state is valid.

    A stopped database does not change until a step starts it. Reading the position after a crash takes seconds.
    """
    if not isinstance(responses.get(machine.name), Unknown) or not (machine.ssh_open and machine.host_key):
        return False
    known = facts.get(DatabaseFacts).member_states.get(machine.name)
    return not isinstance(known, MemberState) or known.running or machine.joining


def read_member_states(clients: Clients, machines: Sequence[Machine]) -> dict[str, MemberState | Unknown]:
    """Query thems-galera on these nodes in parallel. Return their states by name; Unknown on errors."""
    nodes = require_database_clients(clients).machines

    def read(machine: Machine) -> MemberState | Unknown:
        try:
            return nodes.fetch_state(machine.name, machine.address)
        except ThemsError as error:
            return Unknown(error.detail)

    names = [machine.name for machine in machines]
    return dict(zip(names, clients.clock.map_parallel(read, list(machines)), strict=True))


def _progress(
    machine: Machine, responses: Mapping[str, Member | Unknown], states: Mapping[str, MemberState | Unknown]
) -> Machine:
    """Return a database node with its `joining` flag updated.

    A responding database reports this itself. Otherwise it may be receiving an SST, which thems-galera reports.
    """
    response, state = responses.get(machine.name), states.get(machine.name)
    if isinstance(response, Member):
        # During an IST (wsrep_local_state 1 or 3), it may not count as a member for half a minute.
        receives = response.status == "Primary" and response.state in (1, 3)
        return replace(machine, joining=(machine.joining or receives) and not has_all_data(response))
    if isinstance(state, MemberState):
        return replace(machine, joining=state.running)
    return machine if isinstance(state, Unknown) else replace(machine, joining=False)


# Members


def add_password(_platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Add the configured passwords to the accounts, keeping the old ones that VMs still use."""
    ensure_passwords(require_database_clients(clients), facts.machines[step.target])
    return {}


def ensure_passwords(databases: DatabaseClients, machine: Machine) -> None:
    """Add the configured password, cluster-wide, to each account that rejects it on this member."""
    refused = databases.members.check_passwords(machine.name, machine.address).refused
    new = {user: password for user, password in databases.members.passwords.items() if user in refused}
    if new:
        databases.machines.add_passwords(machine.name, machine.address, new)


def revoke_password(_platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Revoke all previous passwords."""
    databases, machine = require_database_clients(clients), facts.machines[step.target]
    databases.machines.revoke_old_passwords(machine.name, machine.address, databases.members.passwords)
    return {}


def bootstrap(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Bootstrap a new cluster on its first node, or resume an interrupted attempt."""
    databases, machine = require_database_clients(clients), facts.machines[step.target]
    others = [other for other in list_database_machines(platform, facts) if other.name != machine.name]
    if any(other.phase is not Phase.BUILDING for other in others if other.exists and other.phase):
        raise StepFailed(
            machine.name, "other nodes have been members: a new cluster would lose their data.",
            "Find out which one has the newest data: thems-jobs galera-recover.", "galera-all-down",
        )  # fmt: skip
    state = databases.machines.fetch_state(machine.name, machine.address)
    running = [other.address for other in others if other.exists and other.running]
    if state.uuid == NIL_UUID:
        state = replace(state, seqno=-1)
    databases.machines.bootstrap(machine.name, machine.address, state, running)
    return {}


def join(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Start a node's database and join the cluster, preferring donors other than the writer.

    An SST needs a donor of the same release series. The first node of a newer series is seeded from a backup.
    """
    machine, present = facts.machines[step.target], _present(platform, facts, step.target)
    if not present:
        raise Transient(machine.name, "there is no member that it could join.")
    readers = [other for other in present if other.name not in find_writers(facts)]
    donors = sorted(readers, key=lambda other: (other.node != machine.node, other.name))
    state = require_database_clients(clients).machines.fetch_state(machine.name, machine.address)
    if state.running:
        return {"joining": True}
    own = parse_release_series(state.version)
    alike = [other for other in present if parse_release_series(get_database_version(facts, other.name)) in (own, ())]
    if own and alike != present:
        if not alike:
            seed_from_backup(require_database_clients(clients), facts, machine, state, [*donors, *present])
        donors = [other for other in donors if other in alike] or alike or donors
    names, addresses = [donor.name for donor in donors], [other.address for other in present]
    require_database_clients(clients).machines.join(machine.name, machine.address, names, addresses)
    return {"joining": True}


def seed_from_backup(
    databases: DatabaseClients, facts: Facts, machine: Machine, state: MemberState, older: Sequence[Machine]
) -> None:
    """Seed the first node of a newer release series from a backup that an older member prepares.

    It receives later writes by IST when it joins. Raise StepFailed if it cannot use the other members' data.
    """
    version = get_database_version(facts, older[0].name)
    problem = f"its database is {state.version}, but that of {older[0].name} is {version}: "
    if parse_release_series(state.version) < parse_release_series(version):
        raise StepFailed(
            machine.name, f"{problem}an older release cannot read a newer one's data.",
            "Build the tier's template from the members' image, then replace this node.", "database-version-mismatch",
        )  # fmt: skip
    if state.uuid == NIL_UUID:
        if databases.backups is None:
            raise StepFailed(
                machine.name, f"{problem}it must be seeded from a backup, but none is configured.",
                "Set database.cluster.backup in the platform file.", "database-version-mismatch",
            )  # fmt: skip
        donor = next((other for other in older if other.converged == facts.configurations.get(other.tier)), None)
        if donor is None:
            raise StepFailed(
                machine.name, f"{problem}it needs a backup, but no member is configured to prepare one yet.",
                "Run thems-jobs provision, then the same command again.", "database-version-mismatch",
            )  # fmt: skip
        backup = databases.backups.save(donor.name, lambda: databases.machines.start_backup(donor.address, False))
        with databases.backups.open_backup(backup) as content:
            state = databases.machines.restore(machine.name, machine.address, content, keep_uuid=True)
    responses = databases.members.fetch_members({other.name: other.address for other in older}, 0.0).values()
    if not any(isinstance(response, Member) and can_donate_ist(response, state.seqno) for response in responses):
        raise StepFailed(
            machine.name, f"{problem}the writes since its backup exceed the members' gcache.",
            "Raise database.cluster.gcache_mib, or wait for low traffic; then replace this node.",
            "database-version-mismatch",
        )  # fmt: skip


def leave(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Stop a node's database cleanly and verify that the cluster loses exactly that member.

    First check again that the other members can continue without it, and that it has no sessions, including direct
    ones that bypass the proxies. From then on it rejects queries.
    """
    databases, machine = require_database_clients(clients), facts.machines[step.target]
    if machine.name in find_writers(facts):
        raise Transient(machine.name, "it is still the writer: a switchover must come first.")
    databases.machines.await_upgrade(machine.address)
    addresses = {other.name: other.address for other in _present(platform, facts, machine.name)}
    staying = databases.members.fetch_members({**addresses, machine.name: machine.address}, 0.0)
    own = staying.pop(machine.name)
    # Behind ProxySQL, a node takes reads once it is synced. If it never served, no drain has ended that.
    is_reading = uses_proxysql(platform) and reads.is_splitting(platform) and machine.phase is Phase.BUILDING
    if is_reading and isinstance(own, Member) and not describe_stop_blocker(replace(own, connections=0), staying):
        own = _stop_reads(clients, machine)
    if reason := describe_stop_blocker(own, staying):
        raise Transient(machine.name, f"it cannot be stopped: {reason}.")
    if isinstance(own, Member):
        databases.members.reject_queries(machine.name, machine.address, on=True)
    left = databases.machines.leave(machine.name, machine.address)
    # A killed run may have left another node joining, which may or may not count towards the cluster size.
    coming = sum(other.joining for other in list_database_machines(platform, facts) if other.name != machine.name)
    least = len(staying) if coming else count_remaining_members(own, staying)
    _await_size(clients, machine.name, addresses, range(least, least + coming + 1))
    binlog_archive.try_collecting(clients, [machine] if machine.phase is not Phase.BUILDING else [])
    return {"joining": False, "data": format_position(left.uuid, left.seqno)}


def _stop_reads(clients: Clients, machine: Machine) -> Member | Unknown:
    """Put a node into maintenance mode. Return its status once the shop has left it, or after READERS_GONE_S."""
    members = require_database_clients(clients).members
    members.reject_queries(machine.name, machine.address, on=True)
    deadline = clients.clock.now() + READERS_GONE_S
    while True:
        status = members.fetch_members({machine.name: machine.address}, 0.0)[machine.name]
        if not (isinstance(status, Member) and status.connections) or clients.clock.now() > deadline:
            return status
        clients.clock.wait([], POLL_S)


def _await_size(clients: Clients, left: str, addresses: Mapping[str, str], expected: range) -> None:
    """Raise StepFailed unless all these members soon report the expected cluster size."""
    deadline = clients.clock.now() + NEW_VIEW_S
    while True:
        responses = require_database_clients(clients).members.fetch_members(addresses, 0.0)
        sizes = {name: response.size if isinstance(response, Member) else None for name, response in responses.items()}
        if set(sizes.values()) <= set(expected):
            return
        if clients.clock.now() > deadline:
            break
        clients.clock.wait([], POLL_S)
    seen = ", ".join(f"{name} counts {size or 'none'}" for name, size in sorted(sizes.items()))
    raise StepFailed(
        left, f"it has left, so there should be {' or '.join(map(str, expected))} members, but {seen}.",
        "Run thems-jobs galera-health before you do anything else.", "galera-size",
    )  # fmt: skip


def back_up(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Back up a serving member to the platform's backup storage, and prune the binlog archive."""
    for warning in record_deployment(platform, clients, facts.known_record.delivered):
        logging.getLogger(__name__).warning("%s", warning)
    save_backup(require_database_clients(clients), facts, step, stopped=False)
    binlog_archive.prune(platform, clients, facts)
    return {}


def save_backup(databases: DatabaseClients, facts: Facts, step: Step, stopped: bool) -> None:
    """Back up the step's node. `stopped` tells whether its database is stopped."""
    machine = facts.machines[step.target]
    if databases.backups is None:
        raise ValueError("backup on a platform without backup storage")
    begin = partial(databases.machines.start_backup, machine.address, stopped)
    databases.backups.save(machine.name, begin, tidy=not stopped)


def fetch_lost_orders(
    platform: Platform, clients: Clients, facts: Facts, since: float, last_kept: int | None
) -> list[Order] | None:
    """Return the shop's orders that data from `since` (Unix time) lacks or has older; None if no member responds."""
    for member in _present(platform, facts, ""):
        with suppress(ThemsError):
            return require_database_clients(clients).members.fetch_orders(member.name, member.address, since, last_kept)
    return None


def verify_data(platform: Platform, clients: Clients, facts: Facts, machine: Machine) -> None:
    """Raise Transient if a new member lacks any of the shop's data that another member has."""
    databases, present = require_database_clients(clients), _present(platform, facts, machine.name)
    if not present:
        return
    source = present[0]
    differences = databases.members.compare_data((source.name, source.address), (machine.name, machine.address))
    if differences:
        raise Transient(machine.name, f"its data differs from that of {source.name}: {'; '.join(differences[:3])}.")


def run_smoke_test(_platform: Platform, clients: Clients, _facts: Facts, machine: Machine) -> str:
    """Write to the shop's database on one member. Raise Unreachable if that fails."""
    require_database_clients(clients).members.write_test_row(machine.name, machine.address)
    return "it committed a write"


def _present(platform: Platform, facts: Facts, besides: str) -> list[Machine]:
    """Return the synced members other than `besides`."""
    return [m for m in list_database_machines(platform, facts) if m.name != besides and has_joined(facts, m.name)]


def _set_weight(platform: Platform, clients: Clients, facts: Facts, steps: Sequence[Step], weight: int | None) -> str:
    """Set the members' weight on every proxy. An unreachable proxy does not block undraining."""
    known = facts.get(DatabaseFacts)
    cluster = known.cluster
    reachable = {name: view for name, view in (cluster.proxies if cluster else {}).items() if isinstance(view, Proxy)}
    if cluster and reachable and steps[0].action is Action.UNDRAIN:
        facts = facts.updated(replace(known, cluster=replace(cluster, proxies=reachable)))
    interrupted_s = proxy.update_backends(platform, clients, facts, steps, weight)
    return (
        "" if interrupted_s is None else f"writes were interrupted for at most {humanize.format_seconds(interrupted_s)}"
    )


def build_variables(platform: Platform, tier: str) -> dict[str, Any]:
    """Return the variables for the Ansible role `database`."""
    found, settings = proxy.build_database_variables(platform, tier), get_cluster_config(platform)
    if settings and settings.proxy == "haproxy":
        found["database_proxy_statistics"] = f"{settings.vip}:{platform.tiers[settings.proxy_tier].health.port}"
    if settings and settings.backup:
        found["database_binlog"] = {"upload": _build_upload(platform, settings.backup)}
    return found | {"database_disk_gib": platform.tiers[tier].disk_gib}


def _build_upload(platform: Platform, backup: BackupConfig) -> dict[str, Any]:
    """Return where the members upload their binlogs; {} if the control node collects them."""
    if platform.store is None or not is_uploaded_by_members(platform):
        return {}
    return {
        "endpoints": [endpoint.rstrip("/") for endpoint in list_endpoints(platform)], "region": platform.store.region,
        "bucket": backup.bucket, "prefix": get_binlog_prefix(platform), "user": backup.binlog_user or BINLOG_USER,
    }  # fmt: skip


def list_secrets(platform: Platform, tier: str) -> dict[str, Any]:
    """Return the paths of the role's secrets. A member gets only the public part of the backups' key."""
    found, settings, store = proxy.list_secrets(platform, tier), get_cluster_config(platform), platform.store
    backup = settings.backup if settings else None
    if backup is None or not backup.bucket or store is None:
        return found
    files = {"encryption_key_file": backup.encryption_key_file}
    if is_uploaded_by_members(platform):
        files |= {"store_key_file": store.key_file} if store.cluster else {"binlog_key_file": backup.binlog_key_file}
        files |= {"store_ca_file": ca_file} if (ca_file := get_ca_file(store)) else {}
    recipient = str(read_identities(Path(backup.encryption_key_file))[0].to_public())
    return {"database_secrets": found["database_secrets"] | files, "database_binlog_recipient": recipient}


EFFECTS = Effects(
    observe=observe_role,
    variables=build_variables,
    secrets=list_secrets,
    check=verify_data,
    smoke_test=run_smoke_test,
    fail_back=proxy.restore_writer,
    set_weight=_set_weight,
    drained_by_switch=uses_proxysql,
    steps={
        Action.BOOTSTRAP: bootstrap,
        Action.JOIN: join,
        Action.LEAVE: leave,
        Action.BACKUP: back_up,
        Action.ADD_PASSWORD: add_password,
        Action.REVOKE_PASSWORD: revoke_password,
    },
)
