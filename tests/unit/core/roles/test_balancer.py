"""Which rate limits apply."""

from dataclasses import replace

import pytest

from tests.support.sample_platforms import make_platform, sound_facts
from thems_jobs.core.facts import BackendList
from thems_jobs.core.roles.balancer import DEFAULT_RATE_LIMITS, check_page_cache, get_rate_limits
from thems_jobs.core.schema.platform import Https
from thems_jobs.core.schema.shop import Administrator, ShopConfig

PLATFORM = make_platform()
SHOP = ShopConfig(
    "https://shop.example.com", "site.yaml", "key", Administrator("anna", "a@example.com", "password"), "cache"
)


def test_the_platform_file_overrides_single_rate_limits() -> None:
    assert get_rate_limits(PLATFORM) == DEFAULT_RATE_LIMITS
    fewer = replace(PLATFORM, balancing=replace(PLATFORM.balancing, rate_limits={"login": 3}))
    assert get_rate_limits(fewer) == DEFAULT_RATE_LIMITS | {"login": 3}


def test_rate_limiting_is_off_while_all_clients_appear_to_have_one_address() -> None:
    """If an untrusted proxy terminates TLS, all requests come from its address."""
    behind = replace(PLATFORM, shop=SHOP)
    assert get_rate_limits(behind) == {}
    assert (
        get_rate_limits(replace(behind, balancing=replace(behind.balancing, trusted_proxies=("192.0.2.1",))))
        == DEFAULT_RATE_LIMITS
    )
    assert (
        get_rate_limits(replace(behind, balancing=replace(behind.balancing, https=Https("c.pem"))))
        == DEFAULT_RATE_LIMITS
    )


@pytest.mark.parametrize(
    ("cacheable", "others", "reported"), [(0, 29, False), (0, 30, True), (24, 76, True), (25, 75, False)]
)
def test_a_bypassed_page_cache_is_reported_after_enough_page_views(cacheable: int, others: int, reported: bool) -> None:
    view = BackendList({}, "1", page_views={"cacheable": cacheable, "uncacheable": others})
    found = check_page_cache(sound_facts(PLATFORM, serving={"shop-lb-1": view}))
    assert [one.reference for one in found] == (["page-cache-bypassed"] if reported else [])
