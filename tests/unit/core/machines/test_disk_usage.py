"""Which disks will be full within two weeks, as people read it."""

import subprocess
import time
from datetime import UTC, datetime

import pytest

from thems_jobs import resources
from thems_jobs.core.machines.disk_usage import (
    DiskSample,
    describe_clock_skew,
    describe_filling_disks,
    list_early_warnings,
    parse_disk_samples,
)

DAY = 86400.0
NOW = 100 * DAY
GIB = 1024


@pytest.mark.parametrize(
    ("rooms", "said"),
    [
        ([(0, 10, 22)], ""),
        ([(13, 9, 23), (0, 10, 22)], ""),
        ([(13, 10, 22), (0, 23, 9)], "/ has 9.0 GiB left, and 1.0 GiB are added every day: it will be full in 9 days"),
        ([(40, 1, 31), (3, 23, 9), (0, 23, 9)], ""),  # it has stopped growing
        ([(2, 23, 9), (0, 20, 12)], ""),
        ([(0.1, 10, 22), (0, 20, 12)], ""),  # an import says nothing about weeks
        ([(0, 31, 1)], "/ has 1.0 GiB left: it is nearly full"),
    ],
)
def test_what_will_be_full_is_said_with_the_reason(rooms: list[tuple[float, int, int]], said: str) -> None:
    seen = [DiskSample(NOW - days * DAY, "/", used * GIB, free * GIB) for days, used, free in rooms]
    assert describe_filling_disks(seen) == [said][: bool(said)]


def test_the_program_on_the_machines_says_what_is_read_here() -> None:
    program = resources.find_resource("ansible", "roles/base/files/room.sh")
    told = subprocess.run(["sh", program], capture_output=True, text=True, check=True).stdout
    seen = parse_disk_samples(f"nonsense\n{told}")
    assert seen, told
    assert all(abs(room.at - time.time()) < 60 and room.disk.startswith("/") for room in seen)


def test_a_wrong_clock_is_noticed_and_what_it_wrote_down_does_not_count() -> None:
    """As after a node's reboot with an old clock: a store refuses whoever is a quarter of an hour off."""
    hour = 3600
    text = f"{int(NOW) + 9 * hour} / 90 10\n{int(NOW) - 9 * hour} / 10 90\n{int(NOW)} / 10 90\n"
    seen = parse_disk_samples(text)
    assert [room.at for room in seen] == [NOW - 9 * hour, NOW]
    assert describe_clock_skew(seen, NOW + 10) == describe_clock_skew([], NOW) == ""
    assert describe_clock_skew(seen, NOW + hour).startswith("its clock is 1 h slow")
    assert describe_clock_skew(seen, NOW - 2 * hour).startswith("its clock is 2 h fast")


def test_a_release_without_security_updates_is_told_half_a_year_before() -> None:
    end = datetime(2028, 6, 30, tzinfo=UTC).timestamp()
    for days, told in ((200, False), (170, True), (-10, True)):
        now = end - days * DAY
        said = list_early_warnings(f"{int(now)} / 10 90\nrelease bookworm\n", now)
        assert [sentence for sentence in said if "until 2028-06-30" in sentence] == said
        assert bool(said) is told, days
