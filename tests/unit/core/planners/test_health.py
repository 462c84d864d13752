"""The platform-wide health check."""

from typing import Any

import pytest

from tests.support.sample_platforms import make_platform, sound_facts
from thems_jobs.core.facts import Unknown
from thems_jobs.core.planners.health import check_platform_health


@pytest.mark.parametrize(
    ("changes", "references"),
    [({}, []), ({"quorate": False}, ["no-quorum"]), ({"record": Unknown("gone")}, ["record-unreadable"])],
)
def test_a_healthy_platform_has_quorum_and_its_record(changes: dict[str, Any], references: list[str]) -> None:
    platform = make_platform()
    assert [one.reference for one in check_platform_health(platform, sound_facts(platform, **changes))] == references
