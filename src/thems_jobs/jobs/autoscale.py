"""The `autoscale` command: watch demand at the load balancers, and decide when `scale` must run."""

import logging
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import closing, suppress
from dataclasses import dataclass, field
from functools import partial
from statistics import fmean

from thems_jobs.clients.demand import DemandWatcher, fetch_workers
from thems_jobs.core.demand import Demand, Sample, Workers, compute_demand, is_overloaded
from thems_jobs.core.facts import Facts, Machine, Phase
from thems_jobs.core.job import RefreshScope
from thems_jobs.core.planners import autoscaling
from thems_jobs.core.planners.autoscaling import Decision
from thems_jobs.core.record import Record
from thems_jobs.core.roles.database.members import list_database_machines
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import ThemsError
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.inventory.observe import observe

log = logging.getLogger(__name__)

SAMPLE_S = 1.0
RECORD_S = 15.0  # how often the claims are read
RECONNECT_S, RETRY_S = 30.0, 5.0  # after one load balancer was lost; after all were, or Proxmox
RECHECK_S = 15.0  # until a bottleneck outside the web tier is examined again
PROBED, PROBE_TTL_S = 3, 10.0  # web servers whose workers are examined; how long after its start a probe is used
OBSERVE_S = 30.0  # between two observations for a scale-out that may not come; limits the load on Proxmox


def validate(platform: Platform) -> list[str]:
    """Return an error message if autoscaling is off or impossible."""
    if platform.autoscaling is None:
        return ["The platform file has no `autoscaling` section: autoscaling is off."]
    return ["Simulated VMs serve no traffic, so there is no demand to measure."] if platform.reach.simulated else []


@dataclass
class Autoscaler:
    """Watches until `ends_at` (Unix time). With `dry_run`, it writes nothing.

    `problem` is the error that keeps it from watching at present, or "".
    """

    platform: Platform
    clients: Clients
    ends_at: float
    dry_run: bool
    on_demand: Callable[[Demand], None]
    problem: str = ""
    _samples: deque[Sample] = field(default_factory=lambda: deque(maxlen=2 * int(autoscaling.WINDOW_S)))
    _examined_at: float = 0.0
    _probes: list[Future[Workers | None]] = field(default_factory=list)
    _probed_at: float = 0.0
    _observation: Future[Facts] | None = None
    _observed_at: float = 0.0

    def watch(self) -> Iterator[Decision]:
        """Yield each decision to scale out, to scale in, or to add no server. The caller acts before it resumes."""
        while not self._is_over():
            try:
                yield from self._watch_connected()
            except ThemsError as error:
                if self.problem != str(error):
                    log.warning("%s", error)
                self.problem = str(error)
                self.clients.clock.wait([], RETRY_S)

    def take_observation(self) -> Facts | None:
        """Return the full observation that began with the overload, once. None if it has failed, or is not recent."""
        observation, self._observation = self._observation, None
        if observation and self.clients.clock.now() < self._observed_at + PROBE_TTL_S:
            self.clients.clock.wait([observation], PROBE_TTL_S)
            if observation.done() and not observation.exception():  # otherwise the run meets the error itself
                return observation.result()
        return None

    def _is_over(self) -> bool:
        return self.clients.clock.now() >= self.ends_at or self.clients.clock.is_stopping()

    def _watch_connected(self) -> Iterator[Decision]:
        """Watch until the VMs may have changed. Raise ThemsError if Proxmox or all load balancers are unreachable."""
        platform, clock = self.platform, self.clients.clock
        facts = observe(platform, self.clients, None, RefreshScope(), roles=())
        serving = _list_serving(facts, platform.balancing.balancer_tier)
        record, read_at, tier = facts.known_record, facts.at, platform.tiers[platform.balancing.web_tier]
        with closing(DemandWatcher(self.clients.ssh, {one.name: one.address for one in serving})) as watcher:
            while not self._is_over() and not (watcher.problems and clock.now() > facts.at + RECONNECT_S):
                clock.wait([], SAMPLE_S)
                self._samples.append(watcher.fetch_sample())
                if is_overloaded(tier, [self._samples[-1]]):
                    self._start_probes(facts)  # they end about when the overload has lasted long enough
                    self._start_observation()
                self.on_demand(compute_demand(tier, autoscaling.select_recent(self._samples, autoscaling.SURGE_S)))
                if clock.now() > read_at + RECORD_S:
                    record, read_at = self.clients.proxmox.read_record()[0], clock.now()
                self.problem, decision = "", autoscaling.decide(platform, record, self._samples)
                if decision and decision.kind == "hold":
                    record = self._hold(decision, record)
                elif decision and (checked := self._check(decision, facts)):
                    yield checked
                    if checked.claim:
                        self._samples.clear()
                        return

    def _hold(self, decision: Decision, record: Record) -> Record:
        """Store the claim without the run lock: no target changes, so no other run's plan does."""
        assert decision.claim  # noqa: S101 - see Decision
        change = partial(autoscaling.apply_hold, self.platform, decision.claim, self.clients.clock.now())
        return change(record) if self.dry_run else self.clients.proxmox.change_record(change)

    def _check(self, decision: Decision, facts: Facts) -> Decision | None:
        """Return the decision, or why more web servers would not help; None if that was examined moments ago."""
        if decision.kind != "out" and decision.cause != "maximum":
            return decision
        if self.clients.clock.now() < self._examined_at + RECHECK_S:
            return None
        checked = self._find_bottleneck(facts) or decision
        self._examined_at = 0.0 if checked.claim else self.clients.clock.now()
        return checked

    def _start_probes(self, facts: Facts) -> None:
        """Ask some web servers what their workers do, unless they were asked moments ago."""
        clients, servers = self.clients, _list_serving(facts, self.platform.balancing.web_tier)

        def fetch(server: Machine) -> Workers | None:
            with suppress(ThemsError):
                return fetch_workers(clients.ssh, server.name, server.address)
            return None

        if clients.clock.now() > self._probed_at + PROBE_TTL_S:
            self._probes = [clients.clock.detach(partial(fetch, server)) for server in servers[:PROBED]]
            self._probed_at = clients.clock.now()

    def _start_observation(self) -> None:
        """Observe what the gates of `scale` need, if an overload has just begun. That takes about four seconds."""
        platform, clock = self.platform, self.clients.clock
        if autoscaling.has_surge_begun(platform, self._samples) and clock.now() > self._observed_at + OBSERVE_S:
            self._observation = clock.detach(partial(observe, platform, self.clients, None, RefreshScope()))
            self._observed_at = clock.now()

    def _find_bottleneck(self, facts: Facts) -> Decision | None:
        """Return why more web servers would not help. If no web server can tell, overload is the likely cause."""
        clients = self.clients
        self._start_probes(facts)
        if not (seen := [one for probe in self._probes if (one := probe.result())]):
            return None
        workers = Workers(fmean(one.busy for one in seen), fmean(one.running for one in seen))
        if autoscaling.check_bottleneck(self.platform, workers, {}) is None:
            return None
        nodes = {m.name: m.address for m in list_database_machines(self.platform, facts) if m.phase is Phase.SERVING}
        counts = clients.databases.members.count_running_queries(nodes) if clients.databases else {}
        shares = {name: count and count / self._samples[-1].servers for name, count in counts.items()}
        return autoscaling.check_bottleneck(self.platform, workers, shares)


def _list_serving(facts: Facts, tier: str) -> list[Machine]:
    return [
        machine for machine in facts.list_machines(tier) if machine.phase is not Phase.BUILDING and machine.reachable
    ]
