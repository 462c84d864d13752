"""What the autoscaler concludes from four seconds of a web server's PHP workers."""

from dataclasses import replace

import pytest

from tests.support.sample_platforms import make_platform
from thems_jobs.core.demand import Workers, is_web_bound
from thems_vm.balancer.demand import summarize_workers

WEB = replace(make_platform().tiers["web"], cores=2, php_workers=16)
# Twenty polls of (busy, running), and whether more web servers would help.
CASES = {
    "all use the CPU": ([(16, 15)] * 20, True),
    "a wave of shoppers, then one slow request": ([(16, 15)] * 6 + [(1, 0)] * 14, True),
    "between two waves": ([(0, 0)] * 20, True),
    "all wait": ([(16, 0)] * 20, False),
    "all wait, and wake up together": ([(16, 0)] * 16 + [(16, 16)] * 4, False),
}


@pytest.mark.parametrize(("polls", "would_help"), CASES.values(), ids=CASES)
def test_more_servers_help_only_if_the_workers_mostly_need_the_cpu(
    polls: list[tuple[int, int]], would_help: bool
) -> None:
    assert is_web_bound(WEB, Workers(**summarize_workers(polls))) is would_help
