"""Rich renderables for the terminal; only `cli` prints them. Control characters are stripped from external text."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

from rich import box
from rich.columns import Columns
from rich.console import Group, RenderableType
from rich.padding import Padding
from rich.table import Table
from rich.text import Text

from thems_jobs.core import humanize
from thems_jobs.core.checks import RUN_UP, Check, Result, has_passed
from thems_jobs.core.facts import Counters
from thems_jobs.core.outcome import ExitCode, Outcome
from thems_jobs.core.plan import Action, Condition, Plan, Refusal
from thems_jobs.core.planners.gate_registry import CONDITIONS, GateState, list_gate_states
from thems_jobs.core.runs import forecast

EXIT_STYLES = {
    ExitCode.OK: "bold green", ExitCode.CHANGES: "bold yellow", ExitCode.REFUSED: "bold yellow",
    ExitCode.DEGRADED: "bold yellow", ExitCode.ABORTED: "bold yellow",
}  # fmt: skip
CHECK_SIGNS = {
    Result.OK: ("✓", "green"), Result.FAILED: ("✗", "red"), Result.WARNING: ("!", "yellow"),
    Result.NEXT_STEP: ("→", "cyan"), Result.UNKNOWN: ("?", "yellow"),
    Result.NOT_CONFIGURED: ("○", "yellow"), Result.WAIVED: ("–", "dim"),
}  # fmt: skip
OUTAGES = ("failover-failed", "shop-down")  # references of refusals
CHECK_NAME_WIDTH = 44
WIDE = 5  # with more subject columns than this, only failures show details
CHANGE_STYLES = {
    "create": "green",
    "finish": "green",
    "restore": "green",
    "repair": "cyan",
    "upgrade": "cyan",
    "revert": "yellow",
    "rebuild": "yellow",
    "backup": "cyan",
    "remove": "yellow",
    "discard": "yellow",
}


def make_text(text: str, style: str = "") -> Text:
    """Return literal text: markup is not interpreted and control characters are stripped."""
    return Text(humanize.strip_control_chars(text), style)


def make_table(*columns: str, right: Iterable[str] = ()) -> Table:
    """Return a plain table with these headings. Columns in `right` are right-aligned."""
    table = Table(box=box.SIMPLE_HEAD, pad_edge=False, show_edge=False, header_style="dim")
    for column in columns:
        table.add_column(column, justify="right" if column in right else "left", overflow="fold")
    return table


def render_plan(plan: Plan, measured: Mapping[str, float], refusals: Sequence[Refusal] = ()) -> RenderableType:
    """Render a plan for approval: changes, gates, duration and digest. `measured` holds past step durations."""
    parts: list[RenderableType] = []
    takes = forecast.estimate_machines(plan, measured)
    if plan.changes:
        table = make_table("VM", "change", "node", "reason", "expected", right=["expected"])
        for change in plan.changes:
            style = CHANGE_STYLES.get(change.kind, "")
            expected = takes.pop(change.machine, None)  # it covers all rows of that VM
            table.add_row(
                make_text(change.machine, "bold"), make_text(change.kind, style), make_text(change.node or "–"),
                make_text(change.reason), _expectation(expected),
            )  # fmt: skip
        parts.append(table)
    parts += [make_text(f"{step.target}: {step.note}") for step in plan.steps if step.action is Action.CLAIM]
    parts += [make_text(note) for note in plan.notes]
    changed = {change.machine for change in plan.changes}
    parts += [
        make_text(f"{step.action} {step.target}: {step.action.about.doing}")
        for step in plan.steps
        if step.target not in changed and step.target != "record" and step.action is not Action.CLAIM
    ]
    parts += [_render_warning(warning) for warning in plan.warnings]
    if plan.checks and (not plan.steps or any(check.ok is False for check in plan.checks)):  # else the gates show it
        parts.append(render_conditions(plan.checks))
    if plan.steps or refusals:
        parts.append(render_gates(list_gate_states(plan, refusals)))
    if refusals:
        parts.append(render_refusals(refusals))
    if plan.steps:
        estimate = forecast.estimate_plan(plan, measured)
        assumed = ", partly estimated" if estimate.assumed else ""
        number = humanize.format_count(len(plan.steps), "step")
        parts.append(
            Text(f"{number}, {humanize.format_seconds(estimate.seconds)} in all{assumed}. Plan {plan.digest}", "bold")
        )
    return _stack(parts)


def render_jobs(plan: Plan, differences: Mapping[str, str]) -> RenderableType:
    """Render a jobs-sync plan for approval: changes, diffs and digest."""
    parts = list[RenderableType]()
    if plan.changes:
        table = make_table("job", "change", "reason")
        for change in plan.changes:
            table.add_row(make_text(change.machine, "bold"), change.kind, make_text(change.why))
        parts.append(table)
    if differences:
        parts.append(render_differences(differences))
    parts += [_render_warning(warning) for warning in plan.warnings]
    if plan.refusals:
        parts.append(render_refusals(plan.refusals))
    if plan.steps:
        parts.append(Text(f"{humanize.format_count(len(plan.steps), 'step')}. Plan {plan.digest}", "bold"))
    return _stack(parts)


def render_differences(differences: Mapping[str, str]) -> RenderableType:
    """Render unified diffs, by name, in colour."""
    styles = {"+": "green", "-": "red", "@": "dim"}
    parts: list[RenderableType] = []
    for name, text in differences.items():
        lines = [make_text(line, styles.get(line[:1], "")) for line in text.splitlines()]
        parts.append(Group(make_text(name, "bold"), *lines))
    return _stack(parts)


def _expectation(expected: forecast.Estimate | None) -> Text:
    if not expected:
        return Text("–")
    text = Text(humanize.format_seconds(expected.seconds))
    return text.append(" estimated", "dim") if expected.assumed else text


def _stack(parts: Sequence[RenderableType]) -> Group:
    """Stack parts vertically, with a blank line around every part that is not plain text."""
    spaced: list[RenderableType] = []
    for part in parts:
        if spaced and not (isinstance(part, Text) and isinstance(spaced[-1], Text)):
            spaced.append(Text())
        spaced.append(part)
    return Group(*spaced)


def render_gates(gates: Sequence[GateState]) -> RenderableType:
    """Render the checked gates, each with a tick or a cross."""
    lines = [
        make_text(f"✗ {gate.title}", "bold red")
        if gate.refusals
        else Text.assemble(("✓ ", "green"), make_text(gate.title))
        for gate in gates
        if gate.checked
    ]
    for line in lines:
        line.no_wrap = True
    return Columns(lines, padding=(0, 3), column_first=True) if lines else Text("no gate was checked", "dim")


def render_conditions(checks: Sequence[Condition]) -> RenderableType:
    """Render checks as tables of condition × subject. Conditions on the same subjects share a table."""
    tables: dict[tuple[str, ...], dict[str, dict[str, Condition]]] = {}
    rows: dict[str, dict[str, Condition]] = {}
    for check in checks:
        rows.setdefault(check.reference, {})[check.subject] = check
    several = {subjects for row in rows.values() if len(subjects := tuple(row)) > 1}
    for reference, row in rows.items():
        fitting = next((subjects for subjects in several if len(row) > 1 and set(row) <= set(subjects)), ())
        tables.setdefault(fitting, {})[reference] = row
    return _stack([_conditions_table(subjects, found) for subjects, found in tables.items()])


def render_health(plan: Plan, at: float) -> RenderableType:
    """Render a check-only plan's results, with the verdict and the time (`at`, Unix seconds) last."""
    closed = humanize.format_count(len(plan.refusals), "condition is", "conditions are")
    verdict = (
        Text(f"Not safe: {closed} not met.", "bold yellow") if plan.refusals else make_text(plan.finding, "bold green")
    )
    seen = Text(humanize.format_utc(at), "dim")
    parts = [render_conditions(plan.checks), *map(make_text, plan.notes), render_refusals(plan.refusals)]
    return _stack([*parts, Text.assemble(verdict, "  ", seen)])


def _conditions_table(subjects: Sequence[str], rows: Mapping[str, Mapping[str, Condition]]) -> Table:
    """Return a table with a row per condition. Without `subjects`, each row names its own subject."""
    wide = len(subjects) > WIDE
    headings = ["-".join(name.split("-")[-2:]) if wide else name for name in subjects]  # shop-db-7 becomes db-7
    table = make_table("condition", *map(humanize.strip_control_chars, headings or ["measured"]), "required")
    for column in table.columns[: -1 if wide else 1]:
        column.no_wrap = True
    for reference, row in rows.items():
        first = next(iter(row.values()))
        title = make_text(CONDITIONS.get(reference, reference))
        if subjects:
            cells = [_cell(row.get(name), wide) for name in subjects]
        else:
            cells = [Text.assemble(_cell(first, False), (f"  {humanize.strip_control_chars(first.subject)}", "dim"))]
        table.add_row(title, *cells, make_text(first.required, "dim"))
    return table


def _cell(check: Condition | None, wide: bool) -> Text:
    """Render a check's mark and measured value. In a `wide` table, only failures show the value."""
    if check is None or check.ok is None:
        return Text("–", "dim")
    if check.ok:
        return Text.assemble(("✓", "green"), "" if wide else f" {humanize.strip_control_chars(check.measured)}")
    return make_text(f"✗ {check.measured}", "bold red")


def render_refusals(refusals: Sequence[Refusal]) -> RenderableType:
    """Render each refusal as found / required / to do."""
    parts: list[RenderableType] = []
    for refusal in refusals:
        table = Table.grid(padding=(0, 1))
        table.add_column(width=8, style="dim")
        table.add_column(overflow="fold")
        table.add_row("found", make_text(refusal.measured))
        table.add_row("required", make_text(refusal.required))
        if refusal.remedy:
            table.add_row("to do", make_text(refusal.remedy, "bold"))
        table.add_row("runbook", make_text(f"thems-jobs explain {refusal.reference}"))
        heading = Text.assemble(make_text(refusal.subject, "bold yellow"), (f"  {refusal.reference}", "dim"))
        parts.append(Group(heading, Padding(table, (0, 0, 0, 2))))
    return _stack(parts)


def render_command(line: str) -> Text:
    """Render a command without line breaks, so that it can be copied."""
    text = make_text(f"  {line}", "bold")
    text.no_wrap, text.overflow = True, "ignore"
    return text


def render_outcome(outcome: Outcome, plan_shown: bool = False) -> RenderableType:
    """Render a run's outcome, with the result line last. `plan_shown` omits what the plan already showed."""
    parts: list[RenderableType] = []
    if outcome.plan.checks and not plan_shown and not outcome.plan.steps:
        parts += [render_conditions(outcome.plan.checks), Text(), *map(make_text, outcome.plan.notes)]
    if outcome.refusals and not plan_shown:
        parts += [render_refusals(outcome.refusals), Text()]
    if not plan_shown:
        parts += [_render_warning(warning) for warning in outcome.warnings if warning not in outcome.message]
    if outcome.steps and outcome.served:
        parts.append(_render_served(outcome.served, outcome.refusals))
    if outcome.lines:
        parts += [Text("Log entries during the run:"), *(make_text(f"  {line}", "dim") for line in outcome.lines)]
    parts += [render_command(line.strip()) if line.startswith(" ") else make_text(line) for line in outcome.advice]
    if outcome.next:
        parts += [Text("To continue, run:"), render_command(outcome.next)]
    took = f" ({humanize.format_seconds(outcome.ended_at - outcome.started_at)})" if outcome.steps else ""
    parts.append(make_text(outcome.message + took, EXIT_STYLES.get(outcome.exit, "bold red")))
    return Group(*parts)


def _render_served(counted: Counters, refusals: Sequence[Refusal]) -> Text:
    """Render the load balancers' count. In an outage it is incomplete: a request may not have reached them."""
    served = humanize.format_count(max(0, counted.requests - counted.failed), "request")  # some began earlier
    if any(refusal.reference in OUTAGES for refusal in refusals):
        failed = f"at least {counted.failed:,}" if counted.failed else "an unknown number"
        return Text(f"{served} served meanwhile; {failed} failed in the outage.", "bold red")
    return Text(f"{served} served meanwhile, {counted.failed:,} failed.", "bold red" if counted.failed else "")


def _render_warning(warning: str) -> Text:
    return make_text(f"Warning: {warning}", "yellow")


def render_validation_errors(subject: str, errors: Sequence[str], remedy: str = "") -> RenderableType:
    """Render one line per validation error, then the remedy."""
    lines = [make_text(error if error.startswith(subject) else f"{subject}: {error}") for error in errors]
    return Group(*(Text.assemble(("✗ ", "bold red"), line) for line in lines), *([make_text(remedy)] if remedy else []))


def render_checks(checks: Sequence[Check], hidden: Sequence[Result] = ()) -> RenderableType:
    """Render the checks of `doctor`, with a remedy for each failure and the result last. Omit `hidden` results."""
    table = Table.grid(padding=(0, 2))
    table.add_column(overflow="fold", max_width=CHECK_NAME_WIDTH)
    table.add_column(overflow="fold")
    for check in (check for check in checks if check.result not in hidden):
        sign, colour = CHECK_SIGNS[check.result]
        name = Text.assemble((f"{sign} ", f"bold {colour}"), make_text(check.name))
        table.add_row(name, make_text(check.measured, "" if check.ok else colour))
        if check.result in (Result.FAILED, Result.WARNING):
            wanted = "required: " if check.needed else "recommended: "
            table.add_row("", Text.assemble((wanted, "dim"), make_text(check.required)))
        if not check.ok and check.remedy not in ("", RUN_UP):
            table.add_row("", Text.assemble(("to do: ", "dim"), make_text(check.remedy, "bold")))
    is_green = all(check.result in (Result.OK, Result.WAIVED, Result.NEXT_STEP) for check in checks)
    return Group(table, Text(), Text(_summarize_checks(checks), "bold green" if is_green else "bold yellow"))


def _summarize_checks(checks: Sequence[Check]) -> str:
    """Return the last line of `doctor`. It names the next step only if nothing is in the way."""
    checks = [check for check in checks if check.required]  # the others say what was skipped
    count, total = Counter(check.result for check in checks), humanize.format_count(len(checks), "check")
    unknown = (
        f"{humanize.format_count(count[Result.UNKNOWN], 'check')} could not be made." if count[Result.UNKNOWN] else ""
    )
    if count[Result.OK] + count[Result.WAIVED] == len(checks):
        waived = f"{count[Result.OK]} of {total} passed, and the rest is waived."
        return waived if count[Result.WAIVED] else f"All {total} passed."
    if not has_passed(checks):
        failed = f"{count[Result.FAILED]} of {total} failed." if count[Result.FAILED] else ""
        return f"{failed} {unknown}".strip()
    number = count[Result.WARNING] + count[Result.NOT_CONFIGURED]
    warnings = f", with {humanize.format_count(number, 'warning')}" if number else ""
    next_step = "Next step: thems-jobs up" if count[Result.NEXT_STEP] else ""
    return " ".join(filter(None, (f"All required checks passed{warnings}.", unknown, next_step)))


def build_checks_json(checks: Sequence[Check]) -> list[dict[str, object]]:
    """Return the checks of `doctor` for --json."""
    return [
        {"name": check.name, "result": check.result, "ok": check.ok, "needed": check.needed,
         "measured": check.measured, "required": check.required, "remedy": "" if check.ok else check.remedy}
        for check in checks
    ]  # fmt: skip
