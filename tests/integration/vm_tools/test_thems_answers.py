"""`thems-answers` against a real HAProxy with the role's configuration: response statistics per web server."""

import shutil
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping
from http.client import HTTPConnection
from pathlib import Path

import pytest

from tests.support.balancer_lab import BalancerLab, WebMachine
from tests.support.ports import free_port
from tests.support.vm_programs import find_program
from thems_jobs.clients.haproxy_stats import parse_windows
from thems_jobs.clients.http_check import WebCheck
from thems_jobs.core.canary import ResponseStats, sum_stats
from thems_jobs.errors import StepFailed

pytestmark = pytest.mark.skipif(not shutil.which("haproxy"), reason="needs the Debian package haproxy")


class Balancer(BalancerLab):
    """A load balancer with two web servers and no health checks."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, server_options="")
        # Use round robin. With leastconn, a server that closes connections slowly gets fewer requests.
        self.config.write_text(self.config.read_text().replace("balance leastconn", "balance roundrobin"))
        self.web = [WebMachine("web-1"), WebMachine("web-2")]
        self.start()
        self.apply({machine.name: (machine.address, 100) for machine in self.web})

    def visit(self, path: str, times: int) -> list[int]:
        """Request a page `times` times and return the status codes."""
        found = []
        for _ in range(times):
            connection = HTTPConnection("127.0.0.1", self.port, timeout=10)
            connection.request("GET", path)
            found.append(connection.getresponse().status)
            connection.close()
        return found

    def windows(self, since_at: float = 0) -> list[Mapping[str, ResponseStats]]:
        program = find_program("thems-answers")
        arguments = ["--master", self.master_socket, "--notes", self.folder / "notes.json"]
        done = subprocess.run([sys.executable, program, *arguments], capture_output=True, text=True, check=True)
        return [window.answers for window in parse_windows("balancer", done.stdout, since_at)]


@pytest.fixture
def balancer(tmp_path: Path) -> Iterator[Balancer]:
    balancer = Balancer(tmp_path)
    assert balancer.windows() == []
    yield balancer
    balancer.stop()
    for machine in balancer.web:
        machine.close()


def test_pages_are_counted_with_their_times_and_images_are_not(balancer: Balancer) -> None:
    balancer.visit("/", 10)
    balancer.visit("/picture", 4)
    balancer.visit("/slow?seconds=1.23", 2)
    [window] = balancer.windows()
    assert {name: answers.count for name, answers in window.items()} == {"web-1": 6, "web-2": 6}
    for answers in window.values():
        assert answers.failed == 0
        assert [ms for ms in answers.pages if ms >= 1200 and ms % 100 == 0], "times have two significant digits"
        assert min(answers.pages) < 1000


def test_each_call_ends_a_window(balancer: Balancer) -> None:
    balancer.visit("/", 6)
    first = balancer.windows()
    balancer.visit("/", 2)
    later = time.time()
    assert balancer.windows()[:1] == first
    balancer.visit("/", 4)
    assert [sum_stats(window.values()).count for window in balancer.windows()] == [6, 2, 4]
    assert [sum_stats(window.values()).count for window in balancer.windows(since_at=later)] == [4, 0]


def test_5xx_responses_count_as_failures(balancer: Balancer) -> None:
    assert balancer.visit("/broken", 4) == [500] * 4
    assert balancer.windows() == [{"web-1": ResponseStats(failed=2), "web-2": ResponseStats(failed=2)}]


def test_4xx_responses_are_neither_pages_nor_failures(balancer: Balancer) -> None:
    assert balancer.visit("/missing", 4) == [404] * 4
    assert balancer.windows() == [{"web-1": ResponseStats(refused=2), "web-2": ResponseStats(refused=2)}]


def test_the_job_s_own_requests_are_counted_separately(balancer: Balancer) -> None:
    balancer.visit("/", 10)
    WebCheck().check("the shop", "127.0.0.1", balancer.port, "/")
    WebCheck().check("the shop", "127.0.0.1", balancer.port, "/")
    [window] = balancer.windows()
    assert {name: (answers.count, answers.own) for name, answers in window.items()} == {
        "web-1": (6, 1),
        "web-2": (6, 1),
    }


def test_a_redispatched_request_counts_against_the_server_that_refused_it(balancer: Balancer) -> None:
    balancer.apply({"web-1": (balancer.web[0].address, 100), "refuses": (f"127.0.0.1:{free_port()}", 100)})
    balancer.windows()
    assert balancer.visit("/", 10) == [200] * 10
    window = balancer.windows()[-1]
    assert window["web-1"].failed == 0
    assert window["web-1"].count == 10
    assert window["refuses"].count == window["refuses"].failed >= 4


def test_a_reload_loses_no_more_than_what_came_since_the_last_call(balancer: Balancer) -> None:
    balancer.visit("/", 6)
    balancer.windows()
    balancer.reload()
    balancer.show()  # returns when the reload has finished
    balancer.visit("/", 8)
    assert [sum_stats(window.values()).count for window in balancer.windows()] == [6, 8]


def test_malformed_output_is_reported() -> None:
    with pytest.raises(StepFailed, match="unexpected response to thems-answers"):
        parse_windows("balancer", '[{"from": 1, "answers": {"web-1": 3}}]', 0)
