"""What is printed when a command cannot be carried out, and its exit code."""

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

OK, CRASHED, USAGE, REFUSED, ABORTED = 0, 1, 2, 4, 143  # as core.outcome.Exit, without importing it for --help
REPORT_S, STOPPED_REPORT_S = 15.0, 3.0  # how long to wait for the report's folder, which may be on a share that hangs

# About the running command: its report's folder, the names of the form's fields, the options from a parameter file, the
# command itself, and whom to tell how it ended.
REPORT_REQUEST = SimpleNamespace(report_dir=None, form={}, options={}, command="", people=None)


def create_console(stream: Any) -> "Console":
    from rich.console import Console

    return Console(file=stream, highlight=False)


def print_error(error: ThemsError) -> int:
    """Given a known error that ended a command, print it and return the exit code."""
    from thems_jobs.output import terminal

    mistakes = error.mistakes if isinstance(error, UsageError) else [f"{error.subject}: {error.detail}"]
    subject, remedy, *mistakes = map(mask_credential_paths, (error.subject, error.remedy, *mistakes))
    console = create_console(sys.stderr)
    view = terminal.render_validation_errors(subject, mistakes, remedy)
    console.print(view, soft_wrap=not console.is_terminal)  # a sentence stays one line in a log
    if REPORT_REQUEST.report_dir:
        from thems_jobs.clock import run_detached
        from thems_jobs.output import report

        text = "\n".join(mistakes) + f" {remedy}"
        with suppress(OSError):
            run_detached(lambda: report.write_message(text, REPORT_REQUEST.report_dir)).result(REPORT_S)
    return USAGE if isinstance(error, UsageError) else REFUSED


def mask_credential_paths(text: str) -> str:
    """Given a text, return it with the files that Jenkins gives a build named by their credentials.

    THEMS_SECRETS has the credential of each variable that names such a file. The path itself is new in every build.
    """
    for pair in os.environ.get("THEMS_SECRETS", "").split():
        variable, _, credential = pair.partition("=")
        if path := os.environ.get(variable):
            text = text.replace(path, f"credential {credential}")
    return text


def mask_outcome_paths(outcome: "Outcome") -> "Outcome":
    """Given an outcome, return it with secret files named as above in all that it says of failures."""
    refusals = [
        replace(refusal, subject=mask_credential_paths(refusal.subject), measured=mask_credential_paths(refusal.measured),
                remedy=mask_credential_paths(refusal.remedy))
        for refusal in outcome.refusals
    ]  # fmt: skip
    steps = [replace(step, detail=mask_credential_paths(step.detail)) for step in outcome.steps]
    return replace(
        outcome, message=mask_credential_paths(outcome.message), refusals=tuple(refusals), steps=tuple(steps)
    )


def report_crash(error: Exception) -> int:
    """Given an unexpected error, write its traceback to a file and print one line about it."""
    from thems_jobs.core.humanize import strip_control_chars
    from thems_jobs.run.host import write_crash

    path = write_crash(error, None)
    text = " ".join(strip_control_chars(f"{type(error).__name__}: {error}").split())[:300]
    where = f"its traceback is in {path}" if path else "its traceback could not be written anywhere"
    print(f"thems-jobs has a bug: {text}; {where}. Running the command again is safe.", file=sys.stderr)
    return CRASHED


def show_warnings() -> None:
    """Print the warnings of the layers below on stderr, without control characters."""
    import logging

    class ToStderr(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            from thems_jobs.output.terminal import make_text

            with suppress(OSError):
                create_console(sys.stderr).print(make_text(record.getMessage(), "yellow"))

    logging.getLogger("thems_jobs").addHandler(ToStderr(logging.WARNING))
