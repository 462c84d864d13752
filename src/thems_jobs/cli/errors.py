"""Error and warning messages of the command line, and their exit codes."""

import os
import sys
from contextlib import suppress
from dataclasses import replace
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from thems_jobs.errors import ThemsError, UsageError

if TYPE_CHECKING:
    from rich.console import Console

    from thems_jobs.core.outcome import Outcome

# core.outcome.ExitCode, which is too slow to import for --help
OK, CRASHED, USAGE, REFUSED, DEGRADED, HALTED, ABORTED = 0, 1, 2, 4, 5, 6, 143
REPORT_S, STOPPED_REPORT_S = 15.0, 3.0  # timeouts for the report directory, which may be on a hung network share

# State of the running command: its report directory, the Jenkins form's field names by option, the options from the
# parameter file, the command line, and the recipients of notifications.
CURRENT = SimpleNamespace(report_dir=None, form={}, options={}, command="", recipients=None)


def create_console(stream: Any) -> "Console":
    """Return a rich console that writes to `stream`. It never crops a line: a cropped command cannot be copied."""
    from rich.console import Console

    class UncroppedConsole(Console):
        def print(self, *objects: Any, **options: Any) -> None:
            super().print(*objects, **{**options, "crop": False})

    return UncroppedConsole(file=stream, highlight=False)


def print_error(error: ThemsError) -> int:
    """Print an error with a pointer to its runbook, write it to the report directory, and return the exit code."""
    from thems_jobs.output import terminal

    messages = error.problems if isinstance(error, UsageError) else [f"{error.subject}: {error.detail}"]
    subject, remedy, *messages = map(mask_credential_paths, (error.subject, error.remedy, *messages))
    remedy = f"{remedy} Runbook: thems-jobs explain {error.reference}".lstrip()
    console = create_console(sys.stderr)
    view = terminal.render_validation_errors(subject, messages, remedy)
    console.print(view, soft_wrap=not console.is_terminal)  # one line per message in a log
    if CURRENT.report_dir:
        from thems_jobs.clock import run_detached
        from thems_jobs.output import report

        text = "\n".join(messages) + f" {remedy}"
        with suppress(OSError):
            run_detached(lambda: report.write_message(text, CURRENT.report_dir)).result(REPORT_S)
    return USAGE if isinstance(error, UsageError) else REFUSED


def describe_rejected_commit() -> list[str]:
    """Return the warning of launch.sh, if the Jenkins agent has kept an older commit than it has fetched."""
    text = " ".join(os.environ.get("THEMS_REJECTED", "").split())
    return [text] if text else []


def mask_credential_paths(text: str) -> str:
    """Replace the paths of Jenkins' secret files, which differ in every build, with their credential ids.

    THEMS_SECRETS holds VARIABLE=credential pairs; each VARIABLE holds the path of a secret file.
    """
    for pair in os.environ.get("THEMS_SECRETS", "").split():
        variable, _, credential = pair.partition("=")
        if path := os.environ.get(variable):
            text = text.replace(path, f"credential {credential}")
    return text


def mask_outcome_paths(outcome: "Outcome") -> "Outcome":
    """Apply `mask_credential_paths` to the message, refusals and step details of an outcome."""
    mask = mask_credential_paths
    refusals = [
        replace(refusal, subject=mask(refusal.subject), measured=mask(refusal.measured), remedy=mask(refusal.remedy))
        for refusal in outcome.refusals
    ]
    steps = [replace(step, detail=mask(step.detail)) for step in outcome.steps]
    return replace(outcome, message=mask(outcome.message), refusals=tuple(refusals), steps=tuple(steps))


def report_crash(error: Exception) -> int:
    """Write the traceback of an unexpected error to a file, print a one-line summary, and return the exit code."""
    from thems_jobs.core.humanize import strip_control_chars
    from thems_jobs.run.host import write_crash

    path = write_crash(error, None)
    text = " ".join(strip_control_chars(f"{type(error).__name__}: {error}").split())[:300]
    where = f"its traceback is in {path}" if path else "its traceback could not be saved"
    print(f"thems-jobs has a bug: {text}; {where}. Running the command again is safe.", file=sys.stderr)
    return CRASHED


def show_warnings() -> None:
    """Send the package's logged warnings to stderr, without control characters."""
    import logging

    class ToStderr(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            from thems_jobs.output.terminal import make_text

            with suppress(OSError):
                create_console(sys.stderr).print(make_text(record.getMessage(), "yellow"))

    logging.getLogger("thems_jobs").addHandler(ToStderr(logging.WARNING))
