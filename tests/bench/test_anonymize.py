"""Anonymizing 100,000 orders, against a plain dump and load between the same two servers."""

import shlex
import subprocess
import time
import tracemalloc
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.bench.bench_lab import NOISE, Tell
from tests.bench.test_import import ORDERS, REAL, multiply_orders
from tests.lab.old_woocommerce import place_order, run_old_woocommerce
from tests.support.anonymizing import build_anonymizer, create_database, open_shell
from tests.support.loopback_shop import run_database
from tests.support.old_site import PREFIX
from tests.support.ports import free_port
from thems_jobs.core.importing.urls import UrlRewriter
from thems_jobs.ops.chores.dump import OPTIONS

pytestmark = [pytest.mark.woocommerce, pytest.mark.timeout(3600)]

AIM, AIM_MIB = 1.5, 16
TOTALS = f"SELECT COUNT(*), SUM(total_amount) FROM {PREFIX}wc_orders;"  # noqa: S608


def measure_s(work: Callable[[], object]) -> float:
    began = time.monotonic()
    work()
    return time.monotonic() - began


def test_anonymizing_takes_little_longer_than_a_plain_copy(tmp_path: Path, tell: Tell) -> None:
    with (
        run_old_woocommerce(tmp_path, Path("/proc/self/ns/net"), "mariadb", has_hpos=True) as old,
        run_database(tmp_path / "copy", free_port()),
    ):
        assert all(place_order(old.url) for _ in range(REAL - 1))
        multiply_orders(old)
        source, target = old.database.home / "socket", tmp_path / "copy" / "socket"
        live, urls = open_shell(source, "old"), UrlRewriter([old.url], "https://staging.example.com")
        dump = shlex.join(["mariadb-dump", "--no-defaults", "-uroot", f"--socket={source}", *OPTIONS, "old"])
        pipe = ["bash", "-o", "pipefail", "-c", f"{dump} | mariadb --no-defaults -uroot --socket={target} copy"]
        plain_s, masked_s, scrub_s = 0.0, 0.0, 0.0
        for _ in range(2):
            copy = create_database(target, "copy")
            plain_s += measure_s(lambda: subprocess.run(pipe, check=True))
            scrub_s += measure_s(build_anonymizer(copy, prefix=PREFIX).scrub)
            load = create_database(target, "copy").stream(build_anonymizer(live, prefix=PREFIX).stream_dump(urls))
            masked_s += measure_s(lambda load=load: list(load))
            assert copy.run(TOTALS) == live.run(TOTALS)
        tracemalloc.start()
        size = sum(map(len, build_anonymizer(live, prefix=PREFIX).stream_dump(urls)))
        peak_mib = tracemalloc.get_traced_memory()[1] / 2**20
        tracemalloc.stop()
    tell(f"{ORDERS:,} orders: anonymized {masked_s / plain_s:.2f} x a plain copy of {plain_s / 2:.0f} s; aim {AIM}")
    tell(f"a dump of {size >> 20} MiB takes {peak_mib:.1f} MiB of memory; masking in place takes {scrub_s / 2:.0f} s")
    assert masked_s <= AIM * NOISE * plain_s
    assert peak_mib < AIM_MIB
