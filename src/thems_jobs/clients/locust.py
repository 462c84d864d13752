"""Locust, the load generator. It runs in a process of its own, resources/load-test/driver.py, because of gevent."""

import ast
import json
import os
import select
import subprocess
import sys
import tempfile
from collections.abc import Collection
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from thems_jobs.core.load_test import Stage
from thems_jobs.errors import StepFailed
from thems_jobs.resources import find_resource

TIMEOUT_S = 120.0  # for one command; a scenario may read the catalog first
PASSED_ON = ("HOME", "LANG", "LC_ALL", "PATH", "PYTHONPATH", "TZ")  # the other variables may name secrets


@dataclass(frozen=True)
class Target:
    """Requests for the shop's `url` go to `address` and `port`, as plain HTTP. The scenario reaches nothing else.

    With `cache_ttl_s`, cacheable pages are kept that long, unless the client has a cookie that matches `bypass`.
    """

    url: str
    address: str
    port: int
    cache_ttl_s: int = 0
    bypass: str = ""


@dataclass(frozen=True)
class Scenario:
    """A locustfile, and all `files` that it may read, itself included. The paths are absolute."""

    path: Path
    files: tuple[Path, ...]


def find_scenario(path: Path, tracked: Collection[Path]) -> Scenario | str:
    """Return the locustfile at `path`, with the `tracked` files in and below its directory. Nothing is executed.

    Return what is expected instead if it is none. That text tells nothing of a file's content, and of an untracked
    file not even whether it exists.
    """
    real = Path(os.path.realpath(path)) if str(path).isprintable() else path
    if real.suffix != ".py" or real not in tracked:
        return "a .py file that git tracks in the platform's repository"
    try:
        nodes = list(ast.walk(ast.parse(real.read_bytes())))
    except (SyntaxError, ValueError, OSError) as error:
        line = getattr(error, "lineno", None)
        return f"valid Python; line {line} is not" if line else "a readable Python file"
    modules = [node.module or "" for node in nodes if isinstance(node, ast.ImportFrom)]
    modules += [alias.name for node in nodes if isinstance(node, ast.Import) for alias in node.names]
    if not any(module.partition(".")[0] == "locust" for module in modules):
        return "a locustfile; this file does not import locust"
    return Scenario(real, tuple(sorted(file for file in tracked if file.is_relative_to(real.parent))))


class LoadGenerator:
    """A running Locust. Every method raises StepFailed if it or the scenario fails."""

    def __init__(self, scenario: Scenario | None, target: Target) -> None:
        """Load a locustfile, or the default one. No shopper starts yet. A locustfile can read no secret."""
        self._name = scenario.path.name if scenario else "the default scenario"
        file = scenario.path if scenario else find_resource("load-test", "locustfile.py").resolve()
        self._log = tempfile.TemporaryFile()  # noqa: SIM115 - see close
        command = [sys.executable, "-P", "-B", str(find_resource("load-test", "driver.py"))]
        self._process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self._log, start_new_session=True,
            cwd=file.parent, env={name: os.environ[name] for name in PASSED_ON if name in os.environ},
        )  # fmt: skip
        self._ask({"scenario": str(file), "files": scenario and [*map(str, scenario.files)], **asdict(target)})

    def set_shoppers(self, count: int) -> None:
        """Start or stop shoppers until there are `count`."""
        self._ask({"shoppers": count})

    def fetch_stage(self) -> Stage:
        """Return what the shoppers have experienced since the previous call."""
        found = self._ask({})
        return Stage(**found | {"errors": tuple(found["errors"])})

    def close(self) -> None:
        """Stop all shoppers."""
        self._process.kill()
        with suppress(BrokenPipeError), self._log, self._process:
            pass

    def _ask(self, command: dict[str, Any]) -> dict[str, Any]:
        assert self._process.stdin and self._process.stdout  # noqa: S101, PT018 - they are pipes
        with suppress(BrokenPipeError):
            self._process.stdin.write(json.dumps(command).encode() + b"\n")
            self._process.stdin.flush()
        is_ready = select.select([self._process.stdout], [], [], TIMEOUT_S)[0]
        reply: dict[str, Any] = json.loads(self._process.stdout.readline() or "null") if is_ready else None  # type: ignore[assignment]
        if reply is not None and "error" not in reply:
            return reply
        self._log.seek(0)
        said = self._log.read()[-2000:].decode(errors="replace").strip().rpartition("\n")[2]
        self.close()
        reason = reply["error"] if reply else f"Locust has stopped responding: {said or 'no message'}"
        raise StepFailed(
            self._name, f"{reason.rstrip('.')}.", "See: thems-jobs explain load-test-failed", "load-test-failed"
        )
