"""`thems-balancer` against a real HAProxy: changes to the backend list and their effect on traffic."""

import json
import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import requests

from tests.support.balancer_lab import BalancerLab, WebMachine, as_list
from tests.support.http_load import visitors
from tests.support.sample_platforms import make_platform, sound_facts
from tests.support.sampling import sample
from tests.support.waiting import eventually
from thems_jobs.clients.haproxy import parse_backend_list
from thems_jobs.core.facts import Counters, Facts
from thems_jobs.core.outcome import count_served
from thems_jobs.core.roles.balancer import BalancerFacts

pytestmark = pytest.mark.skipif(not shutil.which("haproxy"), reason="needs the Debian package haproxy")

MOMENTS_S = [0.02 * step for step in range(1, 13)]  # seconds into an apply, which takes about 0.25 s


@pytest.fixture
def web() -> Iterator[dict[str, WebMachine]]:
    machines = {name: WebMachine(name) for name in ("web-1", "web-2", "web-3")}
    yield machines
    for machine in machines.values():
        machine.close()


@pytest.fixture
def balancer(tmp_path: Path) -> Iterator[BalancerLab]:
    lab = BalancerLab(tmp_path)
    lab.start()
    yield lab
    lab.stop()


def table(web: dict[str, WebMachine], **weights: int) -> dict[str, tuple[str, int]]:
    """Return a backend list, {name: (address, weight)}, from arguments such as web_1=100."""
    names = {key.replace("_", "-"): weight for key, weight in weights.items()}
    return {name: (web[name].address, weight) for name, weight in names.items()}


def test_backends_are_added_reweighted_and_removed_live(balancer: BalancerLab, web: dict[str, WebMachine]) -> None:
    worker = balancer.run("show").stdout
    shown = balancer.apply(table(web, web_1=100, web_2=7))
    assert {name: (s["address"], s["weight"]) for name, s in shown["servers"].items()} == table(web, web_1=100, web_2=7)
    shown = balancer.put_up(table(web, web_2=100, web_3=0))
    assert {name: s["weight"] for name, s in shown["servers"].items()} == {"web-2": 100, "web-3": 0}
    assert shown["pending"] == []
    assert shown["list"] == {
        name: {"address": address, "weight": weight}
        for name, (address, weight) in table(web, web_2=100, web_3=0).items()
    }
    with visitors("127.0.0.1", balancer.port, 2) as visits:
        eventually(lambda: visits.answers["web-2"] > 20, "no responses", within_s=10)
    assert set(visits.answers) == {"web-2"}
    assert "Reloading" not in (balancer.folder / "haproxy.log").read_text()
    counted = balancer.show()["frontend"]
    assert counted["requests"] == counted["2xx"] == visits.answers["web-2"]
    assert json.loads(worker)["generation"] != shown["generation"]


def test_a_new_load_balancer_uses_its_backends_at_once(balancer: BalancerLab, web: dict[str, WebMachine]) -> None:
    """It may get the VIP before its first health checks finish."""
    balancer.apply(table(web, web_1=100, web_2=100))
    with visitors("127.0.0.1", balancer.port, 2) as visits:
        eventually(lambda: visits.answers.total() > 5, "no responses", within_s=10)
    assert visits.failures == []


def test_a_backend_that_fails_its_check_is_reported_down(balancer: BalancerLab, web: dict[str, WebMachine]) -> None:
    balancer.put_up(table(web, web_1=100, web_2=100))
    web["web-2"].close()
    eventually(lambda: balancer.show()["servers"]["web-2"]["state"] == "down", "still up", within_s=15)
    assert balancer.show()["servers"]["web-1"]["state"] == "up"


def test_an_apply_with_a_stale_generation_is_rejected(balancer: BalancerLab, web: dict[str, WebMachine]) -> None:
    old = balancer.show()["generation"]
    balancer.apply(table(web, web_1=100))
    before = balancer.servers.read_bytes()
    late = balancer.run("apply", "--expect", old, stdin=as_list({}))
    assert late.returncode == 9
    assert "run `show` again" in late.stderr
    assert balancer.servers.read_bytes() == before


def test_a_restored_list_has_a_new_generation(balancer: BalancerLab, web: dict[str, WebMachine]) -> None:
    first = balancer.apply(table(web, web_1=100))["generation"]
    balancer.apply(table(web, web_1=0))
    again = balancer.apply(table(web, web_1=100))["generation"]
    assert again != first
    assert balancer.apply(table(web, web_1=100))["generation"] == again  # an unchanged list is not written


def test_only_one_of_concurrent_applies_succeeds(balancer: BalancerLab, web: dict[str, WebMachine]) -> None:
    generation = balancer.show()["generation"]
    lists = [table(web, web_1=100), table(web, web_2=100), table(web, web_3=100)]
    runs = [balancer.start_program("apply", "--expect", generation) for _ in lists]
    for run, servers in zip(runs, lists, strict=True):
        assert run.stdin
        run.stdin.write(as_list(servers))
        run.stdin.close()
    codes = [run.wait(60) for run in runs]
    assert sorted(codes) == [0, 9, 9]
    shown = balancer.show()
    assert list(shown["servers"]) == list(lists[codes.index(0)])
    assert shown["pending"] == []


@pytest.mark.parametrize(
    "text",
    [
        "",
        "[]",
        '{"servers": {"web-1": {"address": "10.0.0.1:80"}}}',
        '{"servers": {"web-1": {"address": "10.0.0.1", "weight": 1}}}',
        '{"servers": {"web-1": {"address": "10.0.0.1:80", "weight": 257}}}',
        '{"servers": {"web-1": {"address": "10.0.0.1:80", "weight": true}}}',
        '{"servers": {"web 1\\n server x": {"address": "10.0.0.1:80", "weight": 1}}}',
        '{"servers": {"web-1": {"address": "10.0.0.1:80\\nlisten x", "weight": 1}}}',
    ],
)
def test_bad_input_changes_nothing(balancer: BalancerLab, text: str) -> None:
    before = balancer.servers.read_bytes()
    done = balancer.run("apply", "--expect", balancer.show()["generation"], stdin=text)
    assert done.returncode == 2
    assert "expected" in done.stderr
    assert balancer.servers.read_bytes() == before


def test_a_list_that_haproxy_refuses_changes_nothing(tmp_path: Path, web: dict[str, WebMachine]) -> None:
    balancer = BalancerLab(tmp_path, server_options="no-such-word")
    balancer.start()
    try:
        before = balancer.servers.read_bytes()
        done = balancer.run("apply", "--expect", balancer.show()["generation"], stdin=as_list(table(web, web_1=1)))
        assert done.returncode == 10
        assert "no-such-word" in done.stderr
        assert balancer.servers.read_bytes() == before
        assert sorted(path.name for path in tmp_path.glob("servers.cfg*")) == ["servers.cfg"]
    finally:
        balancer.stop()


def test_draining_under_load_cuts_no_request(balancer: BalancerLab, web: dict[str, WebMachine]) -> None:
    balancer.put_up(table(web, web_1=100, web_2=100))
    with visitors("127.0.0.1", balancer.port, 16, slow_every=4, slow_page="/slow?seconds=10") as visits:
        eventually(lambda: web["web-1"].slow, "no slow page on web-1", within_s=20)
        drained = balancer.apply(table(web, web_1=0, web_2=100))
        assert drained["servers"]["web-1"]["connections"] >= 1
        asked = web["web-1"].asked
        eventually(
            lambda: balancer.show()["servers"]["web-1"]["connections"] == 0, "requests stay in flight", within_s=30
        )
        assert web["web-1"].asked - asked <= 1  # one may have been in flight during the apply
        removed = balancer.apply(table(web, web_2=100))
        assert list(removed["servers"]) == ["web-2"]
        web["web-1"].close()
        before = visits.answers.total()
        eventually(lambda: visits.answers.total() > before + 50, "traffic stopped", within_s=10)
    assert (visits.failures, visits.closed) == ([], 0)


def test_a_backend_removed_while_in_use_finishes_its_requests_first(
    balancer: BalancerLab, web: dict[str, WebMachine]
) -> None:
    balancer.put_up(table(web, web_1=100))
    with visitors("127.0.0.1", balancer.port, 1, slow_every=1, slow_page="/slow?seconds=0.2") as visits:
        with web["web-1"].hold_slow_requests():
            eventually(lambda: web["web-1"].slow, "no request", within_s=10)
            shown = balancer.apply(table(web, web_2=100))
            eventually(lambda: balancer.show()["servers"]["web-2"]["state"] == "up", "web-2 stays down", within_s=30)
        assert shown["servers"]["web-1"]["connections"] == 1
        assert shown["servers"]["web-1"]["weight"] == 0
        assert shown["servers"]["web-2"]["state"] == "down"  # no traffic before its first health check
        assert shown["pending"] == ["web-1: not in the list, being removed, 1 requests in flight"]
        eventually(lambda: visits.answers["web-2"] > 0, "the next request did not go elsewhere", within_s=20)
    assert (visits.failures, visits.closed) == ([], 0)
    assert list(balancer.apply(table(web, web_2=100))["servers"]) == ["web-2"]


def test_a_reload_while_draining_loses_neither_requests_nor_state(
    balancer: BalancerLab, web: dict[str, WebMachine]
) -> None:
    balancer.put_up(table(web, web_1=100, web_2=100, web_3=100))
    with visitors("127.0.0.1", balancer.port, 12, slow_every=3, slow_page="/slow?seconds=0.2") as visits:
        with web["web-1"].hold_slow_requests():
            eventually(lambda: web["web-1"].slow, "no slow page", within_s=20)
            balancer.apply(table(web, web_1=0, web_2=100, web_3=100))
            balancer.reload()
            shown = eventually(
                lambda: (s := balancer.show())["old_workers_connections"] and s, "no old worker seen", within_s=10
            )
            assert shown["servers"]["web-1"]["connections"] >= 1  # still known, though the new worker has none
            # A backend that is drained right after a reload gets no more requests from the old worker either.
            balancer.apply(table(web, web_1=0, web_2=0, web_3=100))
        eventually(
            lambda: all(balancer.show()["servers"][name]["connections"] == 0 for name in ("web-1", "web-2")),
            "requests stay in flight", within_s=30,
        )  # fmt: skip
        asked = web["web-1"].asked, web["web-2"].asked
        before = visits.answers["web-3"]
        eventually(lambda: visits.answers["web-3"] > before + 50, "traffic stopped", within_s=10)
        assert (web["web-1"].asked, web["web-2"].asked) == asked
    assert visits.failures == []
    assert {name: s["weight"] for name, s in balancer.show()["servers"].items()} == {
        "web-1": 0, "web-2": 0, "web-3": 100,
    }  # fmt: skip


def test_a_reboot_starts_from_the_list(balancer: BalancerLab, web: dict[str, WebMachine]) -> None:
    before = balancer.apply(table(web, web_1=0, web_2=42))
    balancer.stop()
    stopped = balancer.show()
    assert (stopped["haproxy"], stopped["generation"]) == ("stopped", before["generation"])
    balancer.start()
    after = balancer.show()
    assert {name: s["weight"] for name, s in after["servers"].items()} == {"web-1": 0, "web-2": 42}
    assert (after["generation"], after["pending"]) == (before["generation"], [])


def test_without_haproxy_a_list_is_kept_for_its_start(balancer: BalancerLab, web: dict[str, WebMachine]) -> None:
    generation = balancer.show()["generation"]
    balancer.stop()
    done = balancer.run("apply", "--expect", generation, stdin=as_list(table(web, web_1=5)))
    assert done.returncode == 11
    assert "is written" in done.stderr
    balancer.start()
    assert balancer.show()["servers"]["web-1"]["weight"] == 5


def test_killed_at_any_moment_the_same_apply_finishes(balancer: BalancerLab, web: dict[str, WebMachine]) -> None:
    # web-2 is in both lists, because new backends get no traffic until their first health check.
    lists = [table(web, web_1=100, web_2=10), table(web, web_2=5, web_3=100)]
    with visitors("127.0.0.1", balancer.port, 2) as visits:
        balancer.put_up(table(web, web_1=100, web_2=10, web_3=50))
        eventually(lambda: visits.answers.total() > 5, "no responses", within_s=10)
        visits.failures.clear()
        for number, pause_s in enumerate(sample(MOMENTS_S, 4)):
            wanted = lists[number % 2]
            killed = balancer.start_program("apply", "--expect", balancer.show()["generation"])
            assert killed.stdin
            killed.stdin.write(as_list(wanted))
            killed.stdin.close()
            time.sleep(pause_s)
            killed.kill()
            killed.wait()
            # The configuration must be valid wherever the apply was killed.
            subprocess.run(["haproxy", "-c", "-q", "-f", balancer.config, "-f", balancer.servers], check=True)
            done = balancer.apply(wanted)
            assert {name: (s["address"], s["weight"]) for name, s in done["servers"].items()} == wanted
            assert done["pending"] == []
    assert visits.failures == []


def test_counters_are_not_compared_across_a_reload(balancer: BalancerLab, web: dict[str, WebMachine]) -> None:
    """A reload resets them. Once they have passed their old values, the difference would hide failed requests."""

    def observe_after(count: int) -> Facts:
        for _ in range(count):
            requests.get(f"http://127.0.0.1:{balancer.port}/", timeout=30).raise_for_status()
        seen, _ = parse_backend_list("lb", balancer.run("show").stdout)
        return sound_facts(make_platform()).updated(BalancerFacts({"lb": seen}))

    balancer.put_up(table(web, web_1=100))
    before, worker = observe_after(1), balancer.show()["worker"]
    assert count_served(before, observe_after(2)) == Counters(2, 0)
    balancer.reload()
    eventually(lambda: balancer.show()["worker"] != worker, "no new worker", within_s=30)
    assert count_served(before, observe_after(5)) is None


def test_reloads_in_the_middle_of_applies_are_followed(balancer: BalancerLab, web: dict[str, WebMachine]) -> None:
    lists = [table(web, web_1=100, web_2=10), table(web, web_2=0, web_3=100), table(web, web_1=1)]
    for number, pause_s in enumerate(sample(MOMENTS_S, 3)):
        wanted = lists[number % 3]
        run = balancer.start_program("apply", "--expect", balancer.show()["generation"])
        assert run.stdin
        run.stdin.write(as_list(wanted))
        run.stdin.close()
        time.sleep(pause_s)
        balancer.reload()
        assert run.wait(60) == 0, run.stderr and run.stderr.read()
        shown = balancer.show()
        assert shown["pending"] == []
        assert {name: s["weight"] for name, s in shown["servers"].items()} == {n: w for n, (_, w) in wanted.items()}


def test_show_lists_all_backends_during_reloads(balancer: BalancerLab, web: dict[str, WebMachine]) -> None:
    balancer.apply(table(web, web_1=100, web_2=10))
    for _ in range(5):
        balancer.reload()
        for _ in range(3):
            shown = balancer.show()
            assert {name: s["weight"] for name, s in shown["servers"].items()} == {"web-1": 100, "web-2": 10}


def test_an_earlier_version_s_list_gets_the_static_backend(balancer: BalancerLab, web: dict[str, WebMachine]) -> None:
    def fetch_script() -> str:
        return requests.get(f"http://127.0.0.1:{balancer.port}/wp-includes/a.js?ver=1", timeout=10).text

    balancer.put_up(table(web, web_1=100))
    balancer.servers.write_text(f"# serial 7\nbackend web\n    server web-2 {web['web-2'].address} weight 100 check\n")
    assert [bool(balancer.run("create").stdout) for _ in range(2)] == [True, False]
    balancer.reload()
    eventually(lambda: fetch_script() == "web-2", "static files do not reach the listed server", within_s=15)
    balancer.put_up(table(web, web_2=0, web_3=100))
    eventually(lambda: {fetch_script() for _ in range(9)} == {"web-3"}, "a drained server gets static files", 15)
