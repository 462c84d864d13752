"""The autoscaler's decisions. Its only state is its claim, which it renews for as long as demand needs the servers."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from itertools import takewhile
from typing import Literal

from thems_jobs.core.demand import Demand, Sample, Workers, compute_demand, describe_demand, is_overloaded, is_web_bound
from thems_jobs.core.humanize import format_count
from thems_jobs.core.machines.capacity import compute_target
from thems_jobs.core.record import AUTOSCALER, SPIKE_PREFIX, Claim, Record, list_active_claims, set_claim
from thems_jobs.core.schema.autoscaling import AutoscalingConfig
from thems_jobs.core.schema.platform import ConfigError, Platform, Tier

SURGE_S = 6.0  # an overload that lasts this long causes a scale-out
WAVES_S = 15.0  # so does one at both ends of this long, which spans a reload of the waiting room
WINDOW_S = 60.0  # scaling in goes by the mean of this long
STEP_S, STEP_SHARE = 60.0, 4  # after the cooldown, a quarter of the servers may go each minute
GRACE_S = 900.0  # the claim outlasts the cooldown by this: a killed autoscaler is back with the next `routine`
FULL = 0.9  # utilization below which an open waiting room is just emptying


@dataclass(frozen=True)
class Decision:
    """What to do about the demand.

    `out` and `in` run `scale` with `claim`. `hold` only stores it, which changes no target. `stay` explains why no
    server is added; its `cause` is one word.
    """

    kind: Literal["out", "in", "hold", "stay"]
    reason: str = ""
    claim: Claim | None = None
    cause: str = ""


def validate(platform: Platform) -> list[ConfigError]:
    """Return the validation errors of the `autoscaling` section."""
    config, tier = platform.autoscaling, platform.tiers.get(platform.balancing.web_tier)
    if config is None or tier is None:
        return []
    found = []
    if not tier.baseline < get_maximum(platform) <= tier.maximum:
        expected = f"more than the web tier's baseline, {tier.baseline}, and at most its maximum, {tier.maximum}"
        found.append(ConfigError("autoscaling.maximum", str(get_maximum(platform)), expected))
    if not 60 <= config.cooldown_s <= 86400:
        found.append(ConfigError("autoscaling.cooldown_s", str(config.cooldown_s), "60 to 86400 seconds"))
    return found


def get_maximum(platform: Platform) -> int:
    """Return the most web servers that the autoscaler may claim."""
    maximum = _get_config(platform).maximum
    return _get_tier(platform).maximum if maximum is None else maximum


def _get_config(platform: Platform) -> AutoscalingConfig:
    return platform.autoscaling or AutoscalingConfig()


def _get_tier(platform: Platform) -> Tier:
    return platform.tiers[platform.balancing.web_tier]


def select_recent(samples: Sequence[Sample], seconds: float) -> list[Sample]:
    """Return the samples of the last seconds, oldest first. Those with another number of servers are left out."""
    last = samples[-1]
    recent = takewhile(lambda one: one.servers == last.servers and last.at - one.at < seconds, reversed(samples))
    return [*recent][::-1]


def has_surge_begun(platform: Platform, samples: Sequence[Sample]) -> bool:
    """Return whether the last sample is the first of an overload that may cause a scale-out."""
    *before, last = (is_overloaded(_get_tier(platform), [one]) for one in [*samples][-2:])
    return last and not any(before) and samples[-1].servers < get_maximum(platform)


def decide(platform: Platform, record: Record, samples: Sequence[Sample]) -> Decision | None:
    """Return what to do at the time of the last sample, or None. `samples` are oldest first."""
    tier, now = _get_tier(platform), samples[-1].at
    surge, window = select_recent(samples, SURGE_S), select_recent(samples, WINDOW_S)
    if not samples[-1].servers or sum(one.seconds for one in surge) < SURGE_S - 1:
        return None
    if _is_lasting(tier, surge):
        return _scale_out(platform, record, compute_demand(tier, surge), now)
    if _is_recurring(tier, waves := select_recent(samples, WAVES_S)):
        return _scale_out(platform, record, compute_demand(tier, waves), now)
    if sum(one.seconds for one in window) < WINDOW_S / 2:
        return None
    demand = compute_demand(tier, window)
    return _hold(platform, record, demand, now) or _scale_in(platform, record, demand, now) or _explain_bots(demand)


def _is_lasting(tier: Tier, surge: Sequence[Sample]) -> bool:
    """Return whether an overload was there in the first sample and in each third. A single sample may miss it.

    The waiting room stays open after a burst, so the last third must still have the load.
    """
    thirds = _split_in_thirds(surge)
    is_full = _is_full(tier, surge) and _is_full(tier, thirds[-1])
    return is_full and all(is_overloaded(tier, part) for part in (surge[:1], *thirds))


def _is_recurring(tier: Tier, waves: Sequence[Sample]) -> bool:
    """Return whether an overload has come back. Shoppers who began to wait together also reload together."""
    if sum(one.seconds for one in waves) < WAVES_S - 1:
        return False
    thirds = _split_in_thirds(waves)
    return all(is_overloaded(tier, part) and _is_full(tier, part) for part in (waves, thirds[0], thirds[-1]))


def _is_full(tier: Tier, samples: Sequence[Sample]) -> bool:
    return compute_demand(tier, samples).load > FULL * samples[-1].servers


def _split_in_thirds(samples: Sequence[Sample]) -> list[Sequence[Sample]]:
    """Return the thirds that are not empty."""
    return [part for n in range(3) if (part := samples[n * len(samples) // 3 : (n + 1) * len(samples) // 3])]


def _scale_out(platform: Platform, record: Record, demand: Demand, now: float) -> Decision:
    needed, maximum = demand.servers_needed, get_maximum(platform)
    reason = f"{describe_demand(_get_tier(platform), demand)}: demand needs {needed} web servers"
    if demand.servers >= maximum:
        limit = f"{reason}, but autoscaling stops at {maximum}. For more, raise `maximum` or run thems-jobs scale."
        return _hold(platform, record, demand, now) or Decision("stay", limit, cause="maximum")
    count = min(maximum, max(needed, _count_own(platform, record, now)))
    claim = _build_claim(platform, record, count, now, _get_config(platform).cooldown_s)
    reason += f", the maximum is {maximum}" if needed > maximum else ""
    return Decision("out", reason, replace(claim, reason=reason))


def _hold(platform: Platform, record: Record, demand: Demand, now: float) -> Decision | None:
    """Renew the claim if demand needs all of it. Also claim what demand needs of a person's claim, which may end."""
    own, held, cooldown_s = _find_own(record, now), _count_own(platform, record, now), _get_config(platform).cooldown_s
    count = min(demand.servers_kept, _compute_target(platform, record, now), get_maximum(platform))
    if count <= _get_tier(platform).baseline or count < min(held, get_maximum(platform)):
        return None
    if own and count == held and own.until - GRACE_S - now > cooldown_s - STEP_S / 2:
        return None
    return Decision("hold", claim=_build_claim(platform, record, count, now, cooldown_s))


def _scale_in(platform: Platform, record: Record, demand: Demand, now: float) -> Decision | None:
    own, held, tier = _find_own(record, now), _count_own(platform, record, now), _get_tier(platform)
    if own is None or now < own.until - GRACE_S or demand.servers_kept >= held:
        return None
    count = max(demand.servers_kept, held - max(1, held // STEP_SHARE))
    claim = replace(own, until=now) if count <= tier.baseline else _build_claim(platform, record, count, now, STEP_S)
    if _compute_target(platform, set_claim(record, claim), now) >= held:  # a person's claim keeps the servers
        return Decision("hold", claim=claim)
    needed = format_count(max(1, demand.servers_needed), "web server")
    reason = f"{describe_demand(tier, demand)}: demand needs {needed}, and the cooldown is over"
    return Decision("in", reason, replace(claim, reason=reason))


def _explain_bots(demand: Demand) -> Decision | None:
    if demand.rate_limited_s < max(1.0, demand.pages_s):
        return None
    reason = f"{60 * demand.rate_limited_s:,.0f} requests a minute are rate-limited. They reach no web server."
    return Decision("stay", f"{reason} To see from where: thems-jobs status", cause="bots")


def check_bottleneck(platform: Platform, workers: Workers, queries: Mapping[str, float | None]) -> Decision | None:
    """Return why more web servers would not help, or None if they would.

    `workers` is the sum over the web servers, divided by their number. `queries` has the shop's running queries per web
    server, by database node; None for a node that does not respond.
    """
    if is_web_bound(_get_tier(platform), workers):
        return None
    idle = workers.busy - workers.running
    waiting = f"{100 * idle / workers.busy:.0f} % of the busy PHP workers are waiting"
    silent = [name for name, count in queries.items() if count is None]
    if sum(filter(None, queries.values())) >= idle / 2 or (silent and 2 * len(silent) > len(queries)):
        reason = f"{waiting} for the database. More web servers would only add to its load."
        return Decision("stay", f"{reason} See: thems-jobs galera-health", cause="database")
    reason = f"{waiting}, but not for the database: a service that a plugin calls may hang."
    return Decision("stay", f"{reason} PHP's slow log names it: thems-jobs logs --since 10m slow", cause="dependency")


def apply_hold(platform: Platform, claim: Claim, now: float, record: Record) -> Record:
    """Return the record with the claim of a `hold` decision, unless that would change the web tier's target by now."""
    there = next((one for one in record.claims if one.name == claim.name), claim)
    after = set_claim(record, claim)
    is_same = _compute_target(platform, after, now) == _compute_target(platform, record, now)
    return after if is_same and there.by == AUTOSCALER else record


def _compute_target(platform: Platform, record: Record, now: float) -> int:
    return compute_target(platform.balancing.web_tier, _get_tier(platform), list_active_claims(record, now))


def _find_own(record: Record, now: float) -> Claim | None:
    return next((claim for claim in list_active_claims(record, now) if claim.by == AUTOSCALER), None)


def _count_own(platform: Platform, record: Record, now: float) -> int:
    own = _find_own(record, now)
    return own.tiers.get(platform.balancing.web_tier, 0) if own else 0


def _build_claim(platform: Platform, record: Record, count: int, now: float, lasts_s: float) -> Claim:
    """Return the autoscaler's claim. Each traffic spike has its own name, and so its own event report."""
    name = f"{SPIKE_PREFIX}{datetime.fromtimestamp(now, UTC):%Y%m%dT%H%M%SZ}"
    own = _find_own(record, now) or Claim(name, {}, 0, AUTOSCALER, "demand needs them")
    return replace(own, tiers={platform.balancing.web_tier: count}, until=float(round(now + lasts_s + GRACE_S)))
