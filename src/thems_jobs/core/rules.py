"""What the general code needs to know about a kind of machine, in the same few words for every role.

Each role has its own rules in `core/roles/`. After every look they say once how the role's machines are used. Planners
read only that, and never ask a role again.
"""

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from thems_jobs.core.facts import BackendList, Facts, Machine, Unknown
from thems_jobs.core.plan import Action, PlanFragment, Step
from thems_jobs.core.schema.platform import ConfigError, Platform

FULL_WEIGHT = 100  # for a machine with a full share


@dataclass(frozen=True)
class MachineUsage:
    """How one machine is used now. The defaults describe a machine that nobody uses."""

    listed: bool = False  # every front machine that answers lists it, at the right address
    weights: tuple[int, ...] = ()  # its weight in each list that has it
    up: bool = False  # it is listed, and passes every front machine's own check
    preferred: bool = False  # the lists prefer different machines, and this is the one they should prefer
    # Of its tier's cluster, with all data; None: only its machine says so, as it does not answer.
    member: bool | None = False
    can_rejoin_concurrently: bool = (
        False  # it was one before, and lacks so little that it may join beside another like it
    )
    must_leave_cluster: bool = False  # it must leave its tier's cluster before it is stopped
    goes_last: bool = False  # when machines are removed
    completed_setup: tuple[Action, ...] = ()  # those of its tier's own steps that it has behind it
    holds_vip: bool = False  # it has its tier's VRRP address, so it gets all traffic
    quiet: bool = False  # nobody has a connection to it
    health: str = ""  # of a serving machine: "ok", what is wrong, or "" if unknown


@dataclass(frozen=True)
class TierUsage:
    """How a tier is used now, and what a plan must respect. The defaults describe machines that stand alone."""

    machines: Mapping[str, MachineUsage] = field(default_factory=dict)
    front: str = ""  # the tier in front of it, which distributes the traffic
    front_label: str = ""  # what people call that tier: "the balancers"
    backend_lists: Mapping[str, BackendList | Unknown] = field(
        default_factory=dict
    )  # the lists of the machines in front
    first_weight: int | None = None  # a new machine's first share
    needs: str = ""  # the tier without which its machines cannot serve
    joins: bool = False  # its machines form one cluster; they join it before they serve, and leave it one at a time
    setup_actions: tuple[Action, ...] = ()  # its own steps, which each machine needs before its first check
    bootstrapped: bool = True  # that cluster exists, or once did
    majority: int = 0  # of that cluster: so many of its machines must always be there
    # It keeps the logs of all machines, and takes them now; False: it is away. None: it keeps none, or does not exist.
    accepts_logs: bool | None = None
    needs_all: bool = False  # it must not change while a machine of this tier, or of the one in front, is out of reach

    def get(self, name: str) -> MachineUsage:
        """Given a machine's name, return how it is used; one that does not exist yet is not used."""
        return self.machines.get(name, MachineUsage())

    @property
    def has_reachable_frontend(self) -> bool:
        """True if any machine in front answers."""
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
        """All names in the lists of the machines in front."""
        return {name for view in self.backend_lists.values() if isinstance(view, BackendList) for name in view.servers}


TierUsages = Mapping[str, TierUsage]  # by tier

# The steps that change, or wait for, how machines are used.
TRAFFIC_ACTIONS = frozenset({Action.ADMIT, Action.AWAIT_UP, Action.WITHDRAW, Action.AWAIT_DRAIN, Action.RETIRE})
Gate = tuple[str, frozenset[Action]]  # what is true while it is open, and the steps that need it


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


def _unlimited_standby_s(_platform: Platform, _facts: Facts, _machine: Machine) -> float:
    return math.inf


@dataclass(frozen=True)
class RoleRules:
    """One role's rules. The defaults are for a machine that stands alone and has no special needs."""

    compute_usage: Callable[[Platform, Facts, str], TierUsage] = _standalone_usage
    # What the role adds to a plan, given all steps and the tiers' targets: refusals, orders, its own steps.
    plan_additions: Callable[[Platform, Facts, Sequence[Step], Mapping[str, int]], PlanFragment] = _no_additions
    # What a step on one of its machines changes elsewhere, given the machine before the step (None: there was none).
    predict: Callable[[Platform, Facts, Step, Machine | None], Facts] = _no_effects
    gates: Mapping[str, Gate] = field(default_factory=dict)  # by reference, like the next two
    optional_gates: Mapping[str, Gate] = field(
        default_factory=dict
    )  # gates that a report lists only if they were checked
    conditions: Mapping[str, str] = field(default_factory=dict)  # its other conditions, in a few words
    capacity: frozenset[str] = frozenset()  # those of its gates that close because too many machines are asked for
    validate: Callable[[Platform], list[ConfigError]] = _no_errors  # mistakes in its part of the platform file
    keeps_data: bool = False  # OS upgrades change its machines in place: replacing one would copy all its data
    odd_size_reason: str = ""  # why its machines must be odd in number, if so
    # For how many seconds more a machine that waits switched off can come back without a full copy of its data; below
    # 0: it must not come back. None: these machines cannot wait switched off.
    compute_max_standby_s: Callable[[Platform, Facts, Machine], float] | None = _unlimited_standby_s


def compute_backend_usage(views: Mapping[str, BackendList | Unknown], name: str, address: str = "") -> MachineUsage:
    """Given the lists of the machines in front, return how they use a machine.

    `address` is the machine's right address, or "" if the lists cannot have a wrong one. The port is not compared: if
    the platform file changes it, the machine must first be configured for the new one.
    """
    seen = [view.servers.get(name) for view in views.values() if isinstance(view, BackendList)]
    known = [server for server in seen if server is not None]
    listed = bool(seen) and all(s is not None and address in ("", s.address.partition(":")[0]) for s in seen)
    return MachineUsage(listed, tuple(server.weight for server in known), listed and all(server.up for server in known))


def log_server_available(uses: TierUsages) -> bool | None:
    """Return whether somebody takes the logs of all machines now, or None if they are not kept in one place."""
    known = [tier.accepts_logs for tier in uses.values() if tier.accepts_logs is not None]
    return any(known) if known else None


def list_all_backends(uses: TierUsages) -> set[str]:
    """Return all names in all lists."""
    return {name for use in uses.values() for name in use.listed}
