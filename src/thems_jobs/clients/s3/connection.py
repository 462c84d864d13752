"""Connects to an S3 endpoint with the jobs' key, and says in our words what went wrong there."""

import socket
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from urllib.parse import urlsplit

import urllib3
from minio import Minio
from minio.error import MinioException

from thems_jobs.core.schema.platform import Store
from thems_jobs.errors import SHAPE_ERRORS, Transient, Unreachable
from thems_jobs.tls import create_context

PROBE_TIMEOUT_S = 1.0  # a machine in the same network accepts a connection in milliseconds, a missing one never
TIMEOUT_S = 30.0  # a store that has just lost its leading machine answers after 20 s
CONCURRENCY = 32  # addresses that are tried together
REGION = "us-east-1"  # what S3 servers that have no regions call theirs
FAILURES = (MinioException, urllib3.exceptions.HTTPError, OSError, *SHAPE_ERRORS)  # minio parses responses unchecked


def connect(store: Store, endpoint: str, at_once: int = 1) -> Minio:
    """Given the store and one of its URLs, return a client with the jobs' key. Nothing is sent yet.

    It keeps so many connections open for those that ask `at_once`.
    """
    url = urlsplit(endpoint)
    web = urllib3.PoolManager(
        timeout=TIMEOUT_S, retries=urllib3.Retry(total=2, backoff_factor=0.5),
        ssl_context=create_context(store.ca_file) if url.scheme == "https" else None,
        maxsize=at_once,
    )  # fmt: skip
    secret = Path(store.key_file).read_text().strip()
    return Minio(url.netloc, store.user, secret, secure=url.scheme == "https", region=REGION, http_client=web)


def find_reachable_endpoint(endpoints: Sequence[str]) -> str:
    """Given the URLs of one store, return the first that accepts a connection. Raise Unreachable if none does."""

    def answers(endpoint: str) -> bool:
        url = urlsplit(endpoint)
        port = url.port or (443 if url.scheme == "https" else 80)
        with suppress(OSError), socket.create_connection((url.hostname, port), PROBE_TIMEOUT_S):
            return True
        return False

    with ThreadPoolExecutor(CONCURRENCY) as pool:
        found = [endpoint for endpoint, there in zip(endpoints, pool.map(answers, endpoints), strict=True) if there]
    if not found:
        raise Unreachable("the object store", f"nothing answers at {', '.join(endpoints[:3])}.")
    return found[0]


@contextmanager
def translate_s3_errors(subject: str, doing: str) -> Iterator[None]:
    """Raise Transient for whatever the store refuses or does not answer in this block."""
    try:
        yield
    except FAILURES as error:
        raise Transient(subject, f"{doing}: {' '.join(str(error).split())[:300]}.") from error
