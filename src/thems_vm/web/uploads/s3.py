"""The S3 client of thems-uploads."""

import errno
import hashlib
import hmac
import http.client
import shutil
import threading
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any
from urllib.parse import quote, urlsplit

from fusepy import FuseOSError

CONNECT_S = 1.0
UNREACHABLE_S = 20.0  # how long to wait if no storage node is reachable
FAIL_FAST_S = 5.0  # after a timeout, other calls fail fast for this long

Response = tuple[int, dict[str, str], bytes]  # status, headers, body


class Unavailable(FuseOSError):  # type: ignore[misc]
    """Object storage is unavailable (EIO)."""

    def __init__(self) -> None:
        super().__init__(errno.EIO)


@dataclass
class Timeouts:
    """Timeouts in seconds: overall, and per attempt, because a storage node that dies just goes silent."""

    total_s: float
    attempt_s: float
    fail_until: float = 0.0  # circuit breaker: calls fail fast until this monotonic time; 0 after a response


class Store:
    """An S3 client with AWS Signature Version 4 and one connection per thread.

    During secret rotation, the server accepts either the new or the previous secret. The client tries both.
    """

    def __init__(self, endpoint: str, user: str, secret_file: Path, host: str = "", region: str = "") -> None:
        """`host` is the Host header, if `endpoint` is a proxy for a service with another name."""
        self.address, self.user, self.secret_file = urlsplit(endpoint).netloc, user, secret_file
        self.host, self.region = host or self.address, region or "us-east-1"
        self.secret = self.read_secrets()[0]
        self.local = threading.local()
        # When a storage node dies, writes block for 16 to 84 s, and listings for 20 s (SeaweedFS 4.48).
        # A PHP request may take 110 s.
        self.for_pages, self.for_uploads = Timeouts(5.0, 1.5), Timeouts(60.0, 5.0)
        # By path: writes that timed out and were retried on another node, but may still complete.
        self.late: dict[str, list[threading.Thread]] = {}

    def read_secrets(self) -> list[str]:
        """Return the current secret, and the previous one if there is one."""
        files = (self.secret_file, self.secret_file.with_name(f"{self.secret_file.name}.before"))
        return [file.read_text().strip() for file in files if file.exists()]

    def request(
        self, method: str, bucket: str, key: str = "", query: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None, body: IO[bytes] | None = None, into: IO[bytes] | None = None,
        is_uploading: bool = False,
    ) -> Response:  # fmt: skip
        """Send a request with retries; the body goes to the file `into` if given. Raise Unavailable on timeout.

        If the caller `is_uploading`, a read waits as long as a write.
        """
        is_write = method not in ("GET", "HEAD")
        timeouts = self.for_uploads if is_write or is_uploading else self.for_pages
        if time.monotonic() < timeouts.fail_until:
            raise Unavailable
        attempt_s, pause_s, reached_at = timeouts.attempt_s, 0.1, time.monotonic()
        deadline = reached_at + (attempt_s if timeouts.fail_until else timeouts.total_s)
        arguments = (method, path := f"/{bucket}/{key}".rstrip("/"), query or {}, headers or {}, body, into)
        if is_write:
            for earlier in self.late.pop(path, []):  # it could otherwise overwrite this write
                earlier.join(max(0.0, deadline - time.monotonic()))
        while True:
            reachable = self.local.is_sent = False
            try:
                self.connection()
                reachable = True
                reply = self.try_once(*arguments, attempt_s)
                if reply[0] == 403:
                    reply = self.try_other_secrets(reply, *arguments, attempt_s)
                # During secret rotation, storage nodes may briefly accept different secrets.
                changing = reply[0] == 403 and len(set(self.read_secrets())) > 1
                if reply[0] < 500 and not changing:
                    if not is_uploading:  # its read does not prove that writes work again
                        timeouts.fail_until = 0.0
                    return reply
                reachable = "x-amz-request-id" in reply[1] and not changing  # else a load balancer responded
            except TimeoutError:
                attempt_s = min(2 * attempt_s, max(1.0, deadline - time.monotonic()))  # the node may just be slow
                if is_write and self.local.is_sent:
                    self.detach(path)
                self.disconnect()
            except (OSError, http.client.HTTPException):
                self.disconnect()
            now = time.monotonic()
            reached_at = now if reachable else reached_at
            if now + pause_s > min(deadline, reached_at + UNREACHABLE_S):
                timeouts.fail_until = now + FAIL_FAST_S
                print(f"{method} in the bucket {bucket} failed: {self.address} is unavailable", flush=True)
                raise Unavailable
            time.sleep(pause_s)
            pause_s = min(2 * pause_s, 2.0)

    def detach(self, path: str) -> None:
        """Wait in a background thread for a write that has timed out but may still complete."""
        connection, self.local.connection = self.local.connection, None

        def wait() -> None:
            with suppress(OSError, http.client.HTTPException):
                connection.sock.settimeout(self.for_uploads.total_s)
                connection.getresponse()
            connection.close()

        thread = threading.Thread(target=wait, daemon=True)
        thread.start()
        self.late.setdefault(path, []).append(thread)

    def try_other_secrets(self, refused: Response, *arguments: Any) -> Response:
        """Retry a request with the other secrets, and keep the one that is accepted."""
        known = self.secret
        for secret in self.read_secrets():
            if secret != known:
                self.secret = secret
                if (reply := self.try_once(*arguments))[0] != 403:
                    return reply
        self.secret = known
        return refused

    def try_once(
        self, method: str, path: str, query: Mapping[str, str], headers: Mapping[str, str],
        body: IO[bytes] | None, into: IO[bytes] | None, attempt_s: float,
    ) -> Response:  # fmt: skip
        digest, size = hashlib.sha256(), 0
        if body:
            body.seek(0)
            while piece := body.read(1 << 20):
                digest.update(piece)
                size += len(piece)
            body.seek(0)
        path = quote(path, safe="/~")
        encoded = "&".join(f"{quote(name, safe='~')}={quote(value, safe='~')}" for name, value in sorted(query.items()))
        headers = self.sign(method, path, encoded, digest.hexdigest(), headers) | {"Content-Length": str(size)}
        connection = self.connection()
        connection.sock.settimeout(attempt_s)
        connection.request(method, path + (encoded and f"?{encoded}"), body or None, headers)
        self.local.is_sent = True
        response = connection.getresponse()
        received = {name.lower(): value for name, value in response.getheaders()}
        if into is None or response.status != 200:
            return response.status, received, response.read()
        into.seek(0)
        into.truncate()
        shutil.copyfileobj(response, into, 1 << 20)
        if (left := response.length) or response.read():
            raise OSError(f"the response was truncated: {left} bytes are missing")
        return response.status, received, b""

    def connection(self) -> http.client.HTTPConnection:
        connection: http.client.HTTPConnection | None = getattr(self.local, "connection", None)
        if connection is None or connection.sock is None:
            connection = self.local.connection = http.client.HTTPConnection(self.address, timeout=CONNECT_S)
            connection.connect()
        return connection

    def disconnect(self) -> None:
        if connection := getattr(self.local, "connection", None):
            connection.close()
        self.local.connection = None

    def sign(self, method: str, path: str, query: str, digest: str, headers: Mapping[str, str]) -> dict[str, str]:
        at = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        fields = {"host": self.host, "x-amz-content-sha256": digest, "x-amz-date": at, **headers}
        names = ";".join(sorted(fields))
        lines = "".join(f"{name}:{fields[name]}\n" for name in sorted(fields))
        scope, key = f"{at[:8]}/{self.region}/s3/aws4_request", f"AWS4{self.secret}".encode()
        for part in scope.split("/"):
            key = hmac.digest(key, part.encode(), "sha256")
        request = hashlib.sha256("\n".join((method, path, query, lines, names, digest)).encode()).hexdigest()
        signature = hmac.new(key, f"AWS4-HMAC-SHA256\n{at}\n{scope}\n{request}".encode(), "sha256").hexdigest()
        credential = f"Credential={self.user}/{scope},SignedHeaders={names},Signature={signature}"
        return {**fields, "Authorization": f"AWS4-HMAC-SHA256 {credential}"}
