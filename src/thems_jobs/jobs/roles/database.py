"""The members of the database cluster: read in parallel, changed one by one."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from thems_jobs.core import phrases
from thems_jobs.core.facts import SERVED, Facts, Machine, Phase, Unknown
from thems_jobs.core.job import Look
from thems_jobs.core.machines.identity import tier_of
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.platform import Platform
from thems_jobs.core.roles.database import passwords
from thems_jobs.core.roles.database.facts import Databases, Logins, Member, Proxy, Standing
from thems_jobs.core.roles.database.members import (
    NEW,
    behind_proxysql,
    has_kept,
    is_database,
    is_proxy,
    is_whole,
    joined,
    machines_of,
    needed,
    regrouped,
    release,
    settings_of,
    size_without,
    version_of,
    writers,
)
from thems_jobs.core.roles.database.rejoin import position
from thems_jobs.errors import EffectFailed, ThemsError, Transient
from thems_jobs.jobs.clients import Clients, DatabaseClients, database_clients
from thems_jobs.jobs.effects import Effects
from thems_jobs.jobs.roles import proxy
from thems_jobs.jobs.roles.proxy import ask_proxies

NEW_VIEW_S = 10.0  # by then the others agree that a member has left, even if its goodbye was lost (5 s)
POLL_S = 0.2
FRESH_S = 4.0  # between two looks at all members and proxies, while a machine is on its way to them


def look(platform: Platform, clients: Clients, facts: Facts, again: Look | None) -> Facts:
    """Ask members and proxies again if any of them was touched, or if we are waiting for one."""
    if again is not None and not _concerned(platform, again) and not _due(platform, clients, facts, again):
        return facts
    window_s = 0.0 if again and again.last else None
    return _look_at_logins(platform, clients, look_at_databases(platform, clients, facts, window_s), again)


def _concerned(platform: Platform, again: Look) -> bool:
    """True if a step has touched a member or a proxy, or waits for what the others say of one."""
    asking = [s.target for s in again.waits if s.action.about.asks_others and s.action is not Action.AWAIT_SYNC]
    tiers = {tier_of(platform, name) or "" for name in (*again.touched, *asking)}
    return any(is_database(platform, tier) or is_proxy(platform, tier) for tier in tiers)


def _due(platform: Platform, clients: Clients, facts: Facts, again: Look) -> bool:
    """True if a joining machine has all data now, or if one is on its way and the last look was some seconds ago.

    One that slept joins as soon as it has booted, so the gates must have fresh facts by then.
    """
    waits, machines = {step.target: step.action for step in again.waits}, machines_of(platform, facts)
    joining = {m.name: m.address for m in machines if waits.get(m.name) is Action.AWAIT_SYNC}
    waking = any(waits.get(m.name) is Action.AWAIT_BOOT and m.stamp and m.stamp.data for m in machines)
    if (joining or waking) and facts.at - facts.of(Databases).seen_at >= FRESH_S:
        return True
    answers = database_clients(clients).members.members(joining, 0.0) if joining else {}
    return any(is_whole(answer) for answer in answers.values())


def _look_at_logins(platform: Platform, clients: Clients, facts: Facts, again: Look | None) -> Facts:
    """Add whether the accounts have the platform's passwords: at every full look, and until they have."""
    known, member = facts.of(Databases), passwords.at(platform, facts)
    if not member or (again is not None and known.logins == Logins()):
        return facts
    logins = database_clients(clients).members.logins(member, facts.machines[member].address)
    return facts.knowing(replace(known, logins=logins))


def look_at_databases(platform: Platform, clients: Clients, facts: Facts, window_s: float | None) -> Facts:
    """Given the facts about the machines, add the current answers of databases and proxies.

    How well members keep up is measured over `window_s`; None: as the platform file says.
    """
    settings, databases = settings_of(platform), clients.databases
    if settings is None or databases is None:
        return facts
    machines = [machine for machine in facts.of_tier(settings.tier) if machine.complete]
    # A machine that is shutting down would delay everything, and so would one that boots and has no part yet.
    up = [m for m in machines if m.running and m.power != "stopping" and (not m.power or m.phase in SERVED)]
    # If a run was killed, we may not know that it configured a machine whose database is already copying data.
    up = [machine for machine in up if machine.converged or (machine.ssh_open and machine.host_key)]
    relied_on = {machine.name: machine.address for machine in up if machine.phase is Phase.SERVING}
    moving = {machine.name: machine.address for machine in up if machine.phase is not Phase.SERVING}
    proxies = {
        machine.name: machine.address
        for machine in facts.of_tier(settings.proxy_tier)
        if machine.exists and (machine.converged or machine.ssh_open) and machine.host_key and not machine.power
    }
    addresses = {machine.name: machine.address for machine in machines}
    copied = _copied(databases)
    told_by_serving, told_by_others, seen = clients.clock.at_once(
        lambda question: question(),
        (
            lambda: databases.members.members(relied_on, window_s),
            lambda: databases.members.members(moving, 0.0),  # for these, it does not matter yet how well they keep up
            lambda: ask_proxies(clients, databases, proxies, addresses),
        ),
    )
    answers = {**told_by_serving, **told_by_others}
    serving = {name: view for name, view in seen.items() if facts.machines[name].phase is Phase.SERVING}
    standings = read_standings(clients, [m for m in machines if _to_be_read(facts, m, answers)])
    before = facts.of(Databases)
    kept = {name: before.standings[name] for name in answers if name in before.standings} | standings
    kept = {name: standing for name, standing in kept.items() if isinstance(answers.get(name), Unknown)}
    known = {machine.name: _progress(machine, answers, kept) for machine in machines}
    facts = replace(facts, machines={**facts.machines, **known}).knowing(replace(before, standings=kept))
    cluster = regrouped(platform, facts, answers, serving)
    holders = tuple(name for name, view in seen.items() if isinstance(view, Proxy) and settings.address in view.holds)
    copied |= _copied(databases)  # including backups that started or ended in the meantime
    aside = {name: view for name, view in seen.items() if name not in serving}
    cluster = replace(cluster, holders=holders, copied=copied, aside=aside) if cluster else None
    newest = databases.backups.newest() if databases.backups else None
    return facts.knowing(replace(before, cluster=cluster, seen_at=facts.at, standings=kept, backup=newest))


def _copied(databases: DatabaseClients) -> frozenset[str]:
    return databases.backups.under_way if databases.backups else frozenset()


def _to_be_read(facts: Facts, machine: Machine, answers: Mapping[str, Member | Unknown]) -> bool:
    """True if only the machine's own program can tell the state of its database, and we do not have a lasting answer.

    A stopped database does not change until a step starts it. Reading one that was killed takes seconds.
    """
    if not isinstance(answers.get(machine.name), Unknown) or not (machine.ssh_open and machine.host_key):
        return False
    known = facts.of(Databases).standings.get(machine.name)
    return not isinstance(known, Standing) or known.running or machine.joining


def read_standings(clients: Clients, machines: Sequence[Machine]) -> dict[str, Standing | Unknown]:
    """Given machines, return the state of each database, from the machine's own program, in parallel."""
    programs = database_clients(clients).machines

    def read(machine: Machine) -> Standing | Unknown:
        try:
            return programs.show(machine.name, machine.address)
        except ThemsError as error:
            return Unknown(error.detail)

    names = [machine.name for machine in machines]
    return dict(zip(names, clients.clock.at_once(read, list(machines)), strict=True))


def _progress(
    machine: Machine, answers: Mapping[str, Member | Unknown], standings: Mapping[str, Standing | Unknown]
) -> Machine:
    """Given a database machine, return it with whether its database is joining the cluster.

    If the database answers, it says so itself. If not, it may still be copying data, which the machine's own program
    knows.
    """
    answer, standing = answers.get(machine.name), standings.get(machine.name)
    if isinstance(answer, Member):
        # While it receives what it missed, it may not count as one of them for half a minute.
        receives = answer.status == "Primary" and answer.state in (1, 3)
        return replace(machine, joining=(machine.joining or receives) and not is_whole(answer))
    if isinstance(standing, Standing):
        return replace(machine, joining=standing.running)
    return machine if isinstance(standing, Unknown) else replace(machine, joining=False)


# Members


def accept(_platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Have the database accept the platform's passwords besides those that machines still have."""
    open_accounts(database_clients(clients), facts.machines[step.target])
    return {}


def open_accounts(databases: DatabaseClients, machine: Machine) -> None:
    """Have all members accept the platform's passwords, if any account of this one refuses it."""
    refused = databases.members.logins(machine.name, machine.address).refused
    new = {user: password for user, password in databases.members.passwords.items() if user in refused}
    if new:
        databases.machines.accept(machine.name, machine.address, new)


def revoke(_platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Have the database refuse all earlier passwords."""
    databases, machine = database_clients(clients), facts.machines[step.target]
    databases.machines.accept_only(machine.name, machine.address, databases.members.passwords)
    return {}


def bootstrap(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Start a cluster that has never existed on its first machine, or continue an attempt that was interrupted."""
    databases, machine = database_clients(clients), facts.machines[step.target]
    others = [other for other in machines_of(platform, facts) if other.name != machine.name]
    if any(other.phase is not Phase.BUILDING for other in others if other.exists and other.phase):
        raise EffectFailed(
            machine.name, "other machines have been members: a new cluster would lose their data.",
            "Find out which one has the newest data: thems-jobs galera-recover.", "galera-all-down",
        )  # fmt: skip
    standing = databases.machines.show(machine.name, machine.address)
    running = [other.address for other in others if other.exists and other.running]
    if standing.uuid == NEW:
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
    readers = [other for other in present if other.name not in writers(facts)]
    donors = sorted(readers, key=lambda other: (other.node != machine.node, other.name))
    standing = database_clients(clients).machines.show(machine.name, machine.address)
    if standing.running:
        return {"joining": True}
    own = release(standing.version)
    alike = [other for other in present if release(version_of(facts, other.name)) in (own, ())]
    if own and alike != present:
        if not alike:
            bring_data(database_clients(clients), facts, machine, standing, [*donors, *present])
        donors = [other for other in donors if other in alike] or alike or donors
    names, addresses = [donor.name for donor in donors], [other.address for other in present]
    database_clients(clients).machines.join(machine.name, machine.address, names, addresses)
    return {"joining": True}


def bring_data(
    databases: DatabaseClients, facts: Facts, machine: Machine, standing: Standing, older: Sequence[Machine]
) -> None:
    """Give the first machine of a newer release all data, in a copy that an older member prepares for it.

    It gets what is written in the meantime when it joins. Raise EffectFailed if it cannot use the others' data.
    """
    version = version_of(facts, older[0].name)
    problem = f"its database is {standing.version}, but that of {older[0].name} is {version}: "
    if release(standing.version) < release(version):
        raise EffectFailed(
            machine.name, f"{problem}an older release cannot read a newer one's data.",
            "Build the tier's template from the members' image, then replace this machine.", "database-release",
        )  # fmt: skip
    if standing.uuid == NEW:
        if databases.backups is None:
            raise EffectFailed(
                machine.name, f"{problem}that takes a copy, but there is no folder for it.",
                "Name one in the platform file (database.cluster.backup).", "database-release",
            )  # fmt: skip
        donor = next((other for other in older if other.converged == facts.configurations.get(other.tier)), None)
        if donor is None:
            raise EffectFailed(
                machine.name, f"{problem}that takes a copy, but no member is configured to prepare one yet.",
                "Run thems-jobs provision, then the same command again.", "database-release",
            )  # fmt: skip
        copy = databases.backups.save(donor.name, lambda: databases.machines.begin_backup(donor.address, False))
        with databases.backups.reading(copy) as content:
            standing = databases.machines.restore(machine.name, machine.address, content)
    answers = databases.members.members({other.name: other.address for other in older}, 0.0).values()
    if not any(isinstance(answer, Member) and has_kept(answer, standing.seqno) for answer in answers):
        raise EffectFailed(
            machine.name, f"{problem}more has been written since its copy was made than the members keep.",
            "Raise database.cluster.gcache_mib, or wait for a quiet hour; then replace this machine.",
            "database-release",
        )  # fmt: skip


def leave(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Stop a machine's database cleanly, and make sure that the cluster loses exactly that one member.

    Right before that, ask all members again whether the others can continue without it, and whether anybody is using
    it, even directly instead of through the proxies. From then on it refuses queries.
    """
    databases, machine = database_clients(clients), facts.machines[step.target]
    if machine.name in writers(facts):
        raise Transient(machine.name, "it is still the writer: that must be handed over first.")
    databases.machines.await_upgrade(machine.address)
    addresses = {other.name: other.address for other in _present(platform, facts, machine.name)}
    staying = databases.members.members({**addresses, machine.name: machine.address}, 0.0)
    own = staying.pop(machine.name)
    if why := needed(own, staying):
        raise Transient(machine.name, f"it cannot be stopped: {why}.")
    if isinstance(own, Member):
        databases.members.reject_queries(machine.name, machine.address, on=True)
    left = databases.machines.leave(machine.name, machine.address)
    # A killed run may have left another one on its way, which the members may count or not.
    coming = sum(other.joining for other in machines_of(platform, facts) if other.name != machine.name)
    least = len(staying) if coming else size_without(own, staying)
    _await_size(clients, machine.name, addresses, range(least, least + coming + 1))
    return {"joining": False, "data": position(left.uuid, left.seqno)}


def _await_size(clients: Clients, left: str, addresses: Mapping[str, str], expected: range) -> None:
    """Raise EffectFailed unless all these members soon count the expected number after one has left."""
    deadline = clients.clock.now() + NEW_VIEW_S
    while True:
        answers = database_clients(clients).members.members(addresses, 0.0)
        sizes = {name: answer.size if isinstance(answer, Member) else None for name, answer in answers.items()}
        if set(sizes.values()) <= set(expected):
            return
        if clients.clock.now() > deadline:
            break
        clients.clock.wait([], POLL_S)
    seen = ", ".join(f"{name} counts {size or 'nobody'}" for name, size in sorted(sizes.items()))
    raise EffectFailed(
        left, f"it has left, so there should be {' or '.join(map(str, expected))} members, but {seen}.",
        "Run thems-jobs galera-health before you do anything else.", "galera-size",
    )  # fmt: skip


def back_up(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Back up all data of a serving member to the platform's backup folder."""
    del platform
    save(database_clients(clients), facts, step, stopped=False)
    return {}


def save(databases: DatabaseClients, facts: Facts, step: Step, stopped: bool) -> None:
    """Back up the data of the step's machine, whose database is running or `stopped`."""
    machine = facts.machines[step.target]
    if databases.backups is None:
        raise ValueError("a backup on a platform that has no folder for it")
    begin = partial(databases.machines.begin_backup, machine.address, stopped)
    databases.backups.save(machine.name, begin, tidy=not stopped)


def expect_data(platform: Platform, clients: Clients, facts: Facts, machine: Machine) -> None:
    """Raise Transient if a new member lacks any of the shop's data that another member has."""
    databases, present = database_clients(clients), _present(platform, facts, machine.name)
    if not present:
        return
    source = present[0]
    wrong = databases.members.differences((source.name, source.address), (machine.name, machine.address))
    if wrong:
        raise Transient(machine.name, f"its data differs from that of {source.name}: {'; '.join(wrong[:3])}.")


def _present(platform: Platform, facts: Facts, besides: str) -> list[Machine]:
    """Return the other machines whose databases are members with all data."""
    return [m for m in machines_of(platform, facts) if m.name != besides and joined(facts, m.name)]


def _share(platform: Platform, clients: Clients, facts: Facts, steps: Sequence[Step], weight: int | None) -> str:
    """Set the members' weight on every proxy. A silent proxy does not keep a member from getting its share back."""
    known = facts.of(Databases)
    cluster = known.cluster
    answering = {name: view for name, view in (cluster.proxies if cluster else {}).items() if isinstance(view, Proxy)}
    if cluster and answering and steps[0].action is Action.RESTORE:
        facts = facts.knowing(replace(known, cluster=replace(cluster, proxies=answering)))
    stood_s = proxy.change_table(platform, clients, facts, steps, weight)
    return "" if stood_s is None else f"writes were interrupted for at most {phrases.duration(stood_s)}"


EFFECTS = Effects(
    look=look,
    variables=proxy.settings_of_database,
    secrets=proxy.secrets,
    check=expect_data,
    share=_share,
    drained_by_switch=behind_proxysql,
    steps={
        Action.BOOTSTRAP: bootstrap,
        Action.JOIN: join,
        Action.LEAVE: leave,
        Action.BACKUP: back_up,
        Action.ACCEPT: accept,
        Action.REVOKE: revoke,
    },
)
