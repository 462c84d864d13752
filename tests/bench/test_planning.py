"""Planning time for thousands of VMs, relative to a calibration loop."""

import time
from collections.abc import Callable
from dataclasses import replace

import pytest

from tests.bench.bench_lab import NOISE, Tell
from tests.support.sample_platforms import make_platform, sound_facts
from thems_jobs.core.facts import Facts
from thems_jobs.core.plan import find_ready_steps
from thems_jobs.core.planners.fleet import plan_tiers
from thems_jobs.core.runs.timeline import simulate_timeline
from thems_jobs.core.schema.platform import Platform

LOOPS = 5_000_000  # about 0.25 s on the reference host


def seconds(call: Callable[[], object]) -> float:
    """Return a call's CPU seconds, which other load disturbs less than its duration."""
    begin = time.process_time()
    call()
    return time.process_time() - begin


def calibrate() -> float:
    def loop() -> int:
        total = 0
        for number in range(LOOPS):
            total += number & 7
        return total

    return min(seconds(loop) for _ in range(3))


def roomy(facts: Facts) -> Facts:
    """Return the facts with nodes that have ample capacity."""
    nodes = {name: replace(node, memory_mib=1 << 24, cores=9000) for name, node in facts.nodes.items()}
    return replace(facts, nodes=nodes)


def big_platform(machines: int) -> Platform:
    platform = make_platform(
        nodes=tuple(f"pve{n}" for n in range(40)), maximum=machines + 1, web_addresses="10.80.0.1-10.80.60.0"
    )
    web = replace(platform.tiers["web"], vmids="100000-120000")
    return replace(platform, tiers={"web": web, "lb": replace(platform.tiers["lb"], vmids="1200-1219")})


@pytest.mark.parametrize(("there", "wanted"), [(2, 5000), (5000, 2), (2500, 5000)], ids=["up", "down", "half"])
def test_planning_5000_vms(there: int, wanted: int, tell: Tell) -> None:
    platform = big_platform(5000)
    facts = roomy(sound_facts(platform, web=there))
    calibration = calibrate()
    planned = min(seconds(lambda: plan_tiers(platform, facts, {"web": wanted})) for _ in range(2))
    plan = plan_tiers(platform, facts, {"web": wanted})
    played = seconds(lambda: simulate_timeline(plan, {}))
    looked = seconds(lambda: find_ready_steps(plan, frozenset()))
    tell(
        f"plan {there} → {wanted}: {planned:.2f} s = {planned / calibration:.1f} loops, "
        f"timeline {played:.2f} s, heads {looked:.3f} s, {len(plan.steps)} steps"
    )
    assert plan.refusals == ()
    assert planned <= 4 * NOISE * calibration  # under 1 s on the reference host
    assert played <= 4 * NOISE * calibration


def test_planning_grows_in_proportion(tell: Tell) -> None:
    platform = big_platform(5000)
    facts = roomy(sound_facts(platform))

    def took(wanted: int) -> float:
        return min(
            seconds(lambda: simulate_timeline(plan_tiers(platform, facts, {"web": wanted}), {})) for _ in range(3)
        )

    ratio = took(4000) / took(1000)
    tell(f"four times the VMs take {ratio:.1f} times as long")
    assert ratio < 8
