"""Locust, the load generator. It runs in a process of its own, resources/load-test/driver.py, because of gevent."""

import json
import select
import subprocess
import sys
import tempfile
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from thems_jobs.core.load_test import Stage
from thems_jobs.errors import StepFailed
from thems_jobs.resources import find_resource

TIMEOUT_S = 120.0  # for one command; a scenario may read the catalog first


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


def check_scenario(scenario: Path) -> str:
    """Return why Locust cannot run this file, or "" if it can. It is imported without network access."""
    if not scenario.is_file():
        return "there is no such file"
    try:
        LoadGenerator(scenario, Target("http://shop.invalid", "", 0)).close()
    except StepFailed as error:
        return error.detail.rstrip(".")
    return ""


class LoadGenerator:
    """A running Locust. Every method raises StepFailed if it or the scenario fails."""

    def __init__(self, scenario: Path | None, target: Target) -> None:
        """Load a locustfile, or the default one. No shopper starts yet."""
        self._name = str(scenario or "the default scenario")
        file = scenario or find_resource("load-test", "locustfile.py")
        self._log = tempfile.TemporaryFile()  # noqa: SIM115 - see close
        command = [sys.executable, "-P", "-B", str(find_resource("load-test", "driver.py"))]
        self._process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self._log, start_new_session=True
        )
        self._ask({"scenario": str(file.resolve()), **asdict(target)})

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
