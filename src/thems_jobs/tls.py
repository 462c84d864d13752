"""The TLS settings of every client that verifies its server."""

import ssl
from pathlib import Path
from typing import Any

import requests
from requests.adapters import HTTPAdapter

from thems_jobs.config.secret_files import check_ca_file

REMEDY = "It must contain the PEM certificate of the CA that signed the server's certificate."


def create_context(ca_file: Path | str | None = None, remedy: str = REMEDY, pem: str = "") -> ssl.SSLContext:
    """Return a context that verifies chain and host name against `ca_file` alone, or else the system's trust store.

    `pem` stands for a file that is not written yet. Raise UsageError, with `remedy`, if `ca_file` has no certificate.
    """
    cafile = check_ca_file(Path(ca_file), remedy) if ca_file else None
    context = ssl.create_default_context(cafile=cafile, cadata=pem or None)
    # Python 3.13 sets this flag, which rejects a CA without keyUsage: that of older Proxmox clusters, and the result
    # of a plain `openssl req -x509`. https://docs.python.org/3.13/library/ssl.html#ssl.create_default_context
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context


def create_unverified_context() -> ssl.SSLContext:
    """Return a context that accepts any certificate: only to read its fingerprint, or to compare it."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


class TlsAdapter(HTTPAdapter):
    """An adapter that verifies with one context. It ignores `verify`, REQUESTS_CA_BUNDLE and certifi."""

    def __init__(self, context: ssl.SSLContext, fingerprint: str = "", **pool: Any) -> None:
        """Pass `pool` on to HTTPAdapter. With `fingerprint` (SHA-256), accept that certificate and no other."""
        self._context, self._fingerprint = create_unverified_context() if fingerprint else context, fingerprint
        super().__init__(**pool)

    def build_connection_pool_key_attributes(self, request: Any, verify: Any, cert: Any = None) -> Any:
        """Return the host and the TLS settings for a request; it also applies to requests through a proxy."""
        host, _ = super().build_connection_pool_key_attributes(request, verify, cert)
        if self._fingerprint:  # urllib3 compares it after the handshake, before any request is sent
            return host, {
                "ssl_context": self._context,
                "assert_fingerprint": self._fingerprint,
                "cert_reqs": "CERT_NONE",
            }
        return host, {"ssl_context": self._context, "cert_reqs": "CERT_REQUIRED"}

    def cert_verify(self, conn: Any, url: Any, verify: Any, cert: Any) -> None:
        """Do nothing: the inherited method would add certifi's CAs to the context."""


def create_session() -> requests.Session:
    """Return a session that uses the system's trust store."""
    session = requests.Session()
    session.mount("https://", TlsAdapter(create_context()))
    return session
