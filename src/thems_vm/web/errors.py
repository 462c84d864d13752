"""Print this web server's error-log summary for canary analysis, as JSON: {"message": [Unix time, …]}.

Usage: thems-errors SINCE [LOG_DIRECTORY]. Sources are the Apache and PHP-FPM logs; a failed systemd unit counts once
per second. Numbers and addresses are masked, so that an error has the same text on every VM. os-upgrade sends this
script over SSH, so it need not be installed.
"""

import json
import os
import re
import sys
import time
from collections import defaultdict
from collections.abc import Iterator
from functools import cache
from pathlib import Path

from thems_vm.common.process import ANY_CODE, execute, run

TAIL_BYTES = 32 * 2**20  # bytes of each log, from the end
MAX_MESSAGES = 200  # distinct messages; the most frequent are reported
MAX_LENGTH = 300  # characters of a message

# [Thu Dec 17 18:37:40.123456 2026] [proxy_fcgi:error] [pid 12:tid 34] [client 10.0.0.1:0] AH01071: Got error '…'
APACHE = re.compile(r"\[\w+ (\w+ +\d+ [\d:]+)[.\d]* (\d+)\] \[\w*:(?:emerg|alert|crit|error)\] (.*)")
# [17-Dec-2026 18:37:40] WARNING: [pool shop] child 12 exited on signal 11 (SIGSEGV) after 3.2 seconds from start
# Skip "said into stderr" lines: they duplicate Apache's messages, and include notices.
FPM = re.compile(r"\[(\d+-\w+-\d+ [\d:]+)[.\d]*\] (?:WARNING|ERROR|ALERT): (?!.* said into std)(.*)")
PHP = re.compile(r"PHP message: (.*?)(?=; PHP message: |'(?:, referer: .*)?$|$)")
NOTICES = ("PHP Notice", "PHP Deprecated")  # not errors; newer PHP versions emit more of them


def main() -> None:
    since, logs = float(sys.argv[1]), Path(sys.argv[2] if len(sys.argv) > 2 else "/var/log")
    found = defaultdict[str, set[int]](set)
    for at, message in (*read_apache_log(logs / "apache2/error.log"), *read_fpm_logs(logs), *find_failed_units(since)):
        if at >= since:
            found[message].add(at)
    frequent = sorted(found, key=lambda message: -len(found[message]))[:MAX_MESSAGES]
    print(json.dumps({message: sorted(found[message]) for message in frequent}))


def read_apache_log(file: Path) -> Iterator[tuple[int, str]]:
    for line in read_tail(file):
        if match := APACHE.match(line):
            timestamp, year, text = match.groups()
            for message in PHP.findall(text) or [text]:
                if not message.startswith(NOTICES):
                    yield parse_time(f"{timestamp} {year}", "%b %d %H:%M:%S %Y"), normalize(message)


def read_fpm_logs(logs: Path) -> Iterator[tuple[int, str]]:
    for file in logs.glob("php*-fpm.log"):
        for line in read_tail(file):
            if match := FPM.match(line):
                yield parse_time(match[1], "%d-%b-%Y %H:%M:%S"), normalize(match[2])


def find_failed_units(since: float) -> Iterator[tuple[int, str]]:
    """Yield (Unix time, message) for each second that a currently failed unit has been in that state."""
    listed = run("systemctl", "list-units", "--failed", "--plain", "--no-legend", ok=ANY_CODE)
    for unit in [line.split()[0] for line in listed.splitlines() if line.strip()]:
        output = execute("systemctl", "show", "--timestamp=unix", "--property=StateChangeTimestamp", "--", unit).stdout
        at = re.search(r"=@(\d+)", output)
        for second in range(int(max(since, float(at[1]) if at else since)), int(time.time()) + 1):
            yield second, f"{unit} has failed"


def read_tail(file: Path) -> list[str]:
    """Return the last lines of a log; [] if the file does not exist."""
    try:
        with file.open("rb") as log:
            log.seek(max(0, log.seek(0, os.SEEK_END) - TAIL_BYTES))
            return log.read().decode(errors="replace").splitlines()
    except FileNotFoundError:
        return []


@cache
def parse_time(timestamp: str, form: str) -> int:
    """Convert a timestamp in the local time zone to Unix time."""
    return int(time.mktime(time.strptime(timestamp, form)))


def normalize(message: str) -> str:
    """Return a message without its request-specific parts."""
    message = re.sub(r"\[(?:pid|client) [^]]*\] ?|, referer: .*|(?<!\\)\\n.*|/srv/shop/releases/\w+/", "", message)
    return " ".join(re.sub(r"\b\d+", "#", re.sub(r"\S+@\S+", "…", message)).split())[:MAX_LENGTH]
