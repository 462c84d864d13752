"""HTTP and HTTPS connections to the shop from inside the lab, where its host name does not resolve."""

import http.client
import socket
import ssl
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from requests.adapters import HTTPAdapter

from thems_jobs.lab.layout import BALANCERS, SHOP_NAME


def resolve_url(url: str) -> tuple[str, int]:
    """Return the (host, port) to connect to for a URL. The shop's name maps to the load balancers' VIP."""
    parts = urlsplit(url)
    port = parts.port or (443 if parts.scheme == "https" else 80)
    if parts.hostname != SHOP_NAME:
        return parts.hostname or "", port
    return BALANCERS[0], port if parts.scheme == "https" else BALANCERS[1]


def create_connection(url: str, timeout_s: float, ca_file: Path | None) -> http.client.HTTPConnection:
    """Return a connection for a URL. It opens on first use.

    `ca_file` is the only CA to trust. If it is None or missing, the system's are, which are slow to load.
    """
    endpoint = resolve_url(url)
    if urlsplit(url).scheme != "https":
        return http.client.HTTPConnection(*endpoint, timeout=timeout_s)
    return _TlsConnection(endpoint, timeout_s, urlsplit(url).hostname or "", ca_file)


class _TlsConnection(http.client.HTTPConnection):
    """A TLS connection to an IP address that verifies the certificate against a host name."""

    def __init__(self, endpoint: tuple[str, int], timeout_s: float, name: str, ca_file: Path | None) -> None:
        super().__init__(*endpoint, timeout=timeout_s)
        self._name = name
        self._trust = ssl.create_default_context(cafile=ca_file if ca_file and ca_file.exists() else None)

    def connect(self) -> None:
        plain = socket.create_connection((self.host, self.port), self.timeout)
        self.sock = self._trust.wrap_socket(plain, server_hostname=self._name)


class HostHeaderAdapter(HTTPAdapter):
    """A `requests` adapter that uses the shop's name for SNI and certificate checks when the URL has an IP address."""

    def init_poolmanager(self, *arguments: Any, **settings: Any) -> None:
        super().init_poolmanager(*arguments, **settings, server_hostname=SHOP_NAME, assert_hostname=SHOP_NAME)
