"""How people in the lab get to its shop, by HTTP or HTTPS: the name in its address leads nowhere there."""

import http.client
import socket
import ssl
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from requests.adapters import HTTPAdapter

from thems_jobs.lab.layout import BALANCERS, SHOP_NAME


def resolve_url(url: str) -> tuple[str, int]:
    """Given the address of a page, return the address and port to connect to."""
    parts = urlsplit(url)
    port = parts.port or (443 if parts.scheme == "https" else 80)
    if parts.hostname != SHOP_NAME:
        return parts.hostname or "", port
    return BALANCERS[0], port if parts.scheme == "https" else BALANCERS[1]


def create_connection(url: str, timeout_s: float, authority: Path | None) -> http.client.HTTPConnection:
    """Return a connection for a page, which is made when it is first used.

    `authority`: the certificate of somebody to trust besides others, if there is one.
    """
    machine = resolve_url(url)
    if urlsplit(url).scheme != "https":
        return http.client.HTTPConnection(*machine, timeout=timeout_s)
    return _TlsConnection(machine, timeout_s, urlsplit(url).hostname or "", authority)


class _TlsConnection(http.client.HTTPConnection):
    """A connection to a machine that has to show a certificate for a name of the shop's."""

    def __init__(self, machine: tuple[str, int], timeout_s: float, name: str, authority: Path | None) -> None:
        super().__init__(*machine, timeout=timeout_s)
        self._name, self._trust = name, ssl.create_default_context()
        if authority and authority.exists():
            self._trust.load_verify_locations(authority)

    def connect(self) -> None:
        plain = socket.create_connection((self.host, self.port), self.timeout)
        self.sock = self._trust.wrap_socket(plain, server_hostname=self._name)


class HostHeaderAdapter(HTTPAdapter):
    """Lets `requests` ask a machine by its address for the shop, which has a certificate for its name alone."""

    def init_poolmanager(self, *arguments: Any, **settings: Any) -> None:
        super().init_poolmanager(*arguments, **settings, server_hostname=SHOP_NAME, assert_hostname=SHOP_NAME)
