"""Ansible playbook execution through ansible-runner, sharing the connections of the SSH client."""

from __future__ import annotations

import importlib.util
import itertools
import json
import os
import queue
import re
import shlex
import signal
import sys
import threading
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

from thems_jobs import resources
from thems_jobs.errors import StepFailed, ThemsError, Unreachable
from thems_jobs.programs import write_zipapps
from thems_jobs.tempdir import PrivateTempDir

if TYPE_CHECKING:
    from thems_jobs.clients.ssh import Ssh

FORKS = 16
POLL_S = 0.5  # interval of ansible-runner's cancel callback
KILL_AFTER_S = 3.0  # from SIGTERM to SIGKILL; a cancelled job must exit within 5 s
CONNECT_TIMEOUT_S = 10
PYTHON_TIMEOUT_S = 60  # to connect and start Python, which is slow on a busy VM
MESSAGE_LIMIT = 500  # trailing characters of a failed task's output to report
# Boilerplate from a failed `raw` task whose real error is in stdout (findings/mitogen-hides-errors.sh).
NOISE_LINE = re.compile(r"Shared connection to \S+ closed\.|^non-zero return code$")
REDACTED = "********"
SECRET_LENGTH = 6  # characters; shorter lines would match everywhere
# Playbooks with dozens of tasks: Mitogen cuts their CPU time to a quarter. Short playbooks gain nothing.
# Ansible plans to drop third-party strategies in 2.23. Remove this then; template builds will be slower again.
LONG_PLAYBOOKS = ("bake.yml", "edge.yml")
UNREACHABLE = "cannot be reached"  # begins the error of a host that did not respond, or whose connection was lost
REJECTED = re.compile(r"Permission denied|verification failed")  # Ansible calls that unreachable too
LOG_S = 2.0  # how long to wait for the log after a playbook has ended


class Ansible:
    """Runner for the bundled playbooks. User and system Ansible configuration is ignored."""

    def __init__(self, ssh: Ssh, logs: Path | None, limit_s: float) -> None:
        """`logs` is the directory for playbook output (None discards it); `limit_s` is the timeout per playbook."""
        self._ssh = ssh
        self._logs = logs
        self._limit_s = limit_s
        self._cancelled = threading.Event()
        self._numbers = itertools.count(1)

    def converge(
        self, hosts: Mapping[str, tuple[str, str]], variables: Mapping[str, Any], roles_changed: bool = False
    ) -> dict[str, str]:
        """Configure VMs. `hosts` maps name to (IP address, SSH host key). Return errors by name, {} on success.

        Set `roles_changed` if the VMs' template was built from older roles: that long run is much faster with Mitogen.
        """
        return self.play("converge.yml", hosts, variables, roles_changed)

    def bake(self, hosts: Mapping[str, tuple[str, str]], variables: Mapping[str, Any]) -> dict[str, str]:
        """Install the template contents of each VM's role. Return errors by name."""
        return self.play("bake.yml", hosts, variables)

    def seal(self, hosts: Mapping[str, tuple[str, str]]) -> dict[str, str]:
        """Remove the identity of VMs before their conversion to templates. Return errors by name."""
        return self.play("seal.yml", hosts, {})

    def restart(self, hosts: Mapping[str, tuple[str, str]]) -> dict[str, str]:
        """Reboot VMs and wait until they are reachable. Return errors by name."""
        return self.play("restart.yml", hosts, {})

    @property
    def log_hint(self) -> str:
        """A sentence for error messages that points to the playbook log."""
        if self._logs:
            return "Ansible's logs are beside the report: ansible-*.log."
        return "To see Ansible's log, run it again with --report-dir FOLDER."

    def cancel(self) -> None:
        """Stop all playbooks and their processes within 5 s. Playbooks requested later are cancelled too."""
        self._cancelled.set()

    def play(
        self, playbook: str, hosts: Mapping[str, tuple[str, str]], variables: Mapping[str, Any], long: bool = False
    ) -> dict[str, str]:
        """Run a playbook with its own log file; `long` enables Mitogen. Return errors by host name."""
        if not hosts or self._cancelled.is_set():
            return dict.fromkeys(hosts, "cancelled")
        self._ssh.trust_host_keys(dict(hosts.values()))
        name = f"ansible-{Path(playbook).stem}-{next(self._numbers)}.log"
        log = _Log(self._logs / name if self._logs else Path(os.devnull))
        # ansible-runner writes the entire environment to its directory, so use a private, temporary one.
        with PrivateTempDir() as folder:
            try:
                return self._run(
                    folder.path, playbook, hosts, variables, log, long or Path(playbook).name in LONG_PLAYBOOKS
                )
            finally:
                log.close()

    def _run(
        self,
        folder: Path,
        playbook: str,
        hosts: Mapping[str, tuple[str, str]],
        variables: Mapping[str, Any],
        log: _Log,
        long: bool,
    ) -> dict[str, str]:
        import ansible_runner  # the import takes 0.2 s; keep it out of `--help`

        inventory = folder / "inventory.json"
        programs = {"thems_programs": str(write_zipapps(folder / "programs"))}
        inventory.write_text(json.dumps(self._inventory(hosts, {**variables, **programs})))
        results = _Results(log, _secrets_in(variables))
        watch = _Watchdog(folder / "pid", self._cancelled, time.monotonic() + self._limit_s)
        ansible_runner.run(
            private_data_dir=str(folder),
            binary="/bin/sh",
            cmdline=_build_shell_arguments(resources.find_resource("ansible", playbook), folder / "pid"),
            inventory=str(inventory),
            envvars={**self._environment(folder, len(hosts)), **(_mitogen_environment() if long else {})},
            settings={"pexpect_timeout": POLL_S},
            event_handler=results.handle_event,
            cancel_callback=watch.should_kill,
            quiet=True,
            suppress_env_files=True,
        )
        return results.errors(hosts, watch.verdict)

    def _inventory(self, hosts: Mapping[str, tuple[str, str]], variables: Mapping[str, Any]) -> dict[str, Any]:
        return {
            "all": {
                "hosts": {name: {"ansible_host": address} for name, (address, _) in hosts.items()},
                "vars": {
                    **variables,
                    "ansible_user": self._ssh.user,
                    "ansible_ssh_args": shlex.join(self._ssh.options),
                },
            }
        }

    def _environment(self, folder: Path, host_count: int) -> dict[str, str]:
        return {
            "ANSIBLE_CONFIG": str(resources.find_resource("ansible", "ansible.cfg")),
            "ANSIBLE_FORKS": str(min(FORKS, host_count)),
            "ANSIBLE_HOME": str(folder / "home"),
            "ANSIBLE_HOST_KEY_CHECKING": "True",  # ansible-runner would disable it
            "ANSIBLE_LOCAL_TEMP": str(folder / "tmp"),
            "ANSIBLE_NOCOLOR": "1",
            "ANSIBLE_PIPELINING": "1",
            "ANSIBLE_SSH_RETRIES": "2",
            "ANSIBLE_TIMEOUT": str(CONNECT_TIMEOUT_S),
            "LC_ALL": "C.UTF-8",  # Ansible requires an installed UTF-8 locale
            "PYTHONDONTWRITEBYTECODE": "",  # recompiling Ansible takes longer than configuring a VM
        }


def translate_error(name: str, error: str, remedy: str, reference: str) -> ThemsError:
    """Return the exception for a host's error: Unreachable if a retry may reach it, or StepFailed with `reference`."""
    detail = f"{error.rstrip('.')}."
    if error.startswith(UNREACHABLE) and not REJECTED.search(error):
        return Unreachable(name, detail, remedy)
    return StepFailed(name, detail, remedy, reference)


class _Log:
    """A log file with its own writer thread, so that a full or hung file system cannot interrupt a playbook."""

    def __init__(self, path: Path) -> None:
        self._path, self._texts = path, queue.SimpleQueue[str | None]()
        self._writer = threading.Thread(target=self._write, name=path.name, daemon=True)
        self._writer.start()

    def add(self, text: str) -> None:
        """Queue text for writing."""
        self._texts.put(text)

    def close(self) -> None:
        """Wait up to LOG_S for the queued text to be written."""
        self._texts.put(None)
        self._writer.join(LOG_S)

    def _write(self) -> None:
        with suppress(OSError), self._path.open("w", encoding="utf-8") as file:
            while (text := self._texts.get()) is not None:
                file.write(text)
                file.flush()


class _Results:
    """Collector of a playbook's output and the last error of each host.

    Secrets are redacted from all task output, because every reader of the report can see it.
    """

    def __init__(self, log: _Log, secrets: Sequence[str]) -> None:
        self._log, self._secrets = log, secrets
        self._host_errors: dict[str, str] = {}
        self._failed_hosts: set[str] | None = None  # None: the playbook did not finish
        self._error = ""  # Ansible's own last error line

    def handle_event(self, event: Mapping[str, Any]) -> bool:
        """Record an ansible-runner event. Return False so that ansible-runner does not write it to a file."""
        if output := self._redact(event.get("stdout") or ""):
            self._log.add(output.rstrip() + "\n")
            self._error = next((line for line in output.splitlines() if "ERROR" in line), self._error)
        data = event.get("event_data", {})
        kind = event.get("event")
        if kind in ("runner_on_failed", "runner_on_unreachable") and not data.get("ignore_errors"):
            what = UNREACHABLE if kind == "runner_on_unreachable" else f"task {data.get('task')!r} failed"
            message = self._redact(_message(data.get("res", {})))[-MESSAGE_LIMIT:]
            self._host_errors[data["host"]] = f"{what}: {message}"
        elif kind == "playbook_on_stats":
            self._failed_hosts = {*data.get("failures", {}), *data.get("dark", {})}
        return False

    def _redact(self, text: str) -> str:
        for secret in self._secrets:
            text = text.replace(secret, REDACTED)
        return text

    def errors(self, hosts: Mapping[str, object], verdict: str) -> dict[str, str]:
        """Return errors by host. If the playbook was interrupted, hosts without an error get `verdict`."""
        if self._failed_hosts is None:
            shared = verdict or f"Ansible stopped early: {self._error[-500:] or 'without any message'}"
            return {name: self._host_errors.get(name, shared) for name in hosts}
        return {
            name: self._host_errors.get(name, "failed, see the log") for name in hosts if name in self._failed_hosts
        }


class _Watchdog:
    """Timeout and cancellation for Ansible. Its workers exit only if the main process gets SIGTERM.

    They have their own process groups, so ansible-runner's SIGKILL would leave them and their ssh processes running.
    """

    def __init__(self, pid_file: Path, cancelled: threading.Event, deadline: float) -> None:
        self._pid_file = pid_file
        self._cancelled = cancelled
        self._deadline = deadline
        self._terminated_at: float | None = None
        self.verdict = ""

    def should_kill(self) -> bool:
        """Send SIGTERM on timeout or cancellation; return True after the grace period. Polled by ansible-runner."""
        now = time.monotonic()
        if self._terminated_at is None:
            if not self._cancelled.is_set() and now < self._deadline:
                return False
            self.verdict = "cancelled" if self._cancelled.is_set() else "the playbook timed out and was stopped"
            with suppress(OSError, ValueError):  # not started yet, or already exited
                os.kill(int(self._pid_file.read_text()), signal.SIGTERM)
            self._terminated_at = now
        return now - self._terminated_at > KILL_AFTER_S


def _mitogen_environment() -> dict[str, str]:
    """Return the environment that enables Mitogen, which reuses one Python process per host for all tasks.

    An ANSIBLE_STRATEGY in the environment, such as `linear`, takes precedence.
    """
    if os.environ.get("ANSIBLE_STRATEGY"):
        return {}
    spec = importlib.util.find_spec("ansible_mitogen")
    folder = Path(spec.origin or "").parent if spec else Path()
    return {
        "ANSIBLE_STRATEGY": "mitogen_linear",
        "ANSIBLE_STRATEGY_PLUGINS": str(folder / "plugins" / "strategy"),
        "ANSIBLE_TIMEOUT": str(PYTHON_TIMEOUT_S),
    }


def _secrets_in(variables: Mapping[str, Any]) -> list[str]:
    """Return the strings to redact: every line of the files named by the `thems_…_secrets` variables.

    Ansible prints results as JSON, so the JSON-escaped form of each line is included.
    """
    files = [file for name, value in variables.items() if name.endswith("_secrets") for file in value.values()]
    lines = {line.strip() for file in files if file for line in Path(file).read_text().splitlines()}
    lines |= {json.dumps(line, ensure_ascii=False)[1:-1] for line in lines}
    return sorted((line for line in lines if len(line) >= SECRET_LENGTH), key=len, reverse=True)


def _build_shell_arguments(playbook: Path, pid_file: Path) -> str:
    """Return the arguments with which sh records its PID and becomes an Ansible that exits if thems-jobs is killed.

    A script file would not do. If another thread forks while it is written, it cannot be run: "Text file busy".
    """
    script = f'echo $$ > {shlex.quote(str(pid_file))}; exec setpriv --pdeathsig TERM "$@"'
    return shlex.join(["-c", script, "sh", str(Path(sys.executable).parent / "ansible-playbook"), str(playbook)])


def _message(result: Mapping[str, Any]) -> str:
    """Return the most specific error text in a task result."""
    for key in ("stderr", "msg", "module_stderr", "stdout"):
        if text := NOISE_LINE.sub("", str(result.get(key, ""))).strip():
            return text
    return f"exit code {result['rc']}" if "rc" in result else "no message"
