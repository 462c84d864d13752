"""Print the newest entries of this web server's Apache and PHP-FPM error logs, as a JSON list.

Usage: thems-php-log QUERY [LOG_DIRECTORY]. QUERY is {"since": Unix time, "text": words, "errors": bool, "limit": int}.
Entries have the log server's fields. `thems-jobs logs` sends this script over SSH, so it need not be installed.
"""

import gzip
import heapq
import json
import re
import sys
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

# [Thu Dec 17 18:37:40.123456 2026] [proxy_fcgi:error] [pid 12:tid 34] [client 10.0.0.1:0] AH01071: Got error '…'
APACHE = re.compile(r"\[\w+ (\w+ +\d+ [\d:.]+ \d+)\] \[[\w-]*:(\w+)\] (?:\[(?:pid|client|remote) [^]]*\] )*(.*)")
# [17-Dec-2026 18:37:40] WARNING: [pool shop] child 12 exited on signal 11. Apache also has the workers' output.
FPM = re.compile(r"\[(\d+-\w+-\d+ [\d:]+)[.\d]*\] (?:WARNING|ERROR|ALERT): (?!.* said into std)(.*)")
PHP = re.compile(r"PHP message: (.*?)(?=; PHP message: |'(?:, referer:? .*)?$|$)")
NOTICES = ("PHP Notice", "PHP Deprecated")

Entry = tuple[datetime, str, str, str]  # local time, program, level, message


def main() -> None:
    query, logs = json.loads(sys.argv[1]), Path(sys.argv[2] if len(sys.argv) > 2 else "/var/log")
    words, since = query["text"].lower().split(), query["since"]
    matching = (
        (at.astimezone(UTC), app, level, re.sub(r"/srv/shop/releases/\w+/", "", message))
        for at, app, level, message in read_entries(logs, since)
        if at.timestamp() >= since and (level == "err" or not query["errors"])
        and all(word in message.lower() for word in words)
    )  # fmt: skip
    newest = heapq.nlargest(query["limit"], matching)
    print(json.dumps([
        {"_time": f"{at:%Y-%m-%dT%H:%M:%S.%f}Z", "app": app, "level": level, "_msg": message}
        for at, app, level, message in newest
    ]))  # fmt: skip


def read_entries(logs: Path, since: float) -> Iterator[Entry]:
    for line in read_lines(logs, "apache2/error.log*", since):
        if (match := APACHE.match(line)) and match[2] in ("emerg", "alert", "crit", "error"):
            at, messages = datetime.strptime(match[1], "%b %d %H:%M:%S.%f %Y").astimezone(), PHP.findall(match[3])
            for message in messages or [match[3]]:
                is_notice = message.startswith((*NOTICES, "AH01630"))  # the latter is a 403
                yield at, "php" if messages else "apache", "notice" if is_notice else "err", message
    for line in read_lines(logs, "php*-fpm.log*", since):
        if match := FPM.match(line):
            yield datetime.strptime(match[1], "%d-%b-%Y %H:%M:%S").astimezone(), "php-fpm", "err", match[2]


def read_lines(logs: Path, pattern: str, since: float) -> Iterator[str]:
    """Yield the lines of the logs, also of rotated ones, that were written to since then."""
    for path in logs.glob(pattern):
        if path.stat().st_mtime >= since:
            with gzip.open(path) if path.suffix == ".gz" else path.open("rb") as file:
                yield from (line.decode(errors="replace").rstrip() for line in file)
