"""Canary analysis over complete soaks: the rates of false alarms and of missed regressions."""

import pytest

from tests.support.canary_samples import ending, soak
from tests.support.sampling import WHOLE
from thems_jobs.core.canary import CanaryResult


def count_failed(soaks: int, **worse: float) -> int:
    return sum(ending(soak(seed, **worse)).finding is CanaryResult.FAILED for seed in range(soaks))


def test_an_identical_server_fails_at_most_three_times_in_a_thousand() -> None:
    assert count_failed(1000 if WHOLE else 250) <= 3


@pytest.mark.parametrize(
    "worse",
    [{"failing_ratio": 0.05}, {"slower_ratio": 0.3}, {"refusing_ratio": 0.1}, {"erring_ratio": 0.05}],
    ids=["failing", "slower", "refusing", "erring"],
)
def test_a_bad_server_passes_at_most_once_in_a_hundred(worse: dict[str, float]) -> None:
    soaks = 300 if WHOLE else 100
    assert count_failed(soaks, **worse) >= 0.99 * soaks
