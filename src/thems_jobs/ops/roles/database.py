"""The members of the database cluster: read in parallel, changed one by one."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from thems_jobs.core import humanize
from thems_jobs.core.facts import SERVED, Facts, Machine, Phase, Unknown
from thems_jobs.core.job import RefreshScope
from thems_jobs.core.machines.identity import find_tier
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.roles.database import passwords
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
from thems_jobs.core.roles.database.rejoin import format_position
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import StepFailed, ThemsError, Transient
from thems_jobs.ops.clients import Clients, DatabaseClients, require_database_clients
from thems_jobs.ops.effects import Effects
from thems_jobs.ops.roles import proxy
from thems_jobs.ops.roles.proxy import query_proxies

NEW_VIEW_S = 10.0  # by then the others agree that a member has left, even if its goodbye was lost (5 s)
POLL_S = 0.2
FRESH_S = 4.0  # between two looks at all members and proxies, while a machine is on its way to them


def observe_role(platform: Platform, clients: Clients, facts: Facts, again: RefreshScope | None) -> Facts:
    """Ask members and proxies again if any of them was touched, or if we are waiting for one."""
    if again is not None and not _is_affected(platform, again) and not _due(platform, clients, facts, again):
        return facts
    window_s = 0.0 if again and again.last else None
    return _observe_passwords(platform, clients, observe_databases(platform, clients, facts, window_s), again)


def _is_affected(platform: Platform, again: RefreshScope) -> bool:
    """True if a step has touched a member or a proxy, or waits for what the others say of one."""
    asking = [s.target for s in again.waits if s.action.about.polls_peers and s.action is not Action.AWAIT_SYNC]
    tiers = {find_tier(platform, name) or "" for name in (*again.touched, *asking)}
    return any(is_database(platform, tier) or is_proxy(platform, tier) for tier in tiers)


def _due(platform: Platform, clients: Clients, facts: Facts, again: RefreshScope) -> bool:
    """True if a joining machine has all data now, or if one is on its way and the last look was some seconds ago.

    One that slept joins as soon as it has booted, so the gates must have fresh facts by then.
    """
    waits, machines = {step.target: step.action for step in again.waits}, list_database_machines(platform, facts)
    joining = {m.name: m.address for m in machines if waits.get(m.name) is Action.AWAIT_SYNC}
    waking = any(waits.get(m.name) is Action.AWAIT_BOOT and m.stamp and m.stamp.data for m in machines)
    if (joining or waking) and facts.at - facts.get(DatabaseFacts).seen_at >= FRESH_S:
        return True
    answers = require_database_clients(clients).members.fetch_members(joining, 0.0) if joining else {}
    return any(has_all_data(answer) for answer in answers.values())


def _observe_passwords(platform: Platform, clients: Clients, facts: Facts, again: RefreshScope | None) -> Facts:
    """Add whether the accounts have the platform's passwords: at every full look, and until they have."""
    known, member = facts.get(DatabaseFacts), passwords.choose_account_member(platform, facts)
    if not member or (again is not None and known.passwords == PasswordState()):
        return facts
    logins = require_database_clients(clients).members.check_passwords(member, facts.machines[member].address)
    return facts.updated(replace(known, passwords=logins))


def observe_databases(platform: Platform, clients: Clients, facts: Facts, window_s: float | None) -> Facts:
    """Given the facts about the machines, add the current answers of databases and proxies.

    How well members keep up is measured over `window_s`; None: as the platform file says.
    """
    settings, databases = get_cluster_config(platform), clients.databases
    if settings is None or databases is None:
        return facts
    machines = [machine for machine in facts.list_machines(settings.tier) if machine.complete]
    # A machine that is shutting down would delay everything, and so would one that boots and has no part yet.
    up = [m for m in machines if m.running and m.power != "stopping" and (not m.power or m.phase in SERVED)]
    # If a run was killed, we may not know that it configured a machine whose database is already copying data.
    up = [machine for machine in up if machine.converged or (machine.ssh_open and machine.host_key)]
    relied_on = {machine.name: machine.address for machine in up if machine.phase is Phase.SERVING}
    moving = {machine.name: machine.address for machine in up if machine.phase is not Phase.SERVING}
    proxies = {
        machine.name: machine.address
        for machine in facts.list_machines(settings.proxy_tier)
        if machine.exists and (machine.converged or machine.ssh_open) and machine.host_key and not machine.power
    }
    addresses = {machine.name: machine.address for machine in machines}
    copied = _find_backup_sources(databases)
    told_by_serving, told_by_others, seen = clients.clock.map_parallel(
        lambda question: question(),
        (
            lambda: databases.members.fetch_members(relied_on, window_s),
            lambda: databases.members.fetch_members(
                moving, 0.0
            ),  # for these, it does not matter yet how well they keep up
            lambda: query_proxies(clients, databases, proxies, addresses),
        ),
    )
    answers = {**told_by_serving, **told_by_others}
    serving = {name: view for name, view in seen.items() if facts.machines[name].phase is Phase.SERVING}
    standings = read_member_states(clients, [m for m in machines if _to_be_read(facts, m, answers)])
    before = facts.get(DatabaseFacts)
    kept = {name: before.member_states[name] for name in answers if name in before.member_states} | standings
    kept = {name: standing for name, standing in kept.items() if isinstance(answers.get(name), Unknown)}
    known = {machine.name: _progress(machine, answers, kept) for machine in machines}
    facts = replace(facts, machines={**facts.machines, **known}).updated(replace(before, member_states=kept))
    cluster = build_cluster(platform, facts, answers, serving)
    holders = tuple(name for name, view in seen.items() if isinstance(view, Proxy) and settings.address in view.holds)
    copied |= _find_backup_sources(databases)  # including backups that started or ended in the meantime
    aside = {name: view for name, view in seen.items() if name not in serving}
    cluster = (
        replace(cluster, vip_holders=holders, being_backed_up=copied, proxies_not_serving=aside) if cluster else None
    )
    newest = databases.backups.find_latest() if databases.backups else None
    return facts.updated(replace(before, cluster=cluster, seen_at=facts.at, member_states=kept, backup=newest))


def _find_backup_sources(databases: DatabaseClients) -> frozenset[str]:
    return databases.backups.in_progress if databases.backups else frozenset()


def _to_be_read(facts: Facts, machine: Machine, answers: Mapping[str, Member | Unknown]) -> bool:
    """True if only the machine's own program can tell the state of its database, and we do not have a lasting answer.

    A stopped database does not change until a step starts it. Reading one that was killed takes seconds.
    """
    if not isinstance(answers.get(machine.name), Unknown) or not (machine.ssh_open and machine.host_key):
        return False
    known = facts.get(DatabaseFacts).member_states.get(machine.name)
    return not isinstance(known, MemberState) or known.running or machine.joining


def read_member_states(clients: Clients, machines: Sequence[Machine]) -> dict[str, MemberState | Unknown]:
    """Given machines, return the state of each database, from the machine's own program, in parallel."""
    programs = require_database_clients(clients).machines

    def read(machine: Machine) -> MemberState | Unknown:
        try:
            return programs.fetch_state(machine.name, machine.address)
        except ThemsError as error:
            return Unknown(error.detail)

    names = [machine.name for machine in machines]
    return dict(zip(names, clients.clock.map_parallel(read, list(machines)), strict=True))


def _progress(
    machine: Machine, answers: Mapping[str, Member | Unknown], standings: Mapping[str, MemberState | Unknown]
) -> Machine:
    """Given a database machine, return it with whether its database is joining the cluster.

    If the database answers, it says so itself. If not, it may still be copying data, which the machine's own program
    knows.
    """
    answer, standing = answers.get(machine.name), standings.get(machine.name)
    if isinstance(answer, Member):
        # While it receives what it missed, it may not count as one of them for half a minute.
        receives = answer.status == "Primary" and answer.state in (1, 3)
        return replace(machine, joining=(machine.joining or receives) and not has_all_data(answer))
    if isinstance(standing, MemberState):
        return replace(machine, joining=standing.running)
    return machine if isinstance(standing, Unknown) else replace(machine, joining=False)


# Members


def add_password(_platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Have the database accept the platform's passwords besides those that machines still have."""
    ensure_passwords(require_database_clients(clients), facts.machines[step.target])
    return {}


def ensure_passwords(databases: DatabaseClients, machine: Machine) -> None:
    """Have all members accept the platform's passwords, if any account of this one refuses it."""
    refused = databases.members.check_passwords(machine.name, machine.address).refused
    new = {user: password for user, password in databases.members.passwords.items() if user in refused}
    if new:
        databases.machines.add_passwords(machine.name, machine.address, new)


def revoke_password(_platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Have the database refuse all earlier passwords."""
    databases, machine = require_database_clients(clients), facts.machines[step.target]
    databases.machines.revoke_old_passwords(machine.name, machine.address, databases.members.passwords)
    return {}


def bootstrap(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Start a cluster that has never existed on its first machine, or continue an attempt that was interrupted."""
    databases, machine = require_database_clients(clients), facts.machines[step.target]
    others = [other for other in list_database_machines(platform, facts) if other.name != machine.name]
    if any(other.phase is not Phase.BUILDING for other in others if other.exists and other.phase):
        raise StepFailed(
            machine.name, "other machines have been members: a new cluster would lose their data.",
            "Find out which one has the newest data: thems-jobs galera-recover.", "galera-all-down",
        )  # fmt: skip
    standing = databases.machines.fetch_state(machine.name, machine.address)
    running = [other.address for other in others if other.exists and other.running]
    if standing.uuid == NIL_UUID:
        standing = replace(standing, seqno=-1)
    databases.machines.bootstrap(machine.name, machine.address, standing, running)
    return {}


def join(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Start a machine's database so that it joins the others, if possible without taking data from the writer.

    Only members of its own release can give it their files. The first member of a newer release gets a copy beforehand.
    """
    machine, present = facts.machines[step.target], _present(platform, facts, step.target)
    if not present:
        raise Transient(machine.name, "there is no member that it could join.")
    readers = [other for other in present if other.name not in find_writers(facts)]
    donors = sorted(readers, key=lambda other: (other.node != machine.node, other.name))
    standing = require_database_clients(clients).machines.fetch_state(machine.name, machine.address)
    if standing.running:
        return {"joining": True}
    own = parse_release_series(standing.version)
    alike = [other for other in present if parse_release_series(get_database_version(facts, other.name)) in (own, ())]
    if own and alike != present:
        if not alike:
            seed_from_backup(require_database_clients(clients), facts, machine, standing, [*donors, *present])
        donors = [other for other in donors if other in alike] or alike or donors
    names, addresses = [donor.name for donor in donors], [other.address for other in present]
    require_database_clients(clients).machines.join(machine.name, machine.address, names, addresses)
    return {"joining": True}


def seed_from_backup(
    databases: DatabaseClients, facts: Facts, machine: Machine, standing: MemberState, older: Sequence[Machine]
) -> None:
    """Give the first machine of a newer release all data, in a copy that an older member prepares for it.

    It gets what is written in the meantime when it joins. Raise EffectFailed if it cannot use the others' data.
    """
    version = get_database_version(facts, older[0].name)
    problem = f"its database is {standing.version}, but that of {older[0].name} is {version}: "
    if parse_release_series(standing.version) < parse_release_series(version):
        raise StepFailed(
            machine.name, f"{problem}an older release cannot read a newer one's data.",
            "Build the tier's template from the members' image, then replace this machine.", "database-release",
        )  # fmt: skip
    if standing.uuid == NIL_UUID:
        if databases.backups is None:
            raise StepFailed(
                machine.name, f"{problem}that takes a copy, but there is no folder for it.",
                "Name one in the platform file (database.cluster.backup).", "database-release",
            )  # fmt: skip
        donor = next((other for other in older if other.converged == facts.configurations.get(other.tier)), None)
        if donor is None:
            raise StepFailed(
                machine.name, f"{problem}that takes a copy, but no member is configured to prepare one yet.",
                "Run thems-jobs provision, then the same command again.", "database-release",
            )  # fmt: skip
        copy = databases.backups.save(donor.name, lambda: databases.machines.start_backup(donor.address, False))
        with databases.backups.open_backup(copy) as content:
            standing = databases.machines.restore(machine.name, machine.address, content)
    answers = databases.members.fetch_members({other.name: other.address for other in older}, 0.0).values()
    if not any(isinstance(answer, Member) and can_donate_ist(answer, standing.seqno) for answer in answers):
        raise StepFailed(
            machine.name, f"{problem}more has been written since its copy was made than the members keep.",
            "Raise database.cluster.gcache_mib, or wait for a quiet hour; then replace this machine.",
            "database-release",
        )  # fmt: skip


def leave(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Stop a machine's database cleanly, and make sure that the cluster loses exactly that one member.

    Right before that, ask all members again whether the others can continue without it, and whether anybody is using
    it, even directly instead of through the proxies. From then on it refuses queries.
    """
    databases, machine = require_database_clients(clients), facts.machines[step.target]
    if machine.name in find_writers(facts):
        raise Transient(machine.name, "it is still the writer: that must be handed over first.")
    databases.machines.await_upgrade(machine.address)
    addresses = {other.name: other.address for other in _present(platform, facts, machine.name)}
    staying = databases.members.fetch_members({**addresses, machine.name: machine.address}, 0.0)
    own = staying.pop(machine.name)
    if why := describe_stop_blocker(own, staying):
        raise Transient(machine.name, f"it cannot be stopped: {why}.")
    if isinstance(own, Member):
        databases.members.reject_queries(machine.name, machine.address, on=True)
    left = databases.machines.leave(machine.name, machine.address)
    # A killed run may have left another one on its way, which the members may count or not.
    coming = sum(other.joining for other in list_database_machines(platform, facts) if other.name != machine.name)
    least = len(staying) if coming else count_remaining_members(own, staying)
    _await_size(clients, machine.name, addresses, range(least, least + coming + 1))
    return {"joining": False, "data": format_position(left.uuid, left.seqno)}


def _await_size(clients: Clients, left: str, addresses: Mapping[str, str], expected: range) -> None:
    """Raise EffectFailed unless all these members soon count the expected number after one has left."""
    deadline = clients.clock.now() + NEW_VIEW_S
    while True:
        answers = require_database_clients(clients).members.fetch_members(addresses, 0.0)
        sizes = {name: answer.size if isinstance(answer, Member) else None for name, answer in answers.items()}
        if set(sizes.values()) <= set(expected):
            return
        if clients.clock.now() > deadline:
            break
        clients.clock.wait([], POLL_S)
    seen = ", ".join(f"{name} counts {size or 'nobody'}" for name, size in sorted(sizes.items()))
    raise StepFailed(
        left, f"it has left, so there should be {' or '.join(map(str, expected))} members, but {seen}.",
        "Run thems-jobs galera-health before you do anything else.", "galera-size",
    )  # fmt: skip


def back_up(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Back up all data of a serving member to the platform's backup folder."""
    del platform
    save_backup(require_database_clients(clients), facts, step, stopped=False)
    return {}


def save_backup(databases: DatabaseClients, facts: Facts, step: Step, stopped: bool) -> None:
    """Back up the data of the step's machine, whose database is running or `stopped`."""
    machine = facts.machines[step.target]
    if databases.backups is None:
        raise ValueError("a backup on a platform that has no folder for it")
    begin = partial(databases.machines.start_backup, machine.address, stopped)
    databases.backups.save(machine.name, begin, tidy=not stopped)


def verify_data(platform: Platform, clients: Clients, facts: Facts, machine: Machine) -> None:
    """Raise Transient if a new member lacks any of the shop's data that another member has."""
    databases, present = require_database_clients(clients), _present(platform, facts, machine.name)
    if not present:
        return
    source = present[0]
    wrong = databases.members.compare_data((source.name, source.address), (machine.name, machine.address))
    if wrong:
        raise Transient(machine.name, f"its data differs from that of {source.name}: {'; '.join(wrong[:3])}.")


def _present(platform: Platform, facts: Facts, besides: str) -> list[Machine]:
    """Return the other machines whose databases are members with all data."""
    return [m for m in list_database_machines(platform, facts) if m.name != besides and has_joined(facts, m.name)]


def _set_weight(platform: Platform, clients: Clients, facts: Facts, steps: Sequence[Step], weight: int | None) -> str:
    """Set the members' weight on every proxy. A silent proxy does not keep a member from getting its share back."""
    known = facts.get(DatabaseFacts)
    cluster = known.cluster
    answering = {name: view for name, view in (cluster.proxies if cluster else {}).items() if isinstance(view, Proxy)}
    if cluster and answering and steps[0].action is Action.RESTORE:
        facts = facts.updated(replace(known, cluster=replace(cluster, proxies=answering)))
    stood_s = proxy.update_backends(platform, clients, facts, steps, weight)
    return "" if stood_s is None else f"writes were interrupted for at most {humanize.format_seconds(stood_s)}"


EFFECTS = Effects(
    look=observe_role,
    variables=proxy.build_database_variables,
    secrets=proxy.list_secrets,
    check=verify_data,
    share=_set_weight,
    drained_by_switch=uses_proxysql,
    steps={
        Action.BOOTSTRAP: bootstrap,
        Action.JOIN: join,
        Action.LEAVE: leave,
        Action.BACKUP: back_up,
        Action.ACCEPT: add_password,
        Action.REVOKE: revoke_password,
    },
)
