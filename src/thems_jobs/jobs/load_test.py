"""The `load-test` command: ramp up shoppers on a staging copy, and store what one VM of each tier handles."""

import logging
import threading
from collections.abc import Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from thems_jobs.clients.git import list_tracked_files
from thems_jobs.clients.locust import LoadGenerator, Scenario, Target, find_scenario
from thems_jobs.core import load_test
from thems_jobs.core.facts import Facts, Machine
from thems_jobs.core.humanize import format_count
from thems_jobs.core.job import Job, StepResult
from thems_jobs.core.load_test import Limits, Result, Stage
from thems_jobs.core.outcome import ExitCode, Outcome
from thems_jobs.core.plan import TEMPORARY, Action, Plan, Step
from thems_jobs.core.planners import load_test as planner
from thems_jobs.core.planners import shoppers
from thems_jobs.core.planners.temporary_vms import find_temporary_vm
from thems_jobs.core.record import Capacity
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.roles.web import STAGING_PORT
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import StepFailed, ThemsError, parsing_response
from thems_jobs.ops.clients import Clients, build_job
from thems_jobs.ops.inventory.observe import observe
from thems_jobs.ops.perform import guard_by_lease, perform
from thems_jobs.ops.shop.repository import SiteFiles
from thems_jobs.ops.shop.staging import StagingCopy, build_bypass_pattern

log = logging.getLogger(__name__)

SETTLE_SHARE = 1 / 3  # of a stage, in which shoppers arrive or leave and nothing is measured
MAX_GENERATOR_CPU = 0.9  # Locust's own threshold for its warning


@dataclass(frozen=True)
class Parameters:
    """`scenario` is a locustfile, or None for the default. A result from before `since` (Unix time) is replaced."""

    scenario: Scenario | None
    limits: Limits
    stage_s: float
    since: float


def parse_scenario(path: Path | None, platform_file: Path) -> tuple[Scenario | None, list[str]]:
    """Return the scenario that --scenario names, or None for the default; and the errors. Nothing is executed."""
    found = find_scenario(path, list_tracked_files(platform_file.resolve().parent)) if path else None
    return (None, [f"--scenario: found {str(path)!r}, expected {found}."]) if isinstance(found, str) else (found, [])


def validate(platform: Platform) -> list[str]:
    """Return a message for each reason why the load test cannot run."""
    cluster = get_cluster_config(platform)
    if platform.shop is None or cluster is None or cluster.backup is None:
        return ["A load test copies the shop from a backup: the platform file needs shop and database.cluster.backup."]
    if platform.reach.simulated:
        return ["Simulated VMs serve no traffic, so they cannot be load-tested."]
    return []


def plan(platform: Platform, parameters: Parameters, facts: Facts) -> Plan:
    """Plan the remaining steps. The approval covers the scenario's file name and the length of a stage."""
    found, scenario = planner.plan(platform, parameters.since, facts, parameters.stage_s), parameters.scenario
    note = f"{scenario.path.name if scenario else 'the default scenario'}, {parameters.stage_s:g} s a stage"
    steps = (replace(step, note=note) if step.action is Action.LOAD_TEST else step for step in found.steps)
    found = replace(found, steps=tuple(steps))
    return replace(found, notes=(*found.notes, f"It runs {scenario.path}")) if scenario and found.notes else found


@dataclass
class _LoadTest:
    """The step `load-test`. It appends each finished stage to `stages`."""

    parameters: Parameters
    stages: list[Stage]
    cancelled: threading.Event

    def perform_steps(
        self, platform: Platform, clients: Clients, steps: Sequence[Step], facts: Facts
    ) -> Mapping[str, StepResult]:
        if steps[0].action is not Action.LOAD_TEST:
            return perform(platform, clients, steps, facts)
        try:
            capacity = self._measure(platform, clients, facts, facts.machines[steps[0].target])
            record = clients.proxmox.change_record(guard_by_lease(facts, lambda old: replace(old, capacity=capacity)))
        except ThemsError as error:
            self.stages.clear()
            return {steps[0].key: StepResult(error)}
        return {steps[0].key: StepResult(record=record)}

    def _measure(self, platform: Platform, clients: Clients, facts: Facts, web: Machine) -> Capacity:
        shop, cluster, limits = platform.shop, get_cluster_config(platform), self.parameters.limits
        assert shop and cluster  # noqa: S101, PT018 - see validate
        copy = StagingCopy(platform, clients, facts, web, SiteFiles(shop).load_manifest())
        copy.start_database()
        copy.serve(facts.known_record.delivered.release)
        machines = [web, find_temporary_vm(platform, facts, cluster.tier) or web]
        cache = (platform.balancing.page_cache_ttl_s, build_bypass_pattern())
        self.stages.clear()
        with closing(
            LoadGenerator(self.parameters.scenario, Target(shop.url, web.address, STAGING_PORT, *cache))
        ) as load:
            while count := load_test.choose_shoppers(platform, self.stages, limits):
                self.stages.append(self._run_stage(platform, clients, load, machines, count))
                log.warning("%s", load_test.describe_stage(self.stages[-1]))
        if capacity := load_test.compute_capacity(platform, self.stages, limits, clients.clock.now()):
            return capacity
        example = f" ({last.errors[0]})" if (last := self.stages[-1]).errors else ""
        detail = f"no stage was within the limits. {load_test.describe_stage(last)}{example}."
        raise StepFailed(web.name, detail, load_test.suggest_remedy(last, limits), "load-test-failed")

    def _run_stage(
        self, platform: Platform, clients: Clients, load: LoadGenerator, machines: Sequence[Machine], count: int
    ) -> Stage:
        settle_s = SETTLE_SHARE * self.parameters.stage_s
        load.set_shoppers(count)
        self._wait(settle_s)
        before = [_read_cpu(clients, machine) for machine in machines]
        load.fetch_stage()
        self._wait(self.parameters.stage_s - settle_s)
        stage = load.fetch_stage()
        web, database = (
            min(1.0, (after[1] - first[1]) / (after[0] - first[0]) / platform.tiers[machine.tier].cores)
            for machine, first in zip(machines, before, strict=True) for after in [_read_cpu(clients, machine)]
        )  # fmt: skip
        if stage.generator_cpu > MAX_GENERATOR_CPU:
            detail = f"Locust needs all of a core for {count:,} shoppers, so their response times are wrong."
            raise StepFailed("control node", detail, "Use a faster one, or a lighter scenario.", "load-test-failed")
        return replace(stage, web_cpu=web, database_cpu=database)

    def _wait(self, seconds: float) -> None:
        if self.cancelled.wait(seconds):
            raise StepFailed("load test", "it was cancelled, and has no result.", "Run it again.", "load-test-failed")


def _read_cpu(clients: Clients, machine: Machine) -> tuple[float, float]:
    """Return a VM's uptime and all its CPU time, in seconds. Raise Unreachable or StepFailed on failure."""
    words = clients.ssh.run(machine.address, ["cat", "/proc/uptime", "/sys/fs/cgroup/cpu.stat"]).output.split()
    with parsing_response(machine.name, "cpu.stat", StepFailed):
        return float(words[0]), int(words[words.index("usage_usec") + 1]) / 1e6


def add_result(
    platform: Platform, parameters: Parameters, stages: Sequence[Stage], _clients: Clients, outcome: Outcome
) -> Outcome:
    """Add the stages and what follows from them to the outcome. A run that has yielded without a result is degraded."""
    limits = parameters.limits
    capacity = load_test.compute_capacity(platform, stages, limits, outcome.ended_at)
    if capacity is None or not any(one.action is Action.LOAD_TEST and one.outcome == "ok" for one in outcome.steps):
        if outcome.exit is not ExitCode.OK:
            left = " and ".join(row.name for row in outcome.after if row.phase == TEMPORARY)
            advice = (f"Temporary VMs are left: {left}. To discard them:", " thems-jobs scale --expire") if left else ()
            return replace(outcome, advice=advice)
        reason = f"Yielded to {outcome.yielded_to}." if outcome.yielded_to else outcome.message
        message = f"The load test has no result. {reason}"
        return replace(outcome, exit=ExitCode.DEGRADED, message=message, next=outcome.command)
    each = [
        f"One {shoppers.NOUNS[platform.tiers[name].role]} handles {format_count(own.shoppers, 'shopper')}"
        + (f" and {own.shoppers * capacity.orders:,.1f} orders a minute" if capacity.orders else "")
        + (" (extrapolated)." if load_test.is_extrapolated(platform.tiers[name].role, stages, limits) else ".")
        for name, own in capacity.tiers.items()
    ]
    most, limit = shoppers.find_limit(platform, capacity)
    conclusions = (
        load_test.describe_end(stages, parameters.limits),
        f"The platform's limit is {format_count(most, 'shopper')} without headroom, set by {limit}.",
        *load_test.list_doubts(stages, parameters.limits),
    )
    result = Result(tuple(sorted(stages, key=lambda one: one.shoppers)), parameters.limits, capacity)
    message = " ".join(each if not outcome.next else [outcome.message, *each])
    return replace(outcome, message=message, advice=conclusions, load_test=result)


def job(platform: Platform, parameters: Parameters, stages: list[Stage], clients: Clients) -> Job:
    """Build the job for the runner. The finished stages are appended to `stages`."""
    test, planned = _LoadTest(parameters, stages, threading.Event()), partial(plan, platform, parameters)

    def cancel() -> None:
        test.cancelled.set()
        clients.cancel()

    return replace(build_job("load-test", platform, clients, observe, planned, test.perform_steps), cancel=cancel)
