"""The synthetic check of the shop, run on the control node: the same program that the log server runs."""

import json
import subprocess
from collections.abc import Mapping
from typing import Any

from thems_jobs.errors import StepFailed
from thems_jobs.programs import build_command

PROGRAM = "thems-shop-check"
TIMEOUT_S = 120.0  # the program's own timeouts are shorter


def check_shop(settings: Mapping[str, Any]) -> str:
    """Return "cannot browse: REASON", "cannot buy: REASON", "maintenance since UNIX_TIME", or "".

    Raise StepFailed if the check itself fails.
    """
    command = [*build_command(PROGRAM), "once", "/dev/stdin"]
    try:
        done = subprocess.run(
            command, input=json.dumps(settings), capture_output=True, text=True, timeout=TIMEOUT_S, check=False
        )
    except subprocess.TimeoutExpired:
        raise StepFailed(PROGRAM, f"it did not end within {TIMEOUT_S:.0f} s.") from None
    if done.returncode:
        raise StepFailed(PROGRAM, f"it failed: {done.stderr.strip()[-200:]}")
    return done.stdout.strip()
