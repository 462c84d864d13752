"""The autoscaler through days of noisy traffic, with events, nightly upgrades and kills. Nightly: a week."""

import math
import random
from collections import deque
from dataclasses import replace
from itertools import pairwise

import pytest

from tests.simulation.schedules import TIMEOUTS, Schedule, Wish, make_platform, scale_wish
from tests.simulation.session import Faults
from tests.simulation.test_os_upgrade import NIGHTLY
from tests.support.sampling import WHOLE, seed
from thems_jobs.core.demand import TARGET_UTILIZATION, Sample
from thems_jobs.core.outcome import ExitCode
from thems_jobs.core.planners import autoscaling
from thems_jobs.core.record import Record, read, write
from thems_jobs.core.runs.events import Event
from thems_jobs.core.schema.autoscaling import AutoscalingConfig
from thems_jobs.jobs import scale

HOUR_S, DAY_S, TICK_S, ROUTINE_S = 3600.0, 86400.0, 3.0, 600.0
BEGINS_S, LASTS_S = (0.0, 7 * DAY_S) if WHOLE else (17 * HOUR_S, 1.5 * HOUR_S)
PAGES_S = 20.0  # of one fully used web server
CUTS, COOLDOWN_S = 0.15, 900  # the share of runs that are killed


class Week:
    """A platform, its traffic, and the commands that `routine` and the night run on it."""

    def __init__(self, number: int, cores: int, workers: int) -> None:
        self.chance, platform = random.Random(number), make_platform(random.Random(2))
        self.web = replace(platform.tiers["web"], minimum=2, baseline=2, maximum=9, cores=cores, php_workers=workers)
        self.platform = replace(
            platform, tiers={**platform.tiers, "web": self.web}, autoscaling=AutoscalingConfig(cooldown_s=COOLDOWN_S),
            proxmox=replace(platform.proxmox, nodes=("pve1", "pve2", "pve3")),
        )  # fmt: skip
        self.schedule = Schedule(self.platform, random.Random(number))
        self.schedule.furnish(2, 2)
        self.clock, self.noise = self.schedule.clock, 0.0
        self.zero = self.clock.now() - BEGINS_S
        days = [self.zero + day * DAY_S for day in range(7)]
        self.spikes = [(at + self.chance.uniform(17.2, 17.5) * HOUR_S, self.chance.uniform(3, 5)) for at in days]
        self.events = tuple(
            Event(f"show-{at}", at + 19 * HOUR_S, at + 19.4 * HOUR_S, {"web": 8}, 600) for at in days[::2]
        )

    def compute_load(self, at: float) -> float:
        """Return the demand in fully used web servers. An event's crowd stays longer than its claim."""
        load = 1.1 - 0.8 * math.cos(2 * math.pi * (at - self.zero - 4 * HOUR_S) / DAY_S)
        load += sum(size * math.exp((start - at) / 900) for start, size in self.spikes if start <= at)
        return load + sum(2.5 for event in self.events if event.starts_at <= at < event.ends_at + 900)

    def take_sample(self, load: float, servers: int) -> Sample:
        """Model each server as an M/M/c queue whose requests also spend a quarter of their time on the database."""
        self.noise += -self.noise * TICK_S / 120 + self.chance.gauss(0, 0.015)
        load *= (1 + self.noise) * self.chance.gauss(1, 0.08)
        used, slots = min(load / servers, 0.999), min(self.web.cores, self.web.php_workers)
        present = servers * (1.25 * slots * used + used ** math.sqrt(2 * slots + 2) / (1 - used))
        limit = servers * self.web.php_workers
        return Sample(
            self.clock.now(), TICK_S, servers, min(present, limit), min(max(0.0, present - limit), limit), 0,
            round(min(load, servers) * PAGES_S * TICK_S), round(max(0.0, load - servers) * PAGES_S * TICK_S),
        )  # fmt: skip

    @property
    def record(self) -> Record:
        return read(self.schedule.world.vms[1000].description, "shop")

    def run(self, wish: Wish) -> bool:
        """Run a command. Return False if it was killed; it is not repeated."""
        faults = Faults(kill_at=self.chance.randint(1, 120), kill_how="after") if self.chance.random() < CUTS else None
        outcome = self.schedule.run(wish, faults)
        assert outcome is None or outcome.exit in (ExitCode.OK, ExitCode.DEGRADED), (wish.command, outcome.message)
        if outcome is None:
            self.clock.pass_by(TIMEOUTS.lease_s + 1)
        return outcome is not None

    def run_routine(self) -> None:
        now = self.clock.now()
        self.run(scale_wish(self.platform, scale.Parameters(calendar=self.events, at=now)))
        if 2 * HOUR_S <= (now - self.zero) % DAY_S < 2 * HOUR_S + ROUTINE_S:
            self.schedule.with_newer_template()
            self.run(NIGHTLY)


@pytest.mark.timeout(1800)
@pytest.mark.parametrize(("cores", "workers"), [(2, 16), (4, 24), (4, 4)] if WHOLE else [(2, 16)])
def test_it_does_not_flap_and_needs_little_more_than_perfect_foresight(cores: int, workers: int) -> None:
    week = Week(seed(), cores, workers)
    platform, clock, samples = week.platform, week.clock, deque[Sample](maxlen=40)
    decisions, needs = list[tuple[float, str]](), deque[tuple[float, int]]()
    used_s = best_s = short_s = routine_at = 0.0
    record, servers, last_at = week.record, 2, clock.now()
    while (now := clock.now()) < week.zero + BEGINS_S + LASTS_S:
        load, event = week.compute_load(now), any(one.begins_at <= now < one.ends_at for one in week.events)
        need = min(week.web.maximum, max(2, math.ceil(load / TARGET_UTILIZATION)))
        while needs and (needs[-1][1] <= need or needs[0][0] < now - COOLDOWN_S):
            needs.pop() if needs[-1][1] <= need else needs.popleft()
        needs.append((now, need))
        used_s += servers * (now - last_at)
        best_s += max(needs[0][1], 8 * event) * (now - last_at)
        short_s, last_at = short_s + (now - last_at) * (load > servers), now
        samples.append(week.take_sample(load, servers))
        decision = autoscaling.decide(platform, record, samples)
        if decision and decision.claim and decision.kind == "hold":
            record = autoscaling.apply_hold(platform, decision.claim, now, record)
            week.schedule.world.vms[1000].description = write(record, "shop")
        elif (decision and decision.claim) or now >= routine_at:
            if decision and decision.claim:
                decisions.append((now, decision.kind))
                week.run(scale_wish(platform, scale.request_claim(platform, decision.claim, now)))
            else:
                week.run_routine()
                routine_at = now + ROUTINE_S
            samples.clear()  # the next routine starts without them
            record, servers = week.record, week.schedule.monitor.serving()
            assert 2 <= servers <= week.web.maximum + 1
        clock.pass_by(TICK_S)

    def has_risen(at: float, later: float) -> bool:
        return week.compute_load(later) > 1.2 * week.compute_load(at)

    print(f"{len(decisions)} decisions, {used_s / best_s:.2f} × the VM-hours, {short_s:.0f} s overloaded")
    assert {kind for _, kind in decisions} == {"in", "out"}
    assert not [
        (at, later) for (at, one), (later, other) in pairwise(decisions)
        if one != other and later - at < COOLDOWN_S and not (other == "out" and has_risen(at, later))
    ]  # fmt: skip
    assert used_s <= (1.3 if workers > cores else 1.5) * best_s  # then the workers are the limit, not the CPU
    assert short_s <= 600 * math.ceil(LASTS_S / DAY_S)
