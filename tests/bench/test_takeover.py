"""`status` and a scale-out against c752bf22. Each version has its own platform from `init`, and they take turns."""

import time
from collections.abc import Iterator
from contextlib import ExitStack
from statistics import median

import pytest

from tests.bench.bench_lab import NOISE, Tell
from tests.lab.terminal import Terminal, empty_cluster
from tests.lab.test_takeover import EARLIER, drop_later_options
from tests.support.earlier_commits import install

pytestmark = [pytest.mark.lab, pytest.mark.timeout(3600)]

TARGET = 1.05


@pytest.fixture(scope="module")
def platforms(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Terminal]]:
    """Two open shops, by the command of the version that built them; this version first."""
    with ExitStack() as labs:
        terminals = dict[str, Terminal]()
        for program in ("thems-jobs", str(install(EARLIER, tmp_path_factory.mktemp("earlier")))):
            terminals[program] = terminal = labs.enter_context(empty_cluster(tmp_path_factory.mktemp("lab"), "shared"))
            if program != "thems-jobs":
                drop_later_options(terminal)
            terminal.init(program)
            terminal.run(f"{program} up --yes")
        yield terminals


@pytest.mark.parametrize(
    ("command", "undo", "turns"),
    [("status", "", 10), ("scale --tier web=3 --event a --until '1 hour' --yes", "scale --end a --yes", 6)],
    ids=["status", "scale-out"],
)
def test_it_is_as_fast_as_before(
    platforms: dict[str, Terminal], tell: Tell, command: str, undo: str, turns: int
) -> None:
    seconds = {program: list[float]() for program in platforms}
    for turn in range(turns):
        for program in reversed(platforms) if turn % 2 else platforms:
            began = time.monotonic()
            print(platforms[program].run(f"{program} {command}"))
            seconds[program].append(time.monotonic() - began)
            if undo:
                platforms[program].run(f"{program} {undo}")
    now, before = seconds.values()
    ratio, listed = median(now) / median(before), [" ".join(f"{s:.1f}" for s in sorted(side)) for side in (now, before)]
    tell(f"{command.split()[0]}: {ratio:.2f} × (median), target ≤ {TARGET}. Now {listed[0]} s; before {listed[1]} s")
    assert ratio <= TARGET * NOISE
