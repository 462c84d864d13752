"""The operator's hooks around real runs of the command line. The VMs are simulated."""

import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from threading import Thread

import pytest

from tests.integration.lab_api.test_simulated_lab import run
from tests.support.custom_examples import EXAMPLES, write_custom
from tests.support.waiting import eventually

pytestmark = pytest.mark.timeout(600)

NOTE = '#!/bin/sh\necho noise; echo "${0##*/} $THEMS_VMS ${THEMS_EXIT_CODE-}" >> ../../seen\n'


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    folder = tmp_path_factory.mktemp("hooks") / "lab"
    run(folder, "lab", "up", "--simulated")
    run(folder, "template", "build", "--yes")
    run(folder, "provision", "--yes")
    yield folder
    run(folder, "lab", "down")


@pytest.fixture
def lab(running: Path) -> Iterator[Path]:
    yield running
    shutil.rmtree(running / "custom")


def test_hooks_run_once_around_a_change_and_never_for_a_plan(lab: Path) -> None:
    write_custom(lab, {"hooks/pre-provision": NOTE, "hooks/post-provision": NOTE, "hooks/pre-scale": NOTE})
    replace = ("provision", "--replace", "pretend-web-1")
    assert "First, hooks/pre-provision runs." in run(lab, *replace, "--dry-run")
    run(lab, *replace, exit_code=4)  # not approved
    run(lab, "provision", "--yes")  # nothing to do
    assert not (lab / "seen").exists()
    assert json.loads(run(lab, *replace, "--yes", "--json"))["steps"]
    assert (lab / "seen").read_text().splitlines() == [
        "pre-provision pretend-web-3 pretend-web-1 ",
        "post-provision pretend-web-3 pretend-web-1 0",
    ]


@pytest.mark.parametrize(
    ("text", "said"), [("#!/bin/sh\nexit 3", "exited with 3"), ("#!/no/such", "cannot be started")]
)
def test_a_failing_pre_hook_refuses_the_run(lab: Path, text: str, said: str) -> None:
    write_custom(lab, {"hooks/pre-provision": text, "hooks/post-provision": "#!/bin/sh\ntouch ran"})
    report = json.loads(run(lab, "provision", "--replace", "pretend-web-2", "--yes", "--json", exit_code=4))
    assert report["message"].startswith(f"Refused, nothing was changed: hooks/pre-provision: it {said}")
    assert (report["steps"], (lab / "custom/hooks/ran").exists()) == ([], False)


def test_a_failing_post_hook_is_a_warning(lab: Path) -> None:
    write_custom(lab, {"hooks/post-scale": "#!/bin/sh\nexit 1"})
    event = ("scale", "--tier", "web=3", "--event", "show", "--until", "3 hours")
    message = json.loads(run(lab, *event, "--yes", "--json", exit_code=5))["message"]
    assert message.startswith("Done: web 2 → 3 serving. Warning: hooks/post-scale: it exited with 1.")


def test_an_abort_kills_a_hook_and_its_children(lab: Path) -> None:
    write_custom(lab, {"hooks/pre-provision": "#!/bin/sh\nsleep 600 & echo $! > ../../pid; wait"})
    command = [Path(sys.executable).with_name("thems-jobs"), "provision", "--replace", "pretend-web-2", "--yes"]
    with subprocess.Popen(command, cwd=lab, stdout=subprocess.PIPE, text=True) as job:
        child = eventually(lambda: (lab / "pid").read_text().strip(), "the hook did not start", 120)
        job.send_signal(signal.SIGTERM)
        assert "Aborted on request, nothing was changed." in job.communicate()[0]
    eventually(lambda: not Path(f"/proc/{child}/cwd").exists(), "its child lives", 30)


def test_the_documented_hook_purges_only_after_a_deployment(tmp_path: Path) -> None:
    bodies = list[bytes]()

    class Cdn(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            bodies.append(self.rfile.read(int(self.headers["Content-Length"])))
            self.send_response(204)
            self.end_headers()

    write_custom(tmp_path, EXAMPLES)
    (tmp_path / ".netrc").touch()
    with HTTPServer(("127.0.0.1", 0), Cdn) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        given = {"CDN_PURGE_URL": f"http://127.0.0.1:{server.server_port}/", "THEMS_SHOP_URL": "shop.example"}
        for code in ("6", "0"):
            environment = {"PATH": os.environ["PATH"], "HOME": str(tmp_path), "THEMS_EXIT_CODE": code, **given}
            subprocess.run([tmp_path / "custom/hooks/post-wordpress-update"], env=environment, check=True)
        server.shutdown()
    assert bodies == [b"url=shop.example"]
