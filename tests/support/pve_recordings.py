"""The recorded responses of a real Proxmox VE (tests/data/README.md), and an HTTPS server that replays them."""

import json
import re
import socket
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, unquote

from thems_jobs.lab.api.dispatch import Request, Response
from thems_jobs.lab.api.http import HttpsListener

FILE = Path(__file__).parents[1] / "data" / "pve-9.2.11-responses.jsonl"
VARIABLE = re.compile(r"\b(nodes|qemu|storage|tasks|users|token|roles)/[^/]+")


def name_call(method: str, path: str, parameters: Iterable[str] = ()) -> str:
    """Return a call without its values, such as `GET nodes/*/network?type`. Only a query's parameters count."""
    query = "&".join(sorted(parameters)) if method == "GET" else ""
    return method + " " + VARIABLE.sub(r"\1/*", path) + (f"?{query}" if query else "")


@dataclass(frozen=True)
class Recording:
    """One line of the file."""

    line: int
    by: str
    method: str
    path: str
    params: dict[str, str]
    status: int
    reason: str
    body: dict[str, Any]

    @property
    def call(self) -> str:
        return name_call(self.method, self.path, self.params)


RECORDINGS = [Recording(number, **json.loads(text)) for number, text in enumerate(FILE.read_text().splitlines(), 1)]


@dataclass
class Replay:
    """A running server. It sends the response in `overrides` for a call, or else the closest recording."""

    url: str
    overrides: dict[str, Response] = field(default_factory=dict)
    calls: list[str] = field(default_factory=list)  # all that it has received

    def override(self, call: str, body: object, status: int = 200, reason: str = "OK") -> None:
        """Respond to a call with this body from now on: bytes as they are, anything else as JSON."""
        self.overrides[call] = Response(status, reason, body if isinstance(body, bytes) else json.dumps(body).encode())

    def respond(self, request: Request) -> Response:
        target, _, query = request.target.partition("?")
        path, params = unquote(target).removeprefix("/api2/json/"), dict(parse_qsl(query))
        call = name_call(request.method, path, params)
        self.calls.append(call)
        if call in self.overrides:
            return self.overrides[call]
        recorded = [recording for recording in RECORDINGS if recording.call == call]
        if not recorded:
            return Response(501, f"{call} was not recorded", b"")
        closest = max(recorded, key=lambda recording: (recording.path == path, recording.params == params))
        return Response(closest.status, closest.reason, json.dumps(closest.body).encode())


@contextmanager
def replaying(certificates: Path) -> Iterator[Replay]:
    """Run the server with the certificate of `lab_api.make_certificates`."""
    listening = socket.create_server(("127.0.0.1", 0))
    replay = Replay(f"https://127.0.0.1:{listening.getsockname()[1]}")
    listener = HttpsListener(
        [("", listening)], certificates / "api.pem", certificates / "api.key", replay.respond, lambda _node: False
    )
    listener.start()
    try:
        yield replay
    finally:
        listener.close()
