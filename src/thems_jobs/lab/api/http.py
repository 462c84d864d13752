"""An HTTPS listener that imitates pveproxy: errors in the reason phrase, a short keep-alive, a body size limit."""

import contextlib
import http.server
import logging
import socket
import ssl
import threading
from collections.abc import Callable, Sequence
from pathlib import Path

from thems_jobs.lab.api.dispatch import Request, Response

IDLE_S = 5  # keep-alive
SILENCE_S = 60  # longer than any client's timeout
REQUESTS_PER_CONNECTION = 100
BODY_BYTES = 512 * 1024
DISCARD_BYTES = 4 * 1024 * 1024  # lets a client finish sending an oversized body and read the response
HEADER_LINES = 64

log = logging.getLogger(__name__)


class HttpsListener:
    """A threaded listener on (node, socket) pairs. The node "" marks a shared endpoint."""

    def __init__(
        self,
        sockets: Sequence[tuple[str, socket.socket]],
        certificate: Path,
        key: Path,
        handler: Callable[[Request], Response],
        hangs: Callable[[str], bool],
    ) -> None:
        """Pass requests to `handler`. If `hangs(node)` is true, that endpoint accepts connections but is silent."""
        self._sockets = [listening for _, listening in sockets]
        self._handler, self._hangs = handler, hangs
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._tls.minimum_version = ssl.TLSVersion.TLSv1_2
        self._certificate, self._key = certificate, key
        self.read_certificate()
        self._closed = threading.Event()
        self._threads = [threading.Thread(target=self._accept, args=endpoint, daemon=True) for endpoint in sockets]

    def read_certificate(self) -> None:
        """Reload the certificate and key for new connections."""
        self._tls.load_cert_chain(self._certificate, self._key)

    def start(self) -> None:
        """Start accepting connections."""
        for listening in self._sockets:
            listening.settimeout(None)
            listening.listen(128)
        for thread in self._threads:
            thread.start()

    def close(self) -> None:
        """Stop accepting connections."""
        self._closed.set()
        for listening in self._sockets:
            with contextlib.suppress(OSError):
                listening.shutdown(socket.SHUT_RDWR)
            listening.close()

    def wait(self) -> None:
        """Block until close() is called."""
        self._closed.wait()

    def _accept(self, node: str, listening: socket.socket) -> None:
        while not self._closed.is_set():
            try:
                connection, _ = listening.accept()
            except OSError:
                if self._closed.is_set():
                    return
                continue
            threading.Thread(target=self._serve, args=(node, connection), daemon=True).start()

    def _serve(self, node: str, connection: socket.socket) -> None:
        try:
            if self._hangs(node):
                connection.settimeout(SILENCE_S)
                while connection.recv(4096):
                    pass
                return
            connection.settimeout(IDLE_S)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            with self._tls.wrap_socket(connection, server_side=True) as encrypted:
                RequestHandler(encrypted, self._handler, node)
        except (OSError, ssl.SSLError) as error:
            log.debug("connection ended: %s", error)
        finally:
            connection.close()


class RequestHandler(http.server.BaseHTTPRequestHandler):
    """The handler of one connection's requests."""

    protocol_version = "HTTP/1.1"
    server_version = "pve-api-daemon/3.0"
    sys_version = ""
    timeout = IDLE_S

    def __init__(self, connection: ssl.SSLSocket, handler: Callable[[Request], Response], node: str) -> None:
        self._handler, self._node = handler, node
        self._served = 0
        super().__init__(connection, ("", 0), None)  # type: ignore[arg-type]

    def _serve_one(self) -> None:
        self._served += 1
        if len(self.headers) > HEADER_LINES:
            self._send(Response(501, f"too many http header lines (> {HEADER_LINES})", b""))
            return
        length = self.headers.get("Content-Length", "0")
        if not length.isdigit() or int(length) > BODY_BYTES:
            self.rfile.read(min(int(length), DISCARD_BYTES) if length.isdigit() else 0)
            self._send(Response(501, "for data too large", b""))
            return
        headers = {name.lower(): value for name, value in self.headers.items()}
        self._send(self._handler(Request(self.command, self.path, headers, self.rfile.read(int(length)), self._node)))

    do_GET = do_POST = do_PUT = do_DELETE = _serve_one  # noqa: N815

    def send_error(self, code: int, message: str | None = None, explain: str | None = None) -> None:
        """Reject a request that cannot be parsed or has an unknown method."""
        del explain
        if code == 501:
            message = f"method '{self.command}' not available"
        self._send(Response(code, message or "bad request", b""))

    def _send(self, response: Response) -> None:
        if response.status >= 400 or self._served >= REQUESTS_PER_CONNECTION:
            self.close_connection = True
        self.send_response(response.status, response.reason)
        self.send_header("Cache-Control", "max-age=0")
        self.send_header("Pragma", "no-cache")
        if response.body:
            self.send_header("Content-Type", "application/json;charset=UTF-8")
        self.send_header("Content-Length", str(len(response.body)))
        kept = "close" if self.close_connection else "Keep-Alive"
        self.send_header("Connection", "close, Keep-Alive" if response.proxied else kept)
        self.close_connection = self.close_connection or response.proxied
        self.end_headers()
        self.wfile.write(response.body)

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002
        """Suppress the access log."""
