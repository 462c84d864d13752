"""S3 connections with the jobs' access key, endpoint selection and error translation."""

import socket
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from urllib.parse import urlsplit

import urllib3
from minio import Minio
from minio.error import MinioException, S3Error

from thems_jobs.core.schema.store import Store
from thems_jobs.errors import SHAPE_ERRORS, Transient, Unreachable
from thems_jobs.tls import create_context

PROBE_TIMEOUT_S = 1.0  # a live host on the same network accepts a connection in milliseconds
TIMEOUT_S = 30.0  # object storage takes 20 s to respond after losing its leader
CONCURRENCY = 32  # endpoints probed in parallel
DENIALS = ("AccessDenied", "InvalidAccessKeyId", "SignatureDoesNotMatch")
FAILURES = (MinioException, urllib3.exceptions.HTTPError, OSError, *SHAPE_ERRORS)  # minio parses responses unchecked


def get_ca_file(store: Store) -> str | None:
    """Return the path of the CA that signs the store's certificates, if it is a private one."""
    return store.cluster.ca_file if store.cluster else store.ca_file


def create_pool(store: Store, endpoint: str, at_once: int = 1, timeout_s: float | None = None) -> urllib3.PoolManager:
    """Return an HTTP client with `at_once` connections, which verifies the endpoint with the store's CA."""
    return urllib3.PoolManager(
        timeout=timeout_s or TIMEOUT_S, retries=urllib3.Retry(total=2, backoff_factor=0.5),
        ssl_context=create_context(get_ca_file(store)) if endpoint.startswith("https:") else None,
        maxsize=at_once,
    )  # fmt: skip


def connect(store: Store, endpoint: str, at_once: int = 1, timeout_s: float | None = None) -> Minio:
    """Return a client for one endpoint, with a connection pool of size `at_once`. No request is sent yet."""
    url, web = urlsplit(endpoint), create_pool(store, endpoint, at_once, timeout_s)
    secret = Path(store.key_file).read_text().strip()
    return Minio(url.netloc, store.user, secret, secure=url.scheme == "https", region=store.region, http_client=web)


def find_reachable_endpoint(endpoints: Sequence[str]) -> str:
    """Return the first endpoint URL that accepts a TCP connection. Raise Unreachable if none does."""

    def is_reachable(endpoint: str) -> bool:
        url = urlsplit(endpoint)
        port = url.port or (443 if url.scheme == "https" else 80)
        with suppress(OSError), socket.create_connection((url.hostname, port), PROBE_TIMEOUT_S):
            return True
        return False

    with ThreadPoolExecutor(CONCURRENCY) as pool:
        found = [
            endpoint
            for endpoint, reachable in zip(endpoints, pool.map(is_reachable, endpoints), strict=True)
            if reachable
        ]
    if not found:
        raise Unreachable("the object store", f"no endpoint responds at {', '.join(endpoints[:3])}.")
    return found[0]


@contextmanager
def translate_s3_errors(subject: str, doing: str) -> Iterator[None]:
    """Translate S3 and network errors in the block to Transient, with `doing` as the message prefix."""
    try:
        yield
    except FAILURES as error:
        is_denied = isinstance(error, S3Error) and error.code in DENIALS  # it can pass, as during a key rotation
        remedy = "Check the access key, and that its policy allows this in that bucket." if is_denied else ""
        raise Transient(subject, f"{doing}: {describe_failure(error)}.", remedy) from error


def describe_failure(error: BaseException) -> str:
    """Return one of FAILURES as a short phrase, without request IDs and the accounts of retries."""
    if isinstance(error, urllib3.exceptions.MaxRetryError) and error.reason:
        error = error.reason
    text = f"{error.message} ({error.code})" if isinstance(error, S3Error) else str(error)
    return " ".join(text.split())[:300].rstrip(".")
