"""Duration of an OS upgrade: the template, ten web servers, the rollback, and a run without updates."""

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.bench.bench_lab import AFTER, Bench, Tell
from tests.lab.archived import NAME, archive_of
from tests.lab.shop import Visitors
from thems_jobs.lab.apt_repository import Package

PATIENCE_S = 3000
pytestmark = [pytest.mark.lab, pytest.mark.timeout(3600)]


@contextmanager
def least_serving(bench: Bench) -> Iterator[list[int]]:
    """Continuously count the web servers that get traffic; yield the counts."""
    counts, done = list[int](), threading.Event()

    def count() -> None:
        while not done.wait(0.5):
            servers = bench.shop.table(bench.shop.tier("balancer")[0])["servers"].values()
            counts.append(sum(server["weight"] > 0 and server["state"] == "up" for server in servers))

    thread = threading.Thread(target=count, daemon=True)
    thread.start()
    try:
        yield counts
    finally:
        done.set()
        thread.join()


def seconds(bench: Bench, *command: str) -> float:
    began = time.monotonic()
    run = bench.shop.start(*command, "--yes").wait(PATIENCE_S)
    assert run.code == 0, run
    return time.monotonic() - began


def test_upgrade_and_rollback_of_ten_web_servers(bench: Bench, tell: Tell, tmp_path: Path) -> None:
    """The latencies are off: with those of a real cluster, this would take half an hour."""
    bench.control("latencies", clone_s=0, boot_s=0)
    bench.shop.scale_to(AFTER)
    with archive_of(bench.shop, ["web"], tmp_path) as archive:
        archive.publish(Package(NAME, "2"))
        bake_s = seconds(bench, "template", "build", "web", "--force")
        visitors = Visitors.enter(bench.shop, count=24, slow=0)
        try:
            with least_serving(bench) as counts:
                roll_s = seconds(bench, "os-upgrade", "web")
            nothing_s = seconds(bench, "os-upgrade", "web")
            with least_serving(bench) as counts_back:
                back_s = seconds(bench, "os-rollback", "web")
        finally:
            saw = visitors.leave()
    assert not saw["failed"], saw
    tell(
        f"OS upgrade of {AFTER} web servers: {roll_s:.0f} s, never fewer than {min(counts)} serving; template "
        f"{bake_s:.0f} s; rollback {back_s:.0f} s, never fewer than {min(counts_back)}; nothing new {nothing_s:.1f} s"
    )
    assert min(*counts, *counts_back) >= AFTER
    assert back_s < roll_s / 2
    assert nothing_s < roll_s / 10
