"""`thems-store admit` and `forget` against real etcd members on loopback addresses. `weed` does nothing."""

import json
import random
import shutil
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from tests.support.vm_programs import install_program
from tests.support.waiting import eventually

pytestmark = pytest.mark.skipif(not shutil.which("etcd"), reason="NOT RUN: needs etcd; run make packages-dev")


class Cluster:
    """Two etcd members, as after the removal of a dead third. `thems-store` runs on the first."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.folder, self.stack = folder, stack
        network = "127.{}.{}".format(*random.SystemRandom().sample(range(1, 255), 2))
        self.addresses = {name: f"{network}.{number}" for number, name in enumerate("abcd", 1)}
        self.members = {name: self.start(name, self.select("ab"), "new") for name in "ab"}
        (folder / "settings.json").write_text(json.dumps({"address": self.addresses["a"], "version": ""}))
        (folder / "weed").symlink_to("/bin/true")
        self.await_members("ab")

    def select(self, names: str) -> dict[str, str]:
        return {name: self.addresses[name] for name in names}

    def start(self, name: str, machines: dict[str, str], state: str = "existing") -> subprocess.Popen[bytes]:
        client, peer = (f"http://{self.addresses[name]}:{port}" for port in (2379, 2380))
        command = [
            "etcd", "--name", name, "--initial-cluster-state", state,
            "--initial-cluster", ",".join(f"{key}=http://{at}:2380" for key, at in machines.items()),
            "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
            "--listen-client-urls", client, "--advertise-client-urls", client,
        ]  # fmt: skip
        process = self.stack.enter_context(subprocess.Popen(command, cwd=self.folder))
        self.stack.callback(process.kill)
        return process

    def await_members(self, names: str) -> None:
        def list_names() -> list[str]:
            with urllib.request.urlopen(f"http://{self.addresses['a']}:2379/v3/cluster/member/list", b"{}", 5) as body:
                return sorted(member.get("name", "") for member in json.load(body)["members"])

        eventually(lambda: list_names() == [*names], f"the members are not {names}", 30)

    def run(self, *arguments: str, edit: tuple[str, str] = ("", "")) -> Any:
        """Run `thems-store` without TLS and return its output. `edit` is (old, new) in its source."""
        edits = {
            f'"{path}': f'"{self.folder}' for path in ("/etc/thems-store", "/var/lib/thems-store", "/usr/local/bin")
        }
        edits |= {"127.0.0.1": self.addresses["a"], "https:": "http:", edit[0]: edit[1]}
        command = [sys.executable, install_program("thems-store", self.folder, edits), *arguments]
        return json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=False).stdout)

    def admit(self, name: str, edit: tuple[str, str] = ("", "")) -> Any:
        return self.run("admit", "--name", name, "--address", self.addresses[name], edit=edit)

    def forget(self, name: str, edit: tuple[str, str] = ("", "")) -> Any:
        return self.run("forget", "--address", self.addresses[name], edit=edit)


# etcd applies each change, but its response arrives too late.
LATE = (
    "        return bytes(response.read())",
    "        if url.endswith(('/add', '/remove')): raise TimeoutError('timed out')\n        return response.read()",
)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with ExitStack() as stack:
        yield Cluster(tmp_path, stack)


def test_changes_that_timed_out_or_were_interrupted_are_finished(cluster: Cluster) -> None:
    assert cluster.admit("c", LATE) == {"machines": cluster.select("abc")}
    assert cluster.admit("c") == {"machines": cluster.select("abc")}
    assert "error" not in cluster.forget("c", LATE)
    cluster.await_members("ab")
    cluster.admit("c")  # it never starts
    assert cluster.admit("d") == {"machines": cluster.select("abd")}
    lost = cluster.start("d", cluster.select("abd"))
    cluster.await_members("abd")
    lost.kill()
    lost.wait()
    shutil.rmtree(cluster.folder / "d.etcd")
    cluster.start("d", cluster.admit("d", LATE)["machines"])
    cluster.await_members("abd")


def test_forget_fails_if_the_members_cannot_be_listed(cluster: Cluster) -> None:
    cluster.members["a"].kill()
    impatient = ("\nMEMBERSHIP_TIMEOUT_S = ", "\nMEMBERSHIP_TIMEOUT_S = 0 * ")
    assert "etcd does not respond" in cluster.forget("b", impatient)["error"]
