"""The real Locust with users' scenarios: all requests go to the staging copy, and nowhere else."""

import http.server
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.waiting import eventually
from thems_jobs.clients.locust import LoadGenerator, Scenario, Target
from thems_jobs.core.load_test import Stage
from thems_jobs.errors import StepFailed

SHOP = "https://shop.example"
CURIOUS = """
import os, subprocess, sys, helper
def attempt(action):
    try:
        return action()
    except PermissionError:
        return "denied"
sys.exit(" ".join(str(attempt(action)) for action in (
    lambda: open("words.csv").read(), lambda: os.environ.get("THEMS_TOKEN_FILE"), lambda: open("token").read(),
    lambda: open(f"/proc/{os.getppid()}/environ"), lambda: open("new", "w"), lambda: subprocess.run("/bin/true"),
)))
"""
SCENARIO = """
import socket, time
from locust import HttpUser, task

class Buyer(HttpUser):
    @task
    def visit(self):
        print("a scenario may print")
        for path in ("/", "/", "/moved", "/"):
            self.client.get(path)
        self.client.post("/checkout", name="order")
        self.client.get("https://pay.example/")
        with self.client.get("/done", catch_response=True) as response:
            response.success()
        try:
            socket.create_connection(("127.0.0.1", {live}))
        finally:
            self.wait_time = lambda: 600
"""


class Site(http.server.ThreadingHTTPServer):
    """A shop that redirects to its public URL, and sets a secure cart cookie there."""

    def __init__(self) -> None:
        asked = self.asked = Counter[str]()

        class Answer(http.server.BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                sent = [self.headers.get(name, "-") for name in ("Host", "X-Forwarded-Proto", "Cookie")]
                asked[" ".join([self.path, *sent])] += 1
                self.send_response(302 if self.path == "/moved" else 200)
                self.send_header("Location", f"{SHOP}/cart/")
                if self.path == "/cart/":
                    self.send_header("Set-Cookie", "cart=1; Secure; Path=/")
                self.end_headers()

            do_POST = do_GET  # noqa: N815

            def log_message(self, *args: object) -> None:
                pass

        super().__init__(("127.0.0.1", 0), Answer)
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()


@pytest.fixture
def sites() -> Iterator[tuple[Site, Site]]:
    with Site() as staging, Site() as live:
        yield staging, live
        staging.shutdown()
        live.shutdown()


def test_a_scenario_reaches_only_staging_and_cached_pages_reach_nothing(
    sites: tuple[Site, Site], tmp_path: Path
) -> None:
    (staging, live), file, stages = sites, tmp_path / "locustfile.py", list[Stage]()
    file.write_text(SCENARIO.format(live=live.server_port))
    with closing(
        LoadGenerator(Scenario(file, (file,)), Target(SHOP, "127.0.0.1", staging.server_port, 60, "cart"))
    ) as load:
        load.set_shoppers(1)
        eventually(lambda: stages.append(load.fetch_stage()) or sum(one.failed for one in stages) >= 2, "no end", 60)
    assert staging.asked == {
        **{f"{path} shop.example https -": 1 for path in ("/", "/moved", "/cart/")},
        **{f"{path} shop.example https cart=1": 1 for path in ("/", "/checkout", "/done")},
    }
    assert (sum(one.requests for one in stages), sum(one.orders for one in stages)) == (7, 1)
    errors = " ".join(error for one in stages for error in one.errors)
    assert "pay.example is not the shop" in errors
    assert "a scenario may only request the shop's URL, with HttpUser (line 16)" in errors


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("import nothing_like_it", "ModuleNotFoundError (line 1)."),
        ("x = 1", "it must define user classes"),
        ("from locust import FastHttpUser\nclass Fast(FastHttpUser): pass", "only subclasses of HttpUser"),
    ],
)
def test_a_file_that_locust_cannot_run_is_explained(text: str, problem: str, tmp_path: Path) -> None:
    file = tmp_path / "locustfile.py"
    file.write_text(text)
    with pytest.raises(StepFailed) as failed:
        LoadGenerator(Scenario(file, (file,)), Target(SHOP, "127.0.0.1", 9))
    assert problem in failed.value.detail


def test_a_scenario_gets_its_tracked_files_and_no_secret(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    files = {"locustfile.py": CURIOUS, "helper.py": "", "words.csv": "hat", "token": "secret"}
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    monkeypatch.setenv("THEMS_TOKEN_FILE", str(tmp_path / "token"))
    scenario = Scenario(tmp_path / "locustfile.py", tuple(tmp_path / name for name in files if name != "token"))
    with pytest.raises(StepFailed) as failed:
        LoadGenerator(scenario, Target(SHOP, "127.0.0.1", 9))
    assert failed.value.detail == "hat None denied denied denied denied."


@pytest.mark.nightly
def test_the_default_scenario_says_so_if_the_shop_is_no_woocommerce(sites: tuple[Site, Site]) -> None:
    with pytest.raises(StepFailed, match="lists no product that can be bought"):
        LoadGenerator(None, Target(SHOP, "127.0.0.1", sites[0].server_port))
