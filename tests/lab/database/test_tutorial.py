"""Every command of docs/tutorials/database.md."""

import pytest

from tests.lab.database_shop import DatabaseShop
from tests.lab.tutorials import follow

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(1500)]


def test_the_tutorial_about_the_database_works(shop: DatabaseShop) -> None:
    print(follow("database.md", shop.layout, within_s=1400))
    shop.health()
