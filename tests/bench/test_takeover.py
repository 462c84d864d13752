"""`status` and a scale-out, before and after this version takes over a platform that c752bf22 built."""

import time
from statistics import median

import pytest

from tests.bench.bench_lab import Tell
from tests.lab.test_first_day import Terminal
from tests.lab.test_takeover import EarlierPlatform, earlier, take_over

__all__ = ["earlier"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(3600)]

TARGET = 1.05


def time_s(terminal: Terminal, line: str) -> float:
    began = time.monotonic()
    terminal.run(line)
    return time.monotonic() - began


def measure(terminal: Terminal, program: str) -> dict[str, list[float]]:
    """Return the seconds of nine `status` and three scale-outs."""
    seconds: dict[str, list[float]] = {"status": [], "scale-out": []}
    for _ in range(3):
        seconds["status"] += [time_s(terminal, f"{program} status") for _ in range(3)]
        seconds["scale-out"].append(time_s(terminal, f"{program} scale --tier web=3 --event a --until '1 hour' --yes"))
        terminal.run(f"{program} scale --end a --yes")
    return seconds


def test_status_and_a_scale_out_are_as_fast_as_before(earlier: EarlierPlatform, tell: Tell) -> None:
    before = measure(earlier.terminal, earlier.program)
    take_over(earlier.terminal, earlier.shop)
    after = measure(earlier.terminal, "thems-jobs")
    ratios = {name: median(after[name]) / median(before[name]) for name in before}
    for name, ratio in ratios.items():
        now, then = (" ".join(f"{one:.1f}" for one in sorted(side[name])) for side in (after, before))
        tell(f"{name}: {ratio:.2f} × (median), target ≤ {TARGET}. Now {now} s; before {then} s")
    assert max(ratios.values()) <= TARGET
