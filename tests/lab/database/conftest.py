"""Fixtures for the database tier. The tests of a file share one platform."""

from collections.abc import Iterator

import pytest

from tests.lab.database_shop import DatabaseShop
from tests.lab.stages import restore


@pytest.fixture(scope="module")
def database_shop(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[DatabaseShop]:
    """The platform with its database tier. It has WordPress if a selected test of the file needs `installed`."""
    tests = [item for item in request.session.items if isinstance(item, pytest.Function) and item.path == request.path]
    stage = "wordpress" if any("installed" in test.fixturenames for test in tests) else "database"
    with restore(stage, tmp_path_factory.mktemp("shop")) as shop:
        yield shop


@pytest.fixture
def shop(database_shop: DatabaseShop) -> Iterator[DatabaseShop]:
    """The platform with its database tier. Runs left by the test are killed."""
    yield database_shop
    database_shop.end_runs()


@pytest.fixture
def installed(database_shop: DatabaseShop) -> Iterator[DatabaseShop]:
    """The platform with the lab's small shop. Runs left by the test are killed."""
    yield database_shop
    database_shop.end_runs()
