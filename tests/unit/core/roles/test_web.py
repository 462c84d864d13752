"""Web servers, as the load balancers see them."""

from dataclasses import replace

import pytest

from tests.support.fact_builders import seeing
from tests.support.sample_platforms import make_platform, sound_facts
from thems_jobs.core.facts import BackendList, BackendServer
from thems_jobs.core.roles.web import is_any_saturated


@pytest.mark.parametrize(("workers", "requests", "expected"), [(4, 3, False), (4, 4, True), (0, 0, False)])
def test_a_web_server_is_saturated_once_all_workers_have_a_request(workers: int, requests: int, expected: bool) -> None:
    platform = make_platform()
    platform = replace(platform, tiers={**platform.tiers, "web": replace(platform.tiers["web"], php_workers=workers)})
    view = BackendList({"shop-web-1": BackendServer("10.77.1.11", 100, True, requests)}, "1")
    assert is_any_saturated(platform, seeing(sound_facts(platform), serving={"shop-lb-1": view})) is expected
