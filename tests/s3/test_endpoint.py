"""Conformance checks for your S3 endpoint, in temporary buckets.

Run: make test-s3 S3_URL=https://s3.example.com S3_USER=NAME S3_KEY_FILE=FILE [S3_CA_FILE=FILE] [S3_REGION=NAME]
"""

import os

import pytest

from thems_jobs.clients.s3.contract import ALL_CHECKS, ConformanceCheck, run_checks
from thems_jobs.core.schema.store import DEFAULT_REGION, Store

URL = os.environ.get("S3_URL", "")
pytestmark = pytest.mark.skipif(not URL, reason="S3_URL names no endpoint")


@pytest.fixture(scope="module")
def found() -> dict[ConformanceCheck, str]:
    ca_file, region = os.environ.get("S3_CA_FILE") or None, os.environ.get("S3_REGION") or DEFAULT_REGION
    store = Store(os.environ["S3_KEY_FILE"], user=os.environ["S3_USER"], ca_file=ca_file, region=region)
    return run_checks(store, URL)


@pytest.mark.parametrize("promise", ALL_CHECKS, ids=lambda promise: promise.name)
def test_the_endpoint_conforms(promise: ConformanceCheck, found: dict[ConformanceCheck, str]) -> None:
    assert not found[promise], f"{found[promise]}; needed for {promise.needed_for}"
