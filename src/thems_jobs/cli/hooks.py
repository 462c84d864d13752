"""The operator's hooks around a run that changes something. See docs/how-to/customize.md."""

import os
import signal
import subprocess
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from thems_jobs.clock import Clock, Stopped
from thems_jobs.core.facts import Facts
from thems_jobs.core.job import Job
from thems_jobs.core.outcome import ExitCode, Outcome
from thems_jobs.core.plan import Plan
from thems_jobs.errors import Refused
from thems_jobs.netns import use_host_network
from thems_jobs.run.invocation import Invocation

TIMEOUT_S, POLL_S = 300.0, 0.05

Approve = Callable[[Plan, Facts], bool]


@dataclass
class Hooks:
    """The hooks of one run. Each runs at most once, however often the run is approved or resumed."""

    job: Job
    invocation: Invocation
    clock: Clock
    approved: Plan | None = None  # once the pre hook has passed

    def guard(self, approve: Approve) -> Approve:
        """Return `approve`, followed by the pre hook. That raises Refused if it fails, or Stopped."""

        def approve_and_run(plan: Plan, facts: Facts) -> bool:
            if not approve(plan, facts):
                return False
            if self.approved is None and (problem := self._run("pre", plan, {})):
                raise Refused("hook-failed", f"hooks/pre-{self.job.name}", problem, "Its output is above.")
            self.approved = self.approved or plan
            return True

        return approve_and_run

    def finish(self, outcome: Outcome) -> Outcome:
        """Run the post hook, unless the run was aborted or never approved. Return the outcome, with its failure."""
        if self.approved is None or outcome.exit is ExitCode.ABORTED:
            return outcome
        result = {"THEMS_EXIT_CODE": str(int(outcome.exit)), "THEMS_MESSAGE": outcome.message}
        try:
            problem = self._run("post", self.approved, result)
        except Stopped:
            problem = "it was aborted on request."
        if not problem:
            return outcome
        warning = f"hooks/post-{self.job.name}: {problem} See: thems-jobs explain hook-failed"
        return replace(
            outcome, exit=ExitCode.DEGRADED if outcome.exit is ExitCode.OK else outcome.exit,
            warnings=(*outcome.warnings, warning), message=f"{outcome.message.rstrip('.')}. Warning: {warning}",
        )  # fmt: skip

    def _run(self, when: str, plan: Plan, result: Mapping[str, str]) -> str:
        """Run a hook if it exists. Return why it failed, or ""."""
        platform, invocation = self.job.platform, self.invocation
        path = Path(platform.custom_folder, "hooks", f"{when}-{self.job.name}")
        if not path.exists():
            return ""
        context = {
            "THEMS_JOB": self.job.name, "THEMS_COMMAND": invocation.command, "THEMS_STARTED_BY": invocation.started_by,
            "THEMS_PLATFORM_NAME": platform.name, "THEMS_SHOP_URL": platform.shop.url if platform.shop else "",
            "THEMS_PLAN": plan.digest, "THEMS_VMS": " ".join(dict.fromkeys(one.machine for one in plan.changes)),
        }  # fmt: skip
        print(f"Running hooks/{path.name} …", file=sys.stderr, flush=True)
        try:
            with use_host_network():
                process = subprocess.Popen(
                    [path], cwd=path.parent, env={**os.environ, **context, **result}, stdin=subprocess.DEVNULL,
                    stdout=2, start_new_session=True,  # stdout may be JSON
                )  # fmt: skip
        except OSError as error:
            return f"it cannot be started ({error.strerror}). Check its first line, such as #!/bin/sh."
        return self._await(process)

    def _await(self, process: "subprocess.Popen[bytes]") -> str:
        """Return why a hook failed, or "". After a timeout or a stop request, kill all its processes."""
        until = self.clock.now() + TIMEOUT_S
        while process.poll() is None and self.clock.now() < until and not self.clock.is_stopping():
            self.clock.wait([], POLL_S)
        if process.returncode is not None:
            return f"it exited with {process.returncode}." if process.returncode else ""
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
        if self.clock.is_stopping():
            raise Stopped
        return f"it was killed after {TIMEOUT_S:g} s."
