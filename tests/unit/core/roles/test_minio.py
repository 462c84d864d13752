"""MinIO's four nodes start together, stop only after a heal, and are rebuilt under their own names."""

import random
from dataclasses import replace
from typing import Any

import pytest
from rich.console import Console

from tests.support.fact_builders import seeing, with_machine
from tests.support.sample_database_tier import follow, order
from tests.support.sample_platforms import make_platform, serving, sound_facts, with_logs
from thems_jobs.core.facts import LOGS_STUCK, Facts, Phase, RunMemory, Unknown
from thems_jobs.core.monitoring.findings import _check_store
from thems_jobs.core.monitoring.problems import Problem
from thems_jobs.core.plan import Action, Plan, find_ready_steps
from thems_jobs.core.planners.fleet import ignore_config_drift, plan_tiers
from thems_jobs.core.planners.health import check_platform_health
from thems_jobs.core.planners.node_reboot import check_reboot
from thems_jobs.core.planners.predict import predict_step
from thems_jobs.core.roles.monitor import LogServerFacts
from thems_jobs.core.roles.store import StoreNode, get_store_nodes
from thems_jobs.core.roles.store.minio import RESTART_NOTE, check_can_stop, trust_old_cas
from thems_jobs.core.schema.binaries import BinariesConfig, BinarySource
from thems_jobs.core.schema.platform import Health, Network, Platform, Template, Tier
from thems_jobs.core.schema.store import BucketConfig, Store, StoreCluster
from thems_jobs.core.validation import validate
from thems_jobs.jobs import provision
from thems_jobs.output.status import render_status

TIER = Tier("store", Template("store", 904, "shared"), 4, 4, 4, 1, 512, 4, "1500-1509",
            Network("vmbr0", "10.77.5.11-10.77.5.15", 16), Health(8404))  # fmt: skip
NAMES = [f"shop-store-{number}" for number in range(1, 5)]


def make_minio_platform(nodes: int = 4, **tier: Any) -> Platform:
    platform = make_platform(nodes=tuple(f"pve{number + 1}" for number in range(nodes)))
    cluster = StoreCluster("store", "ca.pem", "ca.key", flavour="minio")
    return replace(
        platform,
        tiers={**platform.tiers, "store": replace(TIER, **tier)},
        store=Store("key", {"uploads": BucketConfig(public=True, path="/uploads/")}, cluster),
        binaries=BinariesConfig(minio=BinarySource("a" * 64, file="minio")),
    )


PLATFORM = make_minio_platform()


def make_facts(**node: Any) -> Facts:
    """Return the facts of a serving cluster. Only its first node knows whether it is healed."""
    facts = sound_facts(PLATFORM)
    machines = {
        **facts.machines,
        **{name: serving(PLATFORM, "store", n + 1, f"pve{n + 1}") for n, name in enumerate(NAMES)},
    }
    state = replace(StoreNode("minio", joined=True, ready=True, healed=True), **node)
    nodes = {name: replace(state, healed=state.healed and name == NAMES[0]) for name in NAMES}
    return seeing(facts, machines=machines, taken_vmids=frozenset(m.vmid for m in machines.values()), store_nodes=nodes)


def kill(facts: Facts, name: str) -> Facts:
    nodes = {
        key: replace(node, healed=False) for key, node in get_store_nodes(facts).items() if isinstance(node, StoreNode)
    }
    machines = {**facts.machines, name: replace(facts.machines[name], running=False, ssh_open=False)}
    return seeing(facts, machines=machines, store_nodes={**nodes, name: Unknown("no route to host")})


def plan(facts: Facts, *replaced: str, platform: Platform = PLATFORM) -> Plan:
    return provision.plan(platform, provision.Parameters(("store",), replaced), facts)


def list_refused(found: Plan) -> set[tuple[str, str]]:
    return {(refusal.reference, refusal.subject) for refusal in found.refusals}


def outdate(facts: Facts) -> Facts:
    return replace(facts, configurations={**facts.configurations, "store": "new"})


@pytest.mark.parametrize("seed", range(5))
def test_no_new_node_waits_for_another_to_serve(seed: int) -> None:
    joins = [step for step in plan(sound_facts(PLATFORM)).steps if step.action is Action.JOIN]
    assert [step.after for step in joins] == [{f"converge {name}"} for name in NAMES]
    facts, _ = follow(PLATFORM, sound_facts(PLATFORM), plan, random.Random(seed))
    assert [machine.phase for machine in facts.list_machines("store")] == [Phase.SERVING] * 4


@pytest.mark.parametrize("is_dead", [False, True])
@pytest.mark.parametrize("name", NAMES[:2])
def test_a_node_is_destroyed_then_rebuilt_once_under_its_name(name: str, is_dead: bool) -> None:
    facts = kill(make_facts(), name) if is_dead else make_facts()
    first, done = plan(facts, name), list[str]()
    assert [(change.kind, change.machine) for change in first.changes] == [("rebuild", name)]
    while (now := plan(facts, name)).steps:
        assert not now.refusals
        step = find_ready_steps(now, frozenset())[0]
        facts = predict_step(PLATFORM, facts, now, step)
        done.append(step.key)
        assert len(done) < 30, done
    assert order(done, f"await-destroy {name}", f"clone {name}", f"await-sync {name}", f"serve {name}")
    assert [key for key in done if key.endswith(name)] == [step.key for step in first.steps if step.target == name]


def test_repeating_a_finished_replacement_does_nothing() -> None:
    name, facts = NAMES[1], make_facts()
    while (now := plan(facts, name)).steps:
        facts = predict_step(PLATFORM, facts, now, find_ready_steps(now, frozenset())[0])
    new = replace(facts.machines[name], run=RunMemory())
    facts = replace(facts, machines={**facts.machines, name: new})
    assert not plan(facts, name).steps
    assert "To replace it anyway" in plan(facts, name).finding
    newer = {**facts.templates, "store": tuple(replace(one, built_at=facts.at) for one in facts.templates["store"])}
    for found in (
        plan(kill(facts, name), name),
        plan(replace(facts, at=facts.at + 3600), name),
        plan(replace(facts, templates=newer), name),
        plan(facts, NAMES[2]),
        provision.plan(PLATFORM, provision.Parameters((), (name,), new.node), facts),
    ):
        assert [change.kind for change in found.changes] == ["rebuild"]


def test_no_node_stops_before_a_heal_or_while_another_is_down() -> None:
    unhealed = make_facts(healed=False, problem="a heal is running, 7 objects so far")
    upgrade = plan_tiers(PLATFORM, unhealed, {"store": 4}, changed={NAMES[2]: Action.UPGRADE})
    for found in (plan(unhealed, NAMES[2]), upgrade):
        assert list_refused(found) == {("store-not-healed", "tier store")}
        assert "7 objects" in found.refusals[0].measured
    assert [*_check_store(unhealed, set())] == [
        Problem(
            "store", "replicas", "MinIO is not healed: a heal is running, 7 objects so far", "Run thems-jobs provision"
        )
    ]
    assert not [*_check_store(make_facts(), set())]
    assert list_refused(plan(kill(make_facts(), NAMES[1]), NAMES[2])) == {("store-node-down", NAMES[1])}
    assert not plan(kill(make_facts(), NAMES[1])).refusals, "a repair is always allowed"


def test_a_dead_node_is_kept_while_an_empty_one_is_not_healed_yet() -> None:
    facts = kill(make_facts(), NAMES[1])
    new = facts.machines[NAMES[3]]
    assert new.stamp
    new = replace(new, stamp=replace(new.stamp, phase=Phase.BUILDING))
    facts = replace(facts, machines={**facts.machines, new.name: new})
    assert list_refused(plan(facts, NAMES[1])) == {("store-not-healed", "tier store")}


@pytest.mark.parametrize("seed", range(5))
def test_all_nodes_have_a_new_binary_before_any_restarts(seed: int) -> None:
    facts = outdate(make_facts(outdated=True))
    assert RESTART_NOTE in plan(facts).notes
    _, done = follow(PLATFORM, facts, plan, random.Random(seed))
    assert [key.split()[0] for key in done[:8]] == ["converge"] * 4 + ["restart"] * 4


def test_a_change_that_needs_no_restart_gets_none() -> None:
    assert {step.action for step in plan(outdate(make_facts())).steps} == {Action.CONVERGE, Action.CHECK, Action.SERVE}


def test_one_node_never_gets_a_new_binary_alone() -> None:
    facts = outdate(make_facts(outdated=True))
    upgrade = plan_tiers(PLATFORM, ignore_config_drift(facts), {"store": 4}, changed={NAMES[2]: Action.UPGRADE})
    for found in (plan(facts, NAMES[2]), upgrade):
        assert {refusal.reference for refusal in found.refusals} == {"store-restart-needed"}
    assert not plan_tiers(PLATFORM, ignore_config_drift(facts), {"store": 4, "web": 4}).refusals, "an event scales"


def test_the_load_balancers_trust_both_cas_before_the_restart_and_drop_the_old_one_after_it() -> None:
    before = make_facts(outdated=True, old_ca="PEM")
    before = replace(before, configurations={**before.configurations, "lb": "roles+secrets"})
    facts = trust_old_cas(PLATFORM, outdate(before))
    assert {refusal.reference for refusal in plan(facts).refusals} == {"store-restart-needed"}
    steps = {step.key: step for step in provision.plan(PLATFORM, provision.Parameters(), facts).steps}
    assert {"converge shop-lb-1", "converge shop-lb-2"} < steps[f"restart {NAMES[0]}"].after
    restarted = trust_old_cas(PLATFORM, seeing(facts, store_nodes=get_store_nodes(make_facts())))
    assert facts.configurations["lb"] != restarted.configurations["lb"] == "roles+secrets"


def test_the_plan_says_what_the_loss_of_a_proxmox_node_costs() -> None:
    three = make_minio_platform(nodes=3)
    (note,) = plan(sound_facts(three), platform=three).notes
    assert "has 2 of the 4 MinIO VMs. While it is down, media can be read, but uploads" in note
    assert not plan(sound_facts(PLATFORM)).notes


def test_no_fifth_node_is_created_while_another_host_has_a_nodes_address() -> None:
    facts = replace(sound_facts(PLATFORM), taken_addresses={"10.77.5.12": "another host responds there"})
    assert list_refused(plan(facts)) == {("ip-range-exhausted", "tier store")}


def test_the_flavour_of_a_running_cluster_cannot_change() -> None:
    facts = outdate(make_facts(flavour="seaweedfs"))
    assert list_refused(plan(facts)) == {("store-flavour-differs", NAMES[0])}


def test_what_minio_cannot_do_is_a_usage_error() -> None:
    known = {*validate(PLATFORM)}  # the sample's tiers share a template
    assert all(error.path.endswith(".template.name") for error in known)
    wrong = make_minio_platform(maximum=5, network=Network("vmbr0", "10.77.5.11-10.77.5.14", 16), health=Health(9000))
    assert {error.path for error in {*validate(replace(wrong, binaries=BinariesConfig()))} - known} == {
        "tiers.store.maximum", "tiers.store.network.addresses", "tiers.store.health.port", "binaries.minio",
    }  # fmt: skip
    (error,) = provision.validate(PLATFORM, provision.Parameters(replace=(NAMES[0], NAMES[1])))
    assert error.path == "--replace"


@pytest.mark.parametrize(("health", "lines"), [("it does not respond", ""), ("ok", LOGS_STUCK)])
def test_a_replaced_node_is_not_held_for_its_logs(health: str, lines: str) -> None:
    platform, facts = with_logs(PLATFORM), make_facts()
    monitor, old = serving(platform, "monitor", 1), facts.machines[NAMES[1]].updated(lines=lines)
    facts = replace(facts, machines={**facts.machines, monitor.name: monitor, old.name: old})
    facts = facts.updated(LogServerFacts({monitor.name: health}))
    assert plan(facts, old.name, platform=platform).steps[-1].key == f"serve {old.name}"
    refusals = plan(replace(facts, templates={}), old.name, platform=platform).refusals
    assert [refusal.reference for refusal in refusals] == ["template-missing"], "it stops without a successor"


def test_no_proxmox_node_may_reboot_before_a_heal() -> None:
    assert not check_reboot(PLATFORM, make_facts(), "pve3").missing
    (refusal,) = check_reboot(PLATFORM, make_facts(healed=False, problem="a heal is running"), "pve3").missing
    assert (refusal.subject, refusal.measured) == ("tier store", "MinIO is not healed: a heal is running")


def test_node_check_moves_one_node_per_command() -> None:
    facts = make_facts()
    crowded = {name: replace(facts.machines[name], node="pve4") for name in NAMES[1:]}
    found = check_reboot(PLATFORM, replace(facts, machines={**facts.machines, **crowded}), "pve4")
    assert found.first == tuple(f"thems-jobs provision --replace {name} --exclude-node pve4" for name in NAMES[2:])


def test_a_refusal_says_that_a_node_does_not_exist() -> None:
    facts = kill(make_facts(), NAMES[1])
    facts = replace(facts, machines={name: vm for name, vm in facts.machines.items() if name != NAMES[1]})
    assert [refusal.measured for refusal in plan(facts, NAMES[2]).refusals] == ["it does not exist"]


def test_status_says_that_the_cluster_is_not_healed() -> None:
    console = Console(record=True, width=200)
    console.print(render_status(PLATFORM, make_facts(healed=False, problem="a heal is running"), Plan(), {}))
    assert "tier store: MinIO is not healed: a heal is running" in console.export_text()


def test_a_node_that_does_not_serve_can_stop_before_a_heal() -> None:
    facts = with_machine(make_facts(healed=False), NAMES[2], phase=Phase.BUILDING)
    assert not check_can_stop(PLATFORM, facts, NAMES[2])


@pytest.mark.parametrize(
    ("old_ca", "running", "refused"), [("PEM", True, True), ("PEM", False, False), ("", True, False)]
)
def test_only_a_new_ca_makes_a_restart_wait_for_running_load_balancers(
    old_ca: str, running: bool, refused: bool
) -> None:
    facts = outdate(make_facts(outdated=True, old_ca=old_ca))
    facts = with_machine(facts, "shop-lb-2", converged="old", renewed=True, running=running)
    assert list_refused(plan(facts)) == ({("store-restart-needed", "shop-lb-2")} if refused else set())


def test_a_pending_restart_does_not_make_the_platform_unhealthy() -> None:
    assert not check_platform_health(PLATFORM, outdate(make_facts(outdated=True)))


def test_a_fifth_node_can_be_removed() -> None:
    facts, fifth = make_facts(), serving(PLATFORM, "store", 5, phase=Phase.BUILDING)
    found = plan(replace(facts, machines={**facts.machines, fifth.name: fifth}))
    assert not found.refusals
    assert f"destroy {fifth.name}" in {step.key for step in found.steps}


def test_another_flavour_does_not_refuse_an_empty_plan() -> None:
    assert not plan_tiers(PLATFORM, make_facts(flavour="seaweedfs"), {"web": 2}).refusals
