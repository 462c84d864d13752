"""What must be ready before what, for every kind of machine: turns what the roles declare into orders."""

from collections.abc import Collection, Mapping, Sequence
from itertools import pairwise

from thems_jobs.core.facts import Unknown, parse_machine_number
from thems_jobs.core.machines.lifecycle import RESERVE_KEY
from thems_jobs.core.plan import Action, Dependency, Step
from thems_jobs.core.rules import TierUsage, TierUsages

Steps = Mapping[str, Sequence[Step]]  # by tier
OFF = (Action.AWAIT_STOP, Action.HOLD)  # after these, a machine does nothing for anybody


def order_tiers(uses: TierUsages, steps: Steps) -> list[Dependency]:
    """Given all steps, return which of them wait for another tier: the one in front, or the one that theirs needs."""
    orders = list[Dependency]()
    for name, tier in uses.items():
        mine, before, needed = (steps.get(other, ()) for other in (name, tier.front, tier.needs))
        if tier.front:
            orders += _order_with_frontend(uses[tier.front], tier, before, mine)
        if tier.needs:
            serve, ready = _keys(mine, Action.ADMIT, Action.SERVE), _keys(needed, Action.SERVE)
            orders.append(Dependency(serve, ready, f"it needs tier {tier.needs}"))
            leave, gone = _keys(needed, Action.WITHDRAW), _keys(mine, Action.RETIRE)
            orders.append(Dependency(leave, gone, f"tier {name} needs it until then"))
    return orders


def _keys(steps: Sequence[Step], *actions: Action) -> frozenset[str]:
    return frozenset(step.key for step in steps if step.action in actions)


def _order_with_frontend(
    front: TierUsage, tier: TierUsage, before: Sequence[Step], mine: Sequence[Step]
) -> list[Dependency]:
    """Steps that change the lists of the tier in front, or rely on them, wait for its machines that are being created.

    If one of them answers, capacity is restored at once. A machine that leaves the tier in front waits until its list
    agrees with the others': it may be the only one that sends a machine traffic. Until it is off, some of its last
    visitors may be on a machine that leaves, too.
    """
    later = [Action.ADMIT, Action.SERVE, Action.WITHDRAW, Action.RETIRE, Action.STOP, Action.HOLD]
    later += [] if tier.has_reachable_frontend else [Action.RESTORE]
    orders = [
        Dependency(_keys(mine, *later), _frontend_ready_keys(front, tier, before), f"{tier.front_label} change first")
    ]
    orders.append(Dependency(_keys(mine, Action.STOP, Action.HOLD), _keys(before, *OFF)))
    for leaving in (step for step in before if step.action is Action.WITHDRAW):
        disputed = tier.find_disputed(leaving.target)
        settled = _keys([s for s in mine if s.target in disputed], Action.RESTORE, Action.SERVE, Action.RETIRE)
        orders.append(Dependency(frozenset({leaving.key}), settled, f"{tier.front_label} disagree about it"))
    return orders


def _frontend_ready_keys(front: TierUsage, tier: TierUsage, before: Sequence[Step]) -> frozenset[str]:
    """Given the steps of the tier in front, return those after which all its machines answer: new ones serve, silent
    ones that leave are gone, and no leaving one has the VRRP address."""
    silent = {name for name, view in tier.backend_lists.items() if isinstance(view, Unknown)}
    return frozenset(
        step.key
        for step in before
        if step.action is Action.SERVE
        or (step.action is Action.AWAIT_DESTROY and step.target in silent)
        or (
            step.action is Action.WITHDRAW
            and front.get(step.target).holds_vip
            and step.target not in tier.backend_lists
        )
    )


def order_removal(steps: Sequence[Step], staying: frozenset[str]) -> list[Dependency]:
    """Given a leaving machine's steps and those by which all that stay come to serve, return what it waits for.

    Its name becomes free only when the new machines have theirs.
    """
    # Waiting for Proxmox to unlock the machine does nothing to it, and may start at once.
    first = frozenset({next(step.key for step in steps if step.action is not Action.AWAIT_UNLOCK)})
    return [Dependency(first, frozenset({RESERVE_KEY})), Dependency(first, staying, "what stays must serve first")]


def order_vip_holders_last(steps: Sequence[Step], holders: Collection[str]) -> Dependency:
    """Given the steps of leaving machines, let those with the VRRP address go when the others are off.

    Otherwise one that leaves, too, might get it next.
    """
    mine = [step for step in steps if step.target in holders]
    others = [step for step in steps if step.target not in holders]
    return Dependency(_keys(mine, Action.WITHDRAW), _keys(others, *OFF))


def select_serving_keys(steps: Sequence[Step]) -> frozenset[str]:
    """Return the steps by which machines come to serve, or get their share back."""
    return _keys(steps, Action.SERVE, Action.RESTORE)


def serialize_cluster_changes(
    steps: Sequence[Step], leaving: Sequence[str], returning: Collection[str]
) -> list[Dependency]:
    """Given the steps of machines that form a cluster, and those that leave, in order, change one machine at a time.

    Each new machine joins once the one before it serves, as it keeps a member busy that gives it all data. Of those
    that are `returning`, two may be on their way: one begins when the other has begun. Each leaving machine goes once
    the one before it is switched off; removing that one from Proxmox no longer affects the cluster.
    """
    joins = {step.target: step.key for step in steps if step.action in (Action.JOIN, Action.BOOTSTRAP)}
    names = sorted(joins, key=parse_machine_number)
    serves = {step.target: step.key for step in steps if step.action is Action.SERVE}
    orders = list[Dependency]()
    for number, name in enumerate(names):
        mine, ahead = (
            frozenset({joins[name]}),
            [*sorted(serves.keys() - joins.keys(), key=parse_machine_number), *names[:number]],
        )
        if ahead and name in returning and ahead[-1] in returning:
            beside = ahead.pop()
            orders += [Dependency(mine, frozenset({joins[beside]}))] if beside in joins else []
        orders.append(
            Dependency(mine, frozenset(serves[other] for other in ahead if other in serves), "others join first")
        )
    off = {step.target: step.key for step in steps if step.action not in (Action.DESTROY, Action.AWAIT_DESTROY)}
    first = {step.target: step.key for step in reversed(steps)}
    for earlier, later in pairwise(name for name in leaving if name in off):
        orders.append(Dependency(frozenset({first[later]}), frozenset({off[earlier]}), "one leaves at a time"))
    return orders
