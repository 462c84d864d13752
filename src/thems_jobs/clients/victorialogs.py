"""Reads the logs of all machines, on the one that keeps them: whoever may log in there may read."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING
from urllib.parse import urlencode

from thems_jobs.errors import StepFailed, expect, parsing_response

if TYPE_CHECKING:
    import socket
    from collections.abc import Iterator, Mapping

    from thems_jobs.clients.ssh import Ssh
    from thems_jobs.core.logs import Line

UI_PORT = 9428  # of VictoriaLogs, on its own machine only
BASE_URL = f"http://127.0.0.1:{UI_PORT}"
QUERY_TIMEOUT_S = 40.0  # VictoriaLogs gives up after 30
GOACCESS_TIMEOUT_S = 300.0
# GoAccess counts a visitor once a day, so it has to know where a day begins. Lines that came twice become one, and all
# are in order. /tmp is in memory, /var/tmp is not.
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
# By the names of our fields, in its own words.
FORMAT = {"t": "%x", "ip": "%h", "method": "%m", "path": "%U", "status": "%s", "bytes": "%b", "ms": "%L", "site": "%v",
          "referer": "%R", "agent": "%u"}  # fmt: skip


class Logs:
    """VictoriaLogs on one machine, whose host key is known."""

    def __init__(self, ssh: Ssh, name: str, address: str, store: str = BASE_URL) -> None:
        self.ssh, self.name, self.address, self._store = ssh, name, address, store

    def find(self, query: str, most: int | None = None, answer_s: float = QUERY_TIMEOUT_S) -> list[Line]:
        """Given a query, return its lines; of more than `most` the newest. Raise EffectFailed or Unreachable."""
        limit = {"limit": most} if most else {}
        said = self._curl("/select/logsql/query", urlencode({"query": query, **limit}), answer_s=answer_s)
        return [self._parse_line(line, "query") for line in said.split("\n") if line]

    def render_goaccess(self, query: str, zone: str) -> str:
        """Given a query for requests, return GoAccess' page about them, with times of a zone; "" if there were none.

        Raise EffectFailed or Unreachable.
        """
        command = ["sh", "-c", GOACCESS_SCRIPT, "sh", f"{self._store}/select/logsql/query", zone, json.dumps(FORMAT)]
        done = self.ssh.run(self.address, command, urlencode({"query": query}), GOACCESS_TIMEOUT_S)
        if done.code:
            said = " ".join(done.error.split())[-300:]
            raise StepFailed(self.name, f"GoAccess does not count the requests: {said}")
        return done.output

    def follow(self, query: str) -> Iterator[Line]:
        """Given a query, return new lines as they come, without an end."""
        url = f"{self._store}/select/logsql/tail?{urlencode({'query': query})}"
        process = self.ssh.spawn(self.address, ["curl", "--silent", "--no-buffer", url])
        assert process.stdout  # noqa: S101 (for the type checker: PIPE was asked for)
        try:
            for line in process.stdout:
                yield self._parse_line(line, "tail")
        finally:
            process.kill()

    def write(self, line: Mapping[str, str]) -> None:
        """Keep a line of the jobs themselves. Raise EffectFailed or Unreachable."""
        self._curl("/insert/jsonline?_stream_fields=machine,app", json.dumps(line), "application/stream+json")

    def forward(self, connection: socket.socket) -> None:
        """Given a browser's connection, let it speak with VictoriaLogs until it ends."""
        with connection:
            self.ssh.forward(self.address, UI_PORT, connection)

    def _parse_line(self, text: str | bytes, endpoint: str) -> Line:
        """Return one line of a response, a JSON object of strings. Raise EffectFailed if it is anything else."""
        with parsing_response(self.name, f"VictoriaLogs' /select/logsql/{endpoint}", StepFailed):
            return {field: expect(value, str) for field, value in json.loads(text).items()}

    def _curl(
        self, path: str, body: str, kind: str = "application/x-www-form-urlencoded", answer_s: float = QUERY_TIMEOUT_S
    ) -> str:
        asked = ["curl", "--silent", "--show-error", "--fail-with-body", "--header", f"Content-Type: {kind}"]
        done = self.ssh.run(self.address, [*asked, "--data-binary", "@-", f"{self._store}{path}"], body, answer_s)
        if done.code:
            said = " ".join((done.output + done.error).split())[:300]
            raise StepFailed(self.name, f"VictoriaLogs does not answer as it should: {said}")
        return done.output
