"""The interface between the generic planners and the roles.

Each role defines its rules in `core/roles/`. After every observation, they compute once how the role's VMs are used.
The planners read only that result.
"""

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum

from thems_jobs.core.facts import BackendList, Facts, Machine, Unknown
from thems_jobs.core.plan import Action, PlanFragment, Step
from thems_jobs.core.schema.platform import ConfigError, Platform, Tier

FULL_WEIGHT = 100  # backend weight of a VM that takes its full share of traffic


@dataclass(frozen=True)
class MachineUsage:
    """The current usage of one VM. The defaults describe an unused VM."""

    listed: bool = False  # every reachable frontend lists it, with the right IP address
    weights: tuple[int, ...] = ()  # its weight in each backend list that has it
    up: bool = False  # it is listed, and passes every frontend's health check
    preferred: bool = False  # the backend lists prefer different VMs, and should all prefer this one
    # It is a synced member of its tier's cluster. None: it is unreachable, and only its VM's state suggests so.
    member: bool | None = False
    can_rejoin_concurrently: bool = False  # a former member that lacks so little data that it may join beside others
    must_leave_cluster: bool = False  # it must leave its tier's cluster before it is stopped
    goes_last: bool = False  # when VMs are removed
    is_leader: bool = False  # its cluster elects another when it stops, so it is upgraded last
    completed_setup: tuple[Action, ...] = ()  # those of its tier's `setup_actions` that are done
    holds_vip: bool = False  # it holds its tier's VIP, so it gets all traffic
    quiet: bool = False  # it has no open connections
    health: str = ""  # of a serving VM: "ok", the problem, or "" if unknown


@dataclass(frozen=True)
class TierUsage:
    """The current usage of a tier, and the constraints on a plan. The defaults describe standalone VMs."""

    machines: Mapping[str, MachineUsage] = field(default_factory=dict)
    front: str = ""  # its frontend: the tier that distributes traffic to it
    front_label: str = ""  # that tier's name in messages, such as "the load balancers"
    backend_lists: Mapping[str, BackendList | Unknown] = field(default_factory=dict)  # by frontend VM
    first_weight: int | None = None  # a new VM's initial weight
    needs: str = ""  # the tier without which its VMs cannot serve
    joins: bool = False  # its VMs form a cluster; they join it before they serve, and leave it one at a time
    setup_actions: tuple[Action, ...] = ()  # role-specific steps that each VM needs before its first check
    bootstrapped: bool = True  # the cluster exists, or once did
    majority: int = 0  # the cluster's quorum: this many VMs must always be up
    # True: its log server accepts logs. False: it is down. None: the tier has no log server.
    accepts_logs: bool | None = None
    needs_all: bool = False  # it must not change while any of its VMs, or of its frontend's, is unreachable
    can_hold_for_logs: bool = True  # a removed VM may wait for the log server; False if its successor needs its place
    missing_redundancy: str = ""  # why the data would be at risk if a VM stopped now

    def get(self, name: str) -> MachineUsage:
        """Return a VM's usage. A VM that does not exist yet is unused."""
        return self.machines.get(name) or MachineUsage()

    @property
    def has_reachable_frontend(self) -> bool:
        """True if any frontend VM is reachable."""
        return any(isinstance(view, BackendList) for view in self.backend_lists.values())

    def find_disputed(self, front: str) -> set[str]:
        """Return the servers whose entry, or its absence, differs between this frontend's list and another's."""
        lists = {
            name: {(server, entry.address, entry.weight, entry.up) for server, entry in view.servers.items()}
            for name, view in self.backend_lists.items()
            if isinstance(view, BackendList)
        }
        own = lists.get(front)
        return set() if own is None else {entry[0] for other in lists.values() for entry in own ^ other}

    @property
    def listed(self) -> set[str]:
        """The names in all of the frontend's backend lists."""
        return {name for view in self.backend_lists.values() if isinstance(view, BackendList) for name in view.servers}


TierUsages = Mapping[str, TierUsage]  # by tier

# The steps that change how traffic is routed, or wait for such a change.
TRAFFIC_ACTIONS = frozenset(
    {Action.ADD_BACKEND, Action.AWAIT_HEALTHY, Action.DRAIN, Action.AWAIT_DRAIN, Action.REMOVE_BACKEND}
)
Gate = tuple[str, frozenset[Action]]  # its title (what holds while it is open), and the actions that require it


class Source(StrEnum):
    """The clients of a port that are not the VMs of one role."""

    CONTROL = "control nodes"  # `firewall.control_networks`
    VMS = "every VM"
    ANY = "anywhere"


@dataclass(frozen=True)
class Opening:
    """Ports that the firewall of a role's VMs opens. docs/reference/ports.md is generated from these, too."""

    ports: tuple[int, ...]  # TCP; (): VRRP, which has no ports
    sources: tuple[str, ...]  # each the name of a role, or a Source
    purpose: str


def open_vrrp(role: str) -> Opening:
    """Return the opening for keepalived's advertisements between the VMs of a role."""
    return Opening((), (role,), "VIP failover")


def _open_health_port(_platform: Platform, tier: Tier) -> list[Opening]:
    return [Opening((tier.health.port,), (Source.CONTROL,), "health check")]


def _standalone_usage(_platform: Platform, facts: Facts, tier: str) -> TierUsage:
    return TierUsage({machine.name: MachineUsage(quiet=True) for machine in facts.list_machines(tier)})


def _no_additions(
    _platform: Platform, _facts: Facts, _steps: Sequence[Step], _targets: Mapping[str, int]
) -> PlanFragment:
    return PlanFragment()


def _no_effects(_platform: Platform, facts: Facts, _step: Step, _before: Machine | None) -> Facts:
    return facts


def _no_errors(_platform: Platform) -> list[ConfigError]:
    return []


def _never(_platform: Platform) -> bool:
    return False


def _unlimited_standby_s(_platform: Platform, _facts: Facts, _machine: Machine) -> float:
    return math.inf


@dataclass(frozen=True)
class RoleRules:
    """One role's rules. The defaults suit a standalone VM without special requirements."""

    compute_usage: Callable[[Platform, Facts, str], TierUsage] = _standalone_usage
    # Takes all steps and the tiers' target sizes; returns the role's refusals, dependencies and extra steps.
    plan_additions: Callable[[Platform, Facts, Sequence[Step], Mapping[str, int]], PlanFragment] = _no_additions
    # Predicts a step's effects on other VMs. Takes the VM as it was before the step (None: it did not exist).
    predict: Callable[[Platform, Facts, Step, Machine | None], Facts] = _no_effects
    gates: Mapping[str, Gate] = field(default_factory=dict)  # by reference, like the next two
    optional_gates: Mapping[str, Gate] = field(default_factory=dict)  # a report lists these only if they were checked
    conditions: Mapping[str, str] = field(default_factory=dict)  # titles of its other checks
    capacity: frozenset[str] = frozenset()  # the gates that close when too many VMs are requested
    validate: Callable[[Platform], list[ConfigError]] = _no_errors  # validates its part of the platform file
    list_openings: Callable[[Platform, Tier], list[Opening]] = _open_health_port  # besides SSH; the rest is closed
    keeps_data: bool = False  # OS upgrades run in place, because replacing a VM would transfer all its data
    # Whether the cluster knows its members by IP address. They join together, and a VM is rebuilt under its own name.
    has_fixed_members: Callable[[Platform], bool] = _never
    has_canary_analysis: bool = False  # its canary is compared with its peers; others must stay healthy for a minute
    odd_size_reason: str = ""  # why the tier's size must be odd; "" if it need not be
    # Returns for how many more seconds a standby VM can rejoin without a full state transfer; negative: it must not
    # rejoin. None: the role supports no warm pool.
    compute_max_standby_s: Callable[[Platform, Facts, Machine], float] | None = _unlimited_standby_s


def compute_backend_usage(views: Mapping[str, BackendList | Unknown], name: str, address: str = "") -> MachineUsage:
    """Return a VM's usage according to the backend lists in `views` (by frontend VM).

    `address` is its correct IP address, or "" if the lists cannot have a wrong one. The port is not compared: if the
    platform file changes it, the VM must first be reconfigured for the new port.
    """
    seen = [view.servers.get(name) for view in views.values() if isinstance(view, BackendList)]
    known = [server for server in seen if server is not None]
    listed = bool(seen) and all(s is not None and address in ("", s.address.partition(":")[0]) for s in seen)
    return MachineUsage(listed, tuple(server.weight for server in known), listed and all(server.up for server in known))


def log_server_available(uses: TierUsages) -> bool | None:
    """Return whether a log server accepts logs now, or None if the platform has none."""
    known = [tier.accepts_logs for tier in uses.values() if tier.accepts_logs is not None]
    return any(known) if known else None


def list_all_backends(uses: TierUsages) -> set[str]:
    """Return the names in the backend lists of all tiers."""
    return {name for use in uses.values() for name in use.listed}
