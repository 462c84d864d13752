"""The audit log of an operator's commands: a file on the control node, and the log server if there is one."""

import json
import logging
import os
import shlex
import socket
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, NoReturn

import typer

from thems_jobs.cli import execute, run_log
from thems_jobs.errors import ThemsError

if TYPE_CHECKING:
    from thems_jobs.core.logs import Line
    from thems_jobs.core.schema.platform import Platform
    from thems_jobs.ops.clients import Clients
    from thems_jobs.run.invocation import Invocation

log = logging.getLogger(__name__)
SHARE_S = 5.0  # for `audit_folder` to respond


@dataclass
class Task:
    """A running command. It sets `code`, an ExitCode, and `message`, which must contain no secret."""

    clients: "Clients"
    code: int = 0
    message: str = "Done."

    def exit_like(self, name: str, code: int) -> NoReturn:
        """Exit with the exit code of a program on the VM `name`."""
        from thems_jobs.core.outcome import ExitCode

        self.code, self.message = ExitCode.HALTED if code else ExitCode.OK, f"Exit code {code} on {name}."
        raise typer.Exit(code)


@contextmanager
def audited(
    platform: "Platform", invocation: "Invocation", shown: Sequence[str] = (), reports: bool = False
) -> Iterator[Task]:
    """Connect, and record who ran a command and how it ended. `shown` replaces arguments that may contain secrets.

    With `reports`, also print the outcome, write its report, and exit with its code.
    """
    from thems_jobs.core.humanize import format_iso
    from thems_jobs.core.outcome import ExitCode
    from thems_jobs.ops.monitoring.logs import RUN_LOG_FIELDS, build_log_entry

    command = " ".join(["thems-jobs", *shown]) if shown else shlex.join(["thems-jobs", *invocation.arguments])
    started_at = time.time()
    run = {**RUN_LOG_FIELDS, "run": f"{started_at}-{os.getpid()}"}
    if invocation.report_dir:
        execute.make_report_dir(invocation.report_dir)
    with execute.connect(platform) as (clients, _):
        began = f"{command} (by {invocation.started_by}) started, and is still running or was killed."
        _append(platform, {**run, "_time": format_iso(started_at), "_msg": began})
        task = Task(clients)
        try:
            yield task
        except typer.Exit:
            raise
        except ThemsError as error:
            task.code, task.message = ExitCode.REFUSED, str(error).removeprefix(": ")
            raise
        except BaseException as error:
            is_bug = isinstance(error, Exception) and not isinstance(error, BrokenPipeError | typer.Abort)
            task.code = ExitCode.CRASHED if is_bug else ExitCode.ABORTED
            task.message = f"Ended early by {type(error).__name__}."
            raise
        finally:
            outcome = execute.build_outcome(platform, invocation, ExitCode(task.code), task.message)
            outcome = replace(outcome, command=command, started_at=started_at)
            _append(platform, {**build_log_entry(outcome), **run})
            run_log.log_run(platform, clients, outcome)
    if reports:
        execute.report_outcome(outcome, invocation)
        raise typer.Exit(int(task.code))


def get_audit_file(platform: "Platform") -> Path:
    """Return the file with one JSON entry per line."""
    from thems_jobs.run.host import get_state_dir

    return get_state_dir() / f"audit-{platform.name}.jsonl"


def read_audit_log(platform: "Platform") -> "list[Line]":
    """Return the last entry of each command in the control node's file and in those of `audit_folder`."""
    found: dict[str, Line] = {}
    shared = Path(platform.audit_folder).glob(f"audit-{platform.name}.*.jsonl") if platform.audit_folder else ()
    for path in (*shared, get_audit_file(platform)):
        try:
            texts = path.read_text(errors="replace").splitlines() if path.exists() else []
        except OSError as error:
            log.warning("The audit log %s cannot be read: %s.", path, error.strerror)
            continue
        for text in texts:
            with suppress(ValueError):  # cut off by a full disk
                line = json.loads(text)
                found[line["run"]] = line
    return sorted(found.values(), key=lambda line: line["_time"])


def _append(platform: "Platform", entry: Mapping[str, str]) -> None:
    """Add an entry to this user's file, and to one in `audit_folder`. A share that hangs does not stop the command."""
    from thems_jobs.clock import run_detached

    _write(get_audit_file(platform), entry, creates_folder=True)
    if platform.audit_folder:  # a file for each writer: appending over NFS is not atomic
        path = Path(platform.audit_folder) / f"audit-{platform.name}.{socket.gethostname()}-{os.geteuid()}.jsonl"
        try:
            run_detached(lambda: _write(path, entry, creates_folder=False)).result(SHARE_S)
        except TimeoutError:
            log.warning("The audit log %s cannot be written: no response within %g s.", path, SHARE_S)


def _write(path: Path, entry: Mapping[str, str], *, creates_folder: bool) -> None:
    try:
        if creates_folder:
            path.parent.mkdir(parents=True, exist_ok=True)
        with os.fdopen(os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600), "w") as file:
            file.write(json.dumps(entry) + "\n")
    except OSError as error:
        log.warning("The audit log %s cannot be written: %s.", path, error.strerror)
