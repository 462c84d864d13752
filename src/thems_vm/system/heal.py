"""Restarts the services of this VM that hang, and reports it. systemd itself restarts only those that exit.

/etc/thems-heal/UNIT holds a service's probe (see roles/base/tasks/services.yml). Any answer passes, even an error or a
refused connection: a restart cures no broken dependency. A service also hangs if one of its processes is stopped.

/run/thems-hung/UNIT exists while the service does not answer, for health checks. /run/thems-heal/UNIT holds the last
report, for Zabbix. Seconds are counted, not timed, because the whole VM may have been paused.
"""

import json
import os
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

from thems_vm.common.errors import CommandFailed
from thems_vm.common.process import execute
from thems_vm.common.systemd import ERROR, notify_systemd

PROBES, HUNG, REPORTS = Path("/etc/thems-heal"), Path("/run/thems-hung"), Path("/run/thems-heal")
PAUSE = Path("/run/thems-heal.off")  # created by an operator who wants to examine a service that hangs
CGROUPS = Path("/sys/fs/cgroup/system.slice")
STOPPED_S = 2  # how long a process may be stopped
LEAVE_S = 5  # for the load balancers to take this VM out of rotation, or for a resumed service to catch up
STOP_S = 60  # a graceful stop takes less; until it ends, the service still counts as hung
REPORT_S = 15  # a service that has hung this long is reported, even if it is not restarted yet
BUSY_WEIGHT = 0.25  # a service that waits for the CPU or the disk gets four times as long
MAX_RESTARTS, RESTART_WINDOW_S = 3, 3600
KEEP_REPORT_S = 600
SETTLED_S = 60  # a service that exits before it has run this long may only lack its configuration, as on a new VM
STARTING_S = 5  # shorter runs do not count towards that
UNIT_FAILED = "MESSAGE_ID=d9b373ed55a64feb8242e02dbe79a49c"  # systemd's journal entry "Failed with result"
GREETINGS = {
    "tcp": b"",  # the server speaks first
    "haproxy": b"show info\n",
    "fastcgi": b"\x01\x09\0\0\0\0\0\0",  # FCGI_GET_VALUES, which PHP-FPM leaves to the next free worker
    "zabbix": b'ZBXD\x01\x23\0\0\0\0\0\0\0{"request":"sender data","data":[]}',
}


class Settings(NamedTuple):
    """How a service is watched. See roles/base/tasks/services.yml."""

    probe: str = ""
    hung_s: int = 30
    restart_s: int = 0
    live_link: str = ""
    reloads: bool = False
    exits: bool = False
    crashes_only: bool = False


class Sample(NamedTuple):
    """What one second showed of a running service."""

    has_answered: bool
    is_stopped: bool = False
    is_busy: bool = False


# --- decisions --------------------------------------------------------------------------------------------


class Patient:
    """The history of one service. `step` is called once a second."""

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.restarts: list[int] = []  # the age of each, in seconds
        self.healthy_s = self.restarting_s = 0
        self.n_restarts: int | None = None  # systemd's NRestarts at the last start
        self.ran_s = 0  # since it was last started on purpose
        self.reset()

    def reset(self) -> None:
        """Forget the symptoms, because the service has ended or started again."""
        self.silent_s = self.stopped_s = self.resumed_s = 0
        self.overdue_s = 0.0
        self.has_given_up = False

    def count_restart(self) -> None:
        self.restarts.append(0)
        self.restarting_s = LEAVE_S if self.settings.reloads else STOP_S
        self.reset()

    def count_start(self, n_restarts: int, run_s: int, was_killed: Callable[[], bool]) -> bool:
        """Return whether a crash ended the last run, which took `run_s`. A start on purpose resets NRestarts."""
        before, self.n_restarts = self.n_restarts, n_restarts
        if before is None or n_restarts <= before:
            self.ran_s = 0
            return False
        self.ran_s += run_s if run_s >= STARTING_S else 0
        return not (self.is_hung() or self.settings.exits) and (self.ran_s >= SETTLED_S or was_killed())

    def is_hung(self) -> bool:
        is_in_treatment = self.resumed_s > 0 or self.restarting_s > 0
        return is_in_treatment or self.silent_s >= self.settings.hung_s or self.stopped_s >= STOPPED_S

    def describe(self) -> str:
        return "was frozen" if self.stopped_s or self.resumed_s else f"did not answer for {self.silent_s} s"

    def step(self, sample: Sample | None) -> str:
        """Return what to do: "resume", "restart", "kill", "report", "give up" or "". None: it is not running."""
        if self.settings.crashes_only:
            sample = None
        self.restarts = [age_s + 1 for age_s in self.restarts if age_s < RESTART_WINDOW_S]
        self.restarting_s = max(0, self.restarting_s - 1)
        if sample is None:
            self.restarting_s = min(self.restarting_s, LEAVE_S)
            self.reset()
        else:
            self.silent_s = 0 if sample.has_answered else self.silent_s + 1
            self.overdue_s = 0 if sample.has_answered else self.overdue_s + (BUSY_WEIGHT if sample.is_busy else 1)
            self.stopped_s = self.stopped_s + 1 if sample.is_stopped else 0
        if not self.is_hung():
            self.healthy_s, self.has_given_up = self.healthy_s + 1, False
            return ""
        self.healthy_s = 0
        return self._choose()

    def _choose(self) -> str:
        if self.resumed_s:
            self.resumed_s += 1
            return "" if self.resumed_s <= LEAVE_S else "kill" if self.stopped_s else "restart"
        is_frozen = self.stopped_s >= STOPPED_S + LEAVE_S
        if not is_frozen and self.overdue_s < (self.settings.restart_s or self.settings.hung_s + LEAVE_S):
            return "report" if self.silent_s == self.settings.hung_s + REPORT_S else ""
        if len(self.restarts) >= MAX_RESTARTS:
            is_news, self.has_given_up = not self.has_given_up, True
            return "give up" if is_news else ""
        # A frozen service can still finish the requests that it has accepted.
        self.resumed_s = int(is_frozen)
        return "resume" if is_frozen else "kill"


# --- observing --------------------------------------------------------------------------------------------


def await_answer(probe: str, timeout_s: float) -> bool:
    """Run a probe, other than `cpu:`. Return False if nothing at all comes back in time."""
    kind, _, target = probe.partition(":")
    try:
        if kind == "run":
            subprocess.run(target.split(), capture_output=True, timeout=timeout_s)
        elif kind == "stat":
            Path(target).stat()
        else:
            exchange(probe, timeout_s)
    except (TimeoutError, BlockingIOError, subprocess.TimeoutExpired):  # BlockingIOError: the listen queue is full
        return False
    except OSError:
        return True
    return True


def exchange(probe: str, timeout_s: float) -> None:
    """Send one request to a TCP or Unix socket, and wait for the start of the response. Raise OSError."""
    url = urlsplit(probe)
    connection = socket.socket(socket.AF_INET if url.netloc else socket.AF_UNIX)
    try:
        connection.settimeout(timeout_s)
        connection.connect((url.hostname, url.port) if url.netloc else url.path)
        if url.scheme == "https":
            import ssl  # only MinIO needs it, and it takes several MiB

            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE  # local, and nothing secret is sent
            connection = context.wrap_socket(connection)
        request = f"GET {url.path}" if url.path else "OPTIONS *"
        http = f"{request} HTTP/1.1\r\nHost: {url.netloc}\r\nConnection: close\r\n\r\n".encode()
        connection.sendall(GREETINGS.get(url.scheme, http))
        connection.recv(65536)
    finally:
        connection.close()


def find_cgroup(unit: str) -> Path | None:
    """Return a service's control group; None if it does not run. Instances of a template have a slice of their own."""
    template, is_instance, _ = unit.partition("@")
    escaped = template.replace("-", r"\x2d")
    cgroup = CGROUPS / f"system-{escaped}.slice" / unit if is_instance else CGROUPS / unit
    return cgroup if cgroup.exists() else None


def read_states(listing: Path) -> set[str]:
    """Return the states (proc_pid_stat(5)) of the tasks in cgroup.procs or cgroup.threads, unless on a terminal."""
    states = set()
    for task in listing.read_text().split():
        with suppress(OSError, ValueError):  # it has exited
            state, _, _, _, terminal, *_ = Path(f"/proc/{task}/stat").read_bytes().rpartition(b")")[2].split()
            if terminal == b"0":
                states.add(state.decode())
    return states


def was_killed(unit: str) -> bool:
    """Return whether a signal has just ended a service. After the restart, only the journal still knows that."""
    options = ("--since=-1min", "--lines=1", "--output=cat", "--output-fields=UNIT_RESULT")
    try:
        done = execute("journalctl", *options, "_PID=1", f"UNIT={unit}", UNIT_FAILED, timeout_s=5)
    except CommandFailed:
        return False
    return done.stdout.strip() in ("signal", "core-dump", "oom-kill")


class Service:
    """A watched service. Its probe runs in a thread, because it may hang too."""

    def __init__(self, unit: str, settings: Settings) -> None:
        self.unit, self.patient = unit, Patient(settings)
        self._answered = threading.Event()
        self._prober = threading.Thread()
        self._run = 0  # the inode of the control group, which changes with each start
        self._cpu = ""
        self._run_s = 0
        self.has_crashed = False  # and that is not reported yet

    def sample(self) -> Sample | None:
        """Return what the last second showed; None if the service does not run, or has just started."""
        cgroup, before = find_cgroup(self.unit), self._run
        try:
            self._run = cgroup.stat().st_ino if cgroup else 0
            if cgroup is None:
                return None
            if self._run != before:
                self._count_crashes()
                return None
            self._run_s += 1
            is_frozen = "frozen 1" in (cgroup / "cgroup.events").read_text()
            is_stopped = is_frozen or "T" in read_states(cgroup / "cgroup.procs")
            if self._has_answered(cgroup):
                return Sample(True, is_stopped)
            is_late = self.patient.silent_s > self.patient.settings.hung_s // 5
            return Sample(False, is_stopped, is_late and bool({"R", "D"} & read_states(cgroup / "cgroup.threads")))
        except OSError:  # it has just ended
            return None

    def _count_crashes(self) -> None:
        n_restarts = int(run_systemctl("show", "--value", "--property=NRestarts", self.unit) or 0)
        self.has_crashed = self.patient.count_start(n_restarts, self._run_s, lambda: was_killed(self.unit))
        self._run_s = 0

    def _has_answered(self, cgroup: Path) -> bool:
        probe, hung_s, restart_s, live_link, *_ = self.patient.settings
        if not probe or (live_link and os.path.realpath(live_link) != os.path.realpath(urlsplit(probe).path)):
            return True
        if probe == "cpu:":
            before, self._cpu = self._cpu, (cgroup / "cpu.stat").read_text().partition("\n")[0]
            return self._cpu != before
        if self._answered.is_set():
            self._answered.clear()
            return True
        if not self._prober.is_alive() and self.patient.silent_s >= hung_s // 5 - 1:
            # One probe waits for as long as it takes, so that it keeps its place in the queue of a busy service.
            self._prober = threading.Thread(target=self._probe, args=(probe, max(hung_s, restart_s)), daemon=True)
            self._prober.start()
        return False

    def _probe(self, probe: str, timeout_s: float) -> None:
        if await_answer(probe, timeout_s):
            self._answered.set()


# --- acting -----------------------------------------------------------------------------------------------


def run_systemctl(*arguments: str) -> str:
    """Return the output of systemctl. Raise OSError if it fails."""
    try:
        done = execute("systemctl", *arguments, timeout_s=20)
    except CommandFailed:
        raise OSError("systemd does not respond") from None
    if done.returncode:
        raise OSError(done.stderr.strip())
    return done.stdout.strip()


def report(unit: str, sentence: str) -> None:
    print(f"{ERROR}{sentence}", flush=True)
    (HUNG / ".report").write_text(f"{sentence}\n")
    (HUNG / ".report").replace(REPORTS / unit)


def treat(unit: str, patient: Patient, action: str) -> None:
    """Carry out a decision of `Patient.step`. Nothing here starts a service that was stopped on purpose."""
    if run_systemctl("show", "--value", "--property=ActiveState", unit) != "active":
        patient.reset()  # systemd has its own timeouts for starts and stops
        return
    what, now = f"{unit} {patient.describe()}", time.strftime("%H:%M:%S UTC", time.gmtime())
    if action == "report":
        report(unit, f"{what} at {now}; it is overloaded or waits for something else, so it was not restarted yet.")
    elif action == "give up":
        report(unit, f"{what} at {now}, and was not restarted: {MAX_RESTARTS} restarts in an hour did not help.")
    elif action == "resume":
        if cgroup := find_cgroup(unit):
            (cgroup / "cgroup.freeze").write_text("0")
        with suppress(OSError):  # only for `systemctl freeze`
            run_systemctl("thaw", unit)
        run_systemctl("kill", "--signal=CONT", unit)
    else:
        patient.count_restart()
        if action == "kill":
            run_systemctl("kill", "--signal=KILL", unit)  # Restart= starts it again
        else:
            verb = "try-reload-or-restart" if patient.settings.reloads else "try-restart"
            run_systemctl(verb, "--no-block", "--job-mode=fail", unit)
        report(unit, f"{what}, and was restarted at {now}.")


def check(service: Service) -> None:
    """Observe a service for this second, and act."""
    unit, patient = service.unit, service.patient
    action = patient.step(None if PAUSE.exists() else service.sample())
    if service.has_crashed:
        report(unit, f"{unit} exited, and systemd restarted it at {time.strftime('%H:%M:%S UTC', time.gmtime())}.")
        patient.healthy_s, service.has_crashed = 1, False
    if action:
        try:
            treat(unit, patient, action)
        except OSError as error:
            report(unit, f"{unit} hangs, and the attempt to {action} it failed: {error}")
    if patient.is_hung():
        (HUNG / unit).touch()
    elif patient.healthy_s == 1:
        (HUNG / unit).unlink(missing_ok=True)
    elif patient.healthy_s == KEEP_REPORT_S:
        (REPORTS / unit).unlink(missing_ok=True)


def load_services(services: dict[str, Service]) -> None:
    """Add the services that Ansible has registered, and update their settings."""
    for file in PROBES.glob("*.service"):
        # An upgrade may register a setting before it restarts this program with the code that knows it.
        given = json.loads(file.read_text())
        settings = Settings(**{key: given[key] for key in Settings._fields if key in given})
        services.setdefault(file.name, Service(file.name, settings)).patient.settings = settings


def main() -> None:
    REPORTS.mkdir(exist_ok=True)
    services, loaded_at = dict[str, Service](), 0
    address = os.environ.pop("NOTIFY_SOCKET", "") or sys.exit("thems-heal must be started by systemd")
    while True:
        if loaded_at != (changed_at := PROBES.stat().st_mtime_ns):
            load_services(services)
            loaded_at = changed_at
        for service in services.values():
            check(service)
        notify_systemd(address)
        time.sleep(1)
