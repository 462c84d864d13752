"""How canaries are tried that have no visitors of their own to be compared by: they have to stay well for a while."""

from dataclasses import dataclass

from thems_jobs.core.canary import Verdict
from thems_jobs.core.facts import PASSED, Machine
from thems_jobs.core.rules import TierUsage

MIN_HEALTHY_S = 60.0  # without interruption
MAX_UNHEALTHY_S = 20.0  # a moment without an answer is no reason to set a template aside


@dataclass(frozen=True)
class Stability:
    """What is wrong with a canary ("": nothing), and since when that has not changed (unix seconds)."""

    canary: str
    wrong: str
    since: float
    found: str = ""  # as in `Remembered.soak`


@dataclass(frozen=True)
class Soak:
    """How the latest canary does: the comparison by numbers, or else whether it stays well."""

    verdict: Verdict | None = None
    stability: Stability | None = None
    compared_at: float | None = None  # when it was last looked at, in unix seconds


def update_stability(tier: TierUsage, canary: Machine, now: float, before: Stability | None) -> Stability:
    """Given how a canary's tier is used, and the previous result if there is one, return the current one."""
    wrong, since = _describe_problem(tier, canary.name), now
    if before and before.canary == canary.name and bool(before.wrong) is bool(wrong):
        since = before.since
    if wrong:
        return Stability(canary.name, wrong, since, wrong if now - since >= MAX_UNHEALTHY_S else "")
    return Stability(canary.name, "", since, PASSED if now - since >= MIN_HEALTHY_S else "")


def _describe_problem(tier: TierUsage, name: str) -> str:
    use = tier.get(name)
    if tier.joins and use.member is not True:
        return "it is not a member of its cluster with all data"
    if tier.front and not use.up:
        return f"{tier.front_label} report it down"
    return "" if use.health == "ok" else use.health or "it does not answer"
