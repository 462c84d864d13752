"""Fixtures for the database tier, which is provisioned once for this package and removed afterwards."""

from collections.abc import Iterator

import pytest

from tests.lab.database_shop import DatabaseShop, with_database
from tests.lab.shop import Shop
from tests.lab.wordpress_shop import shop_of_site


@pytest.fixture(scope="package")
def database_shop(provisioned: Shop, tmp_path_factory: pytest.TempPathFactory) -> Iterator[DatabaseShop]:
    """The platform with its database tier, for all tests here."""
    with with_database(provisioned, tmp_path_factory.mktemp("database-shop")) as shop:
        yield shop


@pytest.fixture
def shop(database_shop: DatabaseShop) -> Iterator[DatabaseShop]:
    """The platform with its database tier. Runs left by the test are killed."""
    yield database_shop
    database_shop.end_runs()


@pytest.fixture(scope="module")
def with_wordpress(database_shop: DatabaseShop) -> Iterator[DatabaseShop]:
    """The platform with WordPress installed. It is removed afterwards, because other tests expect the placeholder."""
    with shop_of_site(database_shop):
        yield database_shop


@pytest.fixture
def installed(with_wordpress: DatabaseShop) -> Iterator[DatabaseShop]:
    """The installed shop. Runs left by the test are killed."""
    yield with_wordpress
    with_wordpress.end_runs()
