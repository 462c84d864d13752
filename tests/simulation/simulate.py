"""Run many schedules, or trace one step by step: python -m tests.simulation.simulate --help."""

import argparse
import logging
import sys
import time
import traceback
from collections import Counter

from tests.simulation.administrator import play_administrator
from tests.simulation.schedules import schedule_of

SLICE = 50  # schedules per task of a worker process


def reproduce(seed: int) -> str:
    return f"python -m tests.simulation.simulate --seed {seed}"


def play(first: int, count: int, administrator: bool = False) -> tuple[int, list[str]]:
    """Run `count` schedules from seed `first`. Return their number and the failures."""
    failures = list[str]()
    logging.disable(logging.CRITICAL)  # thousands of runs fail on purpose
    for seed in range(first, first + count):
        try:
            (play_administrator if administrator else schedule_of)(seed)
        except Exception as error:
            failures.append(f"seed {seed}: {error!r} — {reproduce(seed)}{' --administrator' * administrator}")
    return count, failures


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, default=2000, help="how many schedules")
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    parser.add_argument("--seed", type=int, help="one schedule, with every step shown")
    parser.add_argument("--administrator", action="store_true", help="an administrator at work instead of faults")
    arguments = parser.parse_args()
    if arguments.seed is not None:
        try:
            (play_administrator if arguments.administrator else schedule_of)(arguments.seed, print)
        except Exception:
            traceback.print_exc()
            return 1
        return 0
    began = time.monotonic()
    played, failures = play(arguments.first, arguments.seeds, arguments.administrator)
    for reason, count in Counter(failure.partition(": ")[2][:70] for failure in failures).most_common(20):
        print(f"{count} × {reason}")
    print("\n".join(failures[:20]))
    print(f"{played} schedules in {time.monotonic() - began:.0f} s, {len(failures)} broken")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
