"""Seeded random schedules of faults and kills: the invariants hold and every schedule converges."""

import os
from concurrent.futures import ProcessPoolExecutor

import pytest

from tests.simulation.schedules import schedule_of
from tests.simulation.simulate import SLICE, play
from tests.support.sampling import WHOLE, seed

# One takes about a CPU second, and a shard has 20 minutes. `make simulate` plays 20,000.
SCHEDULES = int(os.environ.get("THEMS_SEEDS") or ("1000" if WHOLE else "25"))


@pytest.mark.timeout(0)  # THEMS_SEEDS may be any number; a looping run fails by itself
def test_random_schedules_converge_and_keep_the_invariants(capsys: pytest.CaptureFixture[str]) -> None:
    first = seed()
    slices = [(begin, min(SLICE, first + SCHEDULES - begin)) for begin in range(first, first + SCHEDULES, SLICE)]
    with ProcessPoolExecutor() as processes:
        results = list(processes.map(play, *zip(*slices, strict=True)))
    failures = [failure for _, found in results for failure in found]
    with capsys.disabled():
        print(f"\n{sum(played for played, _ in results)} schedules from seed {first}, {len(failures)} broken")
    assert not failures, "\n".join(failures[:10])


def test_a_seed_plays_the_same_schedule_again() -> None:
    for number in (3, 17, 40):
        lines: tuple[list[str], list[str]] = ([], [])
        for heard in lines:
            schedule_of(number, heard.append)
        assert lines[0] == lines[1]
        assert lines[0]
