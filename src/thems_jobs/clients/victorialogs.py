"""VictoriaLogs client. Requests go over SSH to the log server, so SSH access is what grants access to the logs."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING
from urllib.parse import urlencode

from thems_jobs.errors import StepFailed, expect, parsing_response

if TYPE_CHECKING:
    import socket
    from collections.abc import Mapping

    from thems_jobs.clients.ssh import Ssh
    from thems_jobs.core.logs import Line

UI_PORT = 9428  # VictoriaLogs listens on the log server's loopback interface only
BASE_URL = f"http://127.0.0.1:{UI_PORT}"
QUERY_TIMEOUT_S = 40.0  # VictoriaLogs times out after 30 s
GOACCESS_TIMEOUT_S = 300.0
# GoAccess counts a visitor once per day, so it needs the time zone. Entries are sorted and deduplicated first.
# /var/tmp is used because /tmp is in RAM.
GOACCESS_SCRIPT = """\
set -eu
command -v goaccess > /dev/null || { echo "it is not installed. Run: thems-jobs provision" >&2; exit 1; }
lines=$(mktemp -p /var/tmp)
trap 'rm -f "$lines"' EXIT
curl --silent --show-error --fail-with-body --data-binary @- "$1" > "$lines"
[ -s "$lines" ] || exit 0
export TZ="$2" LC_ALL=C
sort --unique --buffer-size=64M --temporary-directory=/var/tmp --output="$lines" "$lines"
LC_ALL=C.UTF-8 goaccess "$lines" --no-global-config --no-progress --date-format=%s --time-format=%s --log-format="$3"
"""
# GoAccess format specifiers by log field; see goaccess(1).
FORMAT = {"t": "%x", "ip": "%h", "method": "%m", "path": "%U", "status": "%s", "bytes": "%b", "ms": "%L", "site": "%v",
          "referer": "%R", "agent": "%u"}  # fmt: skip


class Logs:
    """VictoriaLogs on a log server whose host key is already trusted."""

    def __init__(self, ssh: Ssh, name: str, address: str, store: str = BASE_URL) -> None:
        self.ssh, self.name, self.address, self._store = ssh, name, address, store

    def find(self, query: str, most: int | None = None, answer_s: float = QUERY_TIMEOUT_S) -> list[Line]:
        """Run a LogsQL query and return its entries, at most the newest `most`. Raise StepFailed or Unreachable."""
        limit = {"limit": most} if most else {}
        output = self._curl("/select/logsql/query", urlencode({"query": query, **limit}), answer_s=answer_s)
        return [self._parse_line(line) for line in output.split("\n") if line]

    def render_goaccess(self, query: str, zone: str) -> str:
        """Return the GoAccess HTML report for an access log query, in time zone `zone`; "" if nothing matches.

        Raise StepFailed or Unreachable on failure.
        """
        command = ["sh", "-c", GOACCESS_SCRIPT, "sh", f"{self._store}/select/logsql/query", zone, json.dumps(FORMAT)]
        done = self.ssh.run(self.address, command, urlencode({"query": query}), GOACCESS_TIMEOUT_S)
        if done.code:
            output = " ".join(done.error.split())[-300:]
            raise StepFailed(self.name, f"GoAccess failed: {output}")
        return done.output

    def write(self, line: Mapping[str, str]) -> None:
        """Store a log entry from thems-jobs itself. Raise StepFailed or Unreachable on failure."""
        self._curl("/insert/jsonline?_stream_fields=machine,app", json.dumps(line), "application/stream+json")

    def check_writable(self, answer_s: float) -> None:
        """Insert nothing. Raise StepFailed or Unreachable if entries would be rejected.

        Below its reserve of free space, VictoriaLogs answers inserts with 429, but queries and /health with 200.
        """
        self._curl("/insert/jsonline", "", "application/stream+json", answer_s)

    def forward(self, connection: socket.socket) -> None:
        """Forward a browser connection to the VictoriaLogs web UI until it closes."""
        with connection:
            self.ssh.forward(self.address, UI_PORT, connection)

    def _parse_line(self, text: str) -> Line:
        """Parse one response line, a JSON object of strings. Raise StepFailed if it is malformed."""
        with parsing_response(self.name, "VictoriaLogs' /select/logsql/query", StepFailed):
            return {field: expect(value, str) for field, value in json.loads(text).items()}

    def _curl(
        self, path: str, body: str, kind: str = "application/x-www-form-urlencoded", answer_s: float = QUERY_TIMEOUT_S
    ) -> str:
        command = ["curl", "--silent", "--show-error", "--fail-with-body", "--header", f"Content-Type: {kind}"]
        done = self.ssh.run(self.address, [*command, "--data-binary", "@-", f"{self._store}{path}"], body, answer_s)
        if done.code:
            output = " ".join((done.output + done.error).split())[:300]
            raise StepFailed(self.name, f"the request to VictoriaLogs failed: {output}")
        return done.output
