"""A year of events through the command line, with simulated VMs and each command's clock advanced.

The nightly run covers all months, other runs a sample. It does not need root.
"""

import json
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.lab.real_lab import connect, start_lab
from tests.support.sampling import sample
from thems_jobs.core.notes import LIMIT
from thems_jobs.lab.layout import LabLayout

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(3600)]
EVENTS, MONTH = 300, 30  # days
MOVED = "import time; now = time.time; time.time = lambda: now() + {}; from thems_jobs.cli import main; main()"
WITHOUT_TEMPLATE = (6, 7)  # months without a template build, so the next event finds an outdated template


@dataclass
class Year:
    """A platform on which commands run as on a future day."""

    layout: LabLayout

    def run(self, day: float, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run thems-jobs as on that day. Warnings are no failure."""
        command = [sys.executable, "-c", MOVED.format(day * 86400), *arguments, "--platform", self.layout.platform]
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=900)
        assert done.returncode in (0, 5), f"day {day}: {arguments} exited with {done.returncode}\n{done.stderr}"
        return done

    def status(self, day: float) -> dict[str, Any]:
        told: dict[str, Any] = json.loads(self.run(day, "status", "--json").stdout)
        return told

    def record(self) -> str:
        """Return the description of the record VM."""
        client = connect(self.layout)
        rows = client.call("GET", "/cluster/resources", type="vm")
        (row,) = [row for row in rows if row.get("name", "").endswith("-record")]
        return str(client.call("GET", f"/nodes/{row['node']}/qemu/{row['vmid']}/config")["description"])


@pytest.fixture
def year(tmp_path: Path) -> Iterator[Year]:
    with start_lab(tmp_path / "lab", "--simulated") as layout:
        yield Year(layout)


def write_calendar(path: Path) -> None:
    """Write a calendar with a year of mostly overlapping events."""
    now, events = datetime.now(UTC), []
    for number in range(EVENTS):
        start = now + timedelta(days=number * 365 / EVENTS)
        end = start + timedelta(hours=10 + number * 7 % 60)
        shown = [f"{at:%Y-%m-%dT%H:%MZ}" for at in (start, end)]
        events.append({"name": f"show-{number}", "start": shown[0], "end": shown[1], "tiers": {"web": 2 + number % 3}})
    path.write_text(yaml.safe_dump(events))


def test_a_year_of_events_leaves_nothing_behind(year: Year, tmp_path: Path) -> None:
    calendar = tmp_path / "events.yaml"
    write_calendar(calendar)
    year.run(0, "template", "build", "--yes")
    year.run(0, "provision", "--yes")
    for month in sample(range(1, 13), 2):
        day = float(month * MONTH)
        if month not in WITHOUT_TEMPLATE:
            year.run(day - 1, "template", "build", "--yes")
        said = year.run(day, "scale", "--calendar", str(calendar), "--yes").stderr
        told = year.status(day)
        assert told["tiers"]["web"]["serving"] == told["tiers"]["web"]["target"], said
        assert len(told["claims"]) <= 6, "events that are over are still claimed"
        assert len(year.record()) < LIMIT / 2
    year.run(400, "scale", "--calendar", str(calendar), "--yes")
    told = year.status(400)
    assert (told["tiers"]["web"]["serving"], told["claims"]) == (2, [])
