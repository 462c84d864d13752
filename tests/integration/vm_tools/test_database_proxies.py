"""The output of `thems-balancer show` on a database proxy with a real HAProxy, as the cluster's gates parse it."""

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.vm_tools.test_thems_balancer_tcp import NAMES, Proxy
from tests.support.waiting import eventually
from thems_jobs.clients.haproxy import parse_proxy
from thems_jobs.core.roles.database import facts
from thems_jobs.errors import StepFailed

pytestmark = pytest.mark.skipif(not shutil.which("haproxy"), reason="needs the Debian package haproxy")


@pytest.fixture
def proxy(tmp_path: Path) -> Iterator[Proxy]:
    proxy = Proxy(tmp_path)
    proxy.start()
    try:
        yield proxy
    finally:
        proxy.stop()


def seen(proxy: Proxy) -> facts.Proxy:
    return parse_proxy("shop-proxy-1", json.dumps(proxy.show()))


def status(proxy: Proxy) -> dict[str, str]:
    return {name: backend.status for name, backend in seen(proxy).backends.items()}


def test_writer_standby_and_drained_backends_are_distinguished(proxy: Proxy) -> None:
    proxy.give(*NAMES)
    eventually(lambda: status(proxy) == dict.fromkeys(NAMES, "up"), "the members do not come up", 10)
    assert seen(proxy).writer == "db-1"
    assert seen(proxy).backends["db-2"].address == proxy.members["db-2"].address
    before = seen(proxy).generation
    proxy.give(*NAMES, drained=["db-1"])
    assert (seen(proxy).writer, status(proxy)) == ("db-2", {"db-1": "drained", "db-2": "up", "db-3": "up"})
    assert seen(proxy).generation != before
    proxy.members["db-2"].healthy = False
    eventually(lambda: seen(proxy).writer == "db-3", "the writer's failure was not detected", 10)
    assert status(proxy)["db-2"] == "down"


def test_an_http_load_balancer_is_rejected_as_a_database_proxy(proxy: Proxy) -> None:
    shown = proxy.show()
    with pytest.raises(StepFailed, match="not a database proxy"):
        parse_proxy("shop-proxy-1", json.dumps({key: value for key, value in shown.items() if key != "writer"}))
