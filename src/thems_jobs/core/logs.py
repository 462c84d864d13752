"""Which lines of the machines' logs people ask for, in the language of VictoriaLogs (LogsQL), and how a line reads."""

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime
from zoneinfo import ZoneInfo

from thems_jobs.core.humanize import format_iso, strip_control_chars
from thems_jobs.core.times import format_duration, format_time

Line = Mapping[str, str]
ERROR_LEVELS = ("err", "crit", "alert", "emerg")
ERROR_LEVEL_FILTER = f"level:in({','.join(ERROR_LEVELS)})"  # what machines call errors
ERRORS = f"({ERROR_LEVEL_FILTER} or status:>=500)"
BY_TIMER = "Started by timer"  # as Jenkins puts it
QUIET = "quiet"  # a field of lines about runs that a timer started and that found nothing to do
CAUSE_S = 10.0  # between a cause and its error
# Programs whose lines explain no error: they tell of visitors, and of what we do on the machine ourselves.
NOISE_FILTER = 'app!~"request|sudo|sshd.*|systemd-logind|ansible-.*"'
LATE_S = 1800.0  # machines look every ten minutes whether all has been sent
MAX_BACKLOG_S = 365 * 86400.0  # nobody needs to know more exactly


@dataclass(frozen=True)
class LogQuery:
    """What somebody looks for. Without machines, all of them; without a text, every line."""

    text: str = ""
    machines: tuple[str, ...] = ()
    since: float | None = None  # unix seconds; None: from any time
    errors: bool = False


def build_filter(wanted: LogQuery) -> str:
    """Return the filter that finds these lines. A line has the text if it has all its words, in any case.

    Without a text, timers' runs that found nothing to do are left out: there are hundreds a day.
    """
    filters = [f"_time:>={format_iso(wanted.since)}"] if wanted.since is not None else []
    if wanted.machines:
        filters.append(f"{{machine in ({', '.join(map(_quoted, wanted.machines))})}}")
    filters += [ERRORS] if wanted.errors else []
    filters += [f"i({_quoted(word)})" for word in wanted.text.split()] or [f"!{QUIET}:=yes"]
    return " ".join(filters)


def _quoted(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)


def build_errors_query(machines: Iterable[str], since: float) -> str:
    """Return the query for what machines have called errors since then, without requests of visitors."""
    return f"{build_filter(LogQuery('', tuple(machines), since))} {{{NOISE_FILTER}}} {ERROR_LEVEL_FILTER}"


def build_context_query(line: Line) -> str:
    """Return the query for a line and what led to it: programs say why they end before systemd calls it an error."""
    at = datetime.fromisoformat(line["_time"]).timestamp()
    return f"_time:[{format_iso(at - CAUSE_S)}, {line['_time']}] {{machine={_quoted(line['machine'])},{NOISE_FILTER}}}"


def format_entry(line: Line, zone: str) -> str:
    """Given a line as it is kept, return it for people, in one line of text."""
    at = datetime.fromisoformat(line["_time"][:19] + "+00:00").astimezone(ZoneInfo(zone))
    text = line.get("_msg", "")
    if line.get("app") == "request":
        text += f" {line.get('status')}, {line.get('ms')} ms, {line.get('server')}"
    where = f"{line.get('machine', '?')} {line.get('app', '?')}"
    return " ".join(strip_control_chars(f"{at:%Y-%m-%d %H:%M:%S} {where}: {text}").split())


def is_error(line: Line) -> bool:
    """True if something went wrong, by what the line says of itself."""
    return line.get("level") in ERROR_LEVELS or line.get("status", "").startswith("5")


def deduplicate(lines: Iterable[Line]) -> list[Line]:
    """Given lines, return each once, the oldest first: after a failure, machines send some again."""
    # Some have fractions of a second, and some have none.
    found = {tuple(sorted(line.items())): line for line in lines}
    return sorted(found.values(), key=lambda line: line["_time"].rstrip("Z"))


def build_page_times_query(machines: Iterable[str], since: float) -> str:
    """Return the query for how long pages of these machines have taken since then, without pictures and the like."""
    names = ", ".join(map(_quoted, machines))
    return (
        f'_time:>={format_iso(since)} {{app="request"}} server:in({names}) status:<400 !path:~"[.][a-z0-9]{{2,5}}$" '
        "| stats by (server) quantile(0.5, ms) half, quantile(0.95, ms) most"
    )


# What has not been sent yet


@dataclass(frozen=True)
class LogBacklog:
    """Log lines that a machine has not sent yet, in bytes as it keeps them, packed."""

    since: float  # unix time: until then, all had been sent
    waiting: int
    free: int  # so much more may wait; then the oldest go
    gone: int = 0  # they have gone already


def parse_backlog(text: str) -> LogBacklog | None:
    """Given what a machine's `thems-unsent` says, return it; None if that makes no sense."""
    words = text.split()
    if len(words) != 4 or not all(word.isdigit() for word in words):
        return None
    since, waiting, free, gone = map(int, words)
    return LogBacklog(since, waiting, free, gone)


def describe_lost_logs(name: str, queue: LogBacklog, zone: str) -> str:
    """Given a machine that goes now, return what is lost with it, "" for nothing."""
    if not queue.waiting and not queue.gone:
        return ""
    return f"{name} goes with log lines that nobody took since {format_time(queue.since, zone)}: they are lost."


def backlog_warning(name: str, queue: LogBacklog, now: float, zone: str) -> str:
    """Given a serving machine, return what people must know of its queue, "" if it sends its lines in time."""
    if not queue.waiting or now - queue.since < LATE_S:
        return ""
    said = f"{name} has sent no logs since {format_time(queue.since, zone)}"
    if queue.gone:
        return f"{said}, and the oldest lines are lost already."
    full_s = queue.free * (now - queue.since) / queue.waiting
    return (
        f"{said}. It has room for {format_duration(min(full_s, MAX_BACKLOG_S))} more; then the oldest lines are lost."
    )
