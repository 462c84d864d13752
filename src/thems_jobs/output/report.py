"""Run reports: report.json for scripts, gates.xml (JUnit) for Jenkins, and report.html with report.css for people.

Jenkins pipelines cannot parse JSON without a plugin, so they read plan.txt, message.txt, digest.txt and question.txt.
"""

import html
import json
import os
import tempfile
import threading
from collections.abc import Callable, Sequence
from dataclasses import asdict
from functools import cache
from pathlib import Path
from typing import Any
from xml.etree import ElementTree as Xml

from jinja2 import Environment, FileSystemLoader, StrictUndefined, Template

from thems_jobs import __version__, resources
from thems_jobs.core import humanize
from thems_jobs.core.jenkins.definitions import GATES as JOB_GATES
from thems_jobs.core.jenkins.definitions import list_job_gate_states
from thems_jobs.core.outcome import ExitCode, MachineRow, Outcome, StepRun, describe_failed_vms, format_outcome
from thems_jobs.core.plan import Action, Plan, Refusal, estimate_step_s
from thems_jobs.core.planners.gate_registry import CONDITIONS, KNOWN, GateState, list_gate_states
from thems_jobs.core.runs import forecast
from thems_jobs.core.runs.timeline import simulate_timeline
from thems_jobs.output import report_canary, report_load_test
from thems_jobs.output.approval_prompt import describe_downtime, format_approval_prompt
from thems_jobs.output.report_timeline import build_timeline

NAMED_GATES = KNOWN | JOB_GATES.keys()  # gates, as opposed to failed steps
SCHEMA = 2  # of report.json; changes when a key changes its meaning
WRITE_LOCK = threading.Lock()  # held while writing a report


def write_report(outcome: Outcome, folder: Path, outdated: Callable[[], bool] = lambda: False) -> None:
    """Write all report files to a directory, each atomically.

    Writers take a lock. Nothing is written if `outdated()` is true once the lock is acquired.
    """
    with WRITE_LOCK:
        if outdated():
            return
        folder.mkdir(parents=True, exist_ok=True)
        write_atomically(folder / "report.json", json.dumps(build_report_json(outcome), indent=2) + "\n")
        write_atomically(folder / "gates.xml", render_junit(outcome))
        write_atomically(folder / "report.css", resources.find_resource("report", "report.css").read_text())
        write_atomically(folder / "report.html", render_html(outcome))
        write_message(
            outcome.message, folder, render_text(outcome), outcome.plan.digest, format_approval_prompt(outcome)
        )


def write_output(title: str, lines: Sequence[str], message: str, folder: Path) -> None:
    """Write a command's terminal output as its report."""
    text = html.escape(humanize.strip_control_chars("\n".join(lines)))
    page = (
        f'<!doctype html><html lang="en"><meta charset="utf-8"><title>{html.escape(title)}</title><pre>{text}</pre>\n'
    )
    write_atomically(folder / "report.html", page)
    write_message(message, folder)


def write_message(message: str, folder: Path, plan: str = "", digest: str = "", prompt: str = "") -> None:
    """Write the text files for Jenkins: the result line, and optionally the plan, its digest and the approval prompt.

    message.txt is written last, so its presence implies the others.
    """
    folder.mkdir(parents=True, exist_ok=True)
    write_atomically(folder / "plan.txt", plan)
    write_atomically(folder / "digest.txt", digest + "\n")
    write_atomically(folder / "question.txt", prompt + "\n")
    lines = [" ".join(line.split()) for line in humanize.strip_control_chars(message).splitlines()]
    write_atomically(folder / "message.txt", "\n".join(lines) + "\n")


def write_atomically(path: Path, text: str) -> None:
    """Replace a file atomically. A crash leaves the old content."""
    handle, name = tempfile.mkstemp(dir=path.parent, prefix=f".{path.name}.")
    try:
        with os.fdopen(handle, "w", encoding="utf-8") as file:
            file.write(text)
            file.flush()
            os.fsync(file.fileno())
        Path(name).chmod(0o644)
        Path(name).replace(path)
    except BaseException:
        Path(name).unlink(missing_ok=True)
        raise


def build_report_json(outcome: Outcome) -> dict[str, Any]:
    """Return the content of report.json."""
    return {
        "schema": SCHEMA,
        "outcome": format_outcome(outcome),
        "exit": None if outcome.running else int(outcome.exit),
        "message": outcome.message,
        "next": outcome.next,
        "advice": list(outcome.advice),
        "command": outcome.command,
        "platform": outcome.platform,
        "started_by": outcome.started_by,
        "approved_by": outcome.approved_by,
        "reason": outcome.reason,
        "started_at": humanize.format_iso(outcome.started_at),
        "ended_at": humanize.format_iso(outcome.ended_at),
        "seconds": round(outcome.ended_at - outcome.started_at, 3),
        "plan": build_plan_json(outcome.plan, outcome),
        "steps": [_step_as_json(run) for run in outcome.steps],
        "refusals": [asdict(refusal) for refusal in outcome.refusals],
        "warnings": list(outcome.warnings),
        "lines": list(outcome.lines),
        "differences": dict(outcome.differences),
        "gates": [
            {"reference": gate.reference, "title": gate.title, "state": _state(gate)} for gate in _gates(outcome)
        ],
        "before": [asdict(row) for row in outcome.before],
        "after": [asdict(row) for row in outcome.after],
        "served": asdict(outcome.served) if outcome.served else None,
        "rate_limited": dict(outcome.rate_limited),
        "canary": report_canary.build_canary_json(outcome.canary) if outcome.canary else None,
        "load_test": report_load_test.build_load_test_json(outcome.load_test) if outcome.load_test else None,
    }


def build_plan_json(plan: Plan, outcome: Outcome) -> dict[str, Any]:
    """Return a plan as JSON-serializable values. `begins_s` is a step's expected start, in seconds into the run."""
    estimate, spans = forecast.estimate_plan(plan, outcome.measured), simulate_timeline(plan, outcome.measured)
    steps = []
    for step in plan.steps:
        seconds, assumed = estimate_step_s(step, outcome.measured)
        steps.append(
            {
                "key": step.key, "action": str(step.action), "target": step.target, "node": step.node,
                "after": sorted(step.after), "note": step.note, "expected_s": seconds, "assumed": assumed,
                "begins_s": round(spans[step.key][0], 1) if step.key in spans else None,
            }
        )  # fmt: skip
    return {
        "digest": plan.digest,
        "expected_s": round(estimate.seconds, 1),
        "assumed": estimate.assumed,
        "changes": [asdict(change) for change in plan.changes],
        "notes": list(plan.notes),
        "steps": steps,
        **_checks_as_json(plan),
    }


def render_text(outcome: Outcome) -> str:
    """Render the plan as plain text: changes, claims, refusals, warnings, and the total last."""
    plan, lines = outcome.plan, list[str]()
    for change in plan.changes:
        where = f" on {change.node or 'no node yet'}" if outcome.about == "machine" else ""
        lines.append(f"{change.machine}: {change.kind}{where}, {change.reason}")
    lines += [f"{step.target}: {step.note}" for step in plan.steps if step.action is Action.CLAIM]
    lines += plan.notes
    lines += [f"Closed: {refusal}" for refusal in outcome.refusals]
    lines += [f"Warning: {warning}" for warning in outcome.warnings]
    if plan.steps:
        estimate = forecast.estimate_plan(plan, outcome.measured)
        assumed = ", partly estimated" if estimate.assumed else ""
        number = humanize.format_count(len(plan.steps), "step")
        lines.append(f"{number}, {humanize.format_seconds(estimate.seconds)} in all{assumed}. Plan {plan.digest}")
    return "".join(" ".join(humanize.strip_control_chars(line).split()) + "\n" for line in lines)


def _checks_as_json(plan: Plan) -> dict[str, Any]:
    rejoin = asdict(plan.rejoin) if plan.rejoin else None
    return {"checks": [asdict(check) for check in plan.checks], "rejoin": rejoin}


def build_health_json(plan: Plan, at: float) -> dict[str, Any]:
    """Return a check-only plan's results as JSON-serializable values. `at` is their Unix time."""
    refusals = [asdict(refusal) for refusal in plan.refusals]
    return {"at": humanize.format_iso(at), "safe": not refusals, "refusals": refusals, **_checks_as_json(plan)}


def _step_as_json(run: StepRun) -> dict[str, Any]:
    ended = run.ended_at
    return {
        **asdict(run),
        "started_at": humanize.format_iso(run.started_at),
        "ended_at": humanize.format_iso(ended) if ended is not None else None,
        "seconds": round(ended - run.started_at, 3) if ended is not None else None,
    }


def _gates(outcome: Outcome) -> list[GateState]:
    if outcome.about == "job":
        return list_job_gate_states(outcome.refusals, looked=outcome.exit is not ExitCode.REFUSED)
    return list_gate_states(outcome.plan, outcome.refusals)


def _state(gate: GateState) -> str:
    return "closed" if gate.refusals else "open" if gate.checked else "not asked"


def render_junit(outcome: Outcome) -> str:
    """Render the gates as JUnit test cases: failed if closed, skipped if not checked."""
    gates = _gates(outcome)
    suite = Xml.Element(
        "testsuite",
        name=f"gates of {outcome.platform}",
        tests=str(len(gates)),
        failures=str(sum(bool(gate.refusals) for gate in gates)),
        skipped=str(sum(not gate.checked for gate in gates)),
        errors="0",
        time="0",
        timestamp=humanize.format_iso(outcome.started_at).rstrip("Z"),
    )
    for gate in gates:
        kind = "gates" if gate.reference in NAMED_GATES else "effects"  # a failed change blocks the run like a gate
        case = Xml.SubElement(suite, "testcase", classname=kind, name=gate.reference, time="0")
        if gate.refusals:
            failure = Xml.SubElement(
                case, "failure", type="closed", message=humanize.strip_control_chars(str(gate.refusals[0]))
            )
            failure.text = humanize.strip_control_chars("\n".join(_in_full(refusal) for refusal in gate.refusals))
        elif not gate.checked:
            Xml.SubElement(case, "skipped", message="nothing in the plan needs this gate")
    Xml.indent(suite)
    return '<?xml version="1.0" encoding="UTF-8"?>\n' + Xml.tostring(suite, encoding="unicode") + "\n"


def _in_full(refusal: Refusal) -> str:
    lines = [refusal.subject, f"measured: {refusal.measured}", f"required: {refusal.required}"]
    return "\n".join([*lines, f"remedy:   {refusal.remedy}", f"runbook:  thems-jobs explain {refusal.reference}", ""])


def create_environment() -> Environment:
    """Return a Jinja environment for resources/report. It escapes values and strips their control characters."""
    return Environment(
        loader=FileSystemLoader(resources.find_resource("report")),
        autoescape=True,
        undefined=StrictUndefined,
        # Exact type check: macro output is Markup, a subclass of str, and must stay so.
        finalize=lambda value: humanize.strip_control_chars(value) if type(value) is str else value,
        trim_blocks=True,
        lstrip_blocks=True,
    )


@cache
def load_report_template() -> Template:
    """Return the compiled template of report.html."""
    templates = create_environment()
    templates.filters |= {
        "duration": humanize.format_seconds,
        "moment": humanize.format_utc,
        "grouped": lambda n: f"{n:,}",
    }
    return templates.get_template("report.html.j2")


def render_html(outcome: Outcome) -> str:
    """Render report.html. It is self-contained, except in Jenkins, which also needs report.css."""
    estimate = forecast.estimate_plan(outcome.plan, outcome.measured)
    return load_report_template().render(
        outcome=outcome,
        word=format_outcome(outcome),
        seconds=outcome.ended_at - outcome.started_at,
        whole=estimate,
        downtime="" if outcome.steps else describe_downtime(outcome.plan, outcome.measured),
        machines=forecast.estimate_machines(outcome.plan, outcome.measured),
        picture=build_timeline(outcome),
        rate_limited=humanize.rate_limit_summary(outcome.rate_limited),
        shown=[page for step in outcome.steps for page in step.screenshots],
        canary=outcome.canary,
        canary_words=report_canary.RESULT_TEXTS,
        charts=report_canary.build_charts(outcome.canary) if outcome.canary else (),
        load_charts=report_load_test.build_charts(outcome.load_test) if outcome.load_test else (),
        gates=[(gate, _state(gate)) for gate in _gates(outcome) if gate.reference in NAMED_GATES],
        rows=compare_machines(outcome.before, outcome.after),
        failed_vms=describe_failed_vms(outcome),
        tiers=count_serving_by_tier(outcome.before, outcome.after),
        version=__version__,
        titles=CONDITIONS,
    )


def compare_machines(
    before: Sequence[MachineRow], after: Sequence[MachineRow]
) -> list[tuple[str, MachineRow | None, MachineRow | None, str]]:
    """Return (name, before, after, status) per VM. The status is "new", "gone", "changed" or ""."""
    first, last = {row.name: row for row in before}, {row.name: row for row in after}
    names = list(dict.fromkeys([*[row.name for row in after], *first]))
    order = {name: ((last.get(name) or first[name]).tier, _number(name)) for name in names}
    rows = []
    for name in sorted(names, key=order.__getitem__):
        old, new = first.get(name), last.get(name)
        changed = len({row and (row.phase, row.problem, row.weight, row.node) for row in (old, new)}) > 1
        rows.append((name, old, new, "gone" if new is None else "new" if old is None else "changed" if changed else ""))
    return rows


def _number(name: str) -> int:
    tail = name.rpartition("-")[2]
    return int(tail) if tail.isdigit() else 0


def count_serving_by_tier(before: Sequence[MachineRow], after: Sequence[MachineRow]) -> dict[str, tuple[int, int]]:
    """Return the number of serving VMs as (before, after), by tier."""
    tiers = sorted({row.tier for row in (*before, *after)})

    def serving(rows: Sequence[MachineRow], tier: str) -> int:
        return sum(row.tier == tier and row.is_serving for row in rows)

    return {tier: (serving(before, tier), serving(after, tier)) for tier in tiers}
