"""Zabbix maintenance windows that suppress alerts while a run works on VMs. They expire if the run dies.

VMs that start serving during the run are registered in Zabbix immediately.
"""

import logging
import math
import threading
from collections.abc import Mapping, Sequence
from dataclasses import replace

from thems_jobs.core.facts import Facts, Machine, Phase
from thems_jobs.core.job import Job, RefreshScope, StepResult
from thems_jobs.core.monitoring.planned_work import list_awaiting_secrets
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import ThemsError
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.monitoring.zabbix import open_zabbix, sync_hosts

log = logging.getLogger(__name__)

DURATION_S, RENEW_S = 300.0, 60.0  # Zabbix ends it at the next full minute
# Until a restarted VM's problems have resolved, or a halted run is resumed. Zabbix rounds the end down to a minute.
GRACE_S = 150.0
FINAL_ACTIONS = (Action.SERVE, Action.UNDRAIN, Action.BACKUP)  # after these, the run is done with the VM
START_TIMEOUT_S = 5.0  # maximum wait for a window to start; not repeated while Zabbix is unresponsive


class MaintenanceWindow:
    """The Zabbix maintenance window of one job, renewed by a background thread. It does nothing without Zabbix."""

    def __init__(self, platform: Platform, clients: Clients) -> None:
        self._platform, self._clients = platform, clients
        self._ends = dict[str, float]()  # by VM name: when it leaves the window (Unix time)
        self._taken_down = set[str]()  # drained or stopped; only these stay in the window after the run
        self._awaiting = set[str]()  # VMs with old secrets; their hosts get the new PSK once they are in the window
        self._wake, self._confirmed, self._ended = threading.Event(), threading.Event(), threading.Event()
        self._responsive = True
        self._thread: threading.Thread | None = None

    def wrap(self, job: Job) -> Job:
        """Wrap a job so that each VM is in maintenance from its first step until shortly after its last."""
        if self._platform.zabbix is None:
            return job

        def observe(previous: Facts | None, scope: RefreshScope) -> Facts:
            if previous:  # a resumed run may begin with a wait
                waiting = [previous.machines[s.target] for s in scope.waits if s.target in previous.machines]
                self._announce([machine for machine in waiting if machine.phase is Phase.DRAINING])
            facts = job.observe(previous, scope)
            self._awaiting = list_awaiting_secrets(facts)
            return facts

        def perform(steps: Sequence[Step], facts: Facts) -> Mapping[str, StepResult]:
            self._announce([facts.machines[s.target] for s in steps if s.target in facts.machines])
            self._taken_down |= {step.target for step in steps if step.action is Action.STOP_DB}  # as in a restore
            done = job.perform(steps, facts)
            for step in steps:
                if step.action in FINAL_ACTIONS and step.target in self._ends:
                    self._ends[step.target] = self._clients.clock.now() + GRACE_S
            if any(step.action is Action.SERVE for step in steps):
                self._wake.set()  # register the VM now, not at the end of the run
            return done

        return replace(job, observe=observe, perform=perform)

    def _announce(self, machines: Sequence[Machine]) -> None:
        """Add VMs to the window. Wait for Zabbix to confirm if any of them is serving, and therefore monitored.

        A hung VM is not added: its outage is not planned, so its alerts must arrive.
        """
        self._taken_down |= {machine.name for machine in machines if machine.phase is Phase.DRAINING}
        new = [m for m in machines if self._ends.get(m.name) != math.inf and not m.hung and not m.run.reset]
        if not new:
            return
        self._confirmed.clear()
        self._ends |= {machine.name: math.inf for machine in new}
        self._wake.set()
        if self._thread is None:
            self._thread = threading.Thread(target=self._renew_loop, name="maintenance", daemon=True)
            self._thread.start()
        monitored = any(machine.phase is Phase.SERVING for machine in new)
        if self._responsive and monitored and not self._confirmed.wait(START_TIMEOUT_S):
            self._responsive = False

    def _list_names(self) -> list[str]:
        """Return the VMs that are in the window now."""
        now = self._clients.clock.now()
        return sorted(name for name, end in self._ends.copy().items() if end > now)

    def _renew_loop(self) -> None:
        made = [""]  # maintenance IDs, newest last
        while not self._ended.is_set():
            self._wake.clear()
            try:
                zabbix = open_zabbix(self._platform, self._clients)  # reconnect: its VM may be replaced
                until = self._clients.clock.now() + DURATION_S
                if names := self._list_names():
                    made.append(zabbix.start_maintenance(self._platform.name, names, until, made[-1]))
                else:
                    zabbix.end_maintenances(made)
                self._responsive = True
                if not self._wake.is_set():
                    self._confirmed.set()
                if sync_hosts(self._platform, self._clients, zabbix, self._awaiting - {*names}).create:
                    self._wake.set()  # extend the window to the new hosts
            except ThemsError as error:
                log.info("No Zabbix maintenance window, so this run may trigger alerts: %s", error)
                self._responsive = False
                self._confirmed.set()
            if not self._ended.is_set():
                self._wake.wait(RENEW_S)
        self._close(made)

    def _close(self, made: Sequence[str]) -> None:
        """Sync the hosts and delete the maintenances `made`. VMs that were taken down keep one for GRACE_S."""
        try:
            zabbix = open_zabbix(self._platform, self._clients)
            sync_hosts(self._platform, self._clients, zabbix, self._awaiting)
            self._responsive = True
            names, until = sorted(self._taken_down & {*self._list_names()}), self._clients.clock.now() + GRACE_S
            kept = zabbix.start_maintenance(self._platform.name, names, until, made[-1]) if names else ""
            zabbix.end_maintenances({*made} - {kept})
        except ThemsError as error:  # the windows expire on their own
            log.info("%s", error)
            self._responsive = False

    def end(self, within_s: float) -> None:
        """Sync the hosts and end the window, waiting at most `within_s` seconds."""
        if self._thread is None:
            return
        self._ended.set()
        self._wake.set()
        self._thread.join(within_s)
        if self._thread.is_alive() or not self._responsive:
            log.warning("Zabbix is not updated yet; it will be within minutes.")
