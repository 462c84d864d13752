"""A runner for the commands that `thems-jobs lab` suggests, as a user would paste them."""

import subprocess
from collections.abc import Sequence

INTERRUPT = ("timeout", "--signal=INT", "--kill-after=300", "30")
INTERRUPTED = 124  # the exit code of timeout(1) if the command was still running


def copy_all(told: str, within: Sequence[str] = ()) -> None:
    """Run each line in its own shell, after the settings on the first line. Skip the last one, `lab down`."""
    settings, *lines = told.splitlines()
    assert lines.pop().startswith("thems-jobs lab down")
    assert len(lines) >= 4
    for line in lines:
        endless = line.endswith("until Ctrl-C")
        command = [*within, *(INTERRUPT if endless else ()), "bash", "-c", f"{settings}\n{line}"]
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=900)
        fine = (0, 4) if " node-check " in line else (0,)  # 4: the node is not ready for a reboot, and it says why
        assert done.returncode in ((INTERRUPTED,) if endless else fine), f"{line}\n{done.stdout}{done.stderr}"
