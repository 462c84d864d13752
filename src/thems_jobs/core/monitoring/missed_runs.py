"""Which of the runs that a timer starts fail, or no longer come, by what they noted in the logs of all machines."""

from collections import defaultdict
from collections.abc import Iterable
from datetime import datetime
from itertools import pairwise

from thems_jobs.core.logs import BY_TIMER, Line
from thems_jobs.core.times import format_duration, format_time

DAYS = 15  # so that what comes once a week is seen twice
# Whoever asks this is zabbix-sync, which comes every few minutes; Zabbix itself misses it.
QUERY = f'_time:{DAYS}d {{app="thems-jobs"}} "{BY_TIMER}" !command:"zabbix-sync" | fields _time, command, outcome'
FAILED = ("halted", "crashed")
MIN_RUNS = 3  # times that it must have come, to know how often it should
LATE_FACTOR, GRACE_S = 2.0, 1200.0  # times its longest pause, and a little more: then it is missing


def describe_missed_runs(lines: Iterable[Line], now: float, zone: str) -> list[str]:
    """Given the answer to `QUERY`, return a sentence for each job that failed the last time, or does not come."""
    runs = defaultdict[str, list[tuple[float, str]]](list)
    for line in lines:
        runs[_name(line["command"])].append(
            (datetime.fromisoformat(line["_time"]).timestamp(), line.get("outcome", ""))
        )
    found = list[str]()
    for name, seen in sorted(runs.items()):
        times = sorted({at for at, _ in seen})
        last, outcome = max(seen)
        pause_s = max((after - before for before, after in pairwise(times)), default=0.0)
        if len(times) >= MIN_RUNS and now - last > LATE_FACTOR * pause_s + GRACE_S:
            found.append(
                f"{name} has not come since {format_time(last, zone)}, and usually does every {format_duration(pause_s)}"
            )
        elif outcome in FAILED:
            found.append(f"{name} {outcome} at {format_time(last, zone)}: see its last build")
    return found


def _name(command: str) -> str:
    """Given a command, return what tells one timer's job from another's: `backup`, `scale --expire`."""
    words = command.split()[1:]
    options = [word for word in words if word.startswith("--")]
    name = " ".join(words[: words.index(options[0])] if options else words)
    return f"{name} {options[0]}" if name == "scale" and options else name
