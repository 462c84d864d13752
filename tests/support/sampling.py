"""Chooses the cases of tests that have too many to run them all: the same cases for everyone, on every commit.

THEMS_SWEEP=whole  the nightly run: all cases of a list, and new random cases every day
THEMS_SEED=N       another sample, or the simulated schedules of a nightly run again
THEMS_EXAMPLES=N   N examples for each Hypothesis property
"""

import os
import random
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import TypeVar

T = TypeVar("T")
WHOLE = os.environ.get("THEMS_SWEEP") == "whole"
FIXED_SEED = 43594213  # arbitrary
SEEDS_PER_DAY = 100_000  # schedules use consecutive seeds, so two nights must be far apart
NIGHTLY_SEED = datetime.now(UTC).toordinal() * SEEDS_PER_DAY


def seed() -> int:
    """Return the seed for random choices, and print it: pytest shows it if the test fails."""
    chosen = int(os.environ.get("THEMS_SEED") or (NIGHTLY_SEED if WHOLE else FIXED_SEED))
    print(f"THEMS_SEED={chosen}")
    return chosen


def sample(items: Sequence[T], count: int) -> list[T]:
    """Return `count` of the items, in their order; all of them in the nightly run."""
    if WHOLE or len(items) <= count:
        return list(items)
    return [items[index] for index in sorted(random.Random(seed()).sample(range(len(items)), count))]


def count_examples(usual: int) -> int:
    """Return how many examples a property gets: `usual`, 500 in the nightly run, or THEMS_EXAMPLES."""
    return int(os.environ.get("THEMS_EXAMPLES") or (500 if WHOLE else usual))
