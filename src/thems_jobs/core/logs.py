"""LogsQL queries for VictoriaLogs, formatting of log entries, and warnings about the log shipping backlog."""

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime
from zoneinfo import ZoneInfo

from thems_jobs.core.humanize import format_iso, strip_control_chars
from thems_jobs.core.times import format_duration, format_time

Line = Mapping[str, str]
ERROR_LEVELS = ("err", "crit", "alert", "emerg")
ERROR_LEVEL_FILTER = f"level:in({','.join(ERROR_LEVELS)})"  # entries logged as errors
# Log entries can be shipped twice, so requests are counted by distinct content.
REQUESTS = "count_uniq_hash(_time, ip, path, agent, ajax, ms)"
SHOP_CHECK = "thems-shop-check"  # the synthetic check's User-Agent, and its identifier in the journal
NOT_SYNTHETIC = f'!agent:in("{SHOP_CHECK}", "thems-jobs")'  # the second is the traffic of canary analysis
# The synthetic check logs its failures itself, but not those before the first deployment.
ERRORS = f'({ERROR_LEVEL_FILTER} or status:>=500 !agent:="{SHOP_CHECK}" !maintenance:=1)'
# Drops requests that were shipped twice. It needs memory for each request, so use it on hours, not on days.
DISTINCT_REQUESTS = '| format "<ip> <path> <agent> <ajax>" as id | hash(id) as id | uniq by (_time, id, ms, server)'
BY_TIMER = "Started by timer"  # Jenkins' build cause for scheduled runs
QUIET = "quiet"  # log field that marks scheduled runs with nothing to do
SKIPPED = "skipped"  # log field that marks scheduled runs which yielded to another run
CAUSE_S = 10.0  # context shown before an error
# Excludes entries that explain no error: access logs, and thems-jobs' own SSH and Ansible activity.
NOISE_FILTER = 'app!~"request|sudo|sshd.*|systemd-logind|ansible-.*"'
LATE_S = 1800.0  # a backlog older than this is reported; VMs check theirs every ten minutes
MAX_BACKLOG_S = 365 * 86400.0  # cap on the estimated time until the buffer is full


@dataclass(frozen=True)
class LogQuery:
    """Search criteria. Empty `machines` means all VMs; empty `text` means every entry."""

    text: str = ""
    machines: tuple[str, ...] = ()
    since: float | None = None  # Unix time; None: no lower bound
    errors: bool = False


def build_filter(wanted: LogQuery) -> str:
    """Return the LogsQL filter. An entry matches the text if it contains all its words, ignoring case.

    Without a text, scheduled runs that had nothing to do are excluded: there are hundreds a day.
    """
    filters = [f"_time:>={format_iso(wanted.since)}"] if wanted.since is not None else []
    if wanted.machines:
        filters.append(f"{{machine in ({', '.join(map(_quoted, wanted.machines))})}}")
    filters += [ERRORS] if wanted.errors else []
    filters += [f"i({_quoted(word)})" for word in wanted.text.split()] or [f"!{QUIET}:=yes"]
    return " ".join(filters)


def parse_time(line: Line) -> float:
    """Return an entry's Unix time."""
    return datetime.fromisoformat(line["_time"]).timestamp()


def is_match(line: Line, wanted: LogQuery) -> bool:
    """Return whether an entry that is not on a log server meets the criteria, apart from `machines`."""
    is_recent = parse_time(line) >= (wanted.since or 0)
    has_words = all(word in line["_msg"].lower() for word in wanted.text.lower().split())
    return is_recent and has_words and (is_error(line) or not wanted.errors)


def _quoted(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)


def build_errors_query(machines: Iterable[str], since: float) -> str:
    """Return the query for the errors that these VMs logged since `since` (Unix time), without access logs."""
    return f"{build_filter(LogQuery('', tuple(machines), since))} {{{NOISE_FILTER}}} {ERROR_LEVEL_FILTER}"


def build_context_query(line: Line) -> str:
    """Return the query for an entry and those just before it: a service logs the cause before systemd reports it."""
    at = parse_time(line)
    return f"_time:[{format_iso(at - CAUSE_S)}, {line['_time']}] {{machine={_quoted(line['machine'])},{NOISE_FILTER}}}"


def format_entry(line: Line, zone: str) -> str:
    """Format a log entry as one line of text, with its time in `zone`."""
    at = datetime.fromisoformat(line["_time"][:19] + "+00:00").astimezone(ZoneInfo(zone))
    text = line.get("_msg", "")
    if line.get("app") == "request":
        text += f" {line.get('status')}, {line.get('ms')} ms, {line.get('server')}"
    where = f"{line.get('machine', '?')} {line.get('app', '?')}"
    return " ".join(strip_control_chars(f"{at:%Y-%m-%d %H:%M:%S} {where}: {text}").split())


def is_error(line: Line) -> bool:
    """Return whether an entry has an error level or an HTTP 5xx status."""
    return line.get("level") in ERROR_LEVELS or line.get("status", "").startswith("5")


def deduplicate(lines: Iterable[Line]) -> list[Line]:
    """Return the distinct entries, oldest first. VMs ship some entries again after a failure."""
    # Only some timestamps have fractional seconds, so the trailing Z must not take part in the sort.
    found = {tuple(sorted(line.items())): line for line in lines}
    return sorted(found.values(), key=lambda line: line["_time"].rstrip("Z"))


def build_page_times_query(machines: Iterable[str], since: float) -> str:
    """Return the query for each web server's median (`half`) and 95th percentile (`most`) page time in ms."""
    names = ", ".join(map(_quoted, machines))
    return (
        f'_time:>={format_iso(since)} {{app="request"}} server:in({names}) status:<400 !path:~"[.][a-z0-9]{{2,5}}$" '
        f"{DISTINCT_REQUESTS} | stats by (server) quantile(0.5, ms) half, quantile(0.95, ms) most"
    )


def build_served_query(since: float) -> str:
    """Return the query for the number of visitors' `requests` since a Unix time, and of those that `failed` (5xx)."""
    return (
        f'_time:>={format_iso(since)} {{app="request"}} {NOT_SYNTHETIC} '
        f"| stats {REQUESTS} requests, {REQUESTS} if (status:>=500) failed"
    )


# Log shipping backlog


@dataclass(frozen=True)
class LogBacklog:
    """A VM's unshipped logs. Sizes are compressed bytes in its buffer."""

    since: float  # Unix time at which the backlog was last empty
    waiting: int
    free: int  # remaining buffer; when it is full, the oldest entries are dropped
    gone: int = 0  # already dropped


def parse_backlog(text: str) -> LogBacklog | None:
    """Parse the four numbers that `thems-unsent` prints. Return None for any other output."""
    words = text.split()
    if len(words) != 4 or not all(word.isdigit() for word in words):
        return None
    since, waiting, free, gone = map(int, words)
    return LogBacklog(since, waiting, free, gone)


def describe_lost_logs(name: str, queue: LogBacklog, zone: str) -> str:
    """Return a warning about the logs that are lost when this VM is removed now, or "" if there are none."""
    if not queue.waiting and not queue.gone:
        return ""
    return f"{name} is removed with logs not shipped since {format_time(queue.since, zone)}: they are lost."


def backlog_warning(name: str, queue: LogBacklog, now: float, zone: str) -> str:
    """Return a warning if a serving VM's log shipping has stalled, otherwise ""."""
    if not queue.waiting or now - queue.since < LATE_S:
        return ""
    text = f"{name} has shipped no logs since {format_time(queue.since, zone)}"
    if queue.gone:
        return f"{text}, and the oldest entries are already lost."
    full_s = queue.free * (now - queue.since) / queue.waiting
    remaining = format_duration(min(full_s, MAX_BACKLOG_S))
    return f"{text}. Its buffer will be full in {remaining}; then the oldest entries are lost."
