"""The soak test for canaries that have no traffic of their own to compare: they must stay healthy for a while."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from thems_jobs.core.canary import Verdict
from thems_jobs.core.facts import PASSED, Machine
from thems_jobs.core.rules import TierUsage

MIN_HEALTHY_S = 60.0  # without interruption
MAX_UNHEALTHY_S = 20.0  # a brief failure does not reject a template


@dataclass(frozen=True)
class Stability:
    """A canary's problem ("": none), and since when (Unix time) it has been healthy or unhealthy."""

    canary: str
    wrong: str
    since: float
    found: str = ""  # as in `RunMemory.soak`


@dataclass(frozen=True)
class Soak:
    """The latest canary's state: the verdict from metrics, or else the result of the soak test."""

    verdict: Verdict | None = None
    stability: Stability | None = None
    compared_at: float | None = None  # Unix time of the last comparison
    waiting_since: Mapping[str, float] = field(default_factory=dict)  # by step key: waits for an upgraded member
    is_shop_watched: bool = False  # it worked at the start, or an earlier run has left a failover unchecked


def update_stability(tier: TierUsage, canary: Machine, now: float, before: Stability | None) -> Stability:
    """Return the canary's current stability. `before` is the previous result, or None at the first poll."""
    wrong, since = _describe_problem(tier, canary.name), now
    if before and before.canary == canary.name and bool(before.wrong) is bool(wrong):
        since = before.since
    if wrong:
        return Stability(canary.name, wrong, since, wrong if now - since >= MAX_UNHEALTHY_S else "")
    return Stability(canary.name, "", since, PASSED if now - since >= MIN_HEALTHY_S else "")


def _describe_problem(tier: TierUsage, name: str) -> str:
    usage = tier.get(name)
    if tier.joins and usage.member is not True:
        return "it is not a synced member of its cluster"
    if tier.front and not usage.up:
        return f"{tier.front_label} report it down"
    return "" if usage.health == "ok" else usage.health or "it is unreachable"
