"""Template builds on lab VMs: with killed runs, without a mirror, and with a mirror that is behind."""

import json
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.lab.real_lab import BASE_VMID, Lab, Machine
from tests.lab.shop import Shop, Vm
from tests.support.waiting import eventually
from thems_jobs.lab.apt_repository import UPDATE_PACKAGE, AptRepository, Package, publish_update

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(900)]


TIERS = {"balancer": (9010, 1019), "proxy": (9013, 1319)}  # with the ids of each template and its copy


def build(lab: Lab, log: Path, job: tuple[str, ...] = ("template", "build", *TIERS)) -> subprocess.Popen[bytes]:
    command = [sys.executable, "-c", "from thems_jobs.cli import main; main()", *job, "--yes"]
    with log.open("wb") as out:
        return subprocess.Popen(
            [*command, "--platform", str(lab.layout.directory / "platform.yaml")], stdout=out, stderr=out
        )


def packages(machine: Machine, command: str) -> Any:
    """Return the JSON of a thems-packages command, run without root."""
    return json.loads(machine.says(f"/usr/local/sbin/thems-packages {command}"))


def test_a_build_that_is_killed_again_and_again_ends_with_both_templates_on_two_nodes(
    fresh_lab: Lab, tmp_path: Path
) -> None:
    lab = fresh_lab  # the templates must not exist yet
    for number, (line, how) in enumerate([("create ok", signal.SIGKILL), ("await-boot ok", signal.SIGTERM)]):
        log = tmp_path / f"{number}.log"
        run = build(lab, log)
        eventually(lambda log=log, line=line: line in log.read_text(), f"a run comes to {line}", 60)
        run.send_signal(how)
        assert run.wait(20) == (-9 if how is signal.SIGKILL else 143), log.read_text()
    last = tmp_path / "last.log"
    assert build(lab, last).wait(280) == 0, last.read_text()
    nodes = {vm["vmid"]: vm["node"] for vm in lab.client.call("GET", "/cluster/resources", type="vm")}
    assert set(nodes) - {9000, BASE_VMID} == {vmid for pair in TIERS.values() for vmid in pair}
    for tier, copies in TIERS.items():
        assert {nodes[vmid] for vmid in copies} == {"pve1", "pve2"}
        for vmid in copies:
            config = lab.client.call("GET", f"/nodes/{nodes[vmid]}/qemu/{vmid}/config")
            assert (config["name"], config["template"]) == (f"shop-{tier}", 1)
    again = tmp_path / "again.log"
    assert build(lab, again).wait(60) == 0
    assert "Nothing to do" in again.read_text()
    pair = [lab.clone(vmid, f"from-{vmid}", node=nodes[vmid]).boot() for vmid in TIERS["balancer"]]
    try:
        assert all(machine.says("cat /etc/thems-baked").startswith("balancer ") for machine in pair)
        lists, has = ([packages(machine, command) for machine in pair] for command in ("template", "show"))
        assert lists[0] == lists[1], "one template, one list of packages"
        assert {name: entry["version"] for name, entry in lists[0]["packages"].items()} == has[0]["installed"]
        assert [len(machine.says("cat .ssh/authorized_keys").splitlines()) for machine in pair] == [1, 1]
        for secret in ("/etc/machine-id", "/etc/ssh/ssh_host_ed25519_key.pub"):
            assert len({machine.read(secret) for machine in pair}) == 2
    finally:
        for machine in pair:
            lab.remove(machine)


def list_templates(lab: Lab, folder: Path) -> list[Vm]:
    return [vm for vm in Shop(lab.layout, lab.client, folder).vms() if vm.template and vm.name == "shop-balancer"]


def test_a_template_is_patched_or_not_built(fresh_lab: Lab, tmp_path: Path) -> None:
    """The second build also outlasts a lost SSH connection."""
    lab, log, job = fresh_lab, tmp_path / "log", ("template", "build", "balancer")
    publish_update(AptRepository(lab.layout.apt_repository))
    indexes = lab.layout.apt_repository / "dists"
    hidden = indexes.rename(indexes.with_name("hidden"))
    assert build(lab, log, job).wait(600) == 6, log.read_text()
    assert "404" in log.read_text()
    assert not list_templates(lab, tmp_path)

    run = build(lab, log, job)
    eventually(lambda: "still running" in log.read_text(), "the build does not retry", 120)
    (vm,) = [vm for vm in Shop(lab.layout, lab.client, tmp_path).vms() if vm.status == "running"]
    cut = "until pgrep -x apt-get; do sleep 0.05; done; pkill -KILL sshd-session"  # between tasks, Mitogen reconnects
    lab.client.run_in_guest(f"/nodes/{vm.node}/qemu/{vm.vmid}", ["sh", "-c", cut])
    eventually(lambda: "cannot be reached" in log.read_text(), "the build does not lose its connection", 60)
    hidden.rename(indexes)  # the mirror is back while the build retries
    assert run.wait(600) == 0, log.read_text()
    template = list_templates(lab, tmp_path)[0]
    clone = lab.clone(template.vmid, "patched", node=template.node).boot()
    shown = packages(clone, "show")
    assert (shown["installed"][UPDATE_PACKAGE], shown["pending"]) == ("2", {})


def test_an_os_upgrade_builds_no_template_that_would_lower_a_version(fresh_lab: Lab, tmp_path: Path) -> None:
    lab, log = fresh_lab, tmp_path / "log"
    mirror = AptRepository(lab.layout.apt_repository)
    mirror.publish(Package(UPDATE_PACKAGE, "3"))
    for job in (("template", "build", "balancer"), ("provision", "balancer")):
        assert build(lab, log, job).wait(600) == 0, log.read_text()
    templates = {vm.vmid for vm in list_templates(lab, tmp_path)}
    mirror.publish(Package(UPDATE_PACKAGE, "2"), Package("nano", "99"))  # behind on one package, ahead on another
    assert build(lab, log, ("os-upgrade", "balancer")).wait(600) == 6, log.read_text()
    assert f"{UPDATE_PACKAGE} 2 instead of 3" in " ".join(log.read_text().split())
    assert {vm.vmid for vm in list_templates(lab, tmp_path)} == templates
