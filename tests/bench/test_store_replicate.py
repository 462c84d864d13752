"""How fast object storage is compared with its offsite replica."""

import io
import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.bench.bench_lab import Tell
from tests.support.s3_server import login, s3_server, store_in
from thems_jobs.clients.s3 import Buckets, ReplicationEndpoint
from thems_jobs.core.replication import Differences, compare
from thems_jobs.core.schema.store import BucketConfig

OBJECTS, MONTHS, AT_ONCE = 25_000, 60, 32  # more would take long to write
AIM = 100_000  # objects in a minute


@pytest.mark.timeout(1800)
def test_comparing_everything(tmp_path: Path, tell: Tell) -> None:
    home, away = tmp_path / "home", tmp_path / "away"
    home.mkdir()
    with s3_server(home) as endpoint:
        Buckets(store_in(home), f"http://{endpoint}").ensure({"uploads": BucketConfig()})

        def fill(part: int) -> None:
            s3 = login(endpoint, "thems")
            for number in range(part, OBJECTS, AT_ONCE):
                month = f"{2020 + number % MONTHS // 12}/{number % 12 + 1:02}"
                s3.put_object("uploads", f"{month}/picture-{number}-300x200.jpg", io.BytesIO(b""), 0)

        with ThreadPoolExecutor(AT_ONCE) as writers:
            list(writers.map(fill, range(AT_ONCE)))
    shutil.copytree(home, away)
    with s3_server(home) as here, s3_server(away) as there, ThreadPoolExecutor(2) as both:
        sides = [
            ReplicationEndpoint(store_in(folder), [f"http://{url}"]) for folder, url in ((home, here), (away, there))
        ]
        began = time.monotonic()
        listed = [found or {} for found in both.map(lambda side: side.list_objects("uploads"), sides)]
        differences = compare(*listed)
        took_s = time.monotonic() - began
    assert [len(found) for found in listed] == [OBJECTS] * 2
    assert differences == Differences()
    in_a_minute = OBJECTS * 60 / took_s
    tell(f"comparing {OBJECTS:,} objects with their replica: {took_s:.1f} s = {in_a_minute:,.0f} in a minute")
    assert in_a_minute > AIM
