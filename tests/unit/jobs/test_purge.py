"""Parsing the URLs to purge, as users copy them from a browser."""

from dataclasses import replace

import pytest

from tests.support.sample_platforms import make_platform
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.schema.shop import Administrator, ShopConfig
from thems_jobs.core.schema.store import BucketConfig, Store
from thems_jobs.core.shop.purge import PurgeTarget
from thems_jobs.errors import UsageError
from thems_jobs.jobs.purge import read

PICTURES = "/wp-content/uploads/"


@pytest.fixture
def platform() -> Platform:
    shop = ShopConfig(
        "https://shop.example.com", "site.yaml", "key", Administrator("anna", "a@example.com", "p"), "folder"
    )
    buckets = {"uploads": BucketConfig(public=True, path=PICTURES), "releases": BucketConfig()}
    return replace(make_platform(), shop=shop, store=Store("key", buckets, endpoint="https://s3.example.com"))


@pytest.mark.parametrize(
    "text",
    [
        "/wp-content/uploads/2026/Größe 1.jpg",
        "https://shop.example.com/wp-content/uploads/2026/Gr%C3%B6%C3%9Fe%201.jpg?ver=3",
        "wp-content/uploads/2026/Gr%c3%b6%c3%9fe%201.jpg#top",
    ],
)
def test_an_image_url_maps_to_its_object(platform: Platform, text: str) -> None:
    picture = "/wp-content/uploads/2026/Gr%C3%B6%C3%9Fe%201.jpg"
    assert read(platform, [text]) == (PurgeTarget(picture, "uploads", "2026/Größe 1.jpg"),)


def test_any_other_url_is_a_page_or_an_error(platform: Platform) -> None:
    assert read(platform, ["https://shop.example.com"]) == (PurgeTarget("/"),)
    assert read(platform, ["/product/hat/"]) == (PurgeTarget("/product/hat/"),)
    for text in ("", "/", "https://other.example.com/hat.jpg", "ftp://shop.example.com/hat.jpg", PICTURES + "2026/"):
        with pytest.raises(UsageError):
            read(platform, [text])
