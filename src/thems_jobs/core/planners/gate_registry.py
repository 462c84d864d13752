"""All gates by runbook reference, so that a report can list which were checked and whether they passed."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from thems_jobs.core.plan import Action, Plan, Refusal
from thems_jobs.core.roles.registry import RULES
from thems_jobs.core.rules import TRAFFIC_ACTIONS, Gate

# A gate is checked if the plan has a step with one of these actions.
_ANY = frozenset(action for action in Action if action.about.work != "jenkins")
_TEMPLATE = frozenset({Action.CLONE})
_MAKE = frozenset({Action.CLONE, Action.CREATE})
_FLEET = _TEMPLATE | TRAFFIC_ACTIONS | {Action.AWAIT_CLONE, Action.CONVERGE, Action.CHECK, Action.SERVE, Action.UNDRAIN}
_THERE = _FLEET | {Action.FORBID_BOOTSTRAP}

# In display order: gates that affect everything come first.
GATES: Mapping[str, Gate] = {
    "no-quorum": ("the Proxmox cluster is quorate", _ANY),
    "record-unreadable": ("the platform's record can be read", _ANY),
    "lease-held": ("run lock acquired", frozenset()),  # runs usually wait for the lock instead of refusing
    "unmanaged-vm": ("no unmanaged VMs in the VMID ranges", _THERE),
    "node-offline": ("the VMs' nodes are online", _THERE),
    "above-maximum": ("claims stay within the maximum", _FLEET),
    "below-minimum": ("tier minimum is maintained", frozenset({Action.DRAIN})),
    **{reference: gate for rules in RULES.values() for reference, gate in rules.gates.items()},
    "node-capacity": ("enough CPU and memory", _MAKE),
    "storage-full": ("enough storage", _MAKE),
    "vmid-range-exhausted": ("free VMIDs", _MAKE),
    "ip-range-exhausted": ("free IP addresses", _MAKE),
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
    """One gate, and whether it was checked. It has failed if there are refusals."""

    reference: str
    title: str
    checked: bool
    refusals: tuple[Refusal, ...] = ()


def list_gate_states(plan: Plan, refusals: Sequence[Refusal]) -> list[GateState]:
    """Return the state of every gate. A refusal with an unregistered reference is listed as a gate of its own.

    The roles' conditions are included if the plan has checked any.
    """
    actions = {step.action for step in plan.steps}
    by_reference: dict[str, list[Refusal]] = {}
    for refusal in refusals:
        by_reference.setdefault(refusal.reference, []).append(refusal)
    checked = {check.reference for check in plan.checks if check.ok is not None}
    gates = dict(GATES)
    if plan.checks:
        gates |= {name: (title, frozenset()) for name, title in CONDITIONS.items() if name not in GATES}
    if by_reference.keys() & OPTIONAL_GATES.keys() or any(
        actions & triggers for _, triggers in OPTIONAL_GATES.values()
    ):
        gates |= OPTIONAL_GATES
    states = []
    for reference, (title, triggers) in gates.items():
        own = tuple(by_reference.pop(reference, ()))
        was_checked = bool(actions & triggers) or bool(own) or reference in checked
        states.append(GateState(reference, title, was_checked, own))
    return states + [GateState(ref, ref.replace("-", " "), True, tuple(rest)) for ref, rest in by_reference.items()]
