"""Every command of docs/tutorials/monitoring.md."""

import pytest

from tests.lab.real_lab import Lab
from tests.lab.tutorials import follow

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(3700)]


def test_the_tutorial_about_alerts_and_self_healing_works(fresh_lab: Lab) -> None:
    print(follow("monitoring.md", fresh_lab.layout, within_s=3600))
