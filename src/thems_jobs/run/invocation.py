"""How a run was started, and the command that repeats it."""

import shlex
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path


@dataclass(frozen=True)
class Invocation:
    """The parsed command line of a run."""

    arguments: tuple[str, ...]
    plan_only: bool
    yes: bool
    expect_plan: str
    detailed: bool
    as_json: bool
    report_dir: Path | None
    started_by: str
    platform_file: Path | None = None
    reason: str = ""  # what the run is for, in the user's words
    approved_by: str = ""  # set if the approver is not the user who started the run
    notifies: bool = True  # False: the caller notifies of the outcome

    @property
    def command(self) -> str:
        """The command as typed, for display and for re-running."""
        return shlex.join(["thems-jobs", *self.arguments])

    def format_approved_command(self, digest: str) -> str:
        """Return the command that applies the plan with this digest, and no other."""
        dry_run = ("--dry-run", "--plan", "--detailed-exitcode")
        kept = [word for word in self._without("--expect-plan") if word not in dry_run]
        return shlex.join(["thems-jobs", *kept, "--expect-plan", digest])

    def pin_option(self, option: str, value: str) -> "Invocation":
        """Return the invocation with `option` set to its resolved value, so that it means the same when repeated."""
        return replace(self, arguments=(*self._without(option), option, value))

    def inline_parameters(self, options: Mapping[str, object]) -> "Invocation":
        """Return the invocation with the parameter file's contents as arguments, because the file is temporary.

        `options` has values by option; those under "" are positional. The command line overrides the file.
        """
        arguments = self._without("--parameters")
        for option, value in options.items():
            if any(argument.split("=")[0] == option for argument in arguments):
                continue
            for word in value if isinstance(value, list) else [value]:
                if word is not False:
                    arguments += ([option] if option else []) + ([] if word is True else [str(word)])
        return replace(self, arguments=tuple(arguments))

    def _without(self, option: str) -> list[str]:
        """Return the arguments without an option and its value."""
        kept, skip = list[str](), False
        for argument in self.arguments:
            if not skip and argument != option and not argument.startswith(f"{option}="):
                kept.append(argument)
            skip = argument == option and not skip
        return kept
