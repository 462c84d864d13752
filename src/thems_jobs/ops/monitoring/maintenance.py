"""While a run works on machines, Zabbix tells nobody that they are away. If the run dies, that ends by itself.

Machines that begin to serve meanwhile are known at once.
"""

import logging
import threading
from collections.abc import Mapping, Sequence
from dataclasses import replace

from thems_jobs.core.facts import Facts, Machine, Phase
from thems_jobs.core.job import Job, StepResult
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import ThemsError
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.monitoring.zabbix import open_zabbix, sync_hosts

log = logging.getLogger(__name__)

DURATION_S, RENEW_S = 300.0, 60.0  # Zabbix ends it at the next full minute
START_TIMEOUT_S = 5.0  # how long a run waits at most until Zabbix knows of its work; only once if that is in vain


class MaintenanceWindow:
    """What one job does, as Zabbix knows it: maintenances, kept up to date by a thread of its own.

    Without a Zabbix, nothing happens.
    """

    def __init__(self, platform: Platform, clients: Clients) -> None:
        self._platform, self._clients = platform, clients
        self._names = set[str]()
        self._asked, self._known, self._over = threading.Event(), threading.Event(), threading.Event()
        self._answers = True
        self._thread: threading.Thread | None = None

    def wrap(self, job: Job) -> Job:
        """Return the job with its steps announced before they begin."""
        if self._platform.zabbix is None:
            return job

        def perform(steps: Sequence[Step], facts: Facts) -> Mapping[str, StepResult]:
            self._announce([facts.machines[s.target] for s in steps if s.target in facts.machines])
            done = job.perform(steps, facts)
            if any(step.action is Action.SERVE for step in steps):
                self._asked.set()  # so that Zabbix knows the machine now, not when the run ends
            return done

        return replace(job, perform=perform)

    def _announce(self, machines: Sequence[Machine]) -> None:
        """Have Zabbix know that these are worked on, and wait for that if it watches any of them."""
        new = [machine for machine in machines if machine.name not in self._names]
        if not new:
            return
        self._known.clear()
        self._names |= {machine.name for machine in new}
        self._asked.set()
        if self._thread is None:
            self._thread = threading.Thread(target=self._renew_loop, name="planned work", daemon=True)
            self._thread.start()
        if (
            self._answers
            and any(machine.phase is Phase.SERVING for machine in new)
            and not self._known.wait(START_TIMEOUT_S)
        ):
            self._answers = False

    def _renew_loop(self) -> None:
        made = [""]  # the maintenances, the newest last
        while not self._over.is_set():
            self._asked.clear()
            try:
                zabbix = open_zabbix(self._platform, self._clients)  # each time: its machine may be replaced
                until = self._clients.clock.now() + DURATION_S
                made.append(zabbix.start_maintenance(self._platform.name, sorted(self._names), until, made[-1]))
                self._answers = True
                if not self._asked.is_set():
                    self._known.set()
                if sync_hosts(self._platform, self._clients, zabbix).create:
                    self._asked.set()  # these are worked on, too
            except ThemsError as error:
                log.info("Zabbix does not know of this work, and may tell people of it: %s", error)
                self._answers = False
                self._known.set()
            if not self._over.is_set():
                self._asked.wait(RENEW_S)
        try:
            zabbix = open_zabbix(self._platform, self._clients)
            sync_hosts(self._platform, self._clients, zabbix)
            self._answers = True
            zabbix.end_maintenances(made)
        except ThemsError as error:  # the maintenances end by themselves
            log.info("%s", error)
            self._answers = False

    def end(self, within_s: float) -> None:
        """Have Zabbix know what machines there are now, and that the work is over, if that is possible in time."""
        if self._thread is None:
            return
        self._over.set()
        self._asked.set()
        self._thread.join(within_s)
        if self._thread.is_alive() or not self._answers:
            log.warning("Zabbix does not know of the changes yet, but will within minutes.")
