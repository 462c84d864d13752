"""A run that is killed at any step and repeated converges, leaves nothing behind and changes no unmanaged VM.

One test kills after every kind of step; another uses a separate run for every single step.
In `make test`, test_scale_under_load.py kills one run at a moment derived from the seed.
"""

import signal

import pytest

from tests.lab.shop import Shop, kill_in_turn, kill_when, later

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(600), pytest.mark.usefixtures("strangers")]

UNTIL = later(4)
UP = ("scale", "--tier", "web=3", "--event", "test", "--until", UNTIL, "--yes")
DOWN = ("scale", "--end", "test", "--yes")
WAYS = {"up": (UP, 3), "down": (DOWN, 2)}
MOST_STEPS = 16  # per run; a run that is to be killed later than this must finish first


def test_runs_killed_after_every_kind_of_step_in_turn_still_end(shop: Shop) -> None:
    for way, (command, web) in WAYS.items():
        steps = kill_in_turn(lambda kill, command=command: shop.start(*command, on_step=kill))
        assert len({action for action, _ in steps}) >= 6, f"{way}: killed only after {steps}"
        shop.expect_settled(web)


@pytest.mark.parametrize("index", range(1, MOST_STEPS + 1))
def test_a_run_killed_after_its_nth_step_is_finished_by_the_next(shop: Shop, index: int) -> None:
    for command, web in WAYS.values():  # each way starts where the other ends
        run = shop.start(*command, on_step=kill_when(lambda run: len(run.steps) == index)).wait()
        assert run.code in (0, -signal.SIGKILL), str(run)
        assert index < MOST_STEPS or run.code == 0, f"it has more steps than are tested: {run}"
        shop.run(*command)
        shop.expect_settled(web)
