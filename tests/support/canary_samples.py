"""Realistic canary statistics: mixed pages, long tails, crawlers, a busy database, short outages, vulnerability
scanners and background errors."""

import math
import random
from collections import Counter
from collections.abc import Iterator
from functools import cache

from thems_jobs.core.canary import CanaryResult, ResponseStats, Verdict, evaluate_canary

PAGES_MS = {60: 0.3, 120: 0.1, 180: 0.25, 250: 0.25, 900: 0.05, 1500: 0.05}  # medians, and their shares of the visits
BAD_MINUTE = 0.005  # chance per minute that a VM is four times slower; also that 30 % of its responses fail
MISSED = 0.02  # share of normal responses that are 404; a vulnerability scanner gets only 404s
ERRORS = {"a plugin's warning": 0.05, "a missing picture": 0.01, "a timeout at a bank": 0.003, "a rare one": 0.0005}
STUCK = 0.0005  # chance per minute that a VM develops an error of its own, which it logs for ten minutes
STEP = 0.05  # slowness in logarithmic steps, so that pages can be drawn from a few thousand prepared ones


def soak(
    seed: int,
    failing_ratio: float = 0.0,
    slower_ratio: float = 0.0,
    refusing_ratio: float = 0.0,
    erring_ratio: float = 0.0,
) -> Iterator[dict[str, ResponseStats]]:
    """Yield per-minute statistics of a canary that is worse by these ratios, and of the others, with twice its traffic.

    `erring_ratio` is the share of successful requests that write a new error to the canary's log.
    """
    rng, number, stuck = random.Random(seed), 0, {"canary": -10, "others": -10}
    while True:
        number += 1
        crawled = rng.choice(list(PAGES_MS)) if rng.random() < 0.15 else 0
        visits = 20 * rng.lognormvariate(0, 0.4) * (2 if crawled else 1)
        busy = rng.gauss(0, 0.3) + (math.log(3) if rng.random() < 0.03 else 0)  # slows all of them
        broken_ratio = 0.2 if rng.random() < 0.01 else 0.001  # fails on all of them
        bot = 40 if rng.random() < 0.05 else 0  # number of scanner requests to the canary, and to each of the others
        minute = {}
        for name, share in (("canary", 1), ("others", 2)):
            slowness, failed_ratio = busy + rng.gauss(0, 0.05), broken_ratio
            if rng.random() < BAD_MINUTE:
                slowness += math.log(4)
            if rng.random() < BAD_MINUTE:
                failed_ratio += 0.3
            if name == "canary":
                slowness += math.log(1 + slower_ratio)
                failed_ratio += failing_ratio
            count = max(0, round(rng.gauss(share * visits, math.sqrt(share * visits))))
            failed = sum(rng.random() < failed_ratio for _ in range(count))
            refused_ratio = MISSED + (refusing_ratio if name == "canary" else 0)
            refused = sum(rng.random() < refused_ratio for _ in range(count - failed))
            found = Counter(rng.choices(pages(crawled, round(slowness / STEP)), k=count - failed - refused))
            refused += max(0, round(rng.gauss(share * bot, math.sqrt(share * bot))))
            kinds = {**ERRORS, "a new one": erring_ratio if name == "canary" else 0.0}
            errors = {kind for kind, ratio in kinds.items() if rng.random() < 1 - (1 - ratio) ** count}
            if rng.random() < STUCK * share:
                stuck[name] = number
            if number - stuck[name] < 10:
                errors.add(f"trouble of {name}")
            minute[name] = ResponseStats(found, failed, refused, errors=frozenset(errors))
        yield minute


def ending(minutes: Iterator[dict[str, ResponseStats]]) -> Verdict:
    """Run a soak until the canary analysis reaches a verdict, and return it."""
    seen: list[dict[str, ResponseStats]] = []
    while True:
        seen += [next(minutes) for _ in range(60)]
        verdict = evaluate_canary("canary", seen)
        if verdict.finding is not CanaryResult.INCONCLUSIVE or verdict.final:
            return verdict


@cache
def pages(crawled: int, steps: int) -> list[int]:
    """Return response times in ms, slowed by `steps`. `crawled` is the median of the crawled page type (0: none)."""
    return [two_digits(ms * math.exp(steps * STEP)) for ms in usual_pages(crawled)]


@cache
def usual_pages(crawled: int) -> list[float]:
    rng = random.Random(crawled)
    found = []
    for median in rng.choices(list(PAGES_MS), list(PAGES_MS.values()), k=2000):
        ms = rng.lognormvariate(math.log(crawled if crawled and rng.random() < 0.4 else median), 0.5)
        long_tail = 2 * rng.paretovariate(1.2) if rng.random() < 0.03 else 1
        found.append(ms * long_tail)
    return found


def two_digits(ms: float) -> int:
    """Round milliseconds down to two significant digits, as the load balancer does: 1234 becomes 1200."""
    unit = 10 ** max(0, int(math.log10(max(ms, 1))) - 1)
    return int(ms / unit) * unit
