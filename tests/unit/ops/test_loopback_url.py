"""Loopback requests: how web servers reach the shop's own URL, which plugins request."""

from dataclasses import replace

import pytest

from tests.support.sample_platforms import make_platform
from thems_jobs.core.schema.platform import Https, Platform
from thems_jobs.core.schema.shop import Administrator, ShopConfig
from thems_jobs.ops.roles.registry import get_effects


def platform_at(address: str, https: Https | None = None) -> Platform:
    platform = make_platform()
    shop = ShopConfig(address, "site.yaml", "key", Administrator("ada", "ada@example.com", "password"), "releases")
    return replace(platform, shop=shop, balancing=replace(platform.balancing, https=https))


@pytest.mark.parametrize(
    ("address", "https", "reached"),
    [
        ("http://shop.example.com", None, {"host": "shop.example.com", "address": "BALANCERS"}),
        ("https://shop.example.com", Https("file"), {"host": "shop.example.com", "address": "BALANCERS"}),
        ("https://shop.example.com", None, {}),  # TLS ends in front of the load balancers, so requests go there
        ("http://192.0.2.7", None, {}),
        (
            "http://shop.localhost:8077", None,
            {"host": "shop.localhost", "address": "127.0.0.1", "port": 8077, "balancers": "BALANCERS:80"},
        ),
    ],
)  # fmt: skip
def test_loopback_requests_use_the_vip(address: str, https: Https | None, reached: dict[str, object]) -> None:
    platform = platform_at(address, https)
    told = get_effects(platform, "web").variables(platform, "web")["web_own_address"]
    known = platform.balancing.vip
    assert told == {
        key: str(value).replace("BALANCERS", known) if isinstance(value, str) else value
        for key, value in reached.items()
    }


def test_web_servers_are_exempt_from_rate_limits() -> None:
    platform = make_platform()
    networks = get_effects(platform, platform.balancing.balancer_tier).variables(
        platform, platform.balancing.balancer_tier
    )["balancer_rate_limit_allowlist"]
    assert networks, "the web servers' networks are missing"
    assert len(networks) < 20, "HAProxy accepts at most 64 words in a line"
