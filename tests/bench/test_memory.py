"""Peak memory of thems-jobs when it adds 50 simulated VMs (see tests/support/fake_world.py)."""

import json
import os
import re
from pathlib import Path
from typing import Any

import pytest

from tests.bench.bench_lab import Tell
from tests.support.simulated_platforms import World, running

AIM_MIB, NEW = 150.0, 50


class Measured(World):
    """A simulated platform on which thems-jobs prints its memory use at exit."""

    # VmHWM and not ru_maxrss, which a process inherits from the one that started it.
    command = (
        "import atexit, sys; from pathlib import Path\n"
        "atexit.register(lambda: sys.stderr.write(Path('/proc/self/status').read_text()))\n" + World.command
    )

    def run(self, *arguments: str) -> tuple[dict[str, Any], float]:
        """Run thems-jobs successfully. Return its report and its peak memory in MiB, excluding children."""
        process = self.start(*arguments, "--json", "--yes")
        output, error = process.communicate()
        assert process.returncode == 0, output[-3000:] + error[-3000:]
        peak_kib = re.search(r"VmHWM:\s+(\d+) kB", error)
        assert peak_kib is not None
        return json.loads(output), int(peak_kib[1]) / 1024


@pytest.mark.timeout(900)
def test_peak_memory_of_scaling_by_50(tmp_path: Path, tell: Tell) -> None:
    if os.geteuid() != 0:
        pytest.skip("needs root for a network namespace")
    with running(Measured, Path(__file__).parents[1] / "support" / "fake_world.py", tmp_path) as world:
        _, small_mib = world.run("provision")
        report, peak_mib = world.run(
            "scale", "--tier", f"web={2 + NEW}", "--event", "bench", "--until", "2040-01-01T00:00Z"
        )
    assert sum(step["action"] == "serve" and step["outcome"] == "ok" for step in report["steps"]) == NEW
    tell(
        f"memory: {peak_mib:.0f} MiB at most for {NEW} new VMs = {peak_mib / small_mib:.2f} × what 4 VMs "
        f"need ({small_mib:.0f} MiB); aim < {AIM_MIB:g} MB"
    )
    assert peak_mib * 1.048576 < AIM_MIB
