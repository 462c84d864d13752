"""What people are told about runs that nobody watched."""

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
    news = build_notification(outcome(ExitCode.HALTED, refusal("1 of 3"), steps=(failed,)))
    assert news.kind == "halted"
    assert news.title == "scale halted half-way"
    assert news.text.splitlines() == [
        "It was refused: 1 gate is closed.",
        "• pve: 1 of 3; required: a majority of the nodes. Look at the nodes.",
        "• shop-web-3: no space left on device",
        "To go on: thems-jobs scale --expire",
    ]


def test_a_long_list_is_cut() -> None:
    news = build_notification(outcome(ExitCode.DEGRADED, warnings=tuple(f"warning {n}" for n in range(8))))
    assert news.text.splitlines()[5:] == ["• warning 4", "and 3 more", "thems-jobs scale --expire"]


def test_what_a_timer_meets_every_few_minutes_is_told_once_a_day_and_its_end_once() -> None:
    told: Mapping[str, float] = {}
    said = []
    for minute in range(0, 3 * 1440, 5):
        closed = [refusal(f"{minute} s ago", "pve" if minute % 2 else "ceph")]
        met = outcome(ExitCode.REFUSED, *closed) if minute < 2 * 1440 else outcome(ExitCode.OK)
        tell, told = decide_notification(build_notification(met), build_problem_key(met), BAD, told, minute * 60.0)
        said += [(minute, build_notification(met).title)] if tell else []
    refused, well = "scale was refused", "scale is well again"
    assert said == [(0, refused), (5, refused), (1440, refused), (1445, refused), (2880, well)]


def test_a_run_that_was_skipped_or_not_approved_is_no_news() -> None:
    step = Step(Action.CLONE, "shop-web-3")
    for end in (ExitCode.OK, ExitCode.REFUSED, ExitCode.ABORTED):
        news = build_notification(replace(outcome(end), plan=Plan(steps=(step,))))
        assert decide_notification(news, "", BAD, {"refused": 0.0}, 5.0) == (False, {"refused": 0.0})


def test_only_what_a_house_asked_for_is_told() -> None:
    refused, done = Notification("thems-jobs x", "refused", ""), Notification("thems-jobs x", "done", "")
    assert decide_notification(refused, "x", ("halted",), {}, 0.0) == (False, {})
    assert not decide_notification(done, "", BAD, {}, 0.0)[0]
    assert decide_notification(done, "", ("done",), {}, 0.0)[0]
