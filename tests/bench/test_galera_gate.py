"""Duration of the gates for nine Galera members and two proxies, against the slowest member alone."""

import json
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.bench.bench_lab import Tell
from thems_jobs.clients.mysql import Databases, ProxySql
from thems_jobs.clock import SystemClock
from thems_jobs.core.roles.database.facts import Cluster, Proxy
from thems_jobs.core.roles.database.galera import PlannedOperation, collect_refusals, evaluate_conditions
from thems_jobs.core.schema.database import Application, DatabaseCluster

MEMBERS, WINDOW_S = 9, 2.0
SLOW_S = 0.03  # per response of one member
ROUNDS = 5


@pytest.fixture
def servers(tmp_path: Path) -> Iterator[dict[str, Any]]:
    program = Path(__file__).with_name("galera_servers.py")
    process = subprocess.Popen(
        [sys.executable, str(program), str(tmp_path), str(MEMBERS), str(SLOW_S)],
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True,
    )  # fmt: skip
    assert process.stdin is not None
    assert process.stdout is not None
    try:
        yield json.loads(process.stdout.readline())
    finally:
        process.stdin.close()
        process.wait(20)


def test_the_gate_of_nine_members_and_two_proxies(servers: dict[str, Any], tmp_path: Path, tell: Tell) -> None:
    """The lower bound is the time for the slowest member alone, including its sampling window.

    Each round has a new client, as each command does. A client that has earlier samples skips most of the window.
    """
    (tmp_path / "password").write_text("secret")
    settings = DatabaseCluster(
        "db", "proxy", "10.77.0.20", 78, servers["ca"], "none", "password", Application("shop", "shop", "password"),
        proxy="proxysql", proxysql_password_file="password", sample_s=WINDOW_S,
    )  # fmt: skip
    hosts, pair = servers["hosts"], servers["pair"]
    proxysql, clock = ProxySql(settings, tmp_path, 380), SystemClock()
    nodes = tuple(f"pve{number}" for number in range(MEMBERS))

    def gate() -> float:
        databases, began = Databases(settings, tmp_path), time.perf_counter()
        seen, views = clock.map_parallel(
            lambda question: question(),
            (lambda: databases.fetch_members(hosts), lambda: proxysql.fetch_states(pair, hosts)),
        )
        cluster = Cluster(seen, views, ("shop-proxy-1",), dict(zip(hosts, nodes, strict=True)), nodes, MEMBERS)
        refusals = collect_refusals(
            evaluate_conditions(settings, cluster, PlannedOperation("restart", "shop-db-9", 60))
        )
        took = time.perf_counter() - began
        assert all(isinstance(view, Proxy) for view in views.values()), views
        assert refusals == ()
        return took

    def alone() -> float:
        databases, began = Databases(settings, tmp_path), time.perf_counter()
        databases.fetch_members({"shop-db-5": hosts["shop-db-5"]})
        return time.perf_counter() - began

    took, slowest = (min(call() for _ in range(ROUNDS)) for call in (gate, alone))  # the host has other load
    tell(
        f"gate of {MEMBERS} members and 2 proxies: {took:.3f} s; the slowest member alone, window of {WINDOW_S:g} s "
        f"included: {slowest:.3f} s; ratio {took / slowest:.3f}, {1000 * (took - slowest):.0f} ms more (aim 50)"
    )
    assert slowest >= WINDOW_S
    assert took < 1.25 * slowest, "the members are not queried in parallel"
