"""Step ordering for all roles: turns the constraints that the roles declare into dependencies."""

from collections.abc import Collection, Mapping, Sequence
from itertools import pairwise

from thems_jobs.core.facts import Facts, Unknown, parse_machine_number
from thems_jobs.core.machines.capacity import is_serving
from thems_jobs.core.machines.hung import needs_repair
from thems_jobs.core.machines.lifecycle import RESERVE_KEY
from thems_jobs.core.plan import Action, Dependency, Step
from thems_jobs.core.rules import TierUsage, TierUsages
from thems_jobs.core.schema.platform import Platform

Steps = Mapping[str, Sequence[Step]]  # by tier
OFF = (Action.AWAIT_STOP, Action.HOLD_FOR_LOGS)  # after these, a VM is out of service


def order_tiers(platform: Platform, facts: Facts, uses: TierUsages, steps: Steps) -> list[Dependency]:
    """Return the dependencies between each tier and its frontend, and the tier that it needs.

    A tier that has lost a VM does not wait for the tier that it needs, as long as any VM of that one works.
    """
    dependencies = list[Dependency]()
    for name, tier in uses.items():
        mine, before, needed = (steps.get(other, ()) for other in (name, tier.front, tier.needs))
        if tier.front:
            dependencies += _order_with_frontend(uses[tier.front], tier, before, mine)
            # Serving VMs take turns within one batch. A second batch would change two at once.
            serving = {machine.name for machine in facts.list_machines(name) if is_serving(machine)}
            live = [step for step in mine if step.target in serving]
            dependencies.append(Dependency(_keys(live, Action.CONVERGE), _keys(live, Action.UNDRAIN)))
        if tier.needs:
            serve, ready = _keys(mine, Action.ADD_BACKEND, Action.SERVE), _keys(needed, Action.SERVE)
            works = any(machine.health == "ok" for machine in facts.list_machines(tier.needs) if is_serving(machine))
            if not (works and needs_repair(facts, name, platform.tiers[name].baseline)):
                dependencies.append(Dependency(serve, ready, f"it needs tier {tier.needs}"))
            leave, gone = _keys(needed, Action.DRAIN), _keys(mine, Action.REMOVE_BACKEND)
            dependencies.append(Dependency(leave, gone, f"tier {name} needs it until then"))
    return dependencies


def _keys(steps: Sequence[Step], *actions: Action) -> frozenset[str]:
    return frozenset(step.key for step in steps if step.action in actions)


def _order_with_frontend(
    front: TierUsage, tier: TierUsage, before: Sequence[Step], mine: Sequence[Step]
) -> list[Dependency]:
    """Make steps that change or rely on the backend lists wait for the frontend VMs that are being created.

    If any frontend VM is reachable, capacity is restored at once. A frontend VM is drained only after its list agrees
    with the others, because it may be the only one that routes to some backend. A backend stops only after the
    frontend VMs being removed have stopped, because their last requests may still be on it.
    """
    later = [Action.ADD_BACKEND, Action.SERVE, Action.DRAIN, Action.REMOVE_BACKEND, Action.STOP, Action.HOLD_FOR_LOGS]
    later += [] if tier.has_reachable_frontend else [Action.UNDRAIN]
    dependencies = [
        Dependency(_keys(mine, *later), _frontend_ready_keys(front, tier, before), f"{tier.front_label} change first")
    ]
    dependencies.append(Dependency(_keys(mine, Action.STOP, Action.HOLD_FOR_LOGS), _keys(before, *OFF)))
    for leaving in (step for step in before if step.action is Action.DRAIN):
        disputed = tier.find_disputed(leaving.target)
        settled = _keys([s for s in mine if s.target in disputed], Action.UNDRAIN, Action.SERVE, Action.REMOVE_BACKEND)
        dependencies.append(Dependency(frozenset({leaving.key}), settled, f"{tier.front_label} disagree about it"))
    return dependencies


def _frontend_ready_keys(front: TierUsage, tier: TierUsage, before: Sequence[Step]) -> frozenset[str]:
    """Return the keys of the steps after which the frontend is settled.

    Then its new VMs serve, unreachable ones being removed are destroyed, and none being removed holds the VIP.
    """
    unreachable = {name for name, view in tier.backend_lists.items() if isinstance(view, Unknown)}
    return frozenset(
        step.key
        for step in before
        if step.action is Action.SERVE
        or (step.action is Action.AWAIT_DESTROY and step.target in unreachable)
        or (step.action is Action.DRAIN and front.get(step.target).holds_vip and step.target not in tier.backend_lists)
    )


def order_removal(steps: Sequence[Step], staying: frozenset[str]) -> list[Dependency]:
    """Return what a VM's removal `steps` wait for. `staying` are the steps that put the remaining VMs into service.

    Its name becomes free only after the new VMs' names are reserved.
    """
    # Waiting for Proxmox to unlock the VM changes nothing, and may start at once.
    first = frozenset({next(step.key for step in steps if step.action is not Action.AWAIT_UNLOCK)})
    return [
        Dependency(first, frozenset({RESERVE_KEY})),
        Dependency(first, staying, "the remaining VMs must serve first"),
    ]


def order_vip_holders_last(steps: Sequence[Step], holders: Collection[str]) -> Dependency:
    """Drain the VIP holders only after the other VMs being removed have stopped.

    Otherwise the VIP could fail over to a VM that is being removed too.
    """
    mine = [step for step in steps if step.target in holders]
    others = [step for step in steps if step.target not in holders]
    return Dependency(_keys(mine, Action.DRAIN), _keys(others, *OFF))


def select_serving_keys(steps: Sequence[Step]) -> frozenset[str]:
    """Return the keys of the steps that put VMs into service or restore their weight."""
    return _keys(steps, Action.SERVE, Action.UNDRAIN)


def serialize_cluster_changes(
    steps: Sequence[Step], leaving: Sequence[str], returning: Collection[str]
) -> list[Dependency]:
    """Return dependencies that change a cluster one member at a time. `leaving` is in order of removal.

    Each new VM joins once the previous one serves, because a state transfer keeps a donor busy. Two `returning` VMs
    may join at once: the second starts when the first has started. Each leaving VM goes once the previous one has
    stopped; destroying that one no longer affects the cluster.
    """
    joins = {step.target: step.key for step in steps if step.action in (Action.JOIN, Action.BOOTSTRAP)}
    names = sorted(joins, key=parse_machine_number)
    serves = {step.target: step.key for step in steps if step.action is Action.SERVE}
    dependencies = list[Dependency]()
    for number, name in enumerate(names):
        mine = frozenset({joins[name]})
        ahead = [*sorted(serves.keys() - joins.keys(), key=parse_machine_number), *names[:number]]
        if ahead and name in returning and ahead[-1] in returning:
            beside = ahead.pop()
            dependencies += [Dependency(mine, frozenset({joins[beside]}))] if beside in joins else []
        dependencies.append(
            Dependency(mine, frozenset(serves[other] for other in ahead if other in serves), "others join first")
        )
    off = {step.target: step.key for step in steps if step.action not in (Action.DESTROY, Action.AWAIT_DESTROY)}
    first = {step.target: step.key for step in reversed(steps)}
    for earlier, later in pairwise(name for name in leaving if name in off):
        dependencies.append(Dependency(frozenset({first[later]}), frozenset({off[earlier]}), "one leaves at a time"))
    return dependencies
