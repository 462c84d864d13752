"""Observed facts: an immutable snapshot of the platform. Anything not observable is an Unknown, never a guess."""

from collections.abc import Mapping
from dataclasses import dataclass, field, fields, replace
from enum import StrEnum
from typing import Any, TypeVar

from thems_jobs.core.record import Lease, Record

Seen = TypeVar("Seen")


class Phase(StrEnum):
    """A VM's lifecycle phase, stored in its stamp and its `phase-…` tag."""

    BUILDING = "building"
    SERVING = "serving"
    DRAINING = "draining"
    SENDING = "sending"  # out of service, but running until its logs are shipped; see machines/idle.py
    KEPT = "kept"  # replaced by an OS upgrade, stopped and retained for rollback; see machines/idle.py
    READY = "ready"  # configured and stopped, in the warm pool; see planners/warm_pool.py
    STAGING = "staging"  # a temporary VM that runs a staging site; see machines/staging_sites.py


SWITCHED_OFF = (Phase.KEPT, Phase.READY)  # stopped deliberately: these VMs use only disk space
SERVED = (Phase.SERVING, Phase.DRAINING, Phase.SENDING)  # these VMs have served traffic, so they have logs
IDLE = (Phase.SENDING, Phase.STAGING, *SWITCHED_OFF)  # no capacity, but they occupy names, VMIDs and disks


@dataclass(frozen=True)
class Unknown:
    """A fact that could not be observed, and the reason."""

    reason: str


@dataclass(frozen=True)
class Stamp:
    """A VM's metadata, stored in its description. It distinguishes the VM from clones and unmanaged VMs."""

    platform: str
    machine: str
    vmid: int
    tier: str
    phase: Phase
    image: str = ""  # the template build whose packages it has, by cloning or by an in-place upgrade
    converged: str = ""  # digest of the configuration last applied
    since: float = 0.0  # Unix time at which the phase began
    host_key: str = ""  # its SSH host key, read through the guest agent before the first connection
    data: str = ""  # data position of a standby VM (Galera: "uuid:seqno"); "" if it holds no data
    temporary: bool = False  # it was cloned for one task, and must never serve; see planners/temporary_vms.py
    site: str = ""  # the URL of the staging site for which it was cloned
    branch: str = ""  # of that site
    commit: str = ""
    until: float = 0.0  # Unix time at which that site expires


# Proxmox locks that mark an incomplete VM. With any other lock, the VM is complete and may be serving.
INCOMPLETE_LOCKS = ("clone", "create", "destroyed")
IN_PROGRESS = ("cloning", "starting", "stopping", "destroying")


class TemplateStage(StrEnum):
    """The build stage of a template, stored in its stamp."""

    MADE = "made"
    BAKED = "baked"
    SEALING = "sealing"  # in progress; after an interruption, the VM's state is unknown
    SEALED = "sealed"


class Promotion(StrEnum):
    """Whether a template has passed its canary, stored in its stamp."""

    DONE = ""  # promoted, or no canary was needed: every new VM is cloned from it
    PENDING = "on trial"  # only os-upgrade clones from it
    REJECTED = "failed"
    UNDONE = "undone"  # promoted, then rolled back by os-rollback


@dataclass(frozen=True)
class ImageStamp:
    """The metadata of a template, or of a VM that is being built into one, stored in its description."""

    platform: str
    template: str
    vmid: int
    tier: str
    making: TemplateStage
    roles: str = ""  # digest of the configuration that was baked into it
    built_at: float = 0.0
    source: str = ""  # volume of the cloud image that it was built from; "" if unknown
    promotion: Promotion = Promotion.DONE


SOAK_OK_SO_FAR, PASSED = "as good so far", "passed"  # canary results other than a failure
LOGS_SHIPPED, LOGS_STUCK = "arrived", "do not arrive"  # state of the last logs of a VM being removed


@dataclass(frozen=True)
class RunMemory:
    """What this run has learned about a VM from its own steps. It is not stored."""

    task: str = ""  # UPID of the running task, if this run started it
    task_at: float = 0.0
    clone_attempt: int = 1
    sealed_as_of: float = 0.0  # the build time of a template that is sealed, but not yet stamped so
    clone_after: float = 0.0  # its storage was locked: do not retry before this time
    power_attempt: int = 1
    rebuilding: bool = False  # it is being destroyed because it cannot be started
    reset: bool = False  # it was powered off because it hung
    renewed: bool = False  # it has been reconfigured, but does not serve again yet
    warm: bool = False  # it has been checked and warmed up since then
    prepared: bool = False  # it has downloaded the packages for its upgrade, or has a staging site's data
    packages: str = ""  # the template build that it was upgraded to in place
    reverted: bool = False  # those packages were rolled back
    lost_versions: tuple[str, ...] = ()  # that the rollback of its packages could not restore, each with the reason
    returns: int = 0  # attempts to rejoin its cluster with new packages
    failures: int = 0  # of its steps with new packages
    smoke_tested: bool = False  # as a canary or a staging site, it has done its tier's real work
    outage: str = ""  # what customers met after it had handed the VIP or the writes over
    failed_back: bool = False  # it has taken them back, and that has ended the outage
    soak: str = ""  # canary result: "" if too early, SOAK_OK_SO_FAR, PASSED, or how it is worse than its peers
    barred: bool = False  # its database is prevented from bootstrapping a new cluster
    data: str = ""  # the data position at which it left its cluster; see Stamp.data
    in_use: str = ""  # why Proxmox refused to remove it
    log_markers: tuple[str, ...] = ()  # the markers that flush-logs wrote to its logs
    signed_off_at: float = 0.0  # when flush-logs ran
    lines: str = ""  # its logs up to these markers: "" while in transit, LOGS_SHIPPED or LOGS_STUCK


RUN_MEMORY_FIELDS = frozenset(field.name for field in fields(RunMemory))


@dataclass(frozen=True)
class Machine:
    """A managed VM, complete or not: its observed state and, in `run`, what this run has learned about it.

    `clone` is the state of its last clone task, `power` that of its last start, stop or destroy task: "" if none is
    running, one of IN_PROGRESS, or the error text if it failed.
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
    tags: tuple[str, ...] = ()
    nic: str = ""  # Proxmox's `net0`
    switched_off: tuple[str, ...] = ()  # options that a serving VM needs; see machines/drift.py
    hazards: tuple[str, ...] = ()  # settings that cost availability; see there too
    additions: tuple[str, ...] = ()  # of administrators, which its replacement will lack
    locked: str = ""
    was_locked: bool = False  # Proxmox had locked it at the last full observation, so others are removed first
    running: bool = False
    clone: str = ""
    power: str = ""
    host_key: str = ""
    host_key_changed: bool = False  # its SSH server does not have the key of its stamp; `host_key` is then ""
    authorized_key: str = ""  # the public key that it was last given, according to Proxmox's `sshkeys`
    has_revoked_key: bool = False  # it is switched off, and the jobs no longer have that key: it is never started again
    ssh_open: bool = False
    hung: bool = False  # it runs and has had time to boot, but responds to nothing; see machines/hung.py
    converged: str = ""  # digest of its configuration, from its stamp or from this run
    health: str = ""  # "" if not checked, "ok", or what is wrong
    certified_until: float = 0.0  # earliest expiry of its mTLS certificates; 0: unknown
    joining: bool = False  # its database has been started and is joining the cluster
    image: ImageStamp | None = None  # set if it is being built into a template, or is an old template
    template: bool = False  # it is a template already
    linked_clones: tuple[str, ...] = ()  # the VMs that depend on it: by their disks, or for a rollback
    disk_gib: int = 0  # only during a template build
    first_boot: str = ""  # during a template build: cloud-init's status, "" when it is done
    lacks_agent: bool = False  # during a template build: SSH login works, but no guest agent reports the host key
    run: RunMemory = RunMemory()

    def updated(self, **values: Any) -> "Machine":
        """Return a copy with new values for fields of the machine or of `run`."""
        remembered = {name: values.pop(name) for name in RUN_MEMORY_FIELDS & values.keys()}
        return replace(self, **values, run=replace(self.run, **remembered))

    @property
    def phase(self) -> Phase | None:
        """Its lifecycle phase, or None if cloning has not finished."""
        return self.stamp.phase if self.stamp else None

    @property
    def idle(self) -> bool:
        """True if the VM provides no capacity: it is stopped deliberately, only ships logs, or is on staging."""
        return self.phase in IDLE

    @property
    def temporary(self) -> bool:
        """True if the VM was cloned for one task, such as a staging test."""
        return self.stamp is not None and self.stamp.temporary

    @property
    def begun(self) -> bool:
        """True if the VM exists or is being cloned. A running clone task cannot be cancelled."""
        return self.exists or self.clone == "cloning"

    @property
    def complete(self) -> bool:
        """True if the VM exists and is neither being created nor being removed."""
        return self.exists and self.locked not in INCOMPLETE_LOCKS

    @property
    def is_locked_by_proxmox(self) -> bool:
        """True if Proxmox has locked it, for example for a backup. It may be serving, but cannot be changed."""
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
        """True if it is running and not stopping, its host key is known and its SSH port is open."""
        return self.running and self.power != "stopping" and bool(self.host_key) and self.ssh_open


@dataclass(frozen=True)
class UnmanagedVm:
    """A VM that the platform does not manage, but that uses one of its VMIDs or names, or its pool."""

    vmid: int
    name: str
    pool: str
    why: str
    node: str = ""
    kept: bool = False  # a managed VM that is retained for rollback: only its name is taken
    runs: bool = False  # its node is unreachable, but its IP address responds
    tier: str = ""  # it lacks a valid stamp, but has the pool, name and VMID of a VM of this tier
    remedy: str = ""  # set if its tags also show that its stamp was damaged or deleted
    clone_of: str = ""  # the managed VM whose IP address it uses, or will after a reboot
    is_unread: bool = False  # it has the platform's tag, but Proxmox did not return its configuration
    blocks: bool = True  # False for a stopped clone outside the platform's ranges


class NodeDegradation(StrEnum):
    """How a node is degraded while its VMs may still run. The values complete a sentence about the node."""

    GREY = "sends no statistics: does one of its storages hang?"  # its VMs can still be queried and changed
    SILENT = "does not respond"
    CUT = "is partitioned from the cluster, but responds"  # its VMs can be queried, but not changed


@dataclass(frozen=True)
class Node:
    """A Proxmox node. `…_used` is the sum of the configured sizes of all unmanaged VMs.

    Managed VMs are counted separately, because a run creates some after the node list was read.
    """

    name: str
    online: bool  # its VMs can be changed
    cores: int = 0
    cores_used: int = 0
    memory_mib: int = 0
    memory_used_mib: int = 0
    up_s: int = 0  # uptime
    degradation: NodeDegradation | None = None

    @property
    def is_reachable(self) -> bool:
        """True if its VMs can be queried."""
        return self.online or self.degradation is NodeDegradation.CUT

    @property
    def problem(self) -> str:
        """Its problem, as the end of a sentence; "" if it is healthy."""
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
    kind: str = ""  # its type, such as rbd or lvm; "" if unknown


def format_build(template: str, built_at: float) -> str:
    """Return the id of a template build as stamps store it: `TEMPLATE@UNIX_TIME`."""
    return f"{template}@{int(built_at)}"


def parse_build_time(build: str) -> int:
    """Return the Unix time in a build id, or 0 if it has none."""
    at = build.rpartition("@")[2]
    return int(at) if at.isdigit() else 0


@dataclass(frozen=True)
class TemplateImage:
    """A template found on the cluster. Its copies on other nodes have the same `built_at`."""

    name: str
    vmid: int
    node: str
    built_at: float
    roles: str = ""  # digest of the configuration baked into it, "" if unknown
    source: str = ""  # volume of the cloud image that it was built from, "" if unknown
    promotion: Promotion = Promotion.DONE
    storage: str = ""  # where its disk is, and those of its clones will be; "" if unknown
    can_link: bool = True  # False if its storage has no linked clones, as thick LVM: each clone copies the whole disk
    lock: str = ""  # Proxmox's, when it was read; a locked template cannot be cloned
    options: Mapping[str, str] = field(default_factory=dict, compare=False, repr=False)  # of qm.conf(5)

    @property
    def build(self) -> str:
        """The build id, as in the stamps of the VMs cloned from it."""
        return format_build(self.name, self.built_at)


@dataclass(frozen=True)
class BackendServer:
    """A backend as a load balancer or proxy sees it. `connections` counts all requests in flight."""

    address: str
    weight: int
    up: bool
    connections: int


@dataclass(frozen=True)
class Counters:
    """A load balancer's request counters since it started."""

    requests: int = 0
    failed: int = 0  # requests with a 5xx response, or none


@dataclass(frozen=True)
class BackendList:
    """The backend list of one load balancer or proxy. `holds` are the VIPs that it currently holds."""

    servers: Mapping[str, BackendServer]
    generation: str
    holds: tuple[str, ...] = ()
    connections: int = 0  # all servers together
    counters: Counters = field(default_factory=Counters)
    rate_limited: Mapping[str, int] = field(default_factory=dict)  # since yesterday, by "login/ADDRESS" or "rush"
    # Pages of anonymous visitors in the last ten minutes, by "cacheable" and "uncacheable".
    page_views: Mapping[str, int] = field(default_factory=dict)
    worker: int = 0  # HAProxy's PID, if known. A reload changes it, and resets `counters`


EXPIRY_UNKNOWN = -1.0


@dataclass(frozen=True)
class Facts:
    """All input of the planners and gates, observed at `at` (Unix time)."""

    at: float
    record: Record | Unknown
    machines: Mapping[str, Machine] = field(default_factory=dict)
    unmanaged_vms: tuple[UnmanagedVm, ...] = ()
    unreachable_vms: tuple[UnmanagedVm, ...] = ()  # on unreachable nodes: they may run, but cannot be identified
    orphaned_vms: tuple[UnmanagedVm, ...] = ()  # they block nothing, but must be removed manually
    nodes: Mapping[str, Node] = field(default_factory=dict)
    storages: tuple[Storage, ...] = ()
    templates: Mapping[str, tuple[TemplateImage, ...]] = field(default_factory=dict)  # by tier: the newest, its copies
    unpromoted_builds: frozenset[str] = frozenset()  # template builds that are pending, rejected or rolled back
    rolled_back_builds: frozenset[str] = frozenset()  # those of them that os-rollback rolled back
    image_nodes: Mapping[str, frozenset[str]] = field(default_factory=dict)  # by cloud image: the nodes that have it
    quiet_since: Mapping[str, float] = field(default_factory=dict)  # by VM: since when it has had no connections
    taken_vmids: frozenset[int] = frozenset()
    taken_addresses: Mapping[str, str] = field(default_factory=dict)  # by IP address: what else uses it
    quorate: bool = True
    record_node: str = ""  # where the record VM is
    record_lock: str = ""  # Proxmox's lock on it, which may be ten seconds old
    ca_expiries: Mapping[str, float] = field(default_factory=dict)  # expiry of each CA, by configuration key
    token_expires_at: float = 0.0  # expiry of the API token or its user; 0: never; or EXPIRY_UNKNOWN
    polled_at: float = 0.0  # when the cluster's tasks were last read
    listed_at: float = 0.0  # when the VM list was last read to check that booting VMs still run
    locks_at: float = 0.0  # when locked VMs were last polled
    configurations: Mapping[str, str] = field(default_factory=dict)  # by tier: digest of the desired configuration
    history: Mapping[str, float] = field(default_factory=dict)  # seconds by action, from the cluster's latest tasks
    task_durations: Mapping[str, frozenset[float]] = field(default_factory=dict)  # by action: each task's seconds
    seen: Mapping[type, object] = field(default_factory=dict)  # facts of one role or job, by class; see `get`

    def get(self, form: type[Seen]) -> Seen:
        """Return a role's or job's facts by their class, or that class's defaults if they were not observed.

        This lets each role define its facts, with types, in its own module.
        """
        seen = self.seen.get(form)
        return seen if isinstance(seen, form) else form()

    def updated(self, *seen: object) -> "Facts":
        """Return a copy in which these role or job facts replace those of the same class."""
        return replace(self, seen={**self.seen, **{type(one): one for one in seen}})

    def get_template(self, tier: str) -> TemplateImage | None:
        """Return the template that a tier's VMs are cloned from, or None if it has none."""
        return next(iter(self.templates.get(tier, ())), None)

    @property
    def known_record(self) -> Record:
        """The record, or an empty one if it could not be read; a gate refuses in that case, so nothing relies on it."""
        return Record() if isinstance(self.record, Unknown) else self.record

    @property
    def active_lease(self) -> Lease | None:
        """The lease, or None if there is none or it has expired."""
        lease = self.known_record.lease
        return lease if lease and lease.until > self.at else None

    @property
    def seconds(self) -> Mapping[str, float]:
        """Seconds by action: as measured by earlier runs, or else from the cluster's task history."""
        return {**self.history, **self.known_record.seconds}

    def list_machines(self, tier: str) -> list[Machine]:
        """Return a tier's VMs that are not idle, lowest number first."""
        mine = (m for m in self.machines.values() if m.tier == tier and not m.idle)
        return sorted(mine, key=lambda m: parse_machine_number(m.name))

    def find_active_names(self) -> set[str]:
        """Return the names of all VMs that are not idle."""
        return {name for name, machine in self.machines.items() if not machine.idle}

    def list_retained(self, tier: str) -> list[Machine]:
        """Return a tier's VMs that are retained for rollback, lowest number first."""
        return self._in_phase(tier, Phase.KEPT)

    def list_standby(self, tier: str) -> list[Machine]:
        """Return a tier's standby VMs (its warm pool), lowest number first."""
        return self._in_phase(tier, Phase.READY)

    def list_staging(self, tier: str) -> list[Machine]:
        """Return a tier's VMs that run a staging site, lowest number first."""
        return self._in_phase(tier, Phase.STAGING)

    def _in_phase(self, tier: str, phase: Phase) -> list[Machine]:
        mine = (m for m in self.machines.values() if m.tier == tier and m.phase is phase)
        return sorted(mine, key=lambda m: parse_machine_number(m.name))

    def list_shipping_logs(self, tier: str) -> list[Machine]:
        """Return a tier's VMs that only run to ship their remaining logs, lowest number first."""
        return self._in_phase(tier, Phase.SENDING)


def parse_machine_number(name: str) -> int:
    """Return the number in a VM name (7 for `shop-web-7`), or 0 if it has none, like a template."""
    number = name.rpartition("-")[2]
    return int(number) if number.isdigit() else 0
