"""Building templates: stamps, VMIDs, and finishing or rebuilding the leftovers of a killed run."""

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import pytest

from tests.support.sample_platforms import AT, ROLE, make_platform
from thems_jobs.core.facts import Facts, ImageStamp, Machine, Node, Promotion, Storage, TemplateImage, TemplateStage
from thems_jobs.core.machines.image import (
    choose_build_address,
    choose_image_vmid,
    compute_fresh_since,
    is_image,
    needs_rebuild,
    read_image_stamp,
    write_image_stamp,
)
from thems_jobs.core.machines.template import plan_build
from thems_jobs.core.plan import Action, Plan, Step
from thems_jobs.core.record import Record
from thems_jobs.core.schema.platform import Platform, list_addresses

NAME, COPY, COPY2 = "debian", "debian-copy", "debian-copy2"
IMAGE = "local:import/debian.qcow2"


@pytest.fixture
def platform() -> Platform:
    platform = make_platform()
    tiers = {name: replace(tier, template=replace(tier.template, image=IMAGE)) for name, tier in platform.tiers.items()}
    return replace(platform, tiers=tiers)


def stamp(making: TemplateStage = TemplateStage.MADE, **changes: Any) -> ImageStamp:
    return replace(ImageStamp("shop", NAME, 900, "web", making), **changes)


def nothing(**changes: Any) -> Facts:
    nodes = {name: Node(name, True, 16, 0, 65536, 0) for name in ("pve1", "pve2")}
    storages = tuple(Storage("shared", node, True, True, 500_000) for node in nodes)
    machines = {name: Machine(name, "web", 0, "10.77.1.60") for name in (NAME, COPY, COPY2)}
    facts = Facts(
        at=AT, record=Record(), machines=machines, nodes=nodes, storages=storages, configurations={"web": ROLE},
        image_nodes={IMAGE: frozenset(nodes)},
    )  # fmt: skip
    return replace(facts, **changes)


def with_machine(machine: Machine) -> Facts:
    return nothing(machines={**nothing().machines, machine.name: machine})


def made(making: TemplateStage = TemplateStage.MADE, **changes: Any) -> Machine:
    values: dict[str, Any] = {"exists": True, "node": "pve1", "disk_gib": 8, "image": stamp(making, roles=ROLE)}
    return Machine(NAME, "web", 900, "10.77.1.60", **{**values, **changes})


def standing(*nodes: str, built_at: float = AT, roles: str = ROLE) -> dict[str, tuple[TemplateImage, ...]]:
    """Return a template on each of these nodes."""
    return {"web": tuple(TemplateImage(NAME, 900 + n, node, built_at, roles) for n, node in enumerate(nodes))}


def after(facts: Facts, step: Step) -> Facts:
    """Return the facts after one step."""
    machine = facts.machines[step.target]
    up = {"running": True, "ssh_open": True, "host_key": "known", "power": "", "first_boot": "upgrading"}
    changes: dict[Action, dict[str, Any]] = {
        Action.CREATE: {"power": "creating", "vmid": 900, "node": step.node},
        Action.AWAIT_CREATE: {"power": "", "exists": True, "image": stamp(), "disk_gib": 2},
        Action.COPY: {"power": "copying", "vmid": 901, "node": step.node},
        Action.AWAIT_COPY: {"power": "", "exists": True, "image": stamp(TemplateStage.SEALED, roles=ROLE, built_at=AT)},
        Action.RESIZE_DISK: {"power": "growing"},
        Action.AWAIT_RESIZE: {"power": "", "disk_gib": 8},
        Action.START: {"power": "starting"},
        Action.AWAIT_BOOT: up,
        Action.AWAIT_UPGRADE: {"first_boot": ""},
        Action.BAKE: {"image": stamp(TemplateStage.BAKED, roles=ROLE)},
        Action.SEAL: {"image": stamp(TemplateStage.SEALED, roles=ROLE, built_at=AT)},
        Action.STOP: {"power": "stopping"},
        Action.AWAIT_STOP: {"power": "", "running": False, "ssh_open": False},
        Action.DESTROY: {"power": "destroying"},
        Action.CONVERT: {"power": "converting"},
    }
    if step.action is Action.AWAIT_DESTROY:
        return replace(facts, machines={**nothing().machines})
    if step.action is Action.AWAIT_CONVERT:
        there = [template.node for template in facts.templates.get("web", ()) if template.roles == ROLE]
        return replace(facts, machines=nothing().machines, templates=standing(*there, machine.node))
    return replace(facts, machines={**facts.machines, step.target: replace(machine, **changes[step.action])})


def played(platform: Platform, facts: Facts) -> Iterator[tuple[str, Facts]]:
    """Yield the key of every remaining step, with the facts after it."""
    for _ in range(40):
        plan = plan_build(platform, "web", AT - 1, facts)
        assert not plan.refusals
        if not plan.steps:
            return
        assert not plan.steps[0].after
        assert len({step.key for step in plan.steps}) == len(plan.steps)
        facts = after(facts, plan.steps[0])
        rest = [step.key for step in plan_build(platform, "web", AT - 1, facts).steps]
        assert rest == [step.key for step in plan.steps[1:]], f"after {plan.steps[0].key}"
        yield plan.steps[0].key, facts
    raise AssertionError("it does not end")


BUILT = [
    "create", "await-create", "resize-disk", "await-resize", "start", "await-boot", "await-upgrade", "bake",
    "seal", "stop", "await-stop", "convert", "await-convert",
]  # fmt: skip


def test_from_nothing_every_step_leaves_the_rest_of_the_plan(platform: Platform) -> None:
    steps = [key for key, _ in played(platform, nothing())]
    copied = ["copy", "await-copy", "convert", "await-convert"]
    assert steps == [*(f"{action} {NAME}" for action in BUILT), *(f"{action} {COPY}" for action in copied)]


def test_on_local_storage_the_template_is_built_on_the_second_node_too(platform: Platform) -> None:
    storages = tuple(Storage("shared", node, False, True, 500_000) for node in ("pve1", "pve2"))
    steps = list(played(platform, nothing(storages=storages)))
    assert [key for key, _ in steps] == [f"{action} {name}" for name in (NAME, COPY) for action in BUILT]
    assert {template.node for template in steps[-1][1].templates["web"]} == {"pve1", "pve2"}


def three_local_nodes(platform: Platform, **changes: Any) -> tuple[Platform, Facts]:
    nodes = {name: Node(name, True, 16, 0, 65536, 0) for name in ("pve1", "pve2", "pve3")}
    values: dict[str, Any] = {
        "nodes": nodes, "image_nodes": {IMAGE: frozenset(nodes)},
        "storages": tuple(Storage("shared", node, False, True, 8 * 1024) for node in nodes),
    }  # fmt: skip
    return replace(platform, proxmox=replace(platform.proxmox, nodes=tuple(nodes))), nothing(**values | changes)


def test_on_local_storage_every_node_gets_a_template_in_turn(platform: Platform) -> None:
    """Each node has space for exactly one disk."""
    steps = list(played(*three_local_nodes(platform)))
    assert [key for key, _ in steps] == [f"{action} {name}" for name in (NAME, COPY, COPY2) for action in BUILT]
    assert [template.node for template in steps[-1][1].templates["web"]] == ["pve1", "pve2", "pve3"]


def test_a_node_that_was_away_is_named_and_gets_its_template_later(platform: Platform) -> None:
    platform, facts = three_local_nodes(platform, templates=standing("pve1", "pve3"))
    for change, cause in [
        ({"nodes": {**facts.nodes, "pve2": Node("pve2", False)}}, "pve2 is offline"),
        ({"image_nodes": {IMAGE: frozenset({"pve1"})}}, f"pve2 lacks {IMAGE}"),
    ]:
        plan = plan_build(platform, "web", AT - 1, replace(facts, **change))  # type: ignore[arg-type]
        assert not plan.steps
        assert cause in plan.warnings[0]
    assert [(c.machine, c.node) for c in plan_build(platform, "web", AT - 1, facts).changes] == [(COPY2, "pve2")]


def test_every_node_s_template_needs_a_vmid_before_the_first_is_built(platform: Platform) -> None:
    platform, facts = three_local_nodes(platform, taken_vmids=frozenset(range(1100, 1199)))
    (refusal,) = plan_build(platform, "web", AT - 1, facts).refusals
    assert (refusal.reference, refusal.measured) == ("vmid-range-exhausted", "2 free VMIDs in 1100-1199")
    assert not plan_build(platform, "web", AT - 1, replace(facts, taken_vmids=facts.taken_vmids - {1198})).refusals


def test_a_missing_guest_agent_is_installed_after_cloud_init_and_before_any_secret_is_sent(platform: Platform) -> None:
    bare = made(running=True, ssh_open=True, lacks_agent=True, first_boot="upgrading")
    steps = plan_build(platform, "web", AT - 1, with_machine(bare)).steps
    assert [step.action for step in steps[:3]] == [Action.AWAIT_UPGRADE, Action.INSTALL_AGENT, Action.BAKE]
    assert steps[2].after == {steps[1].key}


def test_a_run_after_a_killed_one_ends_with_a_template_and_its_copy(platform: Platform) -> None:
    for _, facts in played(platform, nothing()):
        if any(machine.power in ("creating", "copying", "converting") for machine in facts.machines.values()):
            continue  # detected by its task, or by being a template
        machines = {name: machine.updated(power="", task="") for name, machine in facts.machines.items()}
        end = list(played(platform, replace(facts, machines=machines)))
        templates = (end[-1][1] if end else facts).templates["web"]
        assert [(template.node, template.roles) for template in templates] == [("pve1", ROLE), ("pve2", ROLE)]


def test_a_template_without_a_copy_gets_one(platform: Platform) -> None:
    plan = plan_build(platform, "web", AT - 1, nothing(templates=standing("pve2")))
    assert [step.key for step in plan.steps][:1] == [f"copy {COPY}"]
    assert [(change.kind, change.node) for change in plan.changes] == [("create", "pve1")]


def test_without_a_second_node_for_the_copy_the_template_is_built_with_a_warning(platform: Platform) -> None:
    nodes = {**nothing().nodes, "pve2": Node("pve2", False)}
    alone = plan_build(platform, "web", AT - 1, nothing(nodes=nodes))
    assert {step.target for step in alone.steps} == {NAME}
    assert "is only on pve1" in alone.warnings[0]
    full = tuple(Storage("shared", node, True, True, 12 * 1024) for node in nodes)  # space for one disk of 8 GiB
    assert "pve2 has less than 8 GiB free" in plan_build(platform, "web", AT - 1, nothing(storages=full)).warnings[0]
    single = replace(platform, proxmox=replace(platform.proxmox, nodes=("pve1",)))
    assert plan_build(single, "web", AT - 1, nothing()).warnings == ()


def test_the_template_is_built_on_the_node_that_has_its_image(platform: Platform) -> None:
    """This holds even if another node has more free capacity."""
    nodes = {**nothing().nodes, "pve2": Node("pve2", True, 64, 0, 1 << 20, 0)}
    for node in nodes:
        plan = plan_build(platform, "web", AT - 1, nothing(nodes=nodes, image_nodes={IMAGE: frozenset({node})}))
        assert (plan.changes[0].node, plan.steps[0].node) == (node, node)
    refused = plan_build(platform, "web", AT - 1, nothing(image_nodes={})).refusals
    assert [(refusal.reference, refusal.measured) for refusal in refused] == [
        ("image-missing", "no online node has local:import/debian.qcow2")
    ]


def test_a_storage_without_import_content_is_named_with_the_command_that_fixes_it(platform: Platform) -> None:
    local = Storage("local", "pve1", False, True, 500_000, frozenset({"iso", "vztmpl"}))
    facts = nothing(image_nodes={}, storages=(*nothing().storages, local))
    assert (
        "pvesm set local --content import,iso,vztmpl" in plan_build(platform, "web", AT - 1, facts).refusals[0].remedy
    )


def test_the_wait_reason_names_a_missing_guest_agent(platform: Platform) -> None:
    mute = made(running=True, ssh_open=True)
    wait = plan_build(platform, "web", AT - 1, with_machine(mute)).steps[0].wait
    assert wait
    assert wait.reason.startswith("SSH responds, but its guest agent does not")


def test_an_unusable_leftover_is_destroyed_before_its_address_is_reused(platform: Platform) -> None:
    left = replace(made(TemplateStage.SEALING, running=True), name="debian-900")
    facts = nothing(machines={**nothing().machines, left.name: left})
    steps = {step.key: step for step in plan_build(platform, "web", AT - 1, facts).steps}
    assert list(steps)[:5] == [
        "stop debian-900", "await-stop debian-900", "destroy debian-900", "await-destroy debian-900", "create debian",
    ]  # fmt: skip
    assert steps["create debian"].after == {"await-destroy debian-900"}


def test_sealing_that_this_run_started_is_continued(platform: Platform) -> None:
    own = made(TemplateStage.SEALING, running=True, ssh_open=True, host_key="known")
    assert plan_build(platform, "web", AT - 1, with_machine(own)).steps[0].action is Action.SEAL


@pytest.mark.parametrize(
    ("left", "useless"),
    [
        (stamp(TemplateStage.MADE), False),
        (stamp(TemplateStage.BAKED, roles="old"), False),
        (stamp(TemplateStage.SEALING, roles=ROLE), True),
        (stamp(TemplateStage.SEALED, roles=ROLE, built_at=AT), False),
        (stamp(TemplateStage.SEALED, roles=ROLE, built_at=AT - 99), True),
        (stamp(TemplateStage.SEALED, roles="old", built_at=AT), True),
        (stamp(TemplateStage.MADE, promotion=Promotion.PENDING, built_at=AT), False),
        (stamp(TemplateStage.MADE, promotion=Promotion.PENDING, built_at=AT - 99), True),  # there are newer packages
        (stamp(TemplateStage.MADE, source="local:import/debian.qcow2"), False),
        (stamp(TemplateStage.MADE, source="local:import/debian-previous.qcow2"), True),
    ],
)
def test_leftovers_that_need_a_rebuild_are_detected(platform: Platform, left: ImageStamp, useless: bool) -> None:
    assert needs_rebuild(left, platform.tiers["web"], ROLE, AT - 1) is useless


@pytest.mark.parametrize(
    ("machine", "first"),
    [
        (made(TemplateStage.BAKED, running=True, ssh_open=True, host_key="known"), Action.SEAL),
        (
            made(
                TemplateStage.BAKED,
                running=True,
                ssh_open=True,
                host_key="known",
                image=stamp(TemplateStage.BAKED, roles="old"),
            ),
            Action.BAKE,
        ),
        (made(TemplateStage.SEALED, image=stamp(TemplateStage.SEALED, roles=ROLE, built_at=AT)), Action.CONVERT),
        (made(locked="create"), Action.AWAIT_CREATE),
    ],
    ids=["baked", "roles-changed", "sealed", "being-created"],
)
def test_a_partial_template_is_finished(platform: Platform, machine: Machine, first: Action) -> None:
    assert plan_build(platform, "web", AT - 1, with_machine(machine)).steps[0].action is first


def test_a_fresh_template_with_current_roles_is_not_rebuilt(platform: Platform) -> None:
    since = compute_fresh_since(platform.tiers["web"], AT)
    for built_at, roles, needed in [(AT, ROLE, False), (since - 1, ROLE, True), (AT, "old", True), (AT, "", True)]:
        facts = nothing(templates=standing("pve1", "pve2", built_at=built_at, roles=roles))
        assert bool(plan_build(platform, "web", since, facts).steps) is needed


def test_a_changed_image_in_the_platform_file_triggers_a_new_template(platform: Platform) -> None:
    def of(source: str) -> Facts:
        return nothing(templates={"web": tuple(replace(t, source=source) for t in standing("pve1", "pve2")["web"])})

    assert plan_build(platform, "web", AT - 1, of("local:import/debian.qcow2")).steps == ()
    assert plan_build(platform, "web", AT - 1, of("")).steps == ()  # its source is unknown
    assert Action.CREATE in {s.action for s in plan_build(platform, "web", AT - 1, of("local:import/old.qcow2")).steps}


def test_a_changed_storage_in_the_platform_file_triggers_a_new_template(platform: Platform) -> None:
    def on(storage: str) -> Facts:
        return nothing(templates={"web": tuple(replace(t, storage=storage) for t in standing("pve1", "pve2")["web"])})

    assert plan_build(platform, "web", AT - 1, on(platform.tiers["web"].template.storage)).steps == ()
    assert Action.CREATE in {step.action for step in plan_build(platform, "web", AT - 1, on("retired")).steps}


def test_leftovers_beside_a_good_template_are_removed(platform: Platform) -> None:
    left = replace(made(), name="debian-1199", vmid=1199)
    facts = nothing(machines={**nothing().machines, left.name: left}, templates=standing("pve1", "pve2"))
    assert [step.action for step in plan_build(platform, "web", AT - 1, facts).steps] == [
        Action.DESTROY, Action.AWAIT_DESTROY,
    ]  # fmt: skip
    two = nothing(machines={**nothing().machines, "debian-1199": replace(made(), name="debian-1199", vmid=1199)})
    assert plan_build(platform, "web", AT - 1, two).steps[0].key == "destroy debian-1199"


def test_the_first_template_has_the_declared_id_and_later_ones_the_highest_free_of_the_range(
    platform: Platform,
) -> None:
    tier = platform.tiers["web"]
    assert choose_image_vmid(tier, set()) == 900
    assert choose_image_vmid(tier, {900, 1199, 1100}) == 1198
    assert choose_image_vmid(tier, {900, *range(1100, 1200)}) is None


def test_a_build_takes_a_free_address_before_that_of_a_stopped_vm(platform: Platform) -> None:
    tier = platform.tiers["web"]
    *lower, second_last, last = list_addresses(tier.network)
    assert choose_build_address(tier) == last == "10.77.1.60"
    assert choose_build_address(tier, in_use={last}, switched_off={second_last}) == lower[-1]
    assert choose_build_address(tier, in_use={*lower[1:], last, second_last}, switched_off={lower[0]}) == lower[0]


@pytest.mark.parametrize(
    ("changes", "reference"),
    [
        ({"taken_addresses": {"10.77.1.60": "a host responds there"}}, "ip-range-exhausted"),
        ({"taken_vmids": frozenset({900, *range(1100, 1200)})}, "vmid-range-exhausted"),
        ({"storages": (Storage("shared", "pve1", True, True, 100),)}, "storage-full"),
        ({"nodes": {"pve1": Node("pve1", False)}}, "node-capacity"),
        ({"quorate": False}, "no-quorum"),
    ],
)
def test_a_build_with_a_missing_prerequisite_is_refused(platform: Platform, changes: Any, reference: str) -> None:
    refusals = plan_build(platform, "web", AT - 1, nothing(**changes)).refusals
    assert [refusal.reference for refusal in refusals] == [reference]


def test_without_a_declared_image_a_build_is_refused() -> None:
    refusals = plan_build(make_platform(), "web", AT - 1, nothing()).refusals
    assert [refusal.reference for refusal in refusals] == ["image-missing"]


def test_a_stamp_survives_a_round_trip_and_does_not_match_a_clone(platform: Platform) -> None:
    mine = stamp(TemplateStage.SEALED, roles=ROLE, built_at=AT, promotion=Promotion.PENDING)
    text = write_image_stamp(mine)
    assert '"trial": "on trial"' in text, "earlier versions read and write this format"
    assert read_image_stamp(text + "\n") == mine
    assert is_image(platform, 900, "shop", text)
    assert not is_image(platform, 901, "shop", text)
    assert not is_image(platform, 900, "other", text)
    for nonsense in ("", "{", "[" * 5000, '{"image": 7}', '{"image": {"making": "x"}}', text.replace("sealed", "lost")):
        assert read_image_stamp(nonsense) is None


# Old templates


def old(vmid: int, days: int, **changes: Any) -> Machine:
    image = stamp(TemplateStage.SEALED, roles=ROLE, vmid=vmid, built_at=AT - days * 86400)
    values: dict[str, Any] = {"exists": True, "node": "pve1", "image": image, "template": True, **changes}
    return Machine(f"{NAME}-{vmid}", "web", vmid, "").updated(**values)


def with_templates(*templates: Machine, fresh: bool) -> Facts:
    machines = {**nothing().machines, **{m.name: m for m in templates}}
    return nothing(machines=machines, templates=standing("pve1", "pve2", built_at=AT if fresh else AT - 9e6))


def removed(plan: Plan) -> list[str]:
    return [step.target for step in plan.steps if step.action is Action.DESTROY]


def test_old_templates_are_removed_except_the_newest_and_those_with_linked_clones(platform: Platform) -> None:
    """Only templates other than the current one are listed as VMs in these facts."""
    templates = old(901, 30), old(902, 60), old(903, 90, linked_clones=("shop-web-1",)), old(904, 120)
    plan = plan_build(platform, "web", AT - 1, with_templates(*templates, fresh=True))
    assert removed(plan) == ["debian-902", "debian-904"]
    assert [change.kind for change in plan.changes] == ["remove", "remove"]
    assert plan.warnings == ()


def test_a_template_and_its_copy_stay_or_go_together(platform: Platform) -> None:
    pairs = [replace(old(vmid, days), node=node) for vmid, days, node in
             ((901, 30, "pve1"), (902, 30, "pve2"), (903, 60, "pve1"), (904, 60, "pve2"))]  # fmt: skip
    plan = plan_build(platform, "web", AT - 1, with_templates(*pairs, fresh=True))
    assert removed(plan) == ["debian-903", "debian-904"]


def test_old_templates_are_planned_for_removal_after_the_new_one_exists(platform: Platform) -> None:
    templates = old(901, 30), old(902, 60)
    before = plan_build(platform, "web", AT - 1, with_templates(*templates, fresh=False))
    assert removed(before) == ["debian-901", "debian-902"]
    assert all(step.after == {"await-convert debian-copy"} for step in before.steps if step.action is Action.DESTROY)
    now = with_templates(old(900, 9), *templates, fresh=True)
    assert [step.key for step in plan_build(platform, "web", AT - 1, now).steps] == [
        step.key for step in before.steps[-4:]
    ]


def test_a_template_that_proxmox_cannot_remove_is_kept_with_a_warning(platform: Platform) -> None:
    templates = old(901, 30), old(902, 60, in_use="an unmanaged clone uses it")
    plan = plan_build(platform, "web", AT - 1, with_templates(*templates, fresh=True))
    assert plan.steps == ()
    assert plan.warnings == ("Template VM 902 is kept: an unmanaged clone uses it.",)
