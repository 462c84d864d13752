"""Runs in the central logs: each run logs an entry, and a halted run shows the entries that explain it."""

import json
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
import requests

from tests.support import sample_outcomes
from tests.support.platform_files import whole_example
from tests.support.victorialogs_server import LogStore, clients_of, log_store
from tests.support.waiting import eventually
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core.facts import Counters, Facts
from thems_jobs.core.humanize import format_iso
from thems_jobs.core.logs import LogQuery, build_filter
from thems_jobs.core.outcome import ExitCode, Outcome
from thems_jobs.core.plan import Refusal
from thems_jobs.core.record import Record
from thems_jobs.core.schema.platform import Platform
from thems_jobs.ops.monitoring.logs import (
    check_scheduled_runs,
    fetch_page_latencies,
    find_shipping_problems,
    follow_logs,
    log_outcome,
    open_logs,
)

# A web server's log with an invalid Apache configuration. Only systemd logs it as an error. The first two entries
# and the last are irrelevant.
BROKEN = (
    ("info", "sshd-session", "Accepted publickey for thems"),
    ("info", "ansible-ansible.legacy.command", "Invoked with _raw_params=systemctl start apache2"),
    ("info", "apachectl", "AH00526: Syntax error on line 3 of /etc/apache2/conf-enabled/shop.conf:"),
    ("info", "apachectl", "Invalid command 'ShopDemo', perhaps misspelled"),
    ("warning", "systemd", "apache2.service: Failed with result 'exit-code'."),
    ("err", "systemd", "Failed to start apache2.service - The Apache HTTP Server."),
    ("info", "systemd", "Started thems-ship.service."),
)


@pytest.fixture
def store(tmp_path: Path) -> Iterator[LogStore]:
    with log_store(tmp_path) as store:
        yield store


@pytest.fixture
def platform(tmp_path: Path) -> Platform:
    (tmp_path / "platform.yaml").write_text(whole_example())
    return read_platform(tmp_path / "platform.yaml", {})


def halted_at(machine: str) -> Outcome:
    """Return a run that halted at this VM a moment ago."""
    now = time.time()
    why = Refusal("converge-failed", machine, "Ansible failed", "success", "")
    return replace(sample_outcomes.halted(), started_at=now - 60, ended_at=now, refusals=(why,))


def test_a_halted_run_shows_what_explains_it_and_can_be_found(
    store: LogStore, platform: Platform, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    clients, at = clients_of(store, platform, tmp_path, monkeypatch), time.time() - 20
    for machine in ("shop-web-1", "shop-web-2"):
        lines = [
            {"_time": format_iso(at + n / 10), "level": level, "app": app, "_msg": f"{text} ({machine})"}
            for n, (level, app, text) in enumerate(BROKEN)
        ]
        store.take(map(json.dumps, lines), machine)
    outcome = log_outcome(platform, clients, halted_at("shop-web-1"))
    told = [line.partition(": ")[2] for line in outcome.lines]
    assert told == [f"{text} (shop-web-1)" for _, _, text in BROKEN[2:-1]]
    assert log_outcome(platform, clients, halted_at("lease")).lines == (), "it halted at no VM"
    store.take(())
    found = store.find(build_filter(LogQuery("halted", ("jobs",), errors=True)))
    assert len(found) == 2
    assert {line["command"] for line in found} == {outcome.command}


def test_following_shows_each_entry_once_even_if_it_arrives_late(
    store: LogStore, platform: Platform, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    clients, now = clients_of(store, platform, tmp_path, monkeypatch), time.time()

    def ship(*entries: tuple[str, float]) -> None:
        lines = ({"_time": format_iso(now - age_s), "app": "php", "_msg": text} for text, age_s in entries)
        store.take(map(json.dumps, lines))

    def poll() -> list[str]:
        return [line["_msg"] for line in next(polls)]

    ship(("left out by the limit", 20), ("printed", 3))
    logs, query = open_logs(platform, clients), LogQuery(since=now - 15)
    polls = follow_logs(logs, clients.clock, query, logs.find(build_filter(query)))
    ship(("after the search", 2))
    assert poll() == ["after the search"]
    ship(("late", 12), ("after the search", 2), ("in a known second", 2))
    assert poll() == ["late", "in a known second"]
    assert poll() == []


def test_idle_scheduled_runs_are_hidden_from_log_searches(
    store: LogStore, platform: Platform, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """There are hundreds a day. A search for their command still finds them."""
    clients = clients_of(store, platform, tmp_path, monkeypatch)
    busy = replace(halted_at("lease"), exit=ExitCode.OK, started_by="Started by timer")
    idle = replace(busy, steps=())
    for command, outcome in {
        "thems-jobs zabbix-sync": idle,
        "thems-jobs scale --expire": busy,
        "thems-jobs os-upgrade": replace(idle, exit=ExitCode.HALTED),
        "thems-jobs provision": replace(idle, started_by="anna"),
    }.items():
        log_outcome(platform, clients, replace(outcome, command=command))
    store.take(())
    told = {line["command"] for line in store.find(build_filter(LogQuery("", ("jobs",)))) if "command" in line}
    assert told == {"thems-jobs scale --expire", "thems-jobs os-upgrade", "thems-jobs provision"}
    assert len(store.find(build_filter(LogQuery("zabbix-sync", ("jobs",))))) == 1


def test_a_run_that_yielded_is_no_success_of_its_job(
    store: LogStore, platform: Platform, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    clients, now = clients_of(store, platform, tmp_path, monkeypatch), time.time()
    done = replace(halted_at("lease"), exit=ExitCode.OK, started_by="Started by timer")
    for job, last in {"daily-report": replace(done, yielded_to="anna"), "certificate": done}.items():
        for outcome, ended_at in ((done, now - 3 * 86400), (last, now - 60)):
            log_outcome(platform, clients, replace(outcome, command=f"thems-jobs {job} --yes", ended_at=ended_at))
    store.take(())
    found = check_scheduled_runs(platform, clients, now)
    assert isinstance(found, dict)
    assert found["certificate"] == ""
    assert found["daily-report"].endswith("and its last run ended as skipped")


def test_the_access_log_counts_the_requests_of_a_run_that_replaced_the_load_balancers(
    store: LogStore, platform: Platform, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    clients = clients_of(store, platform, tmp_path, monkeypatch)
    night = replace(halted_at("lease"), exit=ExitCode.OK, served=None)
    assert log_outcome(platform, clients, night).served is None, "an empty log proves nothing"
    seen = [(-5, 500, "Firefox"), (1, 200, "Firefox"), (1, 200, "Firefox"), (2, 503, "Safari"), (3, 200, "thems-jobs")]
    store.take(
        json.dumps({"_time": format_iso(night.started_at + s), "_msg": "-", "app": "request", "status": n, "agent": by})
        for s, n, by in seen
    )
    assert log_outcome(platform, clients, night).served == Counters(requests=2, failed=1)


def test_runs_do_not_depend_on_the_log_server(
    platform: Platform, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The run's outcome is unchanged, and canary analysis continues without page latencies."""
    clients, outcome = clients_of(LogStore(1, 0), platform, tmp_path, monkeypatch), halted_at("shop-web-1")
    assert log_outcome(platform, clients, outcome) == outcome
    assert fetch_page_latencies(platform, clients, ["shop-web-1"], 0.0) == {}


def test_a_run_that_a_full_log_server_rejects_is_sent_with_a_later_one(
    platform: Platform, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert platform.shop
    platform, now = replace(platform, shop=replace(platform.shop, cache_folder=str(tmp_path / "cache"))), time.time()
    first, second, third = (replace(halted_at("lease"), command=f"run {n}", ended_at=now - 9 + n) for n in range(3))
    with log_store(tmp_path, monitor_free_mib=2**30) as full:
        eventually(lambda: read_metrics(full).endswith(" 1"), "VictoriaLogs does not become read-only", 30)
        clients = clients_of(full, platform, tmp_path, monkeypatch)
        (problem,) = find_shipping_problems(platform, clients, Facts(now, Record()))
        assert "read-only" in problem, "status and zabbix-sync report it"
        log_outcome(platform, clients, first)
        full.take(())
        assert full.find("app:=thems-jobs") == []
    with log_store(tmp_path) as store:
        clients = clients_of(store, platform, tmp_path, monkeypatch)
        for outcome in (second, third):
            log_outcome(platform, clients, outcome)
        assert find_shipping_problems(platform, clients, Facts(now, Record())) == []
        store.take(())
        assert [one["command"] for one in store.find("app:=thems-jobs | sort by (_time)")] == [
            "run 0",
            "run 1",
            "run 2",
        ]


def read_metrics(store: LogStore) -> str:
    lines = requests.get(f"{store.url}/metrics", timeout=60).text.splitlines()
    return "".join(line for line in lines if "read_only" in line)
