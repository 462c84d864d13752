"""A plan: all remaining steps, or the reasons why nothing may be done."""

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Literal


@dataclass(frozen=True)
class ActionInfo:
    """What the general code and the reports need to know about a kind of step."""

    work: str  # the kind of work it is, which sets its colour in pictures
    doing: str  # in words for people: what its machine is doing meanwhile
    done: str = ""  # what it did; "": the same words
    assumed_s: float | None = None  # how long it takes, as long as nobody has measured it; None: a moment
    needs_no_approval: bool = False  # it needs no approval: it changes no machine, or takes nothing away from anybody
    note_is_approved: bool = False  # its note is part of what is approved
    changes_backends: bool = (
        False  # it changes the lists of the machines in front, so only one such step runs at a time
    )
    blocked_by_lock: bool = False  # Proxmox refuses it while it is working on the VM, as for a backup
    polls_peers: bool = False  # it waits for what other machines say about this one
    approved_as: tuple[str, ...] = ()  # the actions in whose place it may come, under the same approval


class Action(StrEnum):
    """What a step does. Those that start with `await-` only wait until the facts say that they are over."""

    about: ActionInfo

    def __new__(cls, name: str, about: ActionInfo) -> "Action":
        action = str.__new__(cls, name)
        action._value_, action.about = name, about
        return action

    AWAIT_TURN = "await-turn", ActionInfo("record", "comes first", "no longer comes first")
    CLAIM = "claim", ActionInfo("record", "saving the claim", "saved", note_is_approved=True)
    FORGET = "forget", ActionInfo("record", "removing an expired claim", needs_no_approval=True)
    RESERVE = "reserve", ActionInfo("record", "reserving ids", needs_no_approval=True)
    CLONE = "clone", ActionInfo("clone", "requesting a clone")
    AWAIT_CLONE = "await-clone", ActionInfo("clone", "cloning", assumed_s=30)
    AWAIT_UNLOCK = (
        "await-unlock",
        ActionInfo("drain", "waiting for Proxmox to unlock it", assumed_s=600, needs_no_approval=True),
    )
    CONFIGURE = "configure", ActionInfo("boot", "setting size and network", blocked_by_lock=True)
    START = "start", ActionInfo("boot", "starting", blocked_by_lock=True)
    AWAIT_BOOT = "await-boot", ActionInfo("boot", "booting", assumed_s=30)
    ACCEPT = (
        "accept",
        ActionInfo("configure", "accepting new passwords, too", "accepts new passwords, too", needs_no_approval=True),
    )
    CONVERGE = "converge", ActionInfo("configure", "configuring", assumed_s=30)
    CHECK = "check", ActionInfo("configure", "checking and warming up", assumed_s=3)
    REVOKE = "revoke", ActionInfo("configure", "refusing old passwords", "refuses old passwords")
    CERTIFY = "certify", ActionInfo("configure", "getting the certificate", assumed_s=20)
    INSTALL = "install", ActionInfo("configure", "unpacking the release", assumed_s=10)
    TRY = "try", ActionInfo("configure", "trying the new release", assumed_s=60)
    PUBLISH = "publish", ActionInfo("configure", "bringing the database up to date", assumed_s=5, note_is_approved=True)
    SWITCH = "switch", ActionInfo("configure", "getting the new release", assumed_s=3)
    WATCH = "watch", ActionInfo("compare", "using the new release", assumed_s=30)
    PREPARE = "prepare", ActionInfo("configure", "downloading new packages", assumed_s=20)
    UPGRADE = "upgrade", ActionInfo("configure", "getting new packages", assumed_s=90)
    REVERT = "revert", ActionInfo("configure", "getting its old packages back", assumed_s=90)
    FORBID_BOOTSTRAP = "forbid-bootstrap", ActionInfo("join", "ruling out a second cluster", assumed_s=3)
    BACKUP = "backup", ActionInfo("copy", "copying its data", assumed_s=60, needs_no_approval=True)
    PROVE = "prove", ActionInfo("copy", "starting a database from a backup", assumed_s=60)
    HALT = "halt", ActionInfo("copy", "stopping its database", assumed_s=10)
    EMPTY = "empty", ActionInfo("copy", "removing its data", assumed_s=3)
    LOAD = "load", ActionInfo("copy", "getting the backup's data", assumed_s=60)
    BOOTSTRAP = "bootstrap", ActionInfo("join", "starting the cluster", assumed_s=10, note_is_approved=True)
    JOIN = "join", ActionInfo("join", "joining the cluster")
    AWAIT_SYNC = "await-sync", ActionInfo("join", "receiving the data", assumed_s=30, polls_peers=True)
    LEAVE = "leave", ActionInfo("remove", "leaving the cluster", assumed_s=10)
    ADMIT = "admit", ActionInfo("admit", "getting its first visitors", changes_backends=True)
    AWAIT_UP = "await-up", ActionInfo("admit", "being checked by the balancers", assumed_s=5, polls_peers=True)
    AWAIT_SOAK = "await-soak", ActionInfo("compare", "being compared with its peers", assumed_s=600, polls_peers=True)
    AWAIT_SUCCESSOR = "await-successor", ActionInfo("compare", "standing by for its successor", assumed_s=60)
    WIDEN = "widen", ActionInfo("compare", "getting more visitors", needs_no_approval=True, changes_backends=True)
    PROMOTE = "promote", ActionInfo("compare", "becoming the template for all")
    REJECT = "reject", ActionInfo("compare", "being set aside")
    SERVE = (
        "serve",
        ActionInfo("admit", "getting its full share", "serves", changes_backends=True, blocked_by_lock=True),
    )
    RESTORE = (
        "restore",
        ActionInfo("admit", "getting its share back", "serves again", needs_no_approval=True, changes_backends=True),
    )
    WITHDRAW = "withdraw", ActionInfo("drain", "taking no new visitors", changes_backends=True, blocked_by_lock=True)
    AWAIT_DRAIN = "await-drain", ActionInfo("drain", "draining", assumed_s=30, polls_peers=True)
    RETIRE = "retire", ActionInfo("drain", "leaving the balancers", "left the balancers", changes_backends=True)
    SIGN_OFF = "sign-off", ActionInfo("remove", "writing its last log lines", needs_no_approval=True)
    AWAIT_LINES = "await-lines", ActionInfo("remove", "sending its last log lines", assumed_s=6, needs_no_approval=True)
    HOLD = (
        "hold",
        ActionInfo("remove", "staying until its logs are sent", blocked_by_lock=True, approved_as=("stop", "destroy")),
    )
    STOP = "stop", ActionInfo("remove", "shutting down", blocked_by_lock=True)
    SWITCH_OFF = "switch-off", ActionInfo("remove", "shutting down", needs_no_approval=True, blocked_by_lock=True)
    AWAIT_STOP = "await-stop", ActionInfo("remove", "shutting down", assumed_s=10, needs_no_approval=True)
    DESTROY = "destroy", ActionInfo("remove", "being removed", blocked_by_lock=True)
    AWAIT_DESTROY = (
        "await-destroy",
        ActionInfo("remove", "being removed", "is gone", assumed_s=5, needs_no_approval=True),
    )
    KEEP = "keep", ActionInfo("remove", "being kept", "is kept, switched off")
    STAND_BY = "stand-by", ActionInfo("remove", "being put by", "is ready, switched off")
    SET_ASIDE = "set-aside", ActionInfo("compare", "being set aside")
    RECALL = "recall", ActionInfo("boot", "being called back")
    DISCARD = "discard", ActionInfo("remove", "being removed", needs_no_approval=True, blocked_by_lock=True)
    SETTLE = "settle", ActionInfo("record", "tidying up", "tidied up", needs_no_approval=True)
    CREATE = "create", ActionInfo("clone", "requesting a VM")
    AWAIT_CREATE = "await-create", ActionInfo("clone", "importing the image", assumed_s=30)
    COPY = "copy", ActionInfo("clone", "requesting a copy")
    AWAIT_COPY = "await-copy", ActionInfo("clone", "being copied", assumed_s=30, polls_peers=True)
    GROW = "grow", ActionInfo("clone", "enlarging the disk")
    AWAIT_GROW = "await-grow", ActionInfo("clone", "enlarging the disk", assumed_s=2)
    AWAIT_UPGRADE = "await-upgrade", ActionInfo("boot", "upgrading its packages", assumed_s=60)
    BAKE = "bake", ActionInfo("configure", "installing its role", assumed_s=180)
    SEAL = "seal", ActionInfo("configure", "removing its identity", assumed_s=10)
    CONVERT = "convert", ActionInfo("configure", "becoming a template")
    AWAIT_CONVERT = "await-convert", ActionInfo("configure", "becoming a template", "is a template", assumed_s=5)
    MAKE_FOLDER = "make-folder", ActionInfo("jenkins", "being created", note_is_approved=True)
    CREATE_JOB = "create-job", ActionInfo("jenkins", "being created", note_is_approved=True)
    UPDATE_JOB = "update-job", ActionInfo("jenkins", "being updated", note_is_approved=True)
    DISABLE_JOB = "disable-job", ActionInfo("jenkins", "being disabled", note_is_approved=True)


@dataclass(frozen=True)
class Wait:
    """Why we wait, how often we look, and when we give up (in seconds)."""

    reason: str
    poll_s: float
    deadline_s: float


@dataclass(frozen=True)
class Step:
    """One thing to do to one machine, after the steps named in `after`."""

    action: Action
    target: str
    after: frozenset[str] = frozenset()
    wait: Wait | None = None
    node: str = ""
    slot: str = ""  # only so many steps with the same slot may run at once; see Plan.slots
    batch: str = ""  # steps with the same batch are performed together, in one call
    note: str = ""

    @property
    def key(self) -> str:
        return f"{self.action} {self.target}"


@dataclass(frozen=True)
class Dependency:
    """Steps that wait for others, both by key. `why` explains it to people; "" if it needs no explanation."""

    later: frozenset[str]
    first: frozenset[str]
    why: str = ""


@dataclass(frozen=True)
class Refusal:
    """A closed gate: which one, what it is about, what was measured, what is required, and what to do."""

    reference: str
    subject: str
    measured: str
    required: str
    remedy: str
    machine: str = ""  # closed only for this machine; "": for the whole plan

    def __str__(self) -> str:
        return f"{self.subject}: {self.measured}; required: {self.required}. {self.remedy}"


@dataclass(frozen=True)
class Condition:
    """One condition, checked for one subject. `ok` is None if it could not be checked; another check says why."""

    reference: str
    subject: str
    measured: str
    required: str
    ok: bool | None
    remedy: str = ""


@dataclass(frozen=True)
class Change:
    """What happens to one machine, in words for people."""

    kind: str  # make, finish, repair, restore, upgrade, revert, remove, backup; bootstrap, join
    machine: str
    node: str
    why: str
    waits: str = ""  # which machines it waits for, and why

    @property
    def reason(self) -> str:
        """Why it happens, and what it waits for."""
        return f"{self.why}; {self.waits}" if self.waits else self.why


@dataclass(frozen=True)
class Rejoin:
    """How a machine comes back into its cluster: with what it missed (IST), or with a copy of all data (SST).

    Seconds and bytes are None if unknown.
    """

    by: Literal["IST", "SST"]
    seconds: float | None
    bytes: int | None
    why: str


@dataclass(frozen=True)
class PlanFragment:
    """What one tier needs, or one role adds to a plan: steps, their order, and any refusals."""

    steps: tuple[Step, ...] = ()
    dependencies: tuple[Dependency, ...] = ()
    changes: tuple[Change, ...] = ()
    refusals: tuple[Refusal, ...] = ()
    warnings: tuple[str, ...] = ()
    checks: tuple[Condition, ...] = ()
    redundant_steps: tuple[str, ...] = ()  # keys of steps that would have no effect now


@dataclass(frozen=True)
class Plan:
    """All remaining steps and all refusals. `slots` limits how many steps with the same slot may run at once.

    `checks` are the measurements behind gates that are checked whatever the steps are. `rejoin` is how the database
    member in question would come back. `finding` is the result of a plan without steps, and `later` what such a plan
    leaves to another run. `notes` are for whoever decides on the plan. `for_event` is True if people are waiting for
    what this scheduled run does.
    """

    steps: tuple[Step, ...] = ()
    refusals: tuple[Refusal, ...] = ()
    changes: tuple[Change, ...] = ()
    slots: Mapping[str, int] = field(default_factory=dict)
    warnings: tuple[str, ...] = ()
    checks: tuple[Condition, ...] = ()
    rejoin: Rejoin | None = None
    finding: str = ""
    later: str = ""
    notes: tuple[str, ...] = ()
    for_event: bool = False

    @property
    def approval_scope(self) -> tuple[str, ...]:
        """What an approval covers: targets and steps, but no ids, addresses, seconds or measurements."""
        bound = [step for step in self.steps if not step.action.about.needs_no_approval]
        return tuple(sorted(
            f"{action} {step.target}" + (f" {step.note}" if step.action.about.note_is_approved else "")
            for step in bound for action in step.action.about.approved_as or (step.action,)
        ))  # fmt: skip

    @property
    def digest(self) -> str:
        """A short name for what an approval covers."""
        return hashlib.sha256("\n".join(self.approval_scope).encode()).hexdigest()[:12]


def find_ready_steps(plan: Plan, in_flight: frozenset[str]) -> list[Step]:
    """Given the steps under way, return those that can begin or continue waiting: predecessors done, a slot free."""
    remaining = {step.key for step in plan.steps}
    free = dict(plan.slots)
    ready = []
    for step in plan.steps:
        if step.key in in_flight and step.slot:
            free[step.slot] = free.get(step.slot, 1) - 1
    for step in sorted(plan.steps, key=lambda step: step.wait is None):  # waits keep their slots
        if step.key in in_flight or not step.after.isdisjoint(remaining):
            continue
        if step.slot:
            if free.get(step.slot, 1) <= 0 and step.wait is None:
                continue
            free[step.slot] = free.get(step.slot, 1) - 1
        ready.append(step)
    return ready


def add_predecessors(step: Step, after: frozenset[str]) -> Step:
    """Given a step, return it so that it also waits for these others. (Faster than `replace`, as plans are long.)"""
    if step.after:
        after = step.after | after
    return Step(step.action, step.target, after, step.wait, step.node, step.slot, step.batch, step.note)


def merge_fragments(parts: Sequence[PlanFragment]) -> PlanFragment:
    """Given parts of a plan, merge them into one."""
    return PlanFragment(
        steps=tuple(step for part in parts for step in part.steps),
        dependencies=tuple(order for part in parts for order in part.dependencies),
        changes=tuple(change for part in parts for change in part.changes),
        refusals=tuple(refusal for part in parts for refusal in part.refusals),
        warnings=tuple(warning for part in parts for warning in part.warnings),
        checks=tuple(check for part in parts for check in part.checks),
        redundant_steps=tuple(key for part in parts for key in part.redundant_steps),
    )


def apply_dependencies(steps: Iterable[Step], orders: Iterable[Dependency]) -> list[Step]:
    """Given steps and orders, return the steps, each with the steps that it waits for."""
    first: dict[str, frozenset[str]] = {}
    for order in orders:
        if order.first:
            for key in order.later:
                first[key] = first[key] | order.first if key in first else order.first
    return [add_predecessors(step, first[step.key]) if step.key in first else step for step in steps]


def annotate_waits(changes: Iterable[Change], orders: Iterable[Dependency]) -> tuple[Change, ...]:
    """Given changes and orders, return the changes, each with a sentence about the machines it waits for."""
    waits: dict[str, dict[str, None]] = {}  # sentences by machine, each once
    for order in orders:
        if not order.why or not order.first:
            continue
        first = sorted({key.partition(" ")[2] for key in order.first}, key=_by_number)
        for machine in {key.partition(" ")[2] for key in order.later}:
            others = [name for name in first[:3] if name != machine]
            if others:
                count = len(first) - (machine in first)
                more = f" and {count - 1} more" if count > 2 else f" and {others[1]}" if count == 2 else ""
                waits.setdefault(machine, {})[f"waits for {others[0]}{more}: {order.why}"] = None
    return tuple(replace(change, waits="; ".join(waits.get(change.machine, ()))) for change in changes)


def _by_number(name: str) -> tuple[str, int]:
    head, _, number = name.rpartition("-")
    return head, int(number) if number.isdigit() else 0


def merge_changes(changes: Sequence[Change], more: Sequence[Change]) -> tuple[Change, ...]:
    """Given two lists of changes, merge them so that there is one for each machine."""
    besides = {change.machine: change for change in more}
    known = [
        replace(change, why=f"{change.why}; {besides.pop(change.machine).why}") if change.machine in besides else change
        for change in changes
    ]
    return (*besides.values(), *known)


def chain(steps: Iterable[Step], after: frozenset[str] = frozenset()) -> tuple[Step, ...]:
    """Given steps in order, make each wait for the one before, and the first for `after`."""
    linked: list[Step] = []
    for step in steps:
        linked.append(add_predecessors(step, after))
        after = frozenset({linked[-1].key})
    return tuple(linked)


def estimate_step_s(step: Step, measured: Mapping[str, float]) -> tuple[float, bool]:
    """Given measured seconds by action, return the step's expected seconds, and whether they are only assumed."""
    if step.action in measured:
        return measured[step.action], False
    assumed_s = step.action.about.assumed_s
    return (1.0, False) if assumed_s is None else (assumed_s, True)
