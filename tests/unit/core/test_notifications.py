"""Notifications about unattended runs."""

from collections.abc import Mapping
from dataclasses import replace

from thems_jobs.core.notifications import Notification, build_notification, build_problem_key, decide_notification
from thems_jobs.core.outcome import ExitCode, Outcome, StepRun
from thems_jobs.core.plan import Action, Plan, Refusal, Step

BAD = ("halted", "refused", "degraded")


def outcome(
    end: ExitCode, *refusals: Refusal, steps: tuple[StepRun, ...] = (), warnings: tuple[str, ...] = ()
) -> Outcome:
    return Outcome(
        "thems-jobs scale --expire", "shop", "timer", 0.0, 9.0, end, "It was refused: 1 gate is closed.",
        "thems-jobs scale --expire" if end is ExitCode.HALTED else "", Plan(), {}, steps, refusals, warnings,
    )  # fmt: skip


def refusal(measured: str, subject: str = "pve") -> Refusal:
    return Refusal("no-quorum", subject, measured, "a majority of the nodes", "Look at the nodes.")


def test_a_message_has_the_reason_and_the_next_command() -> None:
    failed = StepRun("c", Action.CONVERGE, "shop-web-3", "pve1", 9, False, 0, 9, "failed", "no space left\non device")
    message = build_notification(outcome(ExitCode.HALTED, refusal("1 of 3"), steps=(failed,)))
    assert message.kind == "halted"
    assert message.title == "scale halted before completion"
    assert message.text.splitlines() == [
        "It was refused: 1 gate is closed.",
        "• pve: 1 of 3; required: a majority of the nodes. Look at the nodes.",
        "• shop-web-3: no space left on device",
        "Runbook: thems-jobs explain no-quorum",
        "To continue: thems-jobs scale --expire",
    ]


def test_a_long_list_is_cut() -> None:
    message = build_notification(outcome(ExitCode.DEGRADED, warnings=tuple(f"warning {n}" for n in range(8))))
    assert message.text.splitlines()[5:] == ["• warning 4", "and 3 more", "thems-jobs scale --expire"]


def test_a_recurring_problem_is_notified_once_a_day_and_its_recovery_once() -> None:
    notified_at: Mapping[str, float] = {}
    sent = []
    for minute in range(0, 3 * 1440, 5):
        closed = [refusal(f"{minute} s ago", "pve" if minute % 2 else "ceph")]
        met = outcome(ExitCode.REFUSED, *closed) if minute < 2 * 1440 else outcome(ExitCode.OK)
        due, notified_at = decide_notification(
            build_notification(met), build_problem_key(met), BAD, notified_at, minute * 60.0
        )
        sent += [(minute, build_notification(met).title)] if due else []
    refused, recovered = "scale was refused", "scale has recovered"
    assert sent == [(0, refused), (5, refused), (1440, refused), (1445, refused), (2880, recovered)]


def test_a_run_that_was_skipped_or_not_approved_sends_no_notification() -> None:
    step = Step(Action.CLONE, "shop-web-3")
    for end in (ExitCode.OK, ExitCode.REFUSED, ExitCode.ABORTED):
        message = build_notification(replace(outcome(end), plan=Plan(steps=(step,))))
        assert decide_notification(message, "", BAD, {"refused": 0.0}, 5.0) == (False, {"refused": 0.0})


def test_only_the_configured_outcomes_are_notified() -> None:
    refused, done = Notification("thems-jobs x", "refused", ""), Notification("thems-jobs x", "done", "")
    assert decide_notification(refused, "x", ("halted",), {}, 0.0) == (False, {})
    assert not decide_notification(done, "", BAD, {}, 0.0)[0]
    assert decide_notification(done, "", ("done",), {}, 0.0)[0]
