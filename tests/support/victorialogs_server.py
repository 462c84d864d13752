"""A standalone VictoriaLogs with the settings of the role `monitor`, and clients for it."""

import json
import re
import subprocess
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from itertools import islice
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import requests

from tests.support.balancer_lab import render, role_defaults
from tests.support.go_programs import fetch_pinned
from tests.support.ports import free_port
from tests.support.waiting import eventually
from thems_jobs.clients.proxmox.responses import Resources, VmRow
from thems_jobs.clients.ssh import Ssh
from thems_jobs.clock import SystemClock
from thems_jobs.core.binaries import VICTORIA_LOGS
from thems_jobs.core.facts import Node
from thems_jobs.core.logs import Line
from thems_jobs.core.schema.platform import Platform
from thems_jobs.ops.clients import Clients

BATCH = 20_000  # lines
# A fake ssh. PHP commands, which would query WooCommerce on a web server, return the file `answer`.
SSH = """\
#!/bin/sh
for command; do :; done
case "$*" in *" -O "*) exit 0;; esac
case "$command" in *php*) cat > /dev/null; exec cat {folder}/answer;; esac
exec sh -c "$(printf %s "$command" | sed 's/:9428/:{port}/; s#^sudo /usr/local/sbin#{folder}/bin#')"
"""


class LogStore:
    """The log server, with the query interface of `clients.victorialogs.Logs`."""

    def __init__(self, port: int, pid: int) -> None:
        self.url, self.pid = f"http://127.0.0.1:{port}", pid

    def find(self, query: str) -> list[Line]:
        answer = requests.post(f"{self.url}/select/logsql/query", {"query": query}, timeout=60)
        answer.raise_for_status()
        return [json.loads(line) for line in answer.text.splitlines()]

    def take(self, lines: Iterable[str], machine: str = "shop-balancer-1") -> None:
        """Ingest a VM's log entries, each a JSON document."""
        url, left = f"{self.url}/insert/jsonline?_stream_fields=machine,app&extra_fields=machine={machine}", iter(lines)
        while some := "\n".join(islice(left, BATCH)):
            headers = {"Content-Type": "application/stream+json"}
            requests.post(url, some.encode(), headers=headers, timeout=60).raise_for_status()
        requests.get(f"{self.url}/internal/force_flush", timeout=60).raise_for_status()  # make them searchable

    def await_on_disk(self, count: int) -> None:
        """Wait until `count` entries are in files. A snapshot of VictoriaLogs 1.52 omits those that it is flushing."""

        def count_on_disk() -> int:
            metrics = requests.get(f"{self.url}/metrics", timeout=60).text
            return sum(map(int, re.findall(r'vl_storage_rows\{type="storage/(?:small|big)"\} (\d+)', metrics)))

        eventually(lambda: count_on_disk() == count, "VictoriaLogs does not flush", 60)


@contextmanager
def log_store(folder: Path, **settings: Any) -> Iterator[LogStore]:
    """Run the server in a folder."""
    port, folder = free_port(), folder / "store"
    unit = render(
        "monitor", "victoria-logs.service.j2", {**role_defaults("monitor"), "monitor_free_mib": 1, **settings}
    )
    (command,) = re.findall(r"^ExecStart=(.*)", unit.replace("\\\n", " "), re.MULTILINE)
    words = command.replace("/var/lib/victoria-logs", str(folder)).replace(":9428", f":{port}").split()[1:]
    with subprocess.Popen([fetch_pinned(VICTORIA_LOGS), *words]) as process:
        store = LogStore(port, process.pid)
        eventually(lambda: store.find("* | limit 1") == [], "VictoriaLogs does not start", 30)
        try:
            yield store
        finally:
            process.kill()


def clients_of(store: LogStore, platform: Platform, folder: Path, monkeypatch: pytest.MonkeyPatch) -> Clients:
    """Return the jobs' clients for a platform with one log server and one web server."""
    (folder / "bin").mkdir(exist_ok=True)
    (folder / "bin" / "ssh").write_text(SSH.format(folder=folder, port=store.url.rpartition(":")[2]))
    (folder / "bin" / "ssh").chmod(0o755)
    (folder / "key").touch()
    monkeypatch.setenv("PATH", str(folder / "bin"), prepend=":")
    rows = [
        VmRow(number, name, "pve1", platform.proxmox.pool, (), False, "running", "", 1, 1, "qemu")
        for number, name in enumerate(("shop-monitor-1", "shop-web-1"))
    ]
    proxmox: Any = SimpleNamespace(
        fetch_resources=lambda: Resources(tuple(rows), {"pve1": Node("pve1", online=True)}, ()),
        read_guest_file=lambda _node, _vmid, _path: "ssh-ed25519 AAAA",
    )
    unused: Any = None
    return Clients(proxmox, Ssh("thems", folder / "key", folder), unused, unused, unused, unused, SystemClock(), {})
