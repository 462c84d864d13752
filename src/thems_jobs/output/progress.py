"""Run progress: a live line per VM on a terminal, otherwise a log line per finished step."""

import threading
import time
from collections.abc import Callable

from rich.console import Console, ConsoleOptions, RenderResult
from rich.live import Live
from rich.spinner import Spinner
from rich.text import Text

from thems_jobs.core import humanize
from thems_jobs.core.outcome import StepRun
from thems_jobs.core.plan import Action
from thems_jobs.output.terminal import make_text

RECORD_ACTIONS = (Action.CLAIM, Action.DROP_CLAIM, Action.RESERVE_VMID, Action.CLEAR_RESERVATIONS)
DURATION_WIDTH, TEXT_WIDTH, BAR_WIDTH = 10, 34, 16  # characters: longest duration, longest `ActionInfo.doing`, bar
REMINDER_S = 30.0  # a log names the steps that are still running this often
LATE_S = 5.0  # a step is shown as late after twice the expected time plus this


class LineProgress:
    """Progress for logs: a line per finished step, one when waiting for another run, and reminders of long steps."""

    def __init__(self, print_line: Callable[[str], None], reminder_s: float = REMINDER_S) -> None:
        self._print_line, self._reminder_s = print_line, reminder_s
        self._running: dict[str, StepRun] = {}
        self._closed = threading.Event()

    def __enter__(self) -> "LineProgress":
        threading.Thread(target=self._remind, daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._closed.set()

    def _remind(self) -> None:
        """Name the steps that ran during a whole interval, until the progress is closed."""
        earlier: dict[str, StepRun] = {}
        while not self._closed.wait(self._reminder_s):
            now, running = time.time(), dict(self._running)
            if long := [run for key, run in running.items() if key in earlier]:
                steps = (_describe_running(run, now) for run in long)
                line = f"{humanize.format_utc(now)[11:19]} still running: {', '.join(steps)}"
                self._print_line(humanize.strip_control_chars(line))
            earlier = running

    def on_step(self, run: StepRun) -> None:
        """Print a step that has finished, or the start of a wait for another run."""
        if run.ended_at is None:
            self._running[run.key] = run
        else:
            self._running.pop(run.key, None)
        if run.action == Action.AWAIT_TURN and run.ended_at is None:
            at = humanize.format_utc(run.started_at)[11:19]
            self._print_line(humanize.strip_control_chars(f"{at} waiting for {run.target}: {run.detail}"))
        if run.action == Action.AWAIT_TURN or run.ended_at is None:
            return
        at = humanize.format_utc(run.ended_at)[11:19]
        took, expected = humanize.format_seconds(run.ended_at - run.started_at), humanize.format_seconds(run.expected_s)
        line = f"{at} {run.target} {run.action} {run.outcome}, {took} (expected {expected})"
        more = run.message if run.outcome == "ok" else run.detail
        self._print_line(humanize.strip_control_chars(f"{line}: {more}" if more else line))


def _describe_running(run: StepRun, now: float) -> str:
    reason = f": {run.detail}" if run.detail else ""
    return f"{run.target} {run.action} ({humanize.format_seconds(now - run.started_at)}{reason})"


class LiveProgress:
    """Progress for terminals: one line per VM, redrawn as steps start and finish."""

    def __init__(self, console: Console, steps: int, expected_s: float) -> None:
        self._latest: dict[str, StepRun] = {}
        self._running: dict[str, StepRun] = {}
        self._ended = 0
        self._steps, self._expected_s = steps, expected_s
        self._started_at = time.time()
        self._spinner = Spinner("dots")
        self._lock = threading.Lock()
        self._live = Live(self, console=console, refresh_per_second=4, transient=False)

    def __enter__(self) -> "LiveProgress":
        self._live.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._live.stop()

    def on_step(self, run: StepRun) -> None:
        """Record a started or finished step for the next redraw."""
        with self._lock:
            self._latest["record" if run.action in RECORD_ACTIONS else run.target] = run
            if run.ended_at is None:
                self._running[run.key] = run
            else:
                self._running.pop(run.key, None)
                self._ended += run.action != Action.AWAIT_TURN

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        with self._lock:
            latest, ended = list(self._latest.items()), self._ended
        now = time.time()
        max_lines = max(3, options.size.height - 3)
        if len(latest) > max_lines:  # prefer VMs with a running step
            latest = sorted(latest, key=lambda item: item[1].ended_at is not None)[:max_lines]
        width = max((len(name) for name, _ in latest), default=0)
        for name, run in latest:
            line = Text.assemble(humanize.strip_control_chars(name).ljust(width), "  ", *self._line(run, now))
            line.truncate(options.max_width, overflow="ellipsis")
            yield line
        took, expected = humanize.format_seconds(now - self._started_at), humanize.format_seconds(self._expected_s)
        yield Text(f"{ended} of {self._steps} steps, {took} of about {expected}", "dim")

    def _line(self, run: StepRun, now: float) -> list[Text]:
        """Render a VM's latest step: elapsed time, description and progress bar."""
        about = run.action.about
        took = humanize.format_seconds((run.ended_at or now) - run.started_at).rjust(DURATION_WIDTH)
        if run.ended_at is None:
            past = now - run.started_at
            full = min(BAR_WIDTH, int(BAR_WIDTH * past / run.expected_s)) if run.expected_s > 0 else 0
            late = "yellow" if past > 2 * run.expected_s + LATE_S else ""
            spin = self._spinner.render(now)
            mark = spin if isinstance(spin, Text) else Text("-")
            if run.action == Action.AWAIT_TURN or (run.detail and not run.action.startswith("await-")):
                return [Text(took), Text("  "), mark, make_text(f" {about.doing}: {run.detail}")]
            if run.action == Action.AWAIT_SOAK:
                return [Text(took), Text("  "), mark, make_text(f" {run.detail}")]
            bar = Text.assemble(("━" * full, "cyan"), ("━" * (BAR_WIDTH - full), "bright_black"))
            return [Text(took, late), Text("  "), mark, Text(f" {about.doing}".ljust(TEXT_WIDTH)), bar]
        if run.outcome == "ok":
            return [Text(took, "dim"), Text("  ✓ ", "green"), Text(about.done or about.doing)]
        return [Text(took, "dim"), make_text(f"  ✗ {run.action} {run.outcome}: {run.detail}", "bold red")]
