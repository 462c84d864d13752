"""Fixtures for the benchmarks: a lab for each file, and a measured scale-out.

The lab has lab.yaml, because some baseline versions are older than `init`.
"""

import os
import time
from collections.abc import Callable, Iterator

import pytest

from tests.bench.bench_lab import AFTER, BEFORE, BOOT_S, CLONE_S, CLONE_SLOTS, Bench, Scaled, Tell
from tests.lab.real_lab import connect, start_lab
from tests.lab.shop import PROVISION, Shop


@pytest.fixture
def tell(capsys: pytest.CaptureFixture[str], record_testsuite_property: Callable[[str, str], None]) -> Tell:
    """Print a measurement despite pytest's capturing, and record it for the page of test results."""

    def say(line: str) -> None:
        line += f" (load {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores)"
        record_testsuite_property("measured", line)
        with capsys.disabled():
            print(f"\n{line}", flush=True)

    return say


@pytest.fixture(scope="module")
def bench(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Bench]:
    """The lab, its templates and a small platform. The latencies are enabled after the templates are built."""
    if os.geteuid() != 0:
        pytest.skip("lab VMs need root: mounts, network namespaces, control groups")
    with start_lab(tmp_path_factory.mktemp("lab")) as layout:
        bench = Bench(Shop(layout, connect(layout), tmp_path_factory.mktemp("shop")))
        bench.shop.run("template", "build", "balancer", "web", "proxy", "db", "--yes")
        bench.control("latencies", clone_s=CLONE_S, boot_s=BOOT_S, clone_slots_per_storage=CLONE_SLOTS)
        bench.shop.run(*PROVISION)
        yield bench


@pytest.fixture(scope="module")
def scaled(bench: Bench) -> Scaled:
    """Scale the web tier from 2 to 10, timed from the command until all VMs serve."""
    bench.expect_serving(BEFORE)
    bench.control("requests", reset=True)
    began = time.monotonic()
    run = bench.shop.scale_to(AFTER)
    seconds = time.monotonic() - began
    requests = bench.control("requests")["requests"]
    for step in run.report["steps"]:
        print(f"  {step['started_at'][11:21]} {step['seconds']:6.1f} s  {step['key']}: {step['outcome']}")
    bench.expect_serving(AFTER)
    return Scaled(seconds, requests)
