"""`status` and a scale-out, against c752bf22 on a platform that it built."""

import time
from pathlib import Path
from statistics import median

import pytest

from tests.bench.bench_lab import Tell
from tests.lab.test_first_day import Terminal
from tests.lab.test_takeover import EarlierPlatform, earlier, take_over

__all__ = ["earlier"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(3600)]

TARGET, NOISE = 1.05, 1.05
PROGRAMS, KEPT = "/usr/local/sbin", "/usr/local/earlier"


def time_s(terminal: Terminal, line: str) -> float:
    began = time.monotonic()
    terminal.run(line)
    return time.monotonic() - began


def time_scale_outs(terminal: Terminal, program: str) -> list[float]:
    seconds = list[float]()
    for _ in range(4):
        seconds.append(time_s(terminal, f"{program} scale --tier web=3 --event a --until '1 hour' --yes"))
        terminal.run(f"{program} scale --end a --yes")
    return seconds


def keep_programs(earlier: EarlierPlatform, checkout: Path) -> None:
    """Make the earlier client call copies of its own VM programs, which the takeover does not replace."""
    for vm in earlier.shop.vms():
        if vm.status == "running":
            earlier.shop.ssh(vm, f"sudo cp -a {PROGRAMS} {KEPT}")
    for file in checkout.glob("src/**/*.py"):
        file.write_text(file.read_text().replace(f"{PROGRAMS}/thems-", f"{KEPT}/thems-"))


def test_status_and_a_scale_out_are_as_fast_as_before(earlier: EarlierPlatform, tell: Tell, tmp_path: Path) -> None:
    """The two `status` take turns. The scale-outs cannot, so the fastest counts: other load only adds time."""
    terminal, programs = earlier.terminal, ("thems-jobs", earlier.program)
    before = time_scale_outs(terminal, earlier.program)
    keep_programs(earlier, tmp_path / "earlier")
    take_over(terminal, earlier.shop)
    after = time_scale_outs(terminal, "thems-jobs")
    for program in programs:  # compiles its modules
        print(terminal.run(f"{program} status"))
    status = {program: list[float]() for program in programs}
    for turn in range(10):
        for program in reversed(programs) if turn % 2 else programs:
            status[program].append(time_s(terminal, f"{program} status"))

    ratios = list[float]()
    for name, pick, sides in (("status", median, [*status.values()]), ("scale-out", min, [after, before])):
        ratios.append(pick(sides[0]) / pick(sides[1]))
        now, then = (" ".join(f"{one:.1f}" for one in sorted(side)) for side in sides)
        tell(f"{name}: {ratios[-1]:.2f} × ({pick.__name__}), target ≤ {TARGET}. Now {now} s; before {then} s")
    assert max(ratios) <= TARGET * NOISE
