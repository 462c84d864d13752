"""Every command of docs/tutorials/database.md."""

from pathlib import Path

import pytest

from tests.lab.database_shop import DatabaseShop
from tests.lab.real_lab import Lab
from tests.lab.tutorials import follow

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(1500)]


def test_the_tutorial_about_the_database_works(fresh_lab: Lab, tmp_path: Path) -> None:
    print(follow("database.md", fresh_lab.layout, within_s=1400))
    DatabaseShop(fresh_lab.layout, fresh_lab.client, tmp_path).health()
