"""Cost and completeness of log shipping, with the VMs' own services on loopback."""

import os
import re
import shutil
import statistics
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest

from tests.bench.bench_lab import Tell
from tests.support.log_machines import LogMachines
from tests.support.loopback_shop import loopback_shop
from tests.support.waiting import eventually
from thems_jobs.core.logs import LogQuery, build_filter, deduplicate

pytestmark = pytest.mark.skipif(not shutil.which("rsyslogd"), reason="rsyslog is not installed")
RATE, SECONDS, AWAY = 1000, 40, (10, 25)
PAGES, AIM = 400, 0.97
# Every tenth page logs an error, far more than in a healthy shop.
NOTES = "<?php\nif (mt_rand(1, 10) === 1) { error_log('PHP Warning: unknown image size'); }\n"
WEB, SENDING = ("apache2", "php-fpm"), ("rsyslogd", "vlagent")
LINE = "[Wed Dec 23 22:00:00.123456 2026] [proxy_fcgi:error] number {}"


@pytest.fixture
def machines(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[LogMachines]:
    machines = LogMachines(tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=":")
    machines.start_store()
    machines.start_monitor()
    machines.start_sender()
    machines.logs()
    yield machines
    machines.end_all()


def memory_mib(machines: LogMachines) -> dict[str, float]:
    """Return each service's resident memory in MiB."""
    found = dict[str, float]()
    for name, process in machines.running.items():
        told = Path(f"/proc/{process.pid}/status").read_text()
        found[name] = int(re.findall(r"VmRSS:\s+(\d+)", told)[0]) / 1024
    return found


def test_a_thousand_entries_a_second_with_a_log_server_outage(machines: LogMachines, tell: Tell) -> None:
    logs, began = machines.logs(), time.monotonic()
    for second in range(SECONDS):
        if second == AWAY[0]:
            machines.end("victoria-logs")
        if second == AWAY[1]:
            machines.start_store()
        first = second * RATE
        machines.note("apache2/error.log", *(LINE.format(n) for n in range(first, first + RATE)))
        time.sleep(max(0.0, began + second + 1 - time.monotonic()))
    count, wanted = RATE * SECONDS, build_filter(LogQuery("number"))

    def arrived() -> int:
        (line,) = logs.find(f"{wanted} | stats count_uniq(_msg) n")
        assert int(line["n"]) >= count, line
        return int(line["n"])

    eventually(arrived, "lines are lost", 120)
    lines = logs.find(wanted, 3 * count)
    tell(
        f"logs: {RATE:,} lines a second, the log server down for {AWAY[1] - AWAY[0]} s: none of {count:,} lost, "
        f"{len(lines) - count:,} came twice, {len(deduplicate(lines)) - count:,} counted twice"
    )
    assert len(deduplicate(lines)) == count


def test_search_latency_and_memory_of_each_service(machines: LogMachines, tell: Tell) -> None:
    logs, seconds = machines.logs(), list[float]()
    time.sleep(10)  # until vlagent has seen the files
    for number in range(10):
        at = time.monotonic()
        machines.note("apache2/error.log", LINE.format(f"sought{number}"))
        eventually(lambda: logs.find(build_filter(LogQuery(f"sought{number}"))), "it is not found", 60)  # noqa: B023
        seconds.append(time.monotonic() - at)
    parts = ", ".join(f"{name} {mib:.0f} MiB" for name, mib in memory_mib(machines).items())
    tell(f"logs: a line is found after {statistics.median(seconds):.1f} s, at most {max(seconds):.1f} s; {parts}")


def used_s() -> Counter[str]:
    """Return the CPU seconds of this test's descendant processes, by name."""
    seen = dict[int, tuple[int, str, float]]()
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            name, _, after = (process / "stat").read_text().partition("(")[2].rpartition(")")
            fields = after.split()
            seen[int(process.name)] = int(fields[1]), name, sum(map(int, fields[11:13])) / os.sysconf("SC_CLK_TCK")
    found = Counter[str]()
    for pid, (_, name, seconds) in seen.items():
        while pid in seen and pid != os.getpid():
            pid = seen[pid][0]
        if pid == os.getpid():
            found[name.rstrip("0123456789.")] += seconds
    return found


@pytest.mark.timeout(900)
def test_log_shipping_hardly_reduces_a_web_servers_throughput(
    machines: LogMachines, tmp_path: Path, tell: Tell
) -> None:
    """A busy web server is CPU-bound, so the measure is log shipping's share of the CPU time."""
    with loopback_shop(tmp_path / "shop") as shop, ThreadPoolExecutor(4) as visitors:
        (shop.release / "wp-content" / "mu-plugins" / "notes.php").write_text(NOTES)
        (machines.folder / "apache2" / "error-shop.log").hardlink_to(tmp_path / "shop" / "error.log")

        def visit(count: int) -> None:
            """Request `count` pages with a cart cookie, which bypasses the page cache."""
            cart = {"Cookie": "woocommerce_items_in_cart=1"}
            assert {page.status_code for page in visitors.map(lambda _: shop.ask("/", headers=cart), range(count))} == {
                200
            }

        visit(40)
        before = used_s()
        visit(PAGES)
        logs = machines.logs()
        eventually(lambda: logs.find(build_filter(LogQuery("unknown image"))), "no line has arrived", 60)
        time.sleep(10)  # until the last one has
        used = used_s() - before
        lines = len(deduplicate(logs.find(build_filter(LogQuery("unknown image")))))
    serving, sending = (sum(used[name] for name in names) for names in (WEB, SENDING))
    tell(
        f"logs: a web server that ships its logs serves {serving / (serving + sending):.3f} × the pages a second "
        f"(aim: {AIM}); {PAGES} pages took {serving:.1f} s of CPU, sending their {lines} errors {sending:.2f} s"
    )
    assert lines > PAGES / 20
    assert serving / (serving + sending) >= AIM
