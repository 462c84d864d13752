"""A runner for tutorials: all their commands, in order, in one shell."""

import os
import re
import subprocess
import sys
from pathlib import Path

from thems_jobs.lab.layout import LabLayout

TUTORIALS = Path(__file__).parents[2] / "docs" / "tutorials"
FENCE = re.compile(r"^```(sh|text)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
MARK = "@@ commands"


def follow(name: str, layout: LabLayout, within_s: float) -> str:
    """Run a tutorial on a lab and return its output, which must contain the output that the page shows."""
    blocks = FENCE.findall((TUTORIALS / name).read_text())
    commands = [text for kind, text in blocks if kind == "sh"]
    script = "".join(f"echo '{MARK}'\n{text}" for text in commands)
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    done = subprocess.run(
        ["bash", "-e", "-c", script], capture_output=True, text=True, check=False, timeout=within_s,
        env={**os.environ, "PATH": path, "THEMS_LAB_DIR": str(layout.directory), "COLUMNS": "160"},
    )  # fmt: skip
    outputs = done.stdout.split(f"{MARK}\n")[1:]
    assert done.returncode == 0, f"exit {done.returncode} after: {commands[len(outputs) - 1]}\n{done.stderr[-3000:]}"
    number = -1
    for kind, text in blocks:
        number += kind == "sh"
        if kind == "text":
            missing = [line for line in text.splitlines() if line not in outputs[number]]
            assert not missing, f"{commands[number]} does not say {missing}, but:\n{outputs[number]}"
    return done.stdout


def read_commands(page: str, heading: str) -> list[str]:
    """Return the blocks of shell commands in a section of the documentation."""
    section = (TUTORIALS.parent / page).read_text().split(f"# {heading}\n")[1].split("\n## ")[0]
    return [text for kind, text in FENCE.findall(section) if kind == "sh"]
