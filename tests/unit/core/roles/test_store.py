"""Object storage nodes join and leave one at a time, and leave only after their objects are replicated."""

import random
from dataclasses import replace

import pytest

from tests.support.fact_builders import seeing, with_machine, with_new_secrets
from tests.support.sample_database_tier import BARE, SETTINGS, facts_with_databases, follow, order
from tests.support.sample_platforms import make_platform, serving, sound_facts
from thems_jobs.core.facts import Facts, Phase, TemplateImage, Unknown
from thems_jobs.core.plan import Action, Plan, Step, apply_dependencies
from thems_jobs.core.planners.fleet import ignore_config_drift, plan_tiers
from thems_jobs.core.planners.health import check_platform_health
from thems_jobs.core.planners.rolling_upgrade import plan_rolling_upgrade
from thems_jobs.core.roles.store import StoreNode, get_store_node, get_store_nodes
from thems_jobs.core.roles.store.rules import plan_additions
from thems_jobs.core.roles.store.seaweedfs import end_joins, plan_metadata_backup
from thems_jobs.core.schema.database import BackupConfig
from thems_jobs.core.schema.platform import Database, Health, Network, Platform, Template, Tier
from thems_jobs.core.schema.shop import Administrator, ShopConfig, Uploads
from thems_jobs.core.schema.store import Store, StoreCluster
from thems_jobs.core.validation import validate

STORE = Tier("store", Template("debian", 900, "shared"), 3, 3, 4, 1, 512, 4, "1500-1509",
             Network("vmbr0", "10.77.5.11-10.77.5.19", 16), Health(8333))  # fmt: skip
CLUSTER = StoreCluster("store", "ca.pem", "ca.key")


def platform_with_store() -> Platform:
    platform = make_platform(nodes=("pve1", "pve2", "pve3"))
    return replace(platform, tiers={**platform.tiers, "store": STORE}, store=Store("store-key", cluster=CLUSTER))


PLATFORM = platform_with_store()


def with_store(count: int = 3) -> Facts:
    """Return the facts of a healthy store: every volume is on two nodes."""
    facts = sound_facts(PLATFORM)
    fleet = [serving(PLATFORM, "store", n + 1, f"pve{n % 3 + 1}") for n in range(count)]
    listed = frozenset(machine.address for machine in fleet)
    held = {m.name: {str(n): 2, str((n + 1) % count): 2} for n, m in enumerate(fleet)}
    seen = {
        name: StoreNode(joined=True, ready=True, members=listed, copies=copies, data=True)
        for name, copies in held.items()
    }
    machines = {**facts.machines, **{machine.name: machine for machine in fleet}}
    vmids = frozenset(machine.vmid for machine in machines.values())
    return seeing(facts, machines=machines, taken_vmids=vmids, store_nodes=seen)


def answering(facts: Facts, **changed: StoreNode | Unknown) -> Facts:
    seen = {**get_store_nodes(facts), **{name.replace("_", "-"): answer for name, answer in changed.items()}}
    return seeing(facts, store_nodes=seen)


def plan(facts: Facts, target: int = 3, *replaced: str) -> Plan:
    return plan_tiers(PLATFORM, facts, {"store": target}, frozenset(replaced))


def refused(facts: Facts, target: int = 3, *replaced: str) -> set[tuple[str, str]]:
    return {(refusal.reference, refusal.subject) for refusal in plan(facts, target, *replaced).refusals}


@pytest.mark.parametrize("seed", range(20))
def test_a_new_store_is_built_one_node_at_a_time(seed: int) -> None:
    facts, done = follow(PLATFORM, sound_facts(PLATFORM), lambda facts: plan(facts), random.Random(seed))
    assert order(done, "bootstrap shop-store-1", "serve shop-store-1", "join shop-store-2", "serve shop-store-2")
    assert order(done, "serve shop-store-2", "join shop-store-3")
    assert not plan(facts).steps


@pytest.mark.parametrize("seed", range(20))
def test_it_grows_and_shrinks_and_the_leaving_node_is_evacuated_first(seed: int) -> None:
    grown, _ = follow(PLATFORM, with_store(), lambda facts: plan(facts, 4), random.Random(seed))
    assert len(grown.list_machines("store")) == 4
    _, done = follow(PLATFORM, grown, lambda facts: plan(facts, 3), random.Random(seed))
    gone = next(key.removeprefix("destroy ") for key in done if key.startswith("destroy "))
    assert order(done, f"drain {gone}", f"copy {gone}", f"await-copy {gone}", f"leave {gone}", f"stop {gone}")


@pytest.mark.parametrize("seed", range(20))
def test_a_dead_node_is_replaced_once_its_objects_are_replicated_again(seed: int) -> None:
    facts = answering(with_store(), shop_store_2=Unknown("no route to host"))
    dead = replace(facts.machines["shop-store-2"], ssh_open=False)
    facts = replace(facts, machines={**facts.machines, dead.name: dead})
    assert refused(facts, 3, "shop-store-2") == set()
    _, done = follow(PLATFORM, facts, lambda facts: plan(facts, 3, "shop-store-2"), random.Random(seed))
    assert order(
        done, "serve shop-store-4", "await-copy shop-store-2", "remove-backend shop-store-2", "stop shop-store-2"
    )


def test_of_two_dead_nodes_neither_is_destroyed_because_they_may_share_a_volume() -> None:
    """The other nodes report only their own volumes, so nothing shows that one is on these two alone."""
    facts, names = with_store(5), ("shop-store-2", "shop-store-3")
    copies = {"shop-store-1": ("1", "2"), "shop-store-4": ("2", "3"), "shop-store-5": ("3", "1")}
    seen = {
        name: replace(node, copies=dict.fromkeys(copies[name], 2)) if isinstance(node, StoreNode) and name in copies
        else Unknown("no route to host")
        for name, node in get_store_nodes(facts).items()
    }  # fmt: skip
    dead = {name: replace(facts.machines[name], ssh_open=False) for name in names}
    facts = seeing(facts, store_nodes=seen, machines={**facts.machines, **dead})
    platform = replace(PLATFORM, tiers={**PLATFORM.tiers, "store": replace(STORE, maximum=7)})
    for replaced in (names, names[:1]):
        refusals = plan_tiers(platform, facts, {"store": 5}, frozenset(replaced)).refusals
        assert ("store-node-down", ", ".join(names)) in {(one.reference, one.subject) for one in refusals}


@pytest.mark.parametrize("is_listed", [True, False])
def test_a_node_that_is_removed_from_etcd_while_it_joins_is_admitted_again(is_listed: bool) -> None:
    facts = with_store()
    joiner = replace(facts.machines["shop-store-3"], joining=True)
    members = frozenset(m.address for m in facts.list_machines("store") if is_listed or m.name != joiner.name)
    peer = StoreNode(joined=True, ready=True, members=members, data=True)
    facts = answering(facts, shop_store_1=peer, shop_store_2=peer, shop_store_3=StoreNode(data=True))
    facts = end_joins(replace(facts, machines={**facts.machines, joiner.name: joiner}))
    assert plan(facts).steps[0].action is (Action.AWAIT_SYNC if is_listed else Action.JOIN)
    (refusal,) = [one for one in plan(facts, 3, "shop-store-1").refusals if one.reference == "store-node-down"]
    assert ("etcd member was removed" in refusal.measured) != is_listed


def test_a_node_keeps_its_data_during_a_package_upgrade() -> None:
    facts = with_store()
    steps = plan_tiers(PLATFORM, facts, {"store": 3}, changed={"shop-store-2": Action.UPGRADE}).steps
    done = [step.action for step in steps if step.target == "shop-store-2"]
    assert done.index(Action.LEAVE) < done.index(Action.UPGRADE) < done.index(Action.JOIN)
    assert not {Action.COPY, Action.AWAIT_COPY, Action.REMOVE_BACKEND} & {*done}


@pytest.mark.parametrize("leader", ["shop-store-1", "shop-store-2", "shop-store-3"])
def test_the_leader_is_upgraded_last_so_that_writes_stall_only_once(leader: str) -> None:
    facts = with_store()
    node = get_store_node(facts, leader)
    assert node
    facts = answering(facts, **{leader: replace(node, leader=True)})
    facts = replace(facts, templates={"store": (TemplateImage("debian", 901, "pve1", facts.at - 60),)})
    steps = plan_rolling_upgrade(PLATFORM, facts, ("store",)).steps
    assert [step.target for step in steps if step.action is Action.LEAVE][2:] == [leader]


def test_no_node_leaves_while_another_is_down_or_objects_are_under_replicated() -> None:
    sound = with_store()
    assert refused(sound, 3, "shop-store-2") == set()
    away = answering(sound, shop_store_1=Unknown("no route to host"))
    assert refused(away, 3, "shop-store-2") == {
        ("store-node-down", "shop-store-1"),
        ("store-under-replicated", "tier store"),
    }
    assert refused(seeing(sound, store_nodes={}), 4) == set(), "adding a node is always safe"
    one = StoreNode(joined=True, ready=True, copies={"9": 2}, data=True)
    assert refused(answering(sound, shop_store_3=one), 3, "shop-store-2") >= {("store-under-replicated", "tier store")}


def test_the_platform_file_must_name_the_tier_and_have_three_nodes() -> None:
    own = {name: replace(t, template=replace(t.template, name=f"debian-{name}")) for name, t in PLATFORM.tiers.items()}
    platform = replace(PLATFORM, tiers=own)
    assert validate(platform) == []
    small = replace(platform, tiers={**platform.tiers, "store": replace(STORE, minimum=2)})
    assert [error.path for error in validate(small)] == ["tiers.store.minimum"]
    assert [error.path for error in validate(replace(platform, store=None))] == ["tiers.store.role"]


def test_metadata_is_backed_up_from_a_healthy_node() -> None:
    cluster = replace(CLUSTER, metadata_backup_folder="/srv/names")
    platform = replace(PLATFORM, store=Store("store-key", cluster=cluster))
    facts = answering(with_store(), shop_store_1=Unknown("no route to host"))
    assert [step.key for step in plan_metadata_backup(platform, facts, facts.at - 60).steps] == ["backup shop-store-2"]
    copied = seeing(facts, metadata_backed_up_at=facts.at - 59)
    assert not plan_metadata_backup(platform, copied, facts.at - 60).steps
    assert "metadata_backup_folder" in plan_metadata_backup(PLATFORM, facts, facts.at).notes[0]
    down = answering(facts, **{f"shop_store_{number}": Unknown("no route to host") for number in (1, 2, 3)})
    assert "is not backed up" in plan_metadata_backup(platform, down, facts.at - 60).warnings[0]
    minio = replace(PLATFORM, store=Store("store-key", cluster=replace(CLUSTER, flavour="minio")))
    assert not plan_metadata_backup(minio, facts, facts.at).notes


SHOP = ShopConfig("http://shop.example.com", "site", "key", Administrator("admin", "a@example.com", "password"),
                  "releases", uploads=Uploads("uploads", "files", "shop"))  # fmt: skip


def with_another_key() -> tuple[Platform, Facts]:
    """Return a platform with uploads in the store, and facts in which the store's key has changed."""
    return replace(PLATFORM, shop=SHOP), with_new_secrets(with_store(), ["web", "store"])


def test_a_new_key_goes_to_the_web_servers_first_and_to_the_whole_store_at_once() -> None:
    platform, facts = with_another_key()

    def provision(facts: Facts) -> Plan:
        return plan_tiers(platform, facts, {"web": 2, "lb": 2, "store": 3})

    (batch,) = {step.batch for step in provision(facts).steps if step.key.startswith("converge shop-store")}
    assert batch
    facts, done = follow(platform, facts, provision, random.Random(1))
    for store in ("shop-store-1", "shop-store-2", "shop-store-3"):
        assert order(done, "converge shop-web-1", f"converge {store}")
        assert order(done, "converge shop-web-2", f"converge {store}")
    assert not provision(facts).steps


def test_a_new_key_goes_to_the_binlog_archivers_before_the_store() -> None:
    database = Database(1000, cluster=replace(SETTINGS, backup=BackupConfig(bucket="backups")))
    platform = replace(BARE, tiers={**BARE.tiers, "store": STORE}, store=PLATFORM.store, database=database)
    facts, store = facts_with_databases(platform), with_store()
    facts = seeing(facts, machines={**store.machines, **facts.machines}, store_nodes=get_store_nodes(store))
    plan = plan_tiers(platform, with_new_secrets(facts, {*platform.tiers} - {"lb"}), {"db": 3, "store": 3})
    members = {f"converge shop-db-{number}" for number in (1, 2, 3)}
    assert [members <= step.after for step in plan.steps if step.key.startswith("converge shop-store")] == [True] * 3


@pytest.mark.parametrize("targets", [{"store": 3}, {"store": 4}, {"web": 2, "store": 3}])
def test_a_new_key_goes_to_all_vms_or_to_none(targets: dict[str, int]) -> None:
    platform, facts = with_another_key()
    references = {refusal.reference for refusal in plan_tiers(platform, facts, targets).refusals}
    assert references == (set() if "web" in targets else {"store-keys-differ"})
    before_a_show = plan_tiers(platform, ignore_config_drift(facts), {"store": 4}).refusals
    assert {refusal.reference for refusal in before_a_show} == {"store-keys-differ"}


def test_the_platform_is_degraded_while_a_volume_has_one_replica() -> None:
    facts = with_store()
    assert not check_platform_health(PLATFORM, facts)
    emptied = replace(get_store_nodes(facts)["shop-store-2"], copies={})  # type: ignore[type-var]
    (refusal,) = check_platform_health(PLATFORM, answering(facts, shop_store_2=emptied))
    assert refusal.measured == "2 volumes have too few replicas"


def test_a_new_node_joins_after_the_others_have_the_new_key() -> None:
    platform, facts = with_another_key()
    steps = [*(Step(Action.CONVERGE, f"shop-store-{n}") for n in (1, 2, 3)), Step(Action.JOIN, "shop-store-4")]
    *others, join = apply_dependencies(steps, plan_additions(platform, facts, steps, {}).dependencies)
    assert join.after == {step.key for step in others}


def test_only_reachable_web_servers_with_uploads_need_the_new_key_first() -> None:
    platform, facts = with_another_key()
    steps = [Step(Action.CONVERGE, name) for name in facts.machines if name != "shop-web-2"]
    assert plan_additions(platform, facts, [*steps, Step(Action.UNDRAIN, "shop-web-2")], {}).refusals
    assert not plan_additions(platform, with_machine(facts, "shop-web-2", running=False), steps, {}).refusals
    assert not plan_additions(replace(platform, shop=replace(SHOP, uploads=None)), facts, steps, {}).refusals


def test_old_secrets_block_nothing_unless_the_plan_changes_the_stores_key() -> None:
    platform, facts = with_another_key()
    assert not plan_tiers(platform, facts, {"web": 3}).refusals
    same_key = replace(facts, configurations={**facts.configurations, "store": "other roles+old"})
    assert not plan_tiers(platform, same_key, {"store": 3}).refusals


@pytest.mark.parametrize(("name", "phase"), [("shop-store-2", Phase.SERVING), ("shop-store-4", Phase.BUILDING)])
def test_a_node_that_is_removed_or_does_not_serve_yet_need_not_be_ready(name: str, phase: Phase) -> None:
    facts = with_machine(with_store(4), name, phase=phase)
    facts = answering(facts, **{name: replace(get_store_nodes(facts)[name], ready=False)})  # type: ignore[type-var]
    assert ("store-node-down", name) not in refused(facts, 3, "shop-store-2")


def test_only_vms_with_the_old_key_wait_or_are_awaited() -> None:
    platform, facts = with_another_key()
    for name in ("shop-web-2", "shop-store-2", "shop-store-3"):
        facts = with_machine(facts, name, converged="roles+new", renewed=True)
    steps = [*(Step(Action.CONVERGE, name) for name in facts.machines), Step(Action.JOIN, "shop-store-1")]
    ordered = apply_dependencies(steps, plan_additions(platform, facts, steps, {}).dependencies)
    assert {step.key: step.after for step in ordered if step.after} == {
        "converge shop-store-1": {"converge shop-web-1"}
    }
