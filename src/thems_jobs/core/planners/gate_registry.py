"""All gates by reference, so that a report can say which were checked, and which of them were open or closed."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from thems_jobs.core.plan import Action, Plan, Refusal
from thems_jobs.core.roles.registry import RULES
from thems_jobs.core.rules import TRAFFIC_ACTIONS, Gate

# A gate is checked if the plan has a step with one of these actions.
_ANY = frozenset(action for action in Action if action.about.work != "jenkins")
_TEMPLATE = frozenset({Action.CLONE})
_MAKE = frozenset({Action.CLONE, Action.CREATE})
_FLEET = _TEMPLATE | TRAFFIC_ACTIONS | {Action.AWAIT_CLONE, Action.CONVERGE, Action.CHECK, Action.SERVE, Action.RESTORE}
_THERE = _FLEET | {Action.FORBID_BOOTSTRAP}

# In the order shown to people: what affects everything comes first.
GATES: Mapping[str, Gate] = {
    "no-quorum": ("the Proxmox cluster is quorate", _ANY),
    "record-unreadable": ("the platform's record can be read", _ANY),
    "lease-held": ("it is this run's turn", frozenset()),  # runs usually wait for it, and seldom refuse
    "foreign-machine": ("nothing foreign is in our ranges", _THERE),
    "node-offline": ("the machines' nodes are online", _THERE),
    "above-maximum": ("claims stay within the maximum", _FLEET),
    "below-minimum": ("the minimum always serves", frozenset({Action.WITHDRAW})),
    **{reference: gate for rules in RULES.values() for reference, gate in rules.gates.items()},
    "node-capacity": ("the nodes have room", _MAKE),
    "storage-full": ("the storage has room", _MAKE),
    "vmids-used-up": ("there are ids left", _MAKE),
    "addresses-used-up": ("there are addresses left", _MAKE),
    "template-missing": ("the template exists", _TEMPLATE),
    "template-too-old": ("the template is fresh enough", _TEMPLATE),
    "image-missing": ("there is an image to build from", frozenset({Action.CREATE})),
}
# Listed only if they are checked.
OPTIONAL_GATES: Mapping[str, Gate] = {
    reference: gate for rules in RULES.values() for reference, gate in rules.optional_gates.items()
}  # fmt: skip
CONDITIONS: Mapping[str, str] = {
    reference: title for rules in RULES.values() for reference, title in rules.conditions.items()
}  # fmt: skip
KNOWN = GATES.keys() | CONDITIONS.keys() | OPTIONAL_GATES.keys()


@dataclass(frozen=True)
class GateState:
    """One gate, and whether it was checked. It is closed if there are refusals."""

    reference: str
    title: str
    checked: bool
    refusals: tuple[Refusal, ...] = ()


def list_gate_states(plan: Plan, refusals: Sequence[Refusal]) -> list[GateState]:
    """Given a plan and all refusals of a run, return every gate; any other refusal counts as a gate of its own.

    Conditions that a role has checked are included.
    """
    actions = {step.action for step in plan.steps}
    by_reference: dict[str, list[Refusal]] = {}
    for refusal in refusals:
        by_reference.setdefault(refusal.reference, []).append(refusal)
    checked = {check.reference for check in plan.checks if check.ok is not None}
    gates = dict(GATES)
    if plan.checks:
        gates |= {name: (title, frozenset()) for name, title in CONDITIONS.items() if name not in GATES}
    if by_reference.keys() & OPTIONAL_GATES.keys() or any(actions & asking for _, asking in OPTIONAL_GATES.values()):
        gates |= OPTIONAL_GATES
    states = []
    for reference, (title, asking) in gates.items():
        mine = tuple(by_reference.pop(reference, ()))
        asked = bool(actions & asking) or bool(mine) or reference in checked
        states.append(GateState(reference, title, asked, mine))
    return states + [GateState(ref, ref.replace("-", " "), True, tuple(rest)) for ref, rest in by_reference.items()]
