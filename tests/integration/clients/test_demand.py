"""The autoscaler's samples, from a real HAProxy with the role's configuration."""

import http.client
import os
import shutil
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.balancer_lab import BalancerLab, WebMachine
from tests.support.waiting import eventually
from thems_jobs.clients.demand import DemandWatcher
from thems_jobs.clients.ssh import Ssh
from thems_jobs.core.roles.balancer import DEFAULT_RATE_LIMITS
from thems_jobs.errors import Unreachable

pytestmark = pytest.mark.skipif(not shutil.which("haproxy"), reason="needs the Debian package haproxy")

SSH = 'while [ "$1" != -- ]; do shift; done; THEMS_MASTER={master} exec sh -c "exec ${{2#sudo }}"'


@pytest.fixture
def balancer(tmp_path: Path) -> Iterator[BalancerLab]:
    limits = {
        "password" if kind == "password_reset" else kind: 1 if kind == "login" else 999 for kind in DEFAULT_RATE_LIMITS
    }
    web = WebMachine("web-1")
    balancer = BalancerLab(tmp_path, "check inter 1s maxconn 2", balancer_server_maxconn=2, balancer_rate_limits=limits)
    balancer.start()
    balancer.put_up({"web-1": (web.address, 100), "web-2": (web.address, 0)})
    yield balancer
    balancer.stop()
    web.close()


def request(balancer: BalancerLab, method: str, path: str, accept: str = "*/*") -> int:
    with closing(http.client.HTTPConnection("127.0.0.1", balancer.port, timeout=60)) as connection:
        connection.request(method, path, b"log=a&pwd=b" if method == "POST" else None, {"Accept": accept})
        return connection.getresponse().status


def test_workers_queue_waiting_room_and_rate_limits_are_counted_apart(
    balancer: BalancerLab, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "ssh").write_text(f"#!/bin/sh\n{SSH.format(master=balancer.master_socket)}\n")
    (tmp_path / "ssh").chmod(0o755)
    (tmp_path / "key").touch()
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    ssh = Ssh("thems", tmp_path / "key", tmp_path)
    ssh.trust_host_keys({"127.0.0.1": "ssh-ed25519 AAAA"})
    with closing(DemandWatcher(ssh, {"lb-1": "127.0.0.1"})) as watcher, ThreadPoolExecutor(4) as pool:
        samples = [watcher.fetch_sample()]
        limited = [request(balancer, "POST", "/wp-login.php") for _ in range(4)].count(429)
        assert [request(balancer, "GET", path) for path in ("/", "/picture", "/missing")] == [200, 200, 404]
        slow = [pool.submit(request, balancer, "GET", "/slow?seconds=1") for _ in range(4)]

        def is_full() -> bool:
            samples.append(watcher.fetch_sample())
            return (samples[-1].busy, samples[-1].queued) == (2, 2) or all(one.done() for one in slow)

        eventually(is_full, "the requests do not arrive", 30)
        waiting = [request(balancer, "GET", "/", "text/html") for _ in range(3)].count(429)
        assert [one.result() for one in slow] == [200] * 4
        samples += [watcher.fetch_sample() for _ in range(10)]
        assert {one.servers for one in samples} == {1}
        assert 0 < max(one.busy for one in samples) <= 2
        assert sum(one.pages for one in samples) == 1 + 4 + 3 - waiting
        assert (sum(one.waiting for one in samples), sum(one.rate_limited for one in samples)) == (waiting, limited)
        assert limited
        balancer.stop()
        with pytest.raises(Unreachable, match="lb-1"):
            watcher.fetch_sample()
