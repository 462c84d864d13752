"""Prediction of the state of the Galera cluster and its proxies after a step has succeeded."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from thems_jobs.core.facts import Facts, Machine, Unknown
from thems_jobs.core.machines.identity import find_tier, get_address
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.roles.database.facts import (
    Backend,
    Backup,
    DatabaseFacts,
    Member,
    MemberState,
    PasswordState,
    Proxy,
)
from thems_jobs.core.roles.database.galera import DONOR, PERCONA_IN_SERVICE, SYNCED
from thems_jobs.core.roles.database.members import (
    NIL_UUID,
    RESEND_S,
    build_cluster,
    choose_writer,
    get_cluster_config,
    is_database,
    is_proxy,
    member_status,
)
from thems_jobs.core.roles.database.rejoin import format_position
from thems_jobs.core.schema.platform import Platform

NEW_UUID = "11111111-2222-3333-4444-555555555555"  # placeholder for a cluster that is yet to be bootstrapped
NOT_STARTED = Unknown("it was not started")

MemberStatuses = Mapping[str, Member | Unknown]
Proxies = Mapping[str, Proxy | Unknown]


def predict(platform: Platform, facts: Facts, step: Step, _before: Machine | None) -> Facts:
    """Return the facts with the database as it will be after the step succeeds."""
    facts, name = _predict_member_states(facts, step), step.target
    known = facts.get(DatabaseFacts)
    cluster = known.cluster
    if step.action is Action.LEAVE and (left := member_status(facts, name)):
        machine = facts.machines[name].updated(data=format_position(left.uuid, left.seqno))
        facts = replace(facts, machines={**facts.machines, name: machine})
    if step.action is Action.BACKUP:
        return facts.updated(replace(known, backup=_predict_backup(facts, name)))
    if step.action is Action.ADD_PASSWORD:
        return facts.updated(replace(known, passwords=PasswordState(old=known.passwords.refused | known.passwords.old)))
    if step.action is Action.REVOKE_PASSWORD:
        return facts.updated(replace(known, passwords=PasswordState()))
    if step.action is Action.VERIFY_BACKUP and isinstance(known.backup, Backup):
        return facts.updated(replace(known, backup=replace(known.backup, proved_at=facts.at)))
    if cluster is None:
        return facts
    tier = find_tier(platform, name) or ""
    statuses: MemberStatuses = {**cluster.members, **cluster.arriving}
    proxies: Proxies = cluster.proxies
    if is_database(platform, tier):
        if step.action is Action.UNDRAIN and choose_writer(platform, facts) == name:
            proxies = {key: replace(p, writer=name) if isinstance(p, Proxy) else p for key, p in proxies.items()}
        else:
            statuses, proxies = _predict_member(platform, statuses, proxies, step)
    elif is_proxy(platform, tier):
        proxies = _predict_proxy(platform, proxies, step)
    now = build_cluster(platform, facts, _in_one_view(statuses), _with_writers(proxies))
    return facts.updated(replace(known, cluster=now))


def _predict_member_states(facts: Facts, step: Step) -> Facts:
    """Return the facts with `all_member_states` and `backups` updated for the step, if the job observes them."""
    known = facts.get(DatabaseFacts)
    seen, backups, now = known.all_member_states, known.backups, known.all_member_states.get(step.target)
    if not isinstance(now, MemberState):
        return facts
    loaded = next((backup for backup in backups if backup.name == step.note), None)
    damage = known.damage
    running = next((s for s in seen.values() if isinstance(s, MemberState) and s.running), now)
    match step.action:
        case Action.STOP_DB:
            now = replace(now, running=False, view="none")
        case Action.BACKUP:
            backups = (Backup(facts.at, step.target, now.uuid, now.seqno, f"/{step.target}-now.tar.gz"), *backups)
            damage = {**damage, backups[0].name: ""}
        case Action.WIPE_DB:
            backup = step.note.partition(" for ")[2]
            now = replace(now, uuid=NIL_UUID, seqno=-1, emptied_for=backup, emptied_at=facts.at)
        case Action.RESTORE_DB if loaded:
            now = replace(now, uuid=loaded.uuid, seqno=loaded.seqno)
            backups = tuple(replace(one, is_restoring=one is loaded) for one in backups)
        case Action.REOPEN:
            backups = tuple(replace(one, is_restoring=False) for one in backups)
        case Action.BOOTSTRAP | Action.AWAIT_SYNC:
            now = replace(now, running=True, view="member", uuid=running.uuid, seqno=running.seqno)
    return facts.updated(replace(known, all_member_states={**seen, step.target: now}, backups=backups, damage=damage))


def _predict_backup(facts: Facts, name: str) -> Backup:
    """Return the backup that will be made of this node."""
    member, state = member_status(facts, name), facts.get(DatabaseFacts).member_states.get(name)
    if member is not None:
        return Backup(facts.at, name, member.uuid or "", member.seqno or 0)
    position = state if isinstance(state, MemberState) else MemberState(False, "", 0, "none")
    return Backup(facts.at, name, position.uuid, position.seqno)


def _predict_member(
    platform: Platform, statuses: MemberStatuses, proxies: Proxies, step: Step
) -> tuple[MemberStatuses, Proxies]:
    name = step.target
    match step.action:
        case Action.BOOTSTRAP | Action.AWAIT_SYNC:
            donors = [other for other, seen in statuses.items() if isinstance(seen, Member) and seen.state == DONOR]
            statuses = {
                **statuses,
                name: _synced(len(statuses)),
                **{donor: _predict_donor_done(statuses[donor]) for donor in donors},
            }
            proxies = {key: _with_up(proxy, donors) for key, proxy in proxies.items()}
        case Action.START | Action.LEAVE | Action.STOP_DB | Action.AWAIT_STOP:
            statuses = {**statuses, name: NOT_STARTED}
        case Action.AWAIT_DESTROY:
            statuses = {other: status for other, status in statuses.items() if other != name}
        case Action.ADD_BACKEND | Action.SERVE | Action.UNDRAIN | Action.AWAIT_HEALTHY:
            seen = "down" if step.action in (Action.ADD_BACKEND, Action.UNDRAIN) else "up"
            proxies = _set_backend(proxies, name, Backend(get_address(platform, name), seen, 0))
        case Action.DRAIN:
            known = any(isinstance(proxy, Proxy) and name in proxy.backends for proxy in proxies.values())
            drained = Backend(get_address(platform, name), "drained", 0)
            proxies = _set_backend(proxies, name, drained if known else None)
        case Action.REMOVE_BACKEND:
            proxies = _set_backend(proxies, name, None)
    return statuses, proxies


def _predict_donor_done(donor: Member | Unknown) -> Member | Unknown:
    """Return a donor's status after the state transfer."""
    return replace(donor, state=SYNCED, busy=()) if isinstance(donor, Member) else donor


def _with_up(proxy: Proxy | Unknown, names: Sequence[str]) -> Proxy | Unknown:
    """Return a proxy that uses these members again, unless they were drained."""
    if isinstance(proxy, Unknown):
        return proxy
    up = {name: replace(seen, status="up") for name, seen in proxy.backends.items() if seen.status == "down"}
    return replace(proxy, backends={**proxy.backends, **{name: up[name] for name in names if name in up}})


def _synced(index: int) -> Member:
    """Return the status of a healthy member."""
    return Member(
        status="Primary", uuid=NEW_UUID, view=1, size=1, index=index, state=SYNCED,
        connected=True, ready=True, switches=PERCONA_IN_SERVICE, receive_queue=0.0, flow_control_ratio=0.0,
        window_s=0.0, busy=(), seqno=1,
        gcache_downto=1, gcache_bytes=1 << 27, write_bytes_s=0.0, data_bytes=1 << 20, connections=0,
        resend_s=RESEND_S,
    )  # fmt: skip


def _in_one_view(statuses: MemberStatuses) -> MemberStatuses:
    """Return the Primary members in one view, each with the cluster's size and its own index."""
    there = {
        name: status for name, status in statuses.items() if isinstance(status, Member) and status.status == "Primary"
    }
    names, known = list(there), next((status.uuid for status in there.values() if status.uuid != NEW_UUID), NEW_UUID)
    return {
        name: replace(status, size=len(there), index=names.index(name), view=1, uuid=known)
        if isinstance(status, Member) and name in there else status
        for name, status in statuses.items()
    }  # fmt: skip


def _set_backend(proxies: Proxies, name: str, backend: Backend | None) -> Proxies:
    """Return the proxies with this backend set, or removed if it is None."""
    changed: dict[str, Proxy | Unknown] = {}
    for proxy_name, proxy in proxies.items():
        if isinstance(proxy, Proxy):
            others = {other: seen for other, seen in proxy.backends.items() if other != name}
            proxy = replace(proxy, backends={**others, name: backend} if backend else others)
        changed[proxy_name] = proxy
    return changed


def _with_writers(proxies: Proxies) -> Proxies:
    """Return the proxies with each unusable writer replaced by the first backend that is up."""
    changed: dict[str, Proxy | Unknown] = {}
    for name, proxy in proxies.items():
        if isinstance(proxy, Proxy):
            usable = [server for server, backend in proxy.backends.items() if backend.status == "up"]
            if proxy.writer not in usable:
                proxy = replace(proxy, writer=usable[0] if usable else "")
        changed[name] = proxy
    return changed


def _predict_proxy(platform: Platform, proxies: Proxies, step: Step) -> Proxies:
    """Return the proxies after the step. A new one copies its peers' backend list; a peer takes over a freed VIP."""
    name, settings = step.target, get_cluster_config(platform)
    address = settings.vip if settings else ""
    others = {other: proxy for other, proxy in proxies.items() if other != name}
    if step.action is Action.SERVE and not isinstance(proxies.get(name), Proxy):
        serving = [proxy for proxy in others.values() if isinstance(proxy, Proxy)]
        held = any(address in proxy.holds for proxy in serving)
        first = serving[0] if serving else Proxy("", {})
        return {**others, name: replace(first, holds=() if held else (address,))}
    if step.action in (Action.DRAIN, Action.AWAIT_DESTROY):
        peers = {other: proxy for other, proxy in others.items() if isinstance(proxy, Proxy)}
        successor = next(iter(peers), "")
        if successor and not any(address in proxy.holds for proxy in peers.values()):
            return {**others, successor: replace(peers[successor], holds=(address,))}
        return others
    return proxies
