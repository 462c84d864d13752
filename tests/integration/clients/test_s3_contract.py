"""The S3 conformance checks against two unrelated servers."""

import os
import subprocess
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import replace
from pathlib import Path

import pytest
import trustme
from minio import Minio

from tests.support.go_programs import built
from tests.support.ports import free_port
from tests.support.s3_server import KEY, login, run_minio, s3_server, store_in
from tests.support.sample_platforms import make_platform
from tests.support.sampling import WHOLE
from tests.support.waiting import eventually
from thems_jobs.clients.s3.connection import connect
from thems_jobs.clients.s3.contract import ALL_CHECKS, QUICK_CHECKS, ConformanceCheck, run_checks
from thems_jobs.core.schema.store import BucketConfig, StoreCluster
from thems_jobs.ops.store_checks import check_store

pytestmark = [pytest.mark.timeout(900)]  # the second server is compiled first
VERSITY = "github.com/versity/versitygw/cmd/versitygw@v1.8.0"  # S3 over a directory; Apache-2.0


@contextmanager
def versity(folder: Path) -> Iterator[str]:
    """Run the Versity S3 gateway on a directory; yield HOST:PORT."""
    for name in ("objects", "versions"):
        (folder / name).mkdir()
    endpoint = f"127.0.0.1:{free_port()}"
    command = [
        built(VERSITY),
        "--port",
        endpoint,
        "--quiet",
        "posix",
        "--versioning-dir",
        folder / "versions",
        folder / "objects",
    ]
    keys = {"ROOT_ACCESS_KEY": "thems", "ROOT_SECRET_KEY": KEY}
    with subprocess.Popen(command, env={**os.environ, **keys}) as server:
        try:
            eventually(lambda: login(endpoint, "thems").list_buckets() == [], "it does not start", 20)
            yield endpoint
        finally:
            server.kill()


def lacks(found: dict[ConformanceCheck, str]) -> dict[str, str]:
    return {promise.name: seen for promise, seen in found.items() if seen}


def buckets(client: Minio) -> list[str]:
    return [bucket.name for bucket in client.list_buckets()]


BROUGHT_BACK = "versioning retains replaced objects"  # Versity lists versions differently from S3


# Compiling the second server takes minutes, so only the nightly tests use it.
SERVERS = [(s3_server, set()), (versity, {"lifecycle rules are stored", BROUGHT_BACK})]


@pytest.mark.parametrize(("server", "lacking"), SERVERS if WHOLE else SERVERS[:1])
def test_missing_features_of_a_server_are_reported(
    server: Callable[[Path], AbstractContextManager[str]], lacking: set[str], tmp_path: Path
) -> None:
    with server(tmp_path) as endpoint:
        found = run_checks(store_in(tmp_path), f"http://{endpoint}")
        assert set(found) == set(ALL_CHECKS)
        assert set(lacks(found)) == lacking, lacks(found)
        jobs = login(endpoint, "thems")
        assert BROUGHT_BACK in lacking or buckets(jobs) == [], "something was left behind"
        jobs.make_bucket("uploads")
        assert lacks(run_checks(store_in(tmp_path), f"http://{endpoint}", "uploads")) == {}
        assert [*jobs.list_objects("uploads", recursive=True, include_version=True)] == []
        wrong = run_checks(store_in(tmp_path, "wrong"), f"http://{endpoint}", "uploads")
        assert len(lacks(wrong)) >= len(QUICK_CHECKS) - 1, wrong


def test_doctor_checks_the_object_store(tmp_path: Path) -> None:
    def checks(endpoint: str, key: str = KEY) -> list[tuple[bool, bool, str]]:
        store = replace(
            store_in(tmp_path, key, uploads=BucketConfig(), backups=BucketConfig(object_lock_days=3)), endpoint=endpoint
        )
        return [(c.ok, c.needed, c.measured) for c in check_store(replace(make_platform(), store=store))]

    with s3_server(tmp_path) as server:
        endpoint = f"http://{server}"
        assert checks(endpoint) == [(False, False, f"{endpoint} has no bucket 'uploads' yet.")]
        login(server, "thems").make_bucket("uploads")
        assert checks(endpoint) == [(True, True, f"{endpoint} supports the required features.")]
        ((ok, needed, measured),) = checks(endpoint, key="wrong")
        assert (ok, needed) == (False, True)
        assert "uploads" in measured
    ((ok, needed, measured),) = checks(endpoint)
    assert (ok, needed, measured) == (False, True, f"the object store: no endpoint responds at {endpoint}.")


def test_doctor_trusts_the_ca_of_our_own_minio(tmp_path: Path) -> None:
    with run_minio(tmp_path, trustme.CA()) as server:
        cluster = StoreCluster("store", str(tmp_path / "ca.pem"), "ca.key", flavour="minio")
        store, endpoint = replace(store_in(tmp_path), cluster=cluster), f"https://{server}"
        connect(store, endpoint).make_bucket("uploads")
        assert lacks(run_checks(store, endpoint, "uploads")) == {}
