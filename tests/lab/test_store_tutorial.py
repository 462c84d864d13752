"""Every command of docs/tutorials/object-store.md."""

import pytest

from tests.lab.real_lab import Lab
from tests.lab.tutorials import follow

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(1500)]


def test_the_tutorial_about_the_object_store_works(fresh_lab: Lab) -> None:
    print(follow("object-store.md", fresh_lab.layout, within_s=1400))
