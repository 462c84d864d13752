"""Detection of failed and missed scheduled runs from their entries on the log server."""

from collections import defaultdict
from collections.abc import Iterable
from datetime import datetime
from itertools import pairwise

from thems_jobs.core.logs import BY_TIMER, Line
from thems_jobs.core.renamed import COMMANDS
from thems_jobs.core.times import format_duration, format_time

DAYS = 15  # covers two runs of a weekly job
# zabbix-sync runs this query and is excluded from it: a Zabbix trigger detects when it stops.
QUERY = f'_time:{DAYS}d {{app="thems-jobs"}} "{BY_TIMER}" !command:"zabbix-sync" | fields _time, command, outcome'
FAILED = ("halted", "crashed")
MIN_RUNS = 3  # runs needed to estimate a job's interval
RECENT_S = 86400.0  # a single good run this recent shows that a job works
LATE_FACTOR, GRACE_S = 2.0, 1200.0  # a run is missed after factor × longest interval + grace


def describe_missed_runs(lines: Iterable[Line], now: float, zone: str) -> dict[str, str]:
    """Return {job: a sentence if it is overdue or its last run failed, else ""}. `lines` is the result of `QUERY`.

    A job is omitted if its runs are too few and too old to judge it.
    """
    runs = defaultdict[str, list[tuple[float, str]]](list)
    for line in lines:
        runs[_name(line["command"])].append(
            (datetime.fromisoformat(line["_time"]).timestamp(), line.get("outcome", ""))
        )
    found = dict[str, str]()
    for name, seen in sorted(runs.items()):
        times = sorted({at for at, _ in seen})
        last, outcome = max(seen)
        pause_s = max((after - before for before, after in pairwise(times)), default=0.0)
        if len(times) >= MIN_RUNS and now - last > LATE_FACTOR * pause_s + GRACE_S:
            since, usual = format_time(last, zone), format_duration(pause_s)
            found[name] = f"the job {name} has not run since {since}; it usually runs every {usual}"
        elif outcome in FAILED:
            found[name] = f"the job {name} {outcome} at {format_time(last, zone)}"
        elif len(times) >= MIN_RUNS or now - last < RECENT_S:
            found[name] = ""
    return found


def _name(command: str) -> str:
    """Return the part of a command line that identifies a scheduled job: `backup`, `scale --expire`."""
    words = command.split()[1:]
    words[:1] = [COMMANDS.get(word, word) for word in words[:1]]
    options = [word for word in words if word.startswith("--")]
    name = " ".join(words[: words.index(options[0])] if options else words)
    return f"{name} {options[0]}" if name == "scale" and options else name
