"""The plan of a run: its remaining steps, or the refusals that block it."""

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Any, Literal

TEMPORARY = "temporary"  # marks a temporary VM: in the note of its clone step, and instead of its phase in reports


@dataclass(frozen=True)
class ActionInfo:
    """Properties of an action, for the runner and the reports."""

    work: str  # category of work; selects the colour in the report's timeline
    doing: str  # progress text while the step runs
    done: str = ""  # text once it has finished; "": the same as `doing`
    assumed_s: float | None = None  # assumed duration until one is measured; None: almost instant
    needs_no_approval: bool = False  # it changes no VM, or removes no capacity
    note_is_approved: bool = False  # the approval covers the step's note
    changes_backends: bool = False  # it changes backend lists, so only one such batch runs at a time
    blocked_by_lock: bool = False  # Proxmox rejects it while the VM is locked, for example by a backup
    polls_peers: bool = False  # it waits for what other VMs report about this one
    approved_as: tuple[str, ...] = ()  # actions that it may replace under the same approval
    runbook: str = "proxmox-task-timeout"  # reference for an `await-…` step that times out


class Action(StrEnum):
    """The kind of a step. Actions named `await-…` change nothing: they wait until the facts show a result."""

    about: ActionInfo

    def __new__(cls, name: str, about: ActionInfo) -> "Action":
        action = str.__new__(cls, name)
        action._value_, action.about = name, about
        return action

    AWAIT_TURN = "await-turn", ActionInfo("record", "holds the run lock", "released the run lock")
    CLAIM = "claim", ActionInfo("record", "saving the claim", "saved", note_is_approved=True)
    DROP_CLAIM = "drop-claim", ActionInfo("record", "removing an expired claim", needs_no_approval=True)
    RESERVE_VMID = "reserve-vmid", ActionInfo("record", "reserving VMIDs", needs_no_approval=True)
    CLONE = "clone", ActionInfo("clone", "requesting a clone")
    AWAIT_CLONE = "await-clone", ActionInfo("clone", "cloning", assumed_s=30)
    AWAIT_UNLOCK = "await-unlock", ActionInfo(
        "drain", "waiting for Proxmox to unlock it", assumed_s=600, needs_no_approval=True)  # fmt: skip
    SET_HARDWARE = "set-hardware", ActionInfo("boot", "setting CPU, memory and network", blocked_by_lock=True)
    SET_OPTIONS = "set-options", ActionInfo(
        "configure", "turning options on", "options turned on", needs_no_approval=True)  # fmt: skip
    RESET = "reset", ActionInfo("boot", "powering off because it hangs", "powered off", blocked_by_lock=True)
    START = "start", ActionInfo("boot", "starting", blocked_by_lock=True)
    AWAIT_BOOT = "await-boot", ActionInfo("boot", "booting", assumed_s=30, runbook="boot-timeout")
    ACCEPT_HOST_KEY = "accept-host-key", ActionInfo(
        "boot", "accepting its SSH host key", "host key accepted", note_is_approved=True)  # fmt: skip
    ADD_PASSWORD = "add-password", ActionInfo(
        "configure", "adding the new password", "new password added", needs_no_approval=True)  # fmt: skip
    CONVERGE = "converge", ActionInfo("configure", "configuring", assumed_s=30)
    CHECK = "check", ActionInfo("configure", "checking and warming up", assumed_s=3)
    REVOKE_PASSWORD = "revoke-password", ActionInfo("configure", "revoking the old password", "old password revoked")
    ISSUE_CERTIFICATE = "issue-certificate", ActionInfo("configure", "issuing the TLS certificate", assumed_s=20)
    CONFIGURE_BUCKET = "configure-bucket", ActionInfo(
        "configure", "configuring the bucket", "bucket configured", note_is_approved=True)  # fmt: skip
    UNPACK_RELEASE = "unpack-release", ActionInfo("configure", "unpacking the release", assumed_s=10)
    TEST_RELEASE = "test-release", ActionInfo("configure", "testing on staging", assumed_s=60)
    PUBLISH = "publish", ActionInfo("configure", "running database migrations", assumed_s=5, note_is_approved=True)
    RETURN_RELEASE = "return-release", ActionInfo("record", "recording the release", "recorded", note_is_approved=True)
    ACTIVATE_RELEASE = "activate-release", ActionInfo("configure", "activating the release", assumed_s=3)
    WATCH_ERRORS = "watch-errors", ActionInfo("compare", "watching for fatal errors", assumed_s=30)
    DOWNLOAD_PACKAGES = "download-packages", ActionInfo("configure", "downloading packages", assumed_s=20)
    UPGRADE = "upgrade", ActionInfo("configure", "upgrading packages", assumed_s=90)
    REVERT_PACKAGES = "revert-packages", ActionInfo("configure", "rolling back packages", assumed_s=90)
    FORBID_BOOTSTRAP = "forbid-bootstrap", ActionInfo("join", "preventing a second bootstrap", assumed_s=3)
    BACKUP = "backup", ActionInfo("copy", "backing up", assumed_s=60, needs_no_approval=True)
    VERIFY_BACKUP = "verify-backup", ActionInfo("copy", "verifying the backup", assumed_s=60)
    LOAD_TEST = "load-test", ActionInfo("compare", "ramping up shoppers", assumed_s=720, note_is_approved=True)
    LOAD_STAGING = "load-staging", ActionInfo("copy", "loading anonymized data", "has anonymized data", assumed_s=60)
    DEPLOY_STAGING = "deploy-staging", ActionInfo(
        "configure", "deploying the branch", "has the branch", assumed_s=30, note_is_approved=True)  # fmt: skip
    REPLAY = "replay", ActionInfo("copy", "replaying the binlog", assumed_s=120, note_is_approved=True)
    CLOSE_SHOP = "close-shop", ActionInfo("record", "closing it for the import", "closed for the import")
    SYNC_SHOP = "sync-shop", ActionInfo("copy", "copying tables and uploads", assumed_s=120, note_is_approved=True)
    FREEZE_SHOP = "freeze-shop", ActionInfo("drain", "turning on maintenance mode", "in maintenance mode")
    VERIFY_SHOP = "verify-shop", ActionInfo("compare", "verifying by checksums", assumed_s=20)
    FINISH_IMPORT = "finish-import", ActionInfo("compare", "checking for late writes", assumed_s=20)
    THAW_SHOP = "thaw-shop", ActionInfo("serve", "turning off maintenance mode", "open again")
    STOP_DB = "stop-db", ActionInfo("copy", "stopping the database", assumed_s=10)
    WIPE_DB = "wipe-db", ActionInfo("copy", "wiping the data directory", assumed_s=3)
    RESTORE_DB = "restore-db", ActionInfo("copy", "restoring the backup", assumed_s=60)
    BOOTSTRAP = "bootstrap", ActionInfo("join", "bootstrapping the cluster", assumed_s=10, note_is_approved=True)
    COPY_REPLICA = "copy-replica", ActionInfo("copy", "copying from the replica", assumed_s=120)
    SAVE_EVIDENCE = "save-evidence", ActionInfo("copy", "saving evidence", "evidence saved", assumed_s=60)
    END_SESSIONS = "end-sessions", ActionInfo("configure", "ending all sessions", "sessions ended", assumed_s=3)
    ROTATE_SECRETS = "rotate-secrets", ActionInfo("configure", "generating secrets", "secrets generated", assumed_s=180)
    REOPEN = "reopen", ActionInfo("serve", "reconciling orders", "reconciled", assumed_s=20)
    JOIN = "join", ActionInfo("join", "joining the cluster")
    AWAIT_SYNC = (
        "await-sync",
        ActionInfo("join", "synchronizing data", assumed_s=30, polls_peers=True, runbook="galera-sync-timeout"),
    )
    RESTART = "restart", ActionInfo("join", "restarting with its peers", assumed_s=5)
    LEAVE = "leave", ActionInfo("remove", "leaving the cluster", assumed_s=10)
    ADD_BACKEND = "add-backend", ActionInfo("serve", "adding to the load balancers", changes_backends=True)
    AWAIT_HEALTHY = (
        "await-healthy",
        ActionInfo("serve", "waiting for health checks", assumed_s=5, polls_peers=True, runbook="health-check-timeout"),
    )
    SMOKE_TEST = "smoke-test", ActionInfo("compare", "testing its tier's real work", assumed_s=5)
    AWAIT_SOAK = (
        "await-soak",
        ActionInfo("compare", "running canary analysis", assumed_s=600, polls_peers=True, runbook="canary-timeout"),
    )
    AWAIT_FAILOVER = (
        "await-failover",
        ActionInfo("compare", "standing by after the failover", assumed_s=60, runbook="failover-timeout"),
    )
    FAIL_BACK = "fail-back", ActionInfo(
        "serve", "taking the traffic back", "has the traffic again", assumed_s=5, needs_no_approval=True)  # fmt: skip
    RAISE_WEIGHT = "raise-weight", ActionInfo(
        "compare", "raising its weight", needs_no_approval=True, changes_backends=True)  # fmt: skip
    PROMOTE = "promote", ActionInfo("compare", "promoting the template")
    REJECT = "reject", ActionInfo("compare", "rejecting the template", needs_no_approval=True)
    SERVE = "serve", ActionInfo("serve", "putting into service", "serves", changes_backends=True, blocked_by_lock=True)
    UNDRAIN = "undrain", ActionInfo(
        "serve", "restoring its weight", "serves again", needs_no_approval=True, changes_backends=True)  # fmt: skip
    DRAIN = "drain", ActionInfo("drain", "draining", changes_backends=True, blocked_by_lock=True)
    AWAIT_DRAIN = (
        "await-drain",
        ActionInfo("drain", "draining", assumed_s=30, polls_peers=True, runbook="drain-timeout"),
    )
    REMOVE_BACKEND = "remove-backend", ActionInfo(
        "drain", "removing from the load balancers", "left the load balancers", changes_backends=True)  # fmt: skip
    FLUSH_LOGS = "flush-logs", ActionInfo("remove", "flushing logs", needs_no_approval=True)
    AWAIT_LOGS = (
        "await-logs",
        ActionInfo(
            "remove", "shipping remaining logs", assumed_s=6, needs_no_approval=True, runbook="log-shipping-timeout"
        ),
    )
    HOLD_FOR_LOGS = "hold-for-logs", ActionInfo(
        "remove", "running until logs are shipped", blocked_by_lock=True, approved_as=("stop", "destroy"))  # fmt: skip
    STOP = "stop", ActionInfo("remove", "shutting down", blocked_by_lock=True)
    SWITCH_OFF = "switch-off", ActionInfo("remove", "shutting down", needs_no_approval=True, blocked_by_lock=True)
    AWAIT_STOP = "await-stop", ActionInfo("remove", "shutting down", assumed_s=10, needs_no_approval=True)
    DESTROY = "destroy", ActionInfo("remove", "destroying", blocked_by_lock=True)
    AWAIT_DESTROY = "await-destroy", ActionInfo(
        "remove", "destroying", "destroyed", assumed_s=5, needs_no_approval=True)  # fmt: skip
    RETAIN = "retain", ActionInfo("remove", "retaining for rollback", "retained for rollback")
    PARK = "park", ActionInfo("remove", "adding to the warm pool", "in the warm pool")
    REVERT_TEMPLATE = "revert-template", ActionInfo("compare", "marking template as rolled back")
    WAKE = "wake", ActionInfo("boot", "starting")
    DESTROY_IDLE = "destroy-idle", ActionInfo("remove", "destroying", needs_no_approval=True, blocked_by_lock=True)
    CLEAR_RESERVATIONS = "clear-reservations", ActionInfo(
        "record", "clearing VMID reservations", "VMID reservations cleared", needs_no_approval=True)  # fmt: skip
    CREATE = "create", ActionInfo("clone", "requesting a VM")
    AWAIT_CREATE = "await-create", ActionInfo("clone", "importing the image", assumed_s=30)
    COPY = "copy", ActionInfo("clone", "requesting a template copy")
    AWAIT_COPY = "await-copy", ActionInfo("clone", "copying the template", assumed_s=30, polls_peers=True)
    RESIZE_DISK = "resize-disk", ActionInfo("clone", "resizing the disk")
    AWAIT_RESIZE = "await-resize", ActionInfo("clone", "resizing the disk", assumed_s=2)
    AWAIT_UPGRADE = (
        "await-upgrade",
        ActionInfo("boot", "waiting for cloud-init", assumed_s=10, runbook="first-boot-timeout"),
    )
    INSTALL_AGENT = "install-agent", ActionInfo("boot", "installing the guest agent", assumed_s=20)
    BAKE = "bake", ActionInfo("configure", "installing upgrades and its role", assumed_s=230)
    SEAL = "seal", ActionInfo("configure", "sealing the template", assumed_s=10)
    CONVERT = "convert", ActionInfo("configure", "converting to a template")
    AWAIT_CONVERT = "await-convert", ActionInfo("configure", "converting to a template", "is a template", assumed_s=5)
    MAKE_FOLDER = "make-folder", ActionInfo("jenkins", "creating the folder", note_is_approved=True)
    UPLOAD_CREDENTIAL = "upload-credential", ActionInfo("jenkins", "uploading the secret")
    CREATE_JOB = "create-job", ActionInfo("jenkins", "creating the job", note_is_approved=True)
    UPDATE_JOB = "update-job", ActionInfo("jenkins", "updating the job", note_is_approved=True)
    DISABLE_JOB = "disable-job", ActionInfo("jenkins", "disabling the job", note_is_approved=True)


def read_clone_note(note: str) -> dict[str, Any]:
    """Return the stamp's fields for the note of a clone step. A staging site's URL follows TEMPORARY."""
    word, _, site = note.partition(" ")
    return {"temporary": True, "site": site} if word == TEMPORARY else {}


def get_timeout_reference(action: Action) -> str:
    """Return the runbook reference for an `await-…` step that has timed out."""
    return action.about.runbook


@dataclass(frozen=True)
class Wait:
    """The reason for a wait, its polling interval and its timeout, both in seconds."""

    reason: str
    poll_s: float
    deadline_s: float
    assumed_s: float | None = None  # replaces the action's assumed duration
    lasts_s: float = 0.0  # set if its duration is fixed


@dataclass(frozen=True)
class Step:
    """One action on one target, usually a VM. It starts after the steps whose keys are in `after`."""

    action: Action
    target: str
    after: frozenset[str] = frozenset()
    wait: Wait | None = None
    node: str = ""
    slot: str = ""  # concurrency group; Plan.slots has its limit
    batch: str = ""  # steps with the same batch are performed together, in one call
    note: str = ""
    assumed_s: float = 0.0  # set if its duration depends on an option, so that earlier runs do not predict it

    @property
    def key(self) -> str:
        return f"{self.action} {self.target}"


@dataclass(frozen=True)
class Dependency:
    """An ordering constraint: the steps in `later` wait for those in `first`. `why` is shown in the plan, if set."""

    later: frozenset[str]
    first: frozenset[str]
    why: str = ""


@dataclass(frozen=True)
class Refusal:
    """A closed gate: its runbook reference, the subject, what was found, what is required, and what to do."""

    reference: str
    subject: str
    measured: str
    required: str
    remedy: str
    machine: str = ""  # the only VM that it blocks; "": it blocks the entire plan

    def __str__(self) -> str:
        return f"{self.subject}: {self.measured}; required: {self.required}. {self.remedy}"


@dataclass(frozen=True)
class Condition:
    """The result of one check on one subject. `ok` is None if it could not be checked; another check reports why."""

    reference: str
    subject: str
    measured: str
    required: str
    ok: bool | None
    remedy: str = ""


@dataclass(frozen=True)
class Change:
    """One row of the plan as shown to the user: the change to one VM, and its reason."""

    kind: str  # create, rebuild, finish, repair, restore, upgrade, revert, remove, backup; bootstrap, join
    machine: str
    node: str
    why: str
    waits: str = ""  # the VMs it waits for, and why
    losses: tuple[str, ...] = ()  # what administrators have added to it; `why` names them too

    @property
    def reason(self) -> str:
        """The reason for the change, followed by what it waits for."""
        return f"{self.why}; {self.waits}" if self.waits else self.why


@dataclass(frozen=True)
class Rejoin:
    """How a Galera member rejoins: by incremental (IST) or full (SST) state transfer.

    Seconds and bytes are None if unknown.
    """

    by: Literal["IST", "SST"]
    seconds: float | None
    bytes: int | None
    why: str


@dataclass(frozen=True)
class PlanFragment:
    """The part of a plan that one tier or role contributes: steps, dependencies and refusals."""

    steps: tuple[Step, ...] = ()
    dependencies: tuple[Dependency, ...] = ()
    changes: tuple[Change, ...] = ()
    refusals: tuple[Refusal, ...] = ()
    warnings: tuple[str, ...] = ()
    checks: tuple[Condition, ...] = ()
    redundant_steps: tuple[str, ...] = ()  # keys of steps that would have no effect now
    notes: tuple[str, ...] = ()  # for the approver


@dataclass(frozen=True)
class Plan:
    """All remaining steps and all refusals. `slots` limits how many steps with the same slot may run at once.

    `checks` are the measurements of gates that are checked regardless of the steps. `rejoin` is how the Galera member
    in question would rejoin. `finding` is the result of a plan without steps, and `later` describes work left to
    another run. `notes` are shown to the approver. `for_event` is True if an event depends on this scheduled run.
    `repairs` are the keys of steps that no closed gate concerns; see `planners/repair.py`.
    `done` is what a run has achieved when no step remains, for a job that leaves the tiers as they are.
    """

    steps: tuple[Step, ...] = ()
    refusals: tuple[Refusal, ...] = ()
    changes: tuple[Change, ...] = ()
    slots: Mapping[str, int] = field(default_factory=dict)
    warnings: tuple[str, ...] = ()
    checks: tuple[Condition, ...] = ()
    rejoin: Rejoin | None = None
    finding: str = ""
    done: str = "no step remains"
    later: str = ""
    notes: tuple[str, ...] = ()
    for_event: bool = False
    repairs: frozenset[str] = frozenset()
    customizations: tuple[str, ...] = ()  # "NAME DIGEST" of those that it applies

    def is_ungated(self, step: Step) -> bool:
        """Return whether a step may start while a gate is closed, because it only restores capacity."""
        return step.action is Action.UNDRAIN or step.key in self.repairs

    @property
    def approval_scope(self) -> tuple[str, ...]:
        """The targets and steps that an approval covers. VMIDs, IP addresses, durations and measurements are not."""
        bound = [step for step in self.steps if not step.action.about.needs_no_approval]
        return tuple(sorted(
            f"{action} {step.target}" + (f" {step.note}" if step.action.about.note_is_approved else "")
            for step in bound for action in step.action.about.approved_as or (step.action,)
        ))  # fmt: skip

    @property
    def lost_disks(self) -> tuple[str, ...]:
        """The administrators' disks that go with their VMs, as "disk scsi1 of NAME". An approval covers only these."""
        losses = ((change.machine, loss) for change in self.changes for loss in change.losses)
        return tuple(sorted(f"{loss} of {machine}" for machine, loss in losses if loss.startswith("disk ")))

    @property
    def digest(self) -> str:
        """A short hash of `approval_scope`, `customizations` and `lost_disks`."""
        text = "\n".join((*self.approval_scope, *self.customizations, *self.lost_disks))
        return hashlib.sha256(text.encode()).hexdigest()[:12]


def find_ready_steps(plan: Plan, in_flight: frozenset[str]) -> list[Step]:
    """Return the steps that can start or keep waiting: their predecessors are done and a slot is free.

    `in_flight` holds the keys of the running steps.
    """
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
    """Return `step` with `after` added to its predecessors. This avoids `replace`, which is slow for long plans."""
    if step.after:
        after = step.after | after
    return Step(step.action, step.target, after, step.wait, step.node, step.slot, step.batch, step.note, step.assumed_s)


def merge_fragments(parts: Sequence[PlanFragment]) -> PlanFragment:
    """Merge plan fragments into one."""
    return PlanFragment(
        steps=tuple(step for part in parts for step in part.steps),
        dependencies=tuple(order for part in parts for order in part.dependencies),
        changes=tuple(change for part in parts for change in part.changes),
        refusals=tuple(refusal for part in parts for refusal in part.refusals),
        warnings=tuple(warning for part in parts for warning in part.warnings),
        checks=tuple(check for part in parts for check in part.checks),
        redundant_steps=tuple(key for part in parts for key in part.redundant_steps),
        notes=tuple(note for part in parts for note in part.notes),
    )


def apply_dependencies(steps: Iterable[Step], orders: Iterable[Dependency]) -> list[Step]:
    """Return the steps, each with the predecessors that the dependencies give it."""
    first: dict[str, frozenset[str]] = {}
    for order in orders:
        if order.first:
            for key in order.later:
                first[key] = first[key] | order.first if key in first else order.first
    return [add_predecessors(step, first[step.key]) if step.key in first else step for step in steps]


def annotate_waits(changes: Iterable[Change], orders: Iterable[Dependency]) -> tuple[Change, ...]:
    """Return the changes with `waits` filled in: the VMs that each waits for, and why."""
    waits: dict[str, dict[str, None]] = {}  # unique sentences by VM name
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
    """Merge two lists of changes into one change per VM, joining their reasons."""
    besides = {change.machine: change for change in more}
    known = [
        replace(change, why=f"{change.why}; {besides.pop(change.machine).why}") if change.machine in besides else change
        for change in changes
    ]
    return (*besides.values(), *known)


def chain(steps: Iterable[Step], after: frozenset[str] = frozenset()) -> tuple[Step, ...]:
    """Make each step wait for the previous one, and the first for `after`."""
    linked: list[Step] = []
    for step in steps:
        linked.append(add_predecessors(step, after))
        after = frozenset({linked[-1].key})
    return tuple(linked)


def estimate_step_s(step: Step, measured: Mapping[str, float]) -> tuple[float, bool]:
    """Return the step's expected seconds, and whether they are assumed. `measured` maps actions to seconds."""
    if step.wait and step.wait.lasts_s:
        return step.wait.lasts_s, False
    if step.assumed_s:
        return step.assumed_s, True
    if step.action in measured:
        return measured[step.action], False
    assumed_s = (step.wait.assumed_s if step.wait else None) or step.action.about.assumed_s
    return (1.0, False) if assumed_s is None else (assumed_s, True)
