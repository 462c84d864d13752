"""Runs playbooks on machines with ansible-runner, over the same SSH connections as our own commands."""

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
from thems_jobs.tempdir import PrivateTempDir

if TYPE_CHECKING:
    from thems_jobs.clients.ssh import Ssh

FORKS = 16
POLL_S = 0.5  # how often ansible-runner asks whether to continue
KILL_AFTER_S = 3.0  # from SIGTERM to SIGKILL; jobs must end within 5 s of being told to
CONNECT_TIMEOUT_S = 10
PYTHON_TIMEOUT_S = 60  # to connect and start Python there, which takes a busy machine a while
MESSAGE_LIMIT = 500  # how many characters of a failed task's output to pass on, from the end
# What a failed `raw` task says when its reason is in stdout, as with mitogen (findings/mitogen-hides-errors.sh).
NOISE_LINE = re.compile(r"Shared connection to \S+ closed\.|^non-zero return code$")
REDACTED = "********"
SECRET_LENGTH = 6  # characters; shorter lines would match everywhere
# Playbooks with dozens of tasks, which take a quarter of the processor time with mitogen. Others have a few, and gain
# nothing. Ansible means to drop such strategies in version 2.23: then remove this, and baking takes its old time.
LONG_PLAYBOOKS = ("bake.yml", "edge.yml")
LOG_S = 2.0  # how long to wait for the log after a playbook has ended


class Ansible:
    """The playbooks that come with this package. The user's and the system's Ansible configuration is ignored."""

    def __init__(self, ssh: Ssh, logs: Path | None, limit_s: float) -> None:
        """Given the connections, a folder for logs and the time limit for one playbook, start nothing yet.

        Without a folder, the playbooks' output is not kept.
        """
        self._ssh = ssh
        self._logs = logs
        self._limit_s = limit_s
        self._cancelled = threading.Event()
        self._numbers = itertools.count(1)

    def converge(
        self, hosts: Mapping[str, tuple[str, str]], variables: Mapping[str, Any], anew: bool = False
    ) -> dict[str, str]:
        """Configure machines, given (address, host key) by name; return errors by name, {} if there are none.

        Say if they were baked from other roles than today's: it is much quicker then to know that it will be long.
        """
        return self.play("converge.yml", hosts, variables, anew)

    def bake(self, hosts: Mapping[str, tuple[str, str]], variables: Mapping[str, Any]) -> dict[str, str]:
        """Install on machines what a template of their role contains; return errors by name."""
        return self.play("bake.yml", hosts, variables)

    def seal(self, hosts: Mapping[str, tuple[str, str]]) -> dict[str, str]:
        """Remove the identity of machines that are about to become templates; return errors by name."""
        return self.play("seal.yml", hosts, {})

    def restart(self, hosts: Mapping[str, tuple[str, str]]) -> dict[str, str]:
        """Restart machines and wait until they can be reached again; return errors by name."""
        return self.play("restart.yml", hosts, {})

    @property
    def log_hint(self) -> str:
        """Return a sentence that says where to find out why a playbook failed."""
        if self._logs:
            return "Ansible's log is beside the report: ansible-….log."
        return "To see Ansible's log, run it again with --report-dir FOLDER."

    def cancel(self) -> None:
        """End all playbooks, with their processes, within 5 s, including any that are started from now on."""
        self._cancelled.set()

    def play(
        self, playbook: str, hosts: Mapping[str, tuple[str, str]], variables: Mapping[str, Any], long: bool = False
    ) -> dict[str, str]:
        """Run a playbook on machines; return errors by name. Its output goes into its own log file."""
        if not hosts or self._cancelled.is_set():
            return dict.fromkeys(hosts, "cancelled")
        self._ssh.trust_host_keys(dict(hosts.values()))
        name = f"ansible-{Path(playbook).stem}-{next(self._numbers)}.log"
        log = _Log(self._logs / name if self._logs else Path(os.devnull))
        # ansible-runner writes the whole environment into its folder, so that is private, and removed afterwards.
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
        import ansible_runner  # takes 0.2 s, which `--help` should not have to

        inventory = folder / "inventory.json"
        inventory.write_text(json.dumps(self._inventory(hosts, variables)))
        results = _Results(log, _secrets_in(variables))
        _write_wrapper(folder)
        watch = _Watchdog(folder / "pid", self._cancelled, time.monotonic() + self._limit_s)
        ansible_runner.run(
            private_data_dir=str(folder),
            playbook=str(resources.find_resource("ansible", playbook)),
            inventory=str(inventory),
            envvars={**self._environment(folder, len(hosts)), **(_quick_strategy() if long else {})},
            settings={"pexpect_timeout": POLL_S},
            event_handler=results.take,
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
            "LC_ALL": "C.UTF-8",  # Ansible needs this encoding, and a language that is installed
            "PYTHONDONTWRITEBYTECODE": "",  # compiling Ansible again takes longer than configuring a machine
            "PATH": f"{folder}:{os.environ['PATH']}",  # so that the wrapper is found first
        }


class _Log:
    """A log, written in its own thread: a folder that is full, gone or hangs leaves no machine half configured."""

    def __init__(self, path: Path) -> None:
        self._path, self._texts = path, queue.SimpleQueue[str | None]()
        self._writer = threading.Thread(target=self._write, name=path.name, daemon=True)
        self._writer.start()

    def add(self, text: str) -> None:
        """Given lines, have them written soon."""
        self._texts.put(text)

    def close(self) -> None:
        """Return when everything is written, or cannot be."""
        self._texts.put(None)
        self._writer.join(LOG_S)

    def _write(self) -> None:
        with suppress(OSError), self._path.open("w", encoding="utf-8") as file:
            while (text := self._texts.get()) is not None:
                file.write(text)
                file.flush()


class _Results:
    """Collects a playbook's results: its output in the log, and the last error of each host.

    Anybody who may read the report sees them, so secrets are removed, whatever a task prints.
    """

    def __init__(self, log: _Log, secrets: Sequence[str]) -> None:
        self._log, self._secrets = log, secrets
        self._complaints: dict[str, str] = {}
        self._unwell: set[str] | None = None  # None: the playbook did not finish
        self._error = ""  # the last line with an error of Ansible itself

    def take(self, event: Mapping[str, Any]) -> bool:
        """Given an event, keep what matters. Returning False tells ansible-runner not to write it to a file."""
        if output := self._without_secrets(event.get("stdout") or ""):
            self._log.add(output.rstrip() + "\n")
            self._error = next((line for line in output.splitlines() if "ERROR" in line), self._error)
        data = event.get("event_data", {})
        kind = event.get("event")
        if kind in ("runner_on_failed", "runner_on_unreachable") and not data.get("ignore_errors"):
            what = "cannot be reached" if kind == "runner_on_unreachable" else f"task {data.get('task')!r} failed"
            said = self._without_secrets(_message(data.get("res", {})))[-MESSAGE_LIMIT:]
            self._complaints[data["host"]] = f"{what}: {said}"
        elif kind == "playbook_on_stats":
            self._unwell = {*data.get("failures", {}), *data.get("dark", {})}
        return False

    def _without_secrets(self, text: str) -> str:
        for secret in self._secrets:
            text = text.replace(secret, REDACTED)
        return text

    def errors(self, hosts: Mapping[str, object], verdict: str) -> dict[str, str]:
        """Return errors by host. If the playbook did not finish, hosts without their own error get the verdict."""
        if self._unwell is None:
            shared = verdict or f"Ansible stopped early: {self._error[-500:] or 'without any message'}"
            return {name: self._complaints.get(name, shared) for name in hosts}
        return {name: self._complaints.get(name, "failed, see the log") for name in hosts if name in self._unwell}


class _Watchdog:
    """Ends Ansible in time. Its workers have their own process groups, and end only if Ansible itself gets a SIGTERM.

    ansible-runner would send SIGKILL to Ansible's group alone, and leave the workers and their ssh behind.
    """

    def __init__(self, pid_file: Path, cancelled: threading.Event, deadline: float) -> None:
        self._pid_file = pid_file
        self._cancelled = cancelled
        self._deadline = deadline
        self._told_at: float | None = None
        self.verdict = ""

    def should_kill(self) -> bool:
        """Called all the time: tell Ansible to end when it has to; return True once it has had time to do so."""
        now = time.monotonic()
        if self._told_at is None:
            if not self._cancelled.is_set() and now < self._deadline:
                return False
            self.verdict = "cancelled" if self._cancelled.is_set() else "it took too long and was stopped"
            with suppress(OSError, ValueError):  # not started yet, or over already
                os.kill(int(self._pid_file.read_text()), signal.SIGTERM)
            self._told_at = now
        return now - self._told_at > KILL_AFTER_S


def _quick_strategy() -> dict[str, str]:
    """Return the settings that let Ansible keep one Python on each machine, instead of starting one for every task.

    Whoever sets ANSIBLE_STRATEGY, for example to `linear`, has that instead.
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
    """Given variables, return what must not be shown: all lines of the files that `thems_…_secrets` name.

    Ansible shows results as JSON, where quotes and backslashes look different, so both forms are returned.
    """
    files = [file for name, value in variables.items() if name.endswith("_secrets") for file in value.values()]
    lines = {line.strip() for file in files if file for line in Path(file).read_text().splitlines()}
    lines |= {json.dumps(line, ensure_ascii=False)[1:-1] for line in lines}
    return sorted((line for line in lines if len(line) >= SECRET_LENGTH), key=len, reverse=True)


def _write_wrapper(folder: Path) -> None:
    """Write the program that ansible-runner runs as Ansible: it saves its process id, and ends if we are killed."""
    wrapper = folder / "ansible-playbook"
    ansible = shlex.quote(str(Path(sys.executable).parent / "ansible-playbook"))
    pid_file = shlex.quote(str(folder / "pid"))
    wrapper.write_text(f'#!/bin/sh\necho $$ > {pid_file}\nexec setpriv --pdeathsig TERM {ansible} "$@"\n')
    wrapper.chmod(0o700)


def _message(result: Mapping[str, Any]) -> str:
    """Given a task's result, return the shortest text that explains the failure."""
    for key in ("stderr", "msg", "module_stderr", "stdout"):
        if text := NOISE_LINE.sub("", str(result.get(key, ""))).strip():
            return text
    return f"exit code {result['rc']}" if "rc" in result else "no message"
