"""Runs what `thems-jobs lab` says to try, as somebody who copies it."""

import subprocess
from collections.abc import Sequence


def copy_all(told: str, within: Sequence[str] = ()) -> None:
    """Run all lines but the last, which takes the lab down, each in its own shell, with the settings on the first."""
    settings, *lines = told.splitlines()
    assert lines.pop().startswith("thems-jobs lab down")
    assert len(lines) >= 4
    for line in lines:
        command = [*within, "bash", "-c", f"{settings}\n{line}"]
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=900)
        fine = (0, 4) if " node " in line else (0,)  # 4: the node is not ready for a reboot, and it says why
        assert done.returncode in fine, f"{line}\n{done.stdout}{done.stderr}"
