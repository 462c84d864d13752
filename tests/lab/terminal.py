"""An empty lab, and the commands that turn it into the platform of `init`."""

import json
import os
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from tests.lab.real_lab import CACHE, COMMAND_S, start_lab
from thems_jobs.lab.first_day import ANSWERS
from thems_jobs.lab.layout import LabLayout


@dataclass
class Terminal:
    """A shell in the lab's directory. `typed` has the commands that a user of a real cluster types too."""

    layout: LabLayout
    typed: list[str] = field(default_factory=list)

    def run(self, line: str, exit_code: int | None = 0) -> str:
        """Run a command and return its output. With `exit_code` None, any is accepted."""
        environment = {**os.environ, "THEMS_LAB_DIR": str(self.layout.directory), "COLUMNS": "200"}
        environment["THEMS_LAB_CACHE"] = str(CACHE)
        environment["PATH"] = f"{Path(sys.executable).parent}:{environment['PATH']}"
        cwd = self.layout.directory if self.layout.directory.exists() else None  # `lab down` removes it
        done = subprocess.run(
            shlex.split(line), cwd=cwd, env=environment, stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False, timeout=COMMAND_S,
        )  # fmt: skip
        assert exit_code in (done.returncode, None), done.stdout
        if not (own := line.removeprefix("thems-jobs lab enter ")).startswith("thems-jobs lab "):
            self.typed.append(own.split()[1])
        return done.stdout

    def run_script(self, script: str) -> str:
        return self.run(f"bash -ec {shlex.quote(script)}")

    def init(self, program: str = "thems-jobs") -> str:
        return self.run(f"thems-jobs lab enter {program} init --parameters init.json {ANSWERS} --yes")

    def list_nodes(self, tier: str) -> list[str]:
        rows = json.loads(self.run("thems-jobs lab status --json"))["machines"]
        return sorted(row["node"] for row in rows if re.fullmatch(rf"shop-{tier}-\d+", row["name"]))


@contextmanager
def empty_cluster(folder: Path, storage: str) -> Iterator[Terminal]:
    with start_lab(folder / "lab", "--empty", "--nodes", "3", "--storage", storage) as layout:
        (terminal := Terminal(layout)).run("thems-jobs lab site")
        yield terminal
    assert not [*layout.directory.glob("*")], "`lab down` left some of what `init` wrote"


def open_with_all_parts(terminal: Terminal, program: str = "thems-jobs") -> None:
    """Run `init` and `up` with object storage, monitoring and HTTPS."""
    options = json.loads(terminal.layout.init_options.read_text())
    terminal.layout.init_options.write_text(json.dumps({**options, "without": []}))
    terminal.init(program)
    for part in ("https", "zabbix"):
        terminal.run(f"thems-jobs lab {part}")
    terminal.run("thems-jobs fetch-binaries")  # an earlier version cannot do that from inside the lab's network
    assert "The shop is open: https://" in terminal.run(f"{program} up --yes")
