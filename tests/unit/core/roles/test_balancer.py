"""Which limits apply to visitors."""

from dataclasses import replace

from tests.support.sample_platforms import make_platform
from thems_jobs.core.roles.balancer import DEFAULT_RATE_LIMITS, get_rate_limits
from thems_jobs.core.schema.platform import Administrator, Https, ShopConfig

PLATFORM = make_platform()
SHOP = ShopConfig(
    "https://shop.example.com", "site.yaml", "key", Administrator("anna", "a@example.com", "password"), "cache"
)


def test_a_house_changes_some_limits() -> None:
    assert get_rate_limits(PLATFORM) == DEFAULT_RATE_LIMITS
    fewer = replace(PLATFORM, balancing=replace(PLATFORM.balancing, limits={"login": 3}))
    assert get_rate_limits(fewer) == DEFAULT_RATE_LIMITS | {"login": 3}


def test_nobody_is_limited_while_all_seem_to_have_one_address() -> None:
    """With HTTPS spoken by somebody in front, all visits come from there."""
    behind = replace(PLATFORM, shop=SHOP)
    assert get_rate_limits(behind) == {}
    assert (
        get_rate_limits(replace(behind, balancing=replace(behind.balancing, in_front=("192.0.2.1",))))
        == DEFAULT_RATE_LIMITS
    )
    assert (
        get_rate_limits(replace(behind, balancing=replace(behind.balancing, https=Https("c.pem"))))
        == DEFAULT_RATE_LIMITS
    )
