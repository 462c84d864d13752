"""The HTTP server behind health checks. It logs neither requests nor disconnects, because they come every second."""

import sys
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple


class Reply(NamedTuple):
    """An HTTP response. `reason` is the reason phrase; None for the status' own."""

    status: int
    body: str = ""
    reason: str | None = None


class HealthServer(ThreadingHTTPServer):
    """Responds to GET and OPTIONS with what `respond` returns for the path. Without `address`, set `socket`."""

    def __init__(self, respond: Callable[[str], Reply], address: tuple[str, int] | None = None) -> None:
        self.respond = respond
        super().__init__(address or ("", 0), _Handler, bind_and_activate=address is not None)

    def handle_error(self, request: object, client_address: object) -> None:
        if not isinstance(sys.exc_info()[1], OSError):
            super().handle_error(request, client_address)  # type: ignore[arg-type]


class _Handler(BaseHTTPRequestHandler):
    server: HealthServer
    timeout = 5
    wbufsize = -1  # send the response in one write: a proxy disconnects after the status line

    def do_GET(self) -> None:
        status, body, reason = self.server.respond(self.path)
        self.send_response(status, reason)
        self.send_header("Content-Type", "text/plain")
        self.send_header("Content-Length", str(len(body.encode())))
        self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(body.encode())

    do_OPTIONS = do_GET  # noqa: N815 - name required by http.server

    def log_message(self, *_: object) -> None:
        """Log nothing."""
