"""A run that is killed, anywhere, and run again: the same end state, nothing left over, nothing foreign touched.

In the rehearsals after every kind of step in a row; in `make test-kill` a run of its own for every single step. In
`make test`, test_scale_under_load.py kills one at a moment that the commit draws.
"""

import signal

import pytest

from tests.lab.shop import Shop, kill_in_turn, kill_when, later

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600), pytest.mark.usefixtures("strangers")]

UNTIL = later(4)
UP = ("scale", "--tier", "web=3", "--event", "test", "--until", UNTIL, "--yes")
DOWN = ("scale", "--end", "test", "--yes")
WAYS = {"up": (UP, 3), "down": (DOWN, 2)}
MOST_STEPS = 16  # of one of these runs; it must end by itself when it is to be killed later than that


def to(shop: Shop, way: str) -> None:
    """Bring the platform to where this way begins."""
    if way == "down":
        shop.run(*UP)


@pytest.mark.nightly
def test_runs_killed_after_every_kind_of_step_in_turn_still_end(shop: Shop) -> None:
    for way, (command, web) in WAYS.items():
        steps = kill_in_turn(lambda kill, command=command: shop.start(*command, on_step=kill))
        assert len({action for action, _ in steps}) >= 6, f"{way}: killed only after {steps}"
        shop.expect_settled(web)


@pytest.mark.every_step
@pytest.mark.parametrize("index", range(1, MOST_STEPS + 1))
@pytest.mark.parametrize("way", WAYS)
def test_a_run_killed_after_its_nth_step_is_finished_by_the_next(shop: Shop, way: str, index: int) -> None:
    command, web = WAYS[way]
    to(shop, way)
    run = shop.start(*command, on_step=kill_when(lambda run: len(run.steps) == index)).wait()
    assert run.code in (0, -signal.SIGKILL), str(run)
    assert index < MOST_STEPS or run.code == 0, f"it has more steps than are tested: {run}"
    shop.run(*command)
    shop.expect_settled(web)
