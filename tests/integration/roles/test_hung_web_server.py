"""The probes of thems-heal and the web servers' health check, with real PHP-FPM, Apache and HAProxy."""

import os
import signal
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import requests

from tests.support.balancer_lab import BalancerLab, WebMachine
from tests.support.waiting import eventually
from tests.support.web_lab import WebLab
from thems_vm.system.heal import await_answer

PAGE = """<?php
if (isset($_GET['until'])) {
    file_put_contents("$_GET[until].pid", getmypid());
    while (!file_exists($_GET['until'])) usleep(10000);
}
"""


@pytest.fixture(scope="module")
def web(tmp_path_factory: pytest.TempPathFactory) -> Iterator[WebLab]:
    home = tmp_path_factory.mktemp("web")
    (home / "release").mkdir()
    (home / "release" / "index.php").write_text(PAGE)
    web = WebLab(home, home / "release", web_php_workers=1)
    web.start()
    yield web
    web.stop()


@pytest.fixture
def marker(web: WebLab) -> Iterator[Path]:
    """The file by which thems-heal says that Apache hangs."""
    marker = web.home / "srv" / "hung" / "apache2.service"
    marker.touch()
    yield marker
    marker.unlink(missing_ok=True)


def test_the_php_probe_needs_a_worker_that_works(web: WebLab, tmp_path: Path) -> None:
    php, gate, pid = f"fastcgi:{web.home}/srv/run/shop.sock", tmp_path / "gate", tmp_path / "gate.pid"
    assert await_answer(php, 30)
    with ThreadPoolExecutor() as pool:
        page = pool.submit(requests.get, f"{web.url}/?until={gate}", timeout=60)
        worker = int(eventually(lambda: pid.exists() and pid.read_text(), "the page does not start", within_s=30))
        os.kill(worker, signal.SIGSTOP)
        gate.touch()
        try:
            assert not await_answer(php, 0.3)
            assert await_answer(web.url, 30), "Apache must not be restarted because of PHP"
        finally:
            os.kill(worker, signal.SIGCONT)
        assert await_answer(php, 30)
        assert page.result().ok


@pytest.mark.usefixtures("marker")
@pytest.mark.parametrize(
    ("state", "status"),
    [
        ("", 503),
        ("UP; address=192.0.2.1; port=80; name=web/a; node=b; weight=100/200; scur=8/9; qcur=0", 503),
        ("UP 1/3; address=192.0.2.1; port=80; name=web/a; node=b; weight=100/100; scur=8/9; qcur=0", 200),
        ("DOWN; address=192.0.2.1; port=80; name=web/a; node=b; weight=100/100; scur=8/9; qcur=0", 503),
        ("DOWN 1/2; address=192.0.2.1; port=80; name=web/a; node=b; weight=100/0; scur=8/9; qcur=0", 200),
    ],
)
def test_a_hung_web_server_fails_its_check_unless_it_is_the_last(web: WebLab, state: str, status: int) -> None:
    response = requests.get(f"{web.url}/healthz", headers={"X-Haproxy-Server-State": state}, timeout=30)
    assert response.status_code == status, response.text


@pytest.mark.nightly
@pytest.mark.usefixtures("marker")
def test_haproxy_uses_a_hung_web_server_only_if_there_is_no_other(web: WebLab, tmp_path: Path) -> None:
    balancer, other = BalancerLab(tmp_path), WebMachine("other")
    hung = (f"127.0.0.1:{web.port}", 100)
    balancer.start()
    try:
        balancer.apply({"hung": hung, "other": (other.address, 100)})
        eventually(lambda: balancer.show()["servers"]["hung"]["state"] == "down", "it stays in rotation", within_s=30)
        other.close()
        eventually(lambda: balancer.show()["servers"]["hung"]["state"] == "up", "the pool stays empty", within_s=30)
    finally:
        balancer.stop()
