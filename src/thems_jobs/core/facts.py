"""What was seen: one frozen snapshot of the platform. Whatever could not be seen is an Unknown, never a guess."""

from collections.abc import Mapping
from dataclasses import dataclass, field, fields, replace
from enum import StrEnum
from typing import Any, TypeVar

from thems_jobs.core.record import Record

Seen = TypeVar("Seen")


class Phase(StrEnum):
    """Where a machine is in its life, as in its stamp and its tag `phase-…`."""

    BUILDING = "building"
    SERVING = "serving"
    DRAINING = "draining"
    SENDING = "sending"  # it has left, and stays on until its log lines have arrived; see machines/kept.py
    KEPT = "kept"  # replaced by an OS upgrade and switched off, so that there is a way back; see machines/kept.py
    READY = "ready"  # configured and switched off, until its tier needs it; see machines/ready.py


SWITCHED_OFF = (Phase.KEPT, Phase.READY)  # on purpose: such machines use disk alone
SERVED = (Phase.SERVING, Phase.DRAINING, Phase.SENDING)  # such machines have had visitors, so they have logs
IDLE = (Phase.SENDING, *SWITCHED_OFF)  # these count for nothing, but have names, ids and disks


@dataclass(frozen=True)
class Unknown:
    """A fact that could not be found out, and why."""

    reason: str


@dataclass(frozen=True)
class Stamp:
    """What a machine's description says about it: enough to tell it from a copy, a namesake or somebody else's VM."""

    platform: str
    machine: str
    vmid: int
    tier: str
    phase: Phase
    image: str = ""  # the template whose packages it has, with its build time: it was cloned from it, or upgraded
    converged: str = ""  # digest of the configuration that it was last given
    since: float = 0.0  # unix time at which the phase began
    host_key: str = ""  # its SSH host key, read through the guest agent before the first connection
    data: str = ""  # how far its data goes while it waits switched off, in its role's words; "" if it keeps none


# Proxmox's locks on a VM that is only half there. With any other lock, the VM is complete and may be serving.
INCOMPLETE_LOCKS = ("clone", "create", "destroyed")
IN_PROGRESS = ("cloning", "starting", "stopping", "destroying")


class TemplateStage(StrEnum):
    """How far along a template is; kept in its stamp."""

    MADE = "made"
    BAKED = "baked"
    SEALING = "sealing"  # under way: if this is interrupted, nobody can tell how far it got
    SEALED = "sealed"


class Promotion(StrEnum):
    """Whether a template's packages have proved themselves with visitors; kept in its stamp."""

    DONE = ""  # or none was needed: every new machine is cloned from it
    PENDING = "on trial"  # only os-upgrade clones from it
    REJECTED = "failed"
    UNDONE = "undone"  # it was promoted, but then somebody went back to the machines from before it


@dataclass(frozen=True)
class ImageStamp:
    """What the description of a template, or of a VM that is becoming one, says about it."""

    platform: str
    template: str
    vmid: int
    tier: str
    making: TemplateStage
    roles: str = ""  # digest of the configuration that was baked into it
    built_at: float = 0.0
    source: str = ""  # the volume that it was made from; "" if an older version made it
    promotion: Promotion = Promotion.DONE


SOAK_OK_SO_FAR, PASSED = "as good so far", "passed"  # results of comparing a canary with its peers, if it is not worse
LOGS_SHIPPED, LOGS_STUCK = "arrived", "do not arrive"  # of a leaving machine's last log lines


@dataclass(frozen=True)
class RunMemory:
    """What only this run knows about a machine, from its own steps. The next run begins without it."""

    task: str = ""  # UPID of the task under way, if this run began it
    task_at: float = 0.0
    clone_attempt: int = 1
    clone_after: float = 0.0  # its storage was locked: do not try again before this time
    power_attempt: int = 1
    renewed: bool = False  # it has been configured, but does not serve again yet
    warm: bool = False  # and since then it has been checked and warmed up
    prepared: bool = False  # it has downloaded what its upgrade needs
    packages: str = ""  # the build of the template whose packages it got in place
    returns: int = 0  # how often it was to come back into its cluster with new packages
    soak: str = ""  # of a canary: "" if it is too early to tell, SO_FAR, PASSED, or how it is worse than its peers
    barred: bool = False  # its database has been kept from starting a new cluster
    data: str = ""  # it has left its cluster with all data up to here, in its role's words
    in_use: str = ""  # why Proxmox refused to remove it
    last_words: tuple[str, ...] = ()  # what it wrote into its logs when it left
    signed_off_at: float = 0.0
    lines: str = ""  # of its logs, up to these words: "" while they are on their way, ARRIVED or STUCK


RUN_MEMORY_FIELDS = frozenset(field.name for field in fields(RunMemory))


@dataclass(frozen=True)
class Machine:
    """A machine of ours, finished or not: as it is seen, and in `run`, what this run remembers about it.

    `clone` is the state of its last clone task, `power` that of its last start, stop or destroy task: "" if none is
    under way, one of UNDER_WAY, or the error text if it failed.
    """

    name: str
    tier: str
    vmid: int  # 0: none chosen yet
    address: str
    exists: bool = False
    node: str = ""
    stamp: Stamp | None = None
    digest: str = ""  # of its configuration, which is changed only by compare-and-swap
    configured: bool = False  # size, cloud-init and tags are set
    memory_mib: int = 0  # as configured; 0: its tier's, once that is set, like the number of cores
    cores: int = 0
    locked: str = ""
    was_locked: bool = False  # Proxmox was working on it at the last full look, so others are removed first
    running: bool = False
    clone: str = ""
    power: str = ""
    host_key: str = ""
    ssh_open: bool = False
    converged: str = ""  # digest of its configuration, from its stamp or from this run
    health: str = ""  # "" if not checked, "ok", or what is wrong
    certified_until: float = 0.0  # when the first certificate ends that it shows other machines; 0: none is known
    joining: bool = False  # its database has been started and is joining the cluster
    image: ImageStamp | None = None  # if it is becoming a template, or is an old one
    template: bool = False  # it is a template already
    linked_clones: tuple[str, ...] = ()  # the machines whose disks depend on it
    disk_gib: int = 0  # of a future template
    first_boot: str = ""  # of a future template: what cloud-init is still doing, "" when it is done
    run: RunMemory = RunMemory()

    def updated(self, **news: Any) -> "Machine":
        """Given new values, by name, for fields of this machine or of `run`, return the machine with them."""
        remembered = {name: news.pop(name) for name in RUN_MEMORY_FIELDS & news.keys()}
        return replace(self, **news, run=replace(self.run, **remembered))

    @property
    def phase(self) -> Phase | None:
        """Where it is in its life, or None if its clone is not finished."""
        return self.stamp.phase if self.stamp else None

    @property
    def idle(self) -> bool:
        """True if the machine counts for nothing: it is switched off on purpose, or only sends the rest of its logs."""
        return self.phase in IDLE

    @property
    def complete(self) -> bool:
        """True if the VM exists and is neither being created nor being removed."""
        return self.exists and self.locked not in INCOMPLETE_LOCKS

    @property
    def is_locked_by_proxmox(self) -> bool:
        """True if Proxmox is working on it, as for a backup. It may be serving, but cannot be changed until then."""
        return self.complete and self.locked != ""

    @property
    def build(self) -> str:
        """The template, with its build time, whose packages it has; "" if unknown."""
        return self.run.packages or (self.stamp.image if self.stamp else "")

    @property
    def is_failed_canary(self) -> bool:
        """True if it is a canary that did worse than its peers."""
        return self.run.soak not in ("", SOAK_OK_SO_FAR, PASSED)

    @property
    def reachable(self) -> bool:
        """True if it is running and not stopping, its host key is known and its SSH port answers."""
        return self.running and self.power != "stopping" and bool(self.host_key) and self.ssh_open


@dataclass(frozen=True)
class UnmanagedVm:
    """A VM that is not ours, but has an id, a name or a place that is."""

    vmid: int
    name: str
    pool: str
    why: str
    node: str = ""
    kept: bool = False  # it is one of ours, switched off after an OS upgrade: only its name is taken
    runs: bool = False  # its node does not answer, but something does at its address


class NodeDegradation(StrEnum):
    """How a node is half there, while its machines may be running: what is said of it in a sentence."""

    GREY = "sends no statistics: does one of its storages hang?"  # but it can be asked and changed
    SILENT = "does not answer"
    CUT = "has lost the cluster, but answers"  # so its VMs can be seen, and not be changed


@dataclass(frozen=True)
class Node:
    """A Proxmox node. `…_used` is the sum of the configured sizes of all VMs except ours.

    Ours are counted separately, because a run creates some after this list was read.
    """

    name: str
    online: bool  # its VMs can be changed
    cores: int = 0
    cores_used: int = 0
    memory_mib: int = 0
    memory_used_mib: int = 0
    up_s: int = 0  # since it booted
    degradation: NodeDegradation | None = None

    @property
    def is_reachable(self) -> bool:
        """True if it can be asked for its VMs."""
        return self.online or self.degradation is NodeDegradation.CUT

    @property
    def problem(self) -> str:
        """What is wrong with it, as the end of a sentence; "" if nothing is."""
        return self.degradation or ("" if self.online else "is offline")


@dataclass(frozen=True)
class Storage:
    """A storage, as seen from one node."""

    name: str
    node: str
    shared: bool
    active: bool
    free_mib: int
    content: frozenset[str] = frozenset()  # kinds of volumes that it may hold, such as images and import


def format_build(template: str, built_at: float) -> str:
    """Given a template's name and when it was built, return both as in the stamps of its tier's machines."""
    return f"{template}@{int(built_at)}"


def parse_build_time(build: str) -> int:
    """Given a build as in a machine's stamp, return when it was built, or 0 if the stamp does not say that."""
    at = build.rpartition("@")[2]
    return int(at) if at.isdigit() else 0


@dataclass(frozen=True)
class TemplateImage:
    """A template found on the cluster. A copy of it, on another node, was built at the same time."""

    name: str
    vmid: int
    node: str
    built_at: float
    roles: str = ""  # digest of the configuration baked into it, "" if unknown
    source: str = ""  # the volume that it was made from, "" if unknown
    promotion: Promotion = Promotion.DONE
    storage: str = ""  # where its disk is, and those of its clones will be; "" if unknown

    @property
    def build(self) -> str:
        """The template and its build, as it stands in the stamps of machines that were cloned from it."""
        return format_build(self.name, self.built_at)


@dataclass(frozen=True)
class BackendServer:
    """A machine as a balancer or proxy in front of it sees it. `connections` counts all requests in flight."""

    address: str
    weight: int
    up: bool
    connections: int


@dataclass(frozen=True)
class Counters:
    """Requests at a balancer since it started."""

    requests: int = 0
    failed: int = 0  # those answered with 5xx, or not at all


@dataclass(frozen=True)
class BackendList:
    """The answer of a machine in front of others, such as a balancer: its list of them. `holds` are the VRRP addresses
    that it has now."""

    servers: Mapping[str, BackendServer]
    generation: str
    holds: tuple[str, ...] = ()
    connections: int = 0  # all servers together
    counters: Counters = field(default_factory=Counters)
    rate_limited: Mapping[str, int] = field(default_factory=dict)  # since yesterday, by "login/ADDRESS" or "rush"


@dataclass(frozen=True)
class Facts:
    """Everything the planners and gates may look at."""

    at: float
    record: Record | Unknown
    machines: Mapping[str, Machine] = field(default_factory=dict)
    unmanaged_vms: tuple[UnmanagedVm, ...] = ()
    unreachable_vms: tuple[
        UnmanagedVm, ...
    ] = ()  # VMs on nodes that do not answer: some may run, but none can be identified
    orphaned_vms: tuple[UnmanagedVm, ...] = ()  # in nobody's way, but only a person can remove them
    nodes: Mapping[str, Node] = field(default_factory=dict)
    storages: tuple[Storage, ...] = ()
    templates: Mapping[str, tuple[TemplateImage, ...]] = field(default_factory=dict)  # by tier: the newest, its copies
    unpromoted_builds: frozenset[str] = (
        frozenset()
    )  # builds of templates that only os-upgrade may clone, or nobody any more
    rolled_back_builds: frozenset[str] = frozenset()  # those of them that os-rollback went back from
    image_nodes: Mapping[str, frozenset[str]] = field(default_factory=dict)  # by image for templates: who has it
    quiet_since: Mapping[str, float] = field(default_factory=dict)  # since when nobody has had a connection to them
    taken_vmids: frozenset[int] = frozenset()
    taken_addresses: Mapping[str, str] = field(default_factory=dict)  # by address: what else answers there
    quorate: bool = True
    record_node: str = ""  # where the record VM is
    ca_expiries: Mapping[str, float] = field(default_factory=dict)  # by place in the platform file: when each ends
    token_expires_at: float = 0.0  # when our API token or its user expires; 0: never, or we may not see that
    polled_at: float = 0.0  # when the cluster's tasks were last read
    listed_at: float = 0.0  # when the list of all VMs was last read to see whether booting machines are still running
    locks_at: float = 0.0  # when we last checked whether Proxmox has unlocked the machines that wait for it
    configurations: Mapping[str, str] = field(default_factory=dict)  # by tier: digest of the one it should have
    history: Mapping[str, float] = field(default_factory=dict)  # seconds by action, from the cluster's latest tasks
    task_durations: Mapping[str, frozenset[float]] = field(default_factory=dict)  # the same of each of them
    seen: Mapping[type, object] = field(default_factory=dict)  # what one role or job needs, by its class; see `of`

    def get(self, form: type[Seen]) -> Seen:
        """Given the class in which a role keeps what it saw, return that; with its defaults if the role did not look.

        So each role's facts are defined in its own room, and typed.
        """
        seen = self.seen.get(form)
        return seen if isinstance(seen, form) else form()

    def updated(self, *seen: object) -> "Facts":
        """Given what roles or jobs saw, each in its own class, return the facts with that instead of what was known."""
        return replace(self, seen={**self.seen, **{type(one): one for one in seen}})

    def get_template(self, tier: str) -> TemplateImage | None:
        """Return the template that a tier's machines are cloned from, or the first of its copies."""
        return next(iter(self.templates.get(tier, ())), None)

    @property
    def known_record(self) -> Record:
        """The record, or an empty one if it could not be read; a gate refuses in that case, so nothing relies on it."""
        return Record() if isinstance(self.record, Unknown) else self.record

    @property
    def seconds(self) -> Mapping[str, float]:
        """How long actions take here: as measured by our own runs, or else from the cluster's task history."""
        return {**self.history, **self.known_record.seconds}

    def list_machines(self, tier: str) -> list[Machine]:
        """Given a tier, return its machines, lowest number first. Idle ones do not count."""
        mine = (m for m in self.machines.values() if m.tier == tier and not m.idle)
        return sorted(mine, key=lambda m: parse_machine_number(m.name))

    def list_retained(self, tier: str) -> list[Machine]:
        """Given a tier, return the machines that an OS upgrade replaced and kept, lowest number first."""
        return self._in_phase(tier, Phase.KEPT)

    def list_standby(self, tier: str) -> list[Machine]:
        """Given a tier, return the machines that wait switched off until it needs them, lowest number first."""
        return self._in_phase(tier, Phase.READY)

    def _in_phase(self, tier: str, phase: Phase) -> list[Machine]:
        mine = (m for m in self.machines.values() if m.tier == tier and m.phase is phase)
        return sorted(mine, key=lambda m: parse_machine_number(m.name))

    def list_shipping_logs(self, tier: str) -> list[Machine]:
        """Given a tier, return the machines that have left and only send their last log lines, lowest number first."""
        return self._in_phase(tier, Phase.SENDING)


def parse_machine_number(name: str) -> int:
    """Given a machine name such as `shop-web-7`, return 7, or 0 if it has no number, like a template."""
    number = name.rpartition("-")[2]
    return int(number) if number.isdigit() else 0
