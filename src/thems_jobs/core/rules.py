"""What the general code needs to know about a kind of machine, in the same few words for every role.

Each role has its own rules in `core/roles/`. After every look they say once how the role's machines are used. Planners
read only that, and never ask a role again.
"""

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from thems_jobs.core.facts import Facts, Front, Machine, Unknown
from thems_jobs.core.plan import Action, Part, Step
from thems_jobs.core.platform import Mistake, Platform

FULL_WEIGHT = 100  # for a machine with a full share


@dataclass(frozen=True)
class Use:
    """How one machine is used now. The defaults describe a machine that nobody uses."""

    listed: bool = False  # every front machine that answers lists it, at the right address
    weights: tuple[int, ...] = ()  # its weight in each list that has it
    up: bool = False  # it is listed, and passes every front machine's own check
    preferred: bool = False  # the lists prefer different machines, and this is the one they should prefer
    # Of its tier's cluster, with all data; None: only its machine says so, as it does not answer.
    member: bool | None = False
    returns: bool = False  # it was one before, and lacks so little that it may join beside another like it
    takes_part: bool = False  # it must leave its tier's cluster before it is stopped
    goes_last: bool = False  # when machines are removed
    equipped: tuple[Action, ...] = ()  # those of its tier's own steps that it has behind it
    has_address: bool = False  # it has its tier's VRRP address, so it gets all traffic
    quiet: bool = False  # nobody has a connection to it
    health: str = ""  # of a serving machine: "ok", what is wrong, or "" if unknown


@dataclass(frozen=True)
class TierUse:
    """How a tier is used now, and what a plan must respect. The defaults describe machines that stand alone."""

    machines: Mapping[str, Use] = field(default_factory=dict)
    front: str = ""  # the tier in front of it, which distributes the traffic
    front_called: str = ""  # what people call that tier: "the balancers"
    views: Mapping[str, Front | Unknown] = field(default_factory=dict)  # the lists of the machines in front
    first_weight: int | None = None  # a new machine's first share
    needs: str = ""  # the tier without which its machines cannot serve
    joins: bool = False  # its machines form one cluster; they join it before they serve, and leave it one at a time
    equips: tuple[Action, ...] = ()  # its own steps, which each machine needs before its first check
    founded: bool = True  # that cluster exists, or once did
    majority: int = 0  # of that cluster: so many of its machines must always be there
    # It keeps the logs of all machines, and takes them now; False: it is away. None: it keeps none, or does not exist.
    hears: bool | None = None
    needs_all: bool = False  # it must not change while a machine of this tier, or of the one in front, is out of reach

    def of(self, name: str) -> Use:
        """Given a machine's name, return how it is used; one that does not exist yet is not used."""
        return self.machines.get(name, Use())

    @property
    def answers(self) -> bool:
        """True if any machine in front answers."""
        return any(isinstance(view, Front) for view in self.views.values())

    def find_disputed(self, front: str) -> set[str]:
        """Return the servers whose entry, or its absence, differs between this frontend's list and another's."""
        lists = {
            name: {(server, entry.address, entry.weight, entry.up) for server, entry in view.servers.items()}
            for name, view in self.views.items()
            if isinstance(view, Front)
        }
        own = lists.get(front)
        return set() if own is None else {entry[0] for other in lists.values() for entry in own ^ other}

    @property
    def listed(self) -> set[str]:
        """All names in the lists of the machines in front."""
        return {name for view in self.views.values() if isinstance(view, Front) for name in view.servers}


Uses = Mapping[str, TierUse]  # by tier

# The steps that change, or wait for, how machines are used.
USED = frozenset({Action.ADMIT, Action.AWAIT_UP, Action.WITHDRAW, Action.AWAIT_DRAIN, Action.RETIRE})
Gate = tuple[str, frozenset[Action]]  # what is true while it is open, and the steps that need it


def _alone(_platform: Platform, facts: Facts, tier: str) -> TierUse:
    return TierUse({machine.name: Use(quiet=True) for machine in facts.of_tier(tier)})


def _nothing(_platform: Platform, _facts: Facts, _steps: Sequence[Step], _targets: Mapping[str, int]) -> Part:
    return Part()


def _nothing_else(_platform: Platform, facts: Facts, _step: Step, _before: Machine | None) -> Facts:
    return facts


def _none(_platform: Platform) -> list[Mistake]:
    return []


def _for_ever(_platform: Platform, _facts: Facts, _machine: Machine) -> float:
    return math.inf


@dataclass(frozen=True)
class Rules:
    """One role's rules. The defaults are for a machine that stands alone and has no special needs."""

    use: Callable[[Platform, Facts, str], TierUse] = _alone
    # What the role adds to a plan, given all steps and the tiers' targets: refusals, orders, its own steps.
    adds: Callable[[Platform, Facts, Sequence[Step], Mapping[str, int]], Part] = _nothing
    # What a step on one of its machines changes elsewhere, given the machine before the step (None: there was none).
    after: Callable[[Platform, Facts, Step, Machine | None], Facts] = _nothing_else
    gates: Mapping[str, Gate] = field(default_factory=dict)  # by reference, like the next two
    seldom: Mapping[str, Gate] = field(default_factory=dict)  # gates that a report lists only if they were checked
    conditions: Mapping[str, str] = field(default_factory=dict)  # its other conditions, in a few words
    capacity: frozenset[str] = frozenset()  # those of its gates that close because too many machines are asked for
    mistakes: Callable[[Platform], list[Mistake]] = _none  # mistakes in its part of the platform file
    keeps_data: bool = False  # OS upgrades change its machines in place: replacing one would copy all its data
    odd: str = ""  # why its machines must be odd in number, if so
    # For how many seconds more a machine that waits switched off can come back without a full copy of its data; below
    # 0: it must not come back. None: these machines cannot wait switched off.
    lasts_s: Callable[[Platform, Facts, Machine], float] | None = _for_ever


def use_behind(views: Mapping[str, Front | Unknown], name: str, address: str = "") -> Use:
    """Given the lists of the machines in front, return how they use a machine.

    `address` is the machine's right address, or "" if the lists cannot have a wrong one. The port is not compared: if
    the platform file changes it, the machine must first be configured for the new one.
    """
    seen = [view.servers.get(name) for view in views.values() if isinstance(view, Front)]
    known = [server for server in seen if server is not None]
    listed = bool(seen) and all(s is not None and address in ("", s.address.partition(":")[0]) for s in seen)
    return Use(listed, tuple(server.weight for server in known), listed and all(server.up for server in known))


def heard(uses: Uses) -> bool | None:
    """Return whether somebody takes the logs of all machines now, or None if they are not kept in one place."""
    known = [tier.hears for tier in uses.values() if tier.hears is not None]
    return any(known) if known else None


def listed_anywhere(uses: Uses) -> set[str]:
    """Return all names in all lists."""
    return {name for use in uses.values() for name in use.listed}
