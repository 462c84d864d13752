"""A provisioned lab platform, operated through the command line and verified independently of the product."""

import json
import os
import re
import signal
import subprocess
import sys
import threading
import uuid
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import yaml

from tests.lab.real_lab import lab_command
from tests.support.waiting import eventually
from thems_jobs.lab import faults, telegram
from thems_jobs.lab.client import RootClient
from thems_jobs.lab.errors import LabError
from thems_jobs.lab.fake_telegram import Message
from thems_jobs.lab.first_day import set_keys
from thems_jobs.lab.hypervisor import HOST_KEY_PATH
from thems_jobs.lab.layout import LabLayout

PROGRAM = Path(sys.executable).with_name("thems-jobs")
POOL, RECORD = "shop", 9000
OUR_IDS = {*range(9000, 9700), *range(1000, 1200)}  # of `init`, and of lab.yaml
KEPT = "phase-kept"
OFF = {KEPT, "phase-ready"}  # VMs that are stopped on purpose
BALANCERS = ("shop-balancer-1", "shop-balancer-2")
PROVISION = ("provision", "balancer", "web", "--yes")  # the database takes minutes, so its tests provision it
REPORTING = (
    "provision", "scale", "os-upgrade", "os-rollback", "galera-health", "galera-recover", "backup", "restore-test",
    "restore", "wordpress-update", "wordpress-rollback", "certificate", "autoscale", "load-test", "incident", "tamper",
)  # fmt: skip
# Scheduled jobs by their names in jobs/, with the options of vars/. Only the hours differ: a day here lasts minutes.
SCHEDULED = {
    "backup": ("backup", "--if-older", "0", "--yes"),
    "os-upgrade": ("os-upgrade", "--scheduled", "--until", "4 hours", "--yes"),  # with updates: test_nights.py
    "certificate": ("certificate", "--scheduled", "--yes"),
    "daily-report": ("daily-report", "--mail"),
    "restore-test": ("restore-test", "--scheduled", "--yes"),
    "hourly-update": ("wordpress-update", "--scheduled", "--yes"),
    "routine": ("routine", "--once", "--yes"),
}
SILENT = ("convert", "password")  # subcommands without a report
MARK = "THEMS_TEST_RUN"  # environment variable that marks a run and its children
RUN_S = 900  # upper bound for any run, on two busy cores
STOP_S = 20  # Jenkins kills a process this long after SIGTERM
SETTLE_S = 20  # the cluster's VM list lags by 10 s, and a backend is removed only after its last request

_STEP = re.compile(r"\d\d:\d\d:\d\d (\S+) (\S+) (ok|failed|aborted), ")


def later(hours: float) -> str:
    """Return a time from now as --until takes it."""
    return (datetime.now(UTC) + timedelta(hours=hours)).strftime("%Y-%m-%dT%H:%MZ")


def list_urgent_alerts(message: Message) -> list[str]:
    """Return the paragraphs of a Telegram message that have the severity high or disaster."""
    return [alert for alert in message.text.split("\n\n") if alert.startswith(("🔴", "🔥"))]


@dataclass
class Run:
    """A running or finished `thems-jobs`. `steps` lists the finished steps in order, as (action, target)."""

    arguments: tuple[str, ...]
    process: subprocess.Popen[str]
    mark: str
    report_dir: Path | None
    on_step: Callable[["Run"], None]
    errors: list[str] = field(default_factory=list)
    output: str = ""
    steps: list[tuple[str, str]] = field(default_factory=list)

    def __post_init__(self) -> None:
        self._threads = [threading.Thread(target=read, daemon=True) for read in (self._read_errors, self._read_output)]
        for thread in self._threads:
            thread.start()

    def _read_errors(self) -> None:
        assert self.process.stderr is not None
        for line in self.process.stderr:
            self.errors.append(line)
            if step := _STEP.match(line):
                self.steps.append((step[2], step[1]))
                self.on_step(self)

    def _read_output(self) -> None:
        assert self.process.stdout is not None
        self.output = self.process.stdout.read()

    def send(self, number: signal.Signals) -> None:
        """Signal the process but not its children, as Jenkins or the kernel would."""
        with suppress(ProcessLookupError):
            os.kill(self.process.pid, number)

    def wait(self, within_s: float = RUN_S) -> "Run":
        """Wait for it to exit. Assert that it printed no traceback and reported no internal error."""
        try:
            self.process.wait(within_s)
        except subprocess.TimeoutExpired:
            self.process.kill()
            raise AssertionError(f"not over after {within_s:g} s: {self}") from None
        for thread in self._threads:
            thread.join(5)  # a connection kept open by ssh may hold the pipe
        assert "Traceback" not in self.said, self
        assert self.code != 1, self
        return self

    @property
    def code(self) -> int:
        """Its exit code; negative if a signal ended it."""
        assert self.process.returncode is not None
        return self.process.returncode

    @property
    def said(self) -> str:
        """Its stderr and stdout."""
        return "".join(self.errors) + self.output

    @property
    def report(self) -> dict[str, Any]:
        """The report.json it left."""
        assert self.report_dir is not None
        report: dict[str, Any] = json.loads((self.report_dir / "report.json").read_text())
        return report

    def let_run(self, seconds: float) -> "Run":
        """Wait `seconds`, or until it exits. For tests that depend on timing."""
        with suppress(subprocess.TimeoutExpired):
            self.process.wait(seconds)
        return self

    def until_step(self, action: str, target: str = "", within_s: float = 120) -> "Run":
        """Wait until such a step has ended."""
        return self._until(lambda: self._has(action, target), f"no {action} {target}", within_s)

    def until_said(self, text: str, within_s: float = 120) -> "Run":
        """Wait until it has printed this."""
        return self._until(lambda: text in self.said, f"it did not say {text!r}", within_s)

    def _until(self, has_happened: Callable[[], bool], message: str, within_s: float) -> "Run":
        with suppress(AssertionError):  # the one below has the run's output
            eventually(lambda: has_happened() or self.process.poll() is not None, message, within_s)
        if not has_happened() and self.process.poll() is not None:
            self.wait()  # for its last lines
        assert has_happened(), f"{message} within {within_s:g} s: {self}"
        return self

    def _has(self, action: str, target: str) -> bool:
        return any(done == action and target in ("", of) for done, of in self.steps)

    def processes(self) -> dict[int, str]:
        """Return its live processes, including itself, as {PID: command line}."""
        found = {}
        for process in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                if f"{MARK}={self.mark}".encode() in (process / "environ").read_bytes():
                    line = (process / "cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace")
                    if line:  # a zombie has none
                        found[int(process.name)] = line
        return found

    def __str__(self) -> str:
        return f"thems-jobs {' '.join(self.arguments)} exited with {self.process.returncode}:\n{self.said}"


def kill_when(due: Callable[[Run], bool]) -> Callable[[Run], None]:
    """Return a step callback that kills the run when `due` is true."""

    def look(run: Run) -> None:
        if due(run):
            run.send(signal.SIGKILL)

    return look


def freeze_at(action: str) -> Callable[[Run], None]:
    """Return a step callback that sends SIGSTOP after a step of this kind. SIGCONT resumes the run."""

    def look(run: Run) -> None:
        if run.steps[-1][0] == action:
            run.send(signal.SIGSTOP)

    return look


def kill_in_turn(start: Callable[[Callable[[Run], None]], Run], every_step: bool = False) -> set[tuple[str, str]]:
    """Start a run repeatedly, killing it after each new kind of step, until one finishes.

    With `every_step`, kill it after each step of each VM. Return the steps, as (action, target).
    """
    seen: set[tuple[str, str]] = set()

    def is_new(run: Run) -> bool:
        action, target = run.steps[-1]
        new = (action, target) not in seen if every_step else action not in {known for known, _ in seen}
        seen.add((action, target))
        return new

    while (run := start(kill_when(is_new)).wait()).code == -signal.SIGKILL:
        pass
    assert run.code == 0, str(run)
    return seen


@dataclass(frozen=True)
class Vm:
    """A lab VM, according to its Proxmox configuration."""

    vmid: int
    node: str
    name: str
    listed_as: str  # its name in the cluster's VM list, which lags
    pool: str
    address: str
    tags: frozenset[str]
    status: str
    template: bool
    digest: str
    config: Mapping[str, Any]


@dataclass
class Shop:
    """The platform under test."""

    layout: LabLayout
    client: RootClient
    folder: Path  # for platform files and reports
    foreign: dict[int, str] = field(default_factory=dict)  # digests of unmanaged VMs, which must not change
    program: Path = PROGRAM
    platform_file: Path | None = None  # instead of the lab's
    runs: list[Run] = field(default_factory=list)  # of the current test

    # The command line

    def start(
        self,
        *arguments: str,
        platform: Path | None = None,
        on_step: Callable[[Run], None] = lambda _: None,
        before: tuple[str, ...] = (),
    ) -> Run:
        """Start `thems-jobs …` with its own report directory. `before` is a wrapper command, such as unshare."""
        mark = uuid.uuid4().hex
        command = [*before, str(self.program), *arguments]
        report_dir = None
        if arguments[0] in REPORTING or (arguments[0] in ("import", "staging") and arguments[1] not in SILENT):
            report_dir = self.folder / mark
            command += ["--report-dir", str(report_dir)]
        platform = platform or self.platform_file or self.layout.platform
        environment = {**os.environ, MARK: mark, "THEMS_PLATFORM": str(platform)}
        process = subprocess.Popen(
            command, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
            text=True, errors="replace", start_new_session=True, cwd=self.folder,
        )  # fmt: skip
        run = Run(arguments, process, mark, report_dir, on_step)
        self.runs.append(run)
        return run

    def run(self, *arguments: str, platform: Path | None = None, exit_code: int = 0) -> Run:
        """Run `thems-jobs …` and assert its exit code."""
        run = self.start(*arguments, platform=platform).wait()
        assert run.code == exit_code, f"exit {exit_code} expected\n{run}"
        return run

    def end_runs(self) -> None:
        """Kill the runs that a test left running."""
        for run in self.runs:
            if run.process.poll() is None:
                run.process.kill()
                run.process.wait()
        self.runs.clear()

    def platform_with(self, settings: Mapping[str, Any] | None = None, **timeouts: float) -> Path:
        """Return a copy of the lab's platform file with these dotted keys and timeouts."""
        document = yaml.safe_load(self.layout.platform.read_text())
        set_keys(document, {**(settings or {}), **{f"timeouts.{name}": value for name, value in timeouts.items()}})
        path = self.layout.platform.with_name(f"platform-{uuid.uuid4().hex}.yaml")  # its paths are relative
        path.write_text(yaml.safe_dump(document))
        return path

    def with_ready(self, **counts: int) -> Path:
        """Return a copy of the lab's platform file with these warm pool sizes, by tier."""
        return self.platform_with({f"tiers.{tier}.warm_pool": count for tier, count in counts.items()})

    def scale_to(self, web: int, platform: Path | None = None) -> Run:
        """Scale the web tier for an event. For the baseline of two, end the event."""
        wish = ("--end", "test") if web == 2 else ("--tier", f"web={web}", "--event", "test", "--until", later(2))
        return self.run("scale", *wish, "--yes", platform=platform)

    def fault(self, **command: Any) -> None:
        """Inject a fault, as `thems-jobs lab fault` does."""
        faults.send_control_command(self.layout.control, command)

    # Independent checks: the API as root, the VMs by SSH

    def vms(self) -> list[Vm]:
        """Return every VM of the lab, except those that disappear meanwhile."""
        found = []
        for row in self.client.call("GET", "/cluster/resources", type="vm"):
            path = f"/nodes/{row['node']}/qemu/{row['vmid']}"
            with suppress(LabError):
                config = self.client.call("GET", f"{path}/config")
                status = self.client.call("GET", f"{path}/status/current")["status"]
                address = re.search(r"ip=([0-9.]+)", config.get("ipconfig0", ""))
                found.append(
                    Vm(
                        int(row["vmid"]), row["node"], config.get("name", ""), row.get("name", ""), row.get("pool", ""),
                        address[1] if address else "", frozenset(config.get("tags", "").split(";")), status,
                        bool(config.get("template")), config["digest"], config,
                    )
                )  # fmt: skip
        return found

    def vm(self, name: str) -> Vm | None:
        """Return the VM of our pool with this name."""
        return next((vm for vm in self.vms() if vm.pool == POOL and vm.name == name), None)

    def tier(self, tier: str) -> list[Vm]:
        """Return a tier's VMs, sorted by name, without retained and standby VMs."""
        mine = (vm for vm in self.vms() if vm.pool == POOL and f"tier-{tier}" in vm.tags and not OFF & vm.tags)
        return sorted(mine, key=lambda vm: vm.name)

    def kept(self) -> list[Vm]:
        """Return the VMs retained after an OS upgrade, sorted by name."""
        return sorted((vm for vm in self.vms() if vm.pool == POOL and KEPT in vm.tags), key=lambda vm: vm.name)

    def ssh(self, vm: Vm, *command: str, given: Path | None = None) -> str:
        """Run a command on a VM as the operators' user, with the host key from the guest agent.

        `given`: the file that is its standard input.
        """
        key = self.client.call("GET", f"/nodes/{vm.node}/qemu/{vm.vmid}/agent/file-read", file=HOST_KEY_PATH)
        known = self.folder / f"known-{uuid.uuid4().hex}"
        known.write_text(f"{vm.address} {' '.join(key['content'].split()[:2])}\n")
        login = [
            "nsenter", f"--net={self.layout.netns}", "ssh", "-F", "none", "-i", str(self.layout.ssh_key),
            "-o", "StrictHostKeyChecking=yes", "-o", f"UserKnownHostsFile={known}", "-o", "ConnectTimeout=5",
            f"thems@{vm.address}", *command,
        ]  # fmt: skip
        with (given or Path(os.devnull)).open("rb") as file:
            done = subprocess.run(login, stdin=file, capture_output=True, text=True, check=False, timeout=60)
        assert done.returncode == 0, f"{vm.name}: {command}: {done.stderr}"
        return done.stdout

    def has_booted(self, vm: Vm) -> bool:
        """Return whether a VM's guest agent responds. Assert that SSH then works."""
        with suppress(LabError):
            return self.ssh(vm, "true") == ""
        return False

    def run_in_guest(self, vm: Vm, script: str) -> str:
        """Run a script as root through the guest agent, which needs neither the network nor free disk space."""
        return self.client.run_in_guest(f"/nodes/{vm.node}/qemu/{vm.vmid}", ["sh", "-c", script])

    def describe_state(self, since: float) -> str:
        """Return the host's load, and each running VM's last warnings and first crash since a Unix time."""
        journal = f"timeout 10 journalctl --quiet --no-hostname --since @{since:.0f}"
        script = (
            f"{journal} --priority warning | awk '!seen[substr($0, 16)]++' | tail -n 30; "  # 15 columns are the time
            f"{journal} | grep -E -m 1 -B 5 -A 30 ': (panic:|fatal error:|F[0-9]{{4}} )' || true"  # Go's crashes: info
        )
        found = ["load {:.0f} in the last minute, {:.0f} in the last five".format(*os.getloadavg())]
        with suppress(LabError):  # the test may have stopped the API
            for vm in (vm for vm in self.vms() if vm.status == "running"):
                try:
                    found.append(f"{vm.name}:\n{self.run_in_guest(vm, script)}")
                except LabError as error:
                    found.append(f"{vm.name}: {error}")
        return "\n".join(found)

    def expect_no_ringing_alert(self, since: float, but: str | None = None) -> None:
        """Assert that no message in the lab's Telegram chat rang after a Unix time, but for alerts with this regex."""
        rang = [one for one in telegram.read_messages(self.layout) if one.rings and one.at > since]
        if but:  # a message may hold several alerts
            rang = [one for one in rang if {bool(re.search(but, x)) for x in list_urgent_alerts(one)} != {True}]
        assert not rang, "".join(map(telegram.format_message, rang))

    def table(self, balancer: Vm) -> dict[str, Any]:
        """Return the output of `thems-balancer show`."""
        view: dict[str, Any] = json.loads(self.ssh(balancer, "sudo", "thems-balancer", "show"))
        return view

    def record(self) -> dict[str, Any]:
        """Return the platform's record."""
        text = str(next(vm for vm in self.vms() if vm.vmid == RECORD).config.get("description", ""))
        record: dict[str, Any] = json.loads(text[text.index("{") :])
        return record

    def plant(self, vmid: int, name: str, **more: str) -> None:
        """Create an unmanaged VM, which must stay unchanged."""
        self.fault(do="foreign-vm", vmid=vmid, name=name, **more)
        self.foreign[vmid] = next(vm for vm in self.vms() if vm.vmid == vmid).digest

    def uproot(self, vmid: int) -> None:
        """Assert that an unmanaged VM is unchanged, and remove it."""
        vm = next(vm for vm in self.vms() if vm.vmid == vmid)
        assert vm.digest == self.foreign.pop(vmid)
        self.client.await_task(self.client.call("DELETE", f"/nodes/{vm.node}/qemu/{vmid}?purge=1"))

    def unlock_and_destroy(self, vm: Vm) -> None:
        """Remove a VM that a lost task left locked. Only root may do this."""
        path = f"/nodes/{vm.node}/qemu/{vm.vmid}"
        self.client.call("PUT", f"{path}/config", delete="lock", skiplock=1)
        self.client.await_task(self.client.call("DELETE", f"{path}?destroy-unreferenced-disks=1"))

    def expect_settled(self, web: int) -> None:
        """Assert that the platform has converged with `web` web servers and nothing partially created."""
        eventually(lambda: self._settled(web), f"the platform has not converged with {web} web servers", SETTLE_S)

    def _settled(self, web: int) -> bool:
        vms = self.vms()
        ours = [vm for vm in vms if vm.pool == POOL and not vm.template and vm.vmid != RECORD and KEPT not in vm.tags]
        machines = {vm.name: vm for vm in ours}
        serving = [vm.name for vm in ours if "phase-serving" in vm.tags]
        tiers = Counter(next((tag for tag in vm.tags if tag.startswith("tier-")), "no tier") for vm in ours)
        assert tiers == {"tier-web": web, "tier-balancer": 2}, f"VMs in the pool: {sorted(machines)}"
        assert len(serving) == len(ours) == len(machines), (
            f"partially created VMs or duplicate names: {sorted(vm.name for vm in ours)}"
        )
        assert all(vm.status == "running" and not vm.config.get("lock") for vm in ours), ours
        addresses = Counter(vm.address for vm in vms if vm.address)
        assert set(addresses.values()) == {1}, f"one address on two VMs: {addresses}"
        wanted = {vm.name: (f"{vm.address}:80", 100, "up") for vm in ours if "tier-web" in vm.tags}
        views = [self.table(vm) for vm in ours if "tier-balancer" in vm.tags]
        for view in views:
            seen = {name: (s["address"], s["weight"], s["state"]) for name, s in view["servers"].items()}
            listed = {name: (s["address"], s["weight"], "up") for name, s in view["list"].items()}
            assert seen == wanted, f"active backends: {seen}, not {wanted}"
            assert listed == wanted, f"stored backend list: {listed}, not {wanted}"
        assert sum(bool(view["holds"]) for view in views) == 1, f"the VIP is held by {[v['holds'] for v in views]}"
        record = self.record()
        assert not {"lease", "asks", "intents", "approved"} & set(record), f"left in the record: {record}"
        stray = [vm for vm in vms if vm.pool != POOL and vm.vmid in OUR_IDS and vm.vmid not in self.foreign]
        assert not stray, f"orphaned VMs outside the pool: {stray}"
        volumes = self.client.call("GET", "/nodes/pve1/storage/shared/content")
        orphans = {int(volume["vmid"]) for volume in volumes if volume.get("vmid")} - {vm.vmid for vm in vms}
        assert not orphans, f"disks without a VM: {orphans}"
        self.expect_foreign_untouched(vms)
        return True

    def expect_foreign_untouched(self, vms: list[Vm] | None = None) -> None:
        """Assert that every unmanaged VM is unchanged."""
        digests = {vm.vmid: vm.digest for vm in (vms or self.vms()) if vm.vmid in self.foreign}
        assert digests == self.foreign, "an unmanaged VM was changed"


@dataclass
class Visitors:
    """Traffic from `thems-jobs lab traffic`."""

    process: subprocess.Popen[str]
    report: Path

    @classmethod
    def enter(cls, shop: Shop, count: int, slow: int) -> "Visitors":
        """Start `count` clients, and `slow` clients on a 10 s page; return once they get responses."""
        report = shop.folder / f"visitors-{uuid.uuid4().hex}.json"
        command = lab_command(
            "traffic", "--count", str(count), "--slow-count", str(slow), "--report", report,
            "--dir", shop.layout.directory,
        )  # fmt: skip
        visitors = cls(subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True), report)
        eventually(lambda: visitors.seen()["requests"] > count, "no visitor is served", 20)
        return visitors

    def seen(self) -> dict[str, Any]:
        """Return the statistics so far."""
        summary: dict[str, Any] = json.loads(self.report.read_text())
        return summary

    def leave(self) -> dict[str, Any]:
        """Stop after the requests in flight; return the statistics."""
        self.process.send_signal(signal.SIGTERM)
        self.process.communicate(timeout=90)
        return self.seen()
