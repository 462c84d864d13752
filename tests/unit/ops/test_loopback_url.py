"""How web machines reach the shop by its own address, whose pages and pictures plugins ask for."""

from dataclasses import replace

import pytest

from tests.support.sample_platforms import make_platform
from thems_jobs.core.schema.platform import Administrator, Https, Platform, ShopConfig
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
        ("https://shop.example.com", None, {}),  # who speaks HTTPS in front of the balancers has to be asked
        ("http://192.0.2.7", None, {}),
        (
            "http://shop.localhost:8077", None,
            {"host": "shop.localhost", "address": "127.0.0.1", "port": 8077, "balancers": "BALANCERS:80"},
        ),
    ],
)  # fmt: skip
def test_by_the_balancers(address: str, https: Https | None, reached: dict[str, object]) -> None:
    platform = platform_at(address, https)
    told = get_effects(platform, "web").variables(platform, "web")["web_own_address"]
    known = platform.balancing.address
    assert told == {
        key: str(value).replace("BALANCERS", known) if isinstance(value, str) else value
        for key, value in reached.items()
    }


def test_the_balancers_count_no_web_machine() -> None:
    platform = make_platform()
    networks = get_effects(platform, platform.balancing.balancer_tier).variables(
        platform, platform.balancing.balancer_tier
    )["balancer_unlimited"]
    assert networks, "and haproxy takes at most 64 words in a line"
    assert len(networks) < 20
