"""Early warnings: disks that will be full within two weeks, clock skew, and the end of security support."""

import subprocess
import time
from datetime import UTC, datetime

import pytest

from thems_jobs import resources
from thems_jobs.core.machines.disk_usage import (
    DiskSample,
    describe_clock_skew,
    describe_filling_disks,
    find_early_warnings,
    parse_disk_samples,
)

DAY = 86400.0
NOW = 100 * DAY
GIB = 1024


@pytest.mark.parametrize(
    ("usage", "message"),
    [
        ([(0, 10, 22)], ""),
        ([(13, 9, 23), (0, 10, 22)], ""),
        ([(13, 10, 22), (0, 23, 9)], "/ has 9.0 GiB left, and 1.0 GiB are added every day: it will be full in 9 days"),
        ([(40, 1, 31), (3, 23, 9), (0, 23, 9)], ""),  # it has stopped growing
        ([(2, 23, 9), (0, 20, 12)], ""),
        ([(0.1, 10, 22), (0, 20, 12)], ""),  # a single import is not a trend
        ([(0, 31, 1)], "/ has 1.0 GiB left: it is nearly full"),
    ],
)
def test_a_filling_disk_is_reported_with_the_reason(usage: list[tuple[float, int, int]], message: str) -> None:
    seen = [DiskSample(NOW - days * DAY, "/", used * GIB, free * GIB) for days, used, free in usage]
    assert describe_filling_disks(seen) == ({"/": message} if message else {})


def test_the_output_of_the_script_on_the_vms_is_parsed() -> None:
    program = resources.find_resource("ansible", "roles/base/files/room.sh")
    reported = subprocess.run(["sh", program], capture_output=True, text=True, check=True).stdout
    seen = parse_disk_samples(f"nonsense\n{reported}")
    assert seen, reported
    assert all(abs(sample.at - time.time()) < 60 and sample.disk.startswith("/") for sample in seen)


def test_clock_skew_is_detected_and_samples_from_the_future_are_ignored() -> None:
    """This can follow a node reboot. S3 rejects requests from a clock that is 15 minutes off."""
    hour = 3600
    text = f"{int(NOW) + 9 * hour} / 90 10\n{int(NOW) - 9 * hour} / 10 90\n{int(NOW)} / 10 90\n"
    seen = parse_disk_samples(text)
    assert [sample.at for sample in seen] == [NOW - 9 * hour, NOW]
    assert describe_clock_skew(seen, NOW + 10) == describe_clock_skew([], NOW) == ""
    assert describe_clock_skew(seen, NOW + hour).startswith("its clock is 1 h slow")
    assert describe_clock_skew(seen, NOW - 2 * hour).startswith("its clock is 2 h fast")


def test_the_end_of_security_support_is_reported_half_a_year_ahead() -> None:
    end = datetime(2028, 6, 30, tzinfo=UTC).timestamp()
    for days, reported in ((200, False), (170, True), (-10, True)):
        now = end - days * DAY
        message = [*find_early_warnings(f"{int(now)} / 10 90\nrelease bookworm\n", now).values()]
        assert [sentence for sentence in message if "end on 2028-06-30" in sentence] == message
        assert bool(message) is reported, days
