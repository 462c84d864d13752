"""A night of OS upgrades: several runs under one approval, and one outcome for all."""

import logging
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial

from thems_jobs.clock import Clock
from thems_jobs.core.facts import Facts
from thems_jobs.core.humanize import format_count
from thems_jobs.core.job import Job
from thems_jobs.core.outcome import ExitCode, Outcome, StepRun
from thems_jobs.core.plan import Action, Plan, Refusal
from thems_jobs.core.planners.night import SKIPPED
from thems_jobs.core.runs import approval
from thems_jobs.errors import ThemsError
from thems_jobs.run.resume import run_in_turn
from thems_jobs.run.run_state import Options
from thems_jobs.run.runner import CHANGED

log = logging.getLogger(__name__)

ENDS_THE_NIGHT = ("shop-down", "lease-lost", "lease-held")  # references
UPGRADES = (Action.SERVE, Action.UPGRADE)  # the steps that complete a VM's upgrade
SUCCESS = (ExitCode.OK, ExitCode.DEGRADED)


def _ends_night(stage: Outcome) -> bool:
    is_interrupted = stage.exit is ExitCode.ABORTED or bool(stage.yielded_to) or stage.is_skipped
    return is_interrupted or any(refusal.reference in ENDS_THE_NIGHT for refusal in stage.refusals)


@dataclass
class Night:
    """The runs so far. Call `approve`, then `run` for each stage, then `conclude`."""

    overview: Job  # its plan is that of all stages; it is never performed
    clock: Clock
    options: Options
    on_step: Callable[[StepRun], None]
    facts: Facts | None = None  # behind the approved plan; None until there is one
    done: list[tuple[str, Outcome]] = field(default_factory=list)  # with its tier
    upgraded: dict[str, set[str]] = field(default_factory=dict)  # the VMs, by tier whose last rollout has succeeded

    def approve(self) -> Outcome:
        """Show the whole plan for approval. Unless that sets `facts`, the returned outcome is the night's."""
        given, changed = self.options, list[Refusal]()

        def ask(whole: Plan, facts: Facts) -> bool:
            changed.extend(approval.check_approval(whole, given.expect_plan, facts.known_record.approved))
            if not changed and given.approve(whole, facts):
                within = approval.approve(whole, given.approver, self.clock.now(), given.expect_plan or whole.digest)
                self.facts, self.options = facts, replace(given, approve=ask_again, expect_plan="", within=within)
            return False

        def ask_again(plan: Plan, facts: Facts) -> bool:
            is_covered = self.options.within is not None and approval.covers(self.options.within, plan)
            return is_covered or (not given.expect_plan and given.approve(plan, facts))

        shown = run_in_turn(self.overview, self.clock, replace(given, approve=ask), self.on_step, given.scheduled)
        return replace(shown, message=CHANGED, refusals=tuple(changed)) if changed else shown

    @property
    def is_over(self) -> bool:
        """True if no further stage may run. A failed stage alone does not stop the next."""
        return any(_ends_night(one) for _, one in self.done)

    def run(self, tier: str, job: Job, is_rollback: bool = False) -> Outcome:
        """Run one stage. A rollback needs no approval, and yields to no other run."""
        options = replace(self.options, could_buy=any(one.could_buy for _, one in self.done))
        if is_rollback:
            options = replace(options, approve=lambda _plan, _facts: True, any_plan=True, scheduled=False)
        outcome = run_in_turn(job, self.clock, options, self.on_step, is_rollback or options.scheduled)
        if outcome.exit not in SUCCESS:
            log.warning("Tier %s: %s", tier, outcome.message)
        if job.name == self.overview.name:
            served = {step.target for step in outcome.steps if step.action in UPGRADES and step.outcome == "ok"}
            is_kept = outcome.exit in SUCCESS and not is_rollback
            self.upgraded[tier] = served | self.upgraded.get(tier, set()) if is_kept else set()
        self.done.append((tier, outcome if job.name == self.overview.name else replace(outcome, after=())))
        return outcome

    def conclude(self, shown: Outcome, postponed: str) -> Outcome:
        """Return one outcome for all stages. `shown` is that of `approve`; `postponed` is why no VM may begin now."""
        outcomes, within = [one for _, one in self.done], self.options.within
        own = tuple(SKIPPED.format(tier=tier) for tier, one in self.done if one.steps or one.refusals)
        said = (
            *(text for text in shown.warnings if not text.startswith(own)),
            *(w for one in outcomes for w in one.warnings),
        )
        whole = replace(
            shown, ended_at=self.clock.now(), steps=tuple(step for one in outcomes for step in one.steps),
            refusals=tuple(dict.fromkeys(refusal for one in outcomes for refusal in one.refusals)),
            warnings=tuple(dict.fromkeys(said)), served=None,
            after=next((one.after for one in reversed(outcomes) if one.after), shown.after),
            canary=next((one.canary for one in reversed(outcomes) if one.canary), None),
            shop=next((one.shop for one in reversed(outcomes) if one.steps), ""),
            yielded_to=next((one.yielded_to for one in outcomes if one.yielded_to), ""),
        )  # fmt: skip
        code, sentences = self._judge(whole, postponed)
        is_complete = all(one.exit in SUCCESS for one in outcomes)
        if is_complete and within:
            with suppress(ThemsError):  # the next run would remove it
                self.overview.change_record(partial(approval.end_approval, within.digest))
        return replace(
            whole, exit=code, message=" ".join(filter(None, sentences)), next="" if is_complete else whole.command
        )

    def _judge(self, whole: Outcome, postponed: str) -> tuple[ExitCode, list[str]]:
        """Return the night's exit code, and the sentences of its message."""
        failed, last = {tier: one for tier, one in reversed(self.done) if one.exit not in SUCCESS}, self.done[-1][1]
        counts = Counter({tier: len(names) for tier, names in self.upgraded.items() if names})
        tiers = ", ".join(f"{tier} {count}" for tier, count in counts.items())
        upgraded = f"{format_count(counts.total(), 'VM')} upgraded ({tiers})." if counts else ""
        late = [f"{tier} (to the newest packages)" if counts[tier] else tier for tier in reversed(failed)]
        left = f"Not upgraded: {', '.join(late)}." if failed else ""
        halts = [one for _, one in self.done if one.exit is ExitCode.HALTED]
        if last.exit is ExitCode.ABORTED:
            return last.exit, ["Aborted on request. Run the same command again to continue.", upgraded]
        if halts:
            worst = max(halts, key=_ends_night)
            return worst.exit, [worst.message, left, upgraded, whole.shop]
        if failed and not whole.steps:
            return ExitCode.REFUSED, [[*failed.values()][-1].message]
        code = ExitCode.DEGRADED if failed or whole.warnings or last.is_skipped else ExitCode.OK
        if last.yielded_to or last.is_skipped:
            return code, [last.message, upgraded, left]
        planned = {step.target for step in whole.plan.steps if step.action is Action.SERVE}
        later = f"The next run continues: {postponed}." if postponed and counts.total() < len(planned) else ""
        warned = f"See {format_count(len(whole.warnings), 'warning')}." if whole.warnings else ""
        return code, [f"Done: {upgraded or 'no VM was upgraded.'}", left, later, warned, whole.shop]
