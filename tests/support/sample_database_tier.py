"""A shop with a healthy or crashed database tier, so that each test states only what it breaks."""

import random
from collections.abc import Callable
from dataclasses import replace

from tests.support.fact_builders import cluster_in, seeing
from tests.support.sample_clusters import SETTINGS
from tests.support.sample_platforms import AT, make_platform, serving, sound_facts
from thems_jobs.core.facts import Facts, Machine, Unknown
from thems_jobs.core.plan import Plan, find_ready_steps
from thems_jobs.core.planners import predict
from thems_jobs.core.planners.fleet import plan_tiers
from thems_jobs.core.roles.database import members as databases
from thems_jobs.core.roles.database import recovery
from thems_jobs.core.roles.database.facts import Backend, Backup, DatabaseFacts, Member, MemberState, Proxy
from thems_jobs.core.roles.database.members import get_cluster_config, get_proxies
from thems_jobs.core.roles.database.predict import _in_one_view, _synced
from thems_jobs.core.schema.database import BackupConfig, Database
from thems_jobs.core.schema.platform import Health, Network, Platform, Template, Tier

UUID = "11111111-2222-3333-4444-555555555555"
TEMPLATE = Template("debian", 900, "shared")


def platform_with_databases(nodes: tuple[str, ...] = ("pve1", "pve2", "pve3")) -> Platform:
    """Return a shop with three to seven database nodes and two proxies."""
    platform = make_platform(nodes=nodes, database=Database(1000, cluster=SETTINGS))
    db = Tier("database", TEMPLATE, 3, 3, 7, 1, 512, 4, "1300-1399", Network("vmbr0", "10.77.3.11-10.77.3.29", 16),
              Health(9200))  # fmt: skip
    proxy = Tier("proxy", TEMPLATE, 1, 2, 3, 1, 256, 4, "1400-1419", Network("vmbr0", "10.77.4.11-10.77.4.19", 16),
                 Health(8404))  # fmt: skip
    return replace(platform, tiers={**platform.tiers, "db": db, "proxy": proxy})


def with_folder(platform: Platform) -> Platform:
    settings = get_cluster_config(platform)
    assert platform.database is not None
    assert settings is not None
    cluster = replace(settings, backup=BackupConfig("/srv/backups", max_age_s=3600))
    return replace(platform, database=replace(platform.database, cluster=cluster))


BARE = platform_with_databases()
PLATFORM = with_folder(BARE)
DOWN = {"db": 3, "web": 2}


def facts_with_databases(platform: Platform, count: int = 3, proxies: int = 2) -> Facts:
    """Return facts with a healthy cluster and healthy proxies."""
    facts, nodes = sound_facts(platform), platform.proxmox.nodes
    fleet = [serving(platform, "db", n + 1, nodes[n % len(nodes)]) for n in range(count)]
    fleet += [serving(platform, "proxy", n + 1, nodes[n % len(nodes)]) for n in range(proxies)]
    machines = {**facts.machines, **{machine.name: machine for machine in fleet}}
    facts = replace(facts, machines=machines, taken_vmids=frozenset(m.vmid for m in machines.values()))
    backends = {f"shop-db-{n + 1}": Backend(f"10.77.3.{11 + n}", "up", 0) for n in range(count)}
    fronts = {
        f"shop-proxy-{n + 1}": Proxy("shop-db-1" if count else "", backends, () if n else (SETTINGS.vip,))
        for n in range(proxies)
    }
    answers = _in_one_view({name: _synced(0) for name in backends})
    return seeing(facts, cluster=databases.build_cluster(platform, facts, answers, fronts))


def members(facts: Facts) -> set[str]:
    return {machine.name for machine in facts.list_machines("db") if databases.has_joined(facts, machine.name)}


def follow(
    platform: Platform, facts: Facts, plan_of: Callable[[Facts], Plan], chance: random.Random
) -> tuple[Facts, list[str]]:
    """Apply random ready steps until the plan is empty. Return the facts and the step keys in order."""
    plan, done = plan_of(facts), list[str]()
    while plan.steps:
        assert not plan.refusals, [str(refusal) for refusal in plan.refusals]
        ready = find_ready_steps(plan, frozenset())
        assert ready, "the plan has a dependency cycle"
        chosen = chance.sample(ready, chance.randint(1, len(ready)))
        for step in chosen:
            before = facts
            facts = predict.predict_step(platform, facts, plan, step)
            done.append(step.key)
            assert_one_at_a_time(before, facts)
        rest = plan_of(facts)
        gone = {step.key for step in chosen}
        expected = {step.key for step in plan.steps} - gone
        assert {step.key for step in rest.steps} == expected, f"after {sorted(gone)}"
        plan = rest
    assert not plan.refusals
    return facts, done


def assert_one_at_a_time(before: Facts, after: Facts) -> None:
    """Assert that a step changed the cluster by at most one member and left it a writer."""
    assert len(members(before) ^ members(after)) <= 1
    if len(members(before)) >= 3:
        assert len(members(after)) >= 2
    for proxy in get_proxies(after).values():
        if isinstance(proxy, Proxy) and len(members(before)) > 1:
            assert not proxy.writer or proxy.writer in members(after), "writes go to a removed member"


def order(done: list[str], *keys: str) -> bool:
    """Return whether these steps ran in this order."""
    places = [done.index(key) for key in keys]
    return places == sorted(places)


def with_writer(facts: Facts, name: str) -> Facts:
    proxies = {n: replace(p, writer=name) for n, p in cluster_in(facts).proxies.items() if isinstance(p, Proxy)}
    return seeing(facts, cluster=replace(cluster_in(facts), proxies=proxies))


def without(platform: Platform, facts: Facts, name: str, change: Callable[[Machine], Machine]) -> Facts:
    """Return the facts with one member missing from the cluster, as the other members and the proxies see it."""
    cluster = cluster_in(facts)
    assert cluster is not None
    facts = replace(facts, machines={**facts.machines, name: change(facts.machines[name])})
    answers = {other: answer for other, answer in {**cluster.members, **cluster.arriving}.items() if other != name}
    fronts = {
        key: replace(proxy, backends={**proxy.backends, name: replace(proxy.backends[name], status="down")})
        for key, proxy in cluster.proxies.items()
        if isinstance(proxy, Proxy)
    }
    answers = {**_in_one_view(answers), name: Unknown("connection refused")}
    return seeing(facts, cluster=databases.build_cluster(platform, facts, answers, fronts))


def stopped(seqno: int, uuid: str = UUID) -> MemberState:
    return MemberState(running=False, uuid=uuid, seqno=seqno, view="none")


def crashed(*standings: MemberState | Unknown, platform: Platform = BARE) -> Facts:
    """Return facts in which all databases are down, each in the given state."""
    facts = facts_with_databases(platform, count=len(standings))
    cluster = cluster_in(facts)
    assert cluster is not None
    silent = {name: Unknown("connection refused") for name in cluster.members}
    down = {
        name: replace(proxy, writer="", backends={b: replace(s, status="down") for b, s in proxy.backends.items()})
        for name, proxy in cluster.proxies.items()
        if isinstance(proxy, Proxy)
    }  # fmt: skip
    told = dict(zip(cluster.members, standings, strict=True))
    return seeing(facts, cluster=databases.build_cluster(platform, facts, silent, down), member_states=told)


def with_member(facts: Facts, name: str, **changes: object) -> Facts:
    """Return the facts with one database running as a healthy member, with the changes applied."""
    sound = cluster_in(facts_with_databases(PLATFORM))
    assert sound is not None
    member = sound.members[name]
    assert isinstance(member, Member)
    answer = replace(member, size=1, **changes)  # type: ignore[arg-type]
    rest = {other: standing for other, standing in facts.get(DatabaseFacts).member_states.items() if other != name}
    answers = {**cluster_in(facts).members, name: answer}
    return seeing(facts, cluster=replace(cluster_in(facts), members=answers), member_states=rest)


def saved(age_s: float, seqno: int = 1) -> Backup:
    return Backup(AT - age_s, "shop-db-2", UUID, seqno, "/srv/backups/shop-db-2.tar.gz")


def five(**changes: object) -> Facts:
    return seeing(facts_with_databases(PLATFORM, count=5), **changes)  # type: ignore[arg-type]


def refusals(facts: Facts, targets: dict[str, int]) -> set[str]:
    return {refusal.reference for refusal in plan_tiers(platform_with_databases(), facts, targets).refusals}


def follow_recovery(
    facts: Facts, plan: Plan, chance: random.Random, limit: int = 99, platform: Platform = BARE
) -> tuple[Facts, list[str]]:
    """Apply random ready steps until the plan is empty or `limit` steps have run."""
    done = list[str]()
    while plan.steps and len(done) < limit:
        assert not plan.refusals, [str(refusal) for refusal in plan.refusals]
        ready = find_ready_steps(plan, frozenset())
        assert ready, "the plan has a dependency cycle"
        chosen = chance.sample(ready, chance.randint(1, len(ready)))
        for step in chosen:
            before = members(facts)
            facts = predict.predict_step(platform, facts, plan, step)
            done.append(step.key)
            assert len(members(facts) - before) <= 1
        rest = recovery.plan(platform, facts, "shop-db-2")
        assert {s.key for s in rest.steps} == {s.key for s in plan.steps} - {s.key for s in chosen}
        plan = rest
    return facts, done
