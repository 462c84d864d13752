"""Template builds on the lab's API with the documented privileges. The guests are fake, so builds end at boot."""

import socket
import subprocess
import threading
import time
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from tests.integration.jobs.test_doctor import admin
from tests.support.lab_api import Lab, running_lab
from tests.support.ports import free_port
from tests.support.waiting import eventually
from thems_jobs import resources
from thems_jobs.clients import ssh
from thems_jobs.clients.ansible import Ansible
from thems_jobs.clients.haproxy import Balancers
from thems_jobs.clients.http_check import WebCheck
from thems_jobs.clients.packages import MachinePackages
from thems_jobs.clients.proxmox import Proxmox
from thems_jobs.clients.ssh import Ssh
from thems_jobs.clock import SystemClock
from thems_jobs.config import platform_file
from thems_jobs.core.facts import ImageStamp, TemplateStage
from thems_jobs.core.job import RefreshScope
from thems_jobs.core.machines.image import choose_build_address, write_image_stamp
from thems_jobs.core.outcome import ExitCode, Outcome
from thems_jobs.core.schema.platform import Platform
from thems_jobs.jobs import doctor, template_build
from thems_jobs.lab.api import Image
from thems_jobs.ops import guest_agent
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.inventory.templates import find_images, select_newest_templates
from thems_jobs.run import runner

BOOT_S = 1.0


@dataclass
class Yard:
    """A cluster prepared as documented, and the clients that build templates on it."""

    lab: Lab
    platform: Platform
    base: Path

    @property
    def proxmox(self) -> Proxmox:
        return Proxmox(self.platform.proxmox, self.platform.name, self.base, 5)

    @property
    def clients(self) -> Clients:
        clock, shell = SystemClock(), Ssh("thems", self.base / "ssh_key", self.base)
        roles = dict.fromkeys(self.platform.tiers, "roles")
        ansible = Ansible(shell, self.base, 5.0)
        return Clients(self.proxmox, shell, Balancers(shell), ansible, WebCheck(), MachinePackages(shell), clock, roles)

    def build(self, *tiers: str) -> Outcome:
        clients = self.clients
        job = template_build.job(self.platform, template_build.Parameters(tiers or ("web",)), clients)
        options = runner.Options("template build web", "a test", lambda *_: True, "token", lambda _: False)
        return runner.run(job, clients.clock, options, lambda *_: None)

    def first_step(self, wanted: template_build.Parameters) -> str:
        """Return what would be done first for a template."""
        facts = template_build.observe(wanted, self.platform, self.clients, None, RefreshScope())
        return template_build.plan(self.platform, wanted, facts).steps[0].action


@pytest.fixture
def yard(lab: Lab, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Yard:
    return prepared_yard(lab, tmp_path, monkeypatch)


def prepared_yard(lab: Lab, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Yard:
    monkeypatch.setattr(ssh, "PORT", free_port())  # this host may have an sshd of its own, on every address
    base = tmp_path / "yard"
    base.mkdir()
    (base / "platform.yaml").write_bytes(resources.find_resource("platforms", "lab.yaml").read_bytes())
    platform = platform_file.read_platform(base / "platform.yaml", {})
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(base / "ssh_key")], check=True)
    web = platform.tiers["web"]
    web = replace(web, network=replace(web.network, addresses="127.77.1.11-127.77.1.30"))
    proxmox = replace(
        platform.proxmox, endpoints=(f"https://127.0.0.1:{lab.port}",), token_id="doctor@pve!jobs",
        ca_file=lab.ca, record_vmid=8000,
    )  # fmt: skip
    timeouts = replace(platform.timeouts, boot_s=BOOT_S)
    platform = replace(platform, proxmox=proxmox, timeouts=timeouts, tiers={**platform.tiers, "web": web})
    admin(lab, platform, base)
    (base / "token").chmod(0o600)
    return Yard(lab, platform, base)


def found(yard: Yard, name: str = "shop-web") -> list[tuple[int, str, bool]]:
    """Return the VMID, node and template flag of every VM with this name."""
    vms = []
    for row in yard.lab.root.cluster.resources.get(type="vm"):
        config = yard.lab.root.nodes(row["node"]).qemu(row["vmid"]).config.get()
        if config["name"] == name:
            vms.append((row["vmid"], row["node"], bool(config.get("template"))))
    return vms


def old_template(yard: Yard, tier: str = "web", roles: str = "roles") -> None:
    """Create a template as the previous version did: on one node, without a copy."""
    vmid, name = yard.platform.tiers[tier].template.vmid, f"shop-{tier}"
    stamp = ImageStamp("shop", name, vmid, tier, TemplateStage.SEALED, roles, time.time())
    values = {
        "name": name, "pool": "shop", "memory": 16, "description": write_image_stamp(stamp),
        "tags": "thems-template", "ide2": "shared:cloudinit",
        "scsi0": "shared:0,import-from=local:import/debian.qcow2",
    }  # fmt: skip
    assert yard.lab.ended(yard.lab.root.nodes("pve1").qemu.post(vmid=vmid, **values)) == "OK"
    assert yard.lab.ended(yard.lab.root.nodes("pve1").qemu(vmid).template.post()) == "OK"


def steps(outcome: Outcome) -> list[str]:
    return [f"{run.action} {run.outcome}" for run in outcome.steps]


def test_a_template_is_created_and_tagged_with_privileges_on_the_pool_only(yard: Yard) -> None:
    outcome = yard.build()
    assert steps(outcome)[-2:] == ["start ok", "await-boot failed"], outcome
    vmid = yard.platform.tiers["web"].template.vmid
    rows = {row["vmid"]: row["node"] for row in yard.lab.root.cluster.resources.get(type="vm")}
    config = yard.lab.root.nodes(rows[vmid]).qemu(vmid).config.get()
    assert (config["tags"], "discard=on" in config["scsi0"]) == ("thems-template", True)


def test_it_is_built_on_the_node_that_has_the_image(
    tmp_path: Path, certificates: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An image on `local` is on the node that it was downloaded to, and nowhere else."""
    image = {"debian.qcow2": Image(tmp_path / "image", node="pve2")}
    with running_lab(tmp_path, certificates, images=image) as lab:
        yard = prepared_yard(lab, tmp_path, monkeypatch)
        outcome = yard.build()
        assert steps(outcome)[-2:] == ["start ok", "await-boot failed"], outcome
        assert found(yard) == [(9011, "pve2", False)]
        (tmp_path / "image").rmdir()
        assert lab.ended(lab.root.nodes("pve2").qemu(9011).status.stop.post()) == "OK"
        assert lab.ended(lab.root.nodes("pve2").qemu(9011).delete()) == "OK"
        assert [refusal.reference for refusal in yard.build().refusals] == ["image-missing"]


def test_an_image_without_a_guest_agent_is_reported_as_the_cause(yard: Yard) -> None:
    yard.lab.fault("agent", vm=9011, silent=True)
    assert "timed out after" in yard.build().message
    with socket.create_server((choose_build_address(yard.platform.tiers["web"]), ssh.PORT)) as listening:
        threading.Thread(target=_greet, args=(listening,), daemon=True).start()
        outcome = yard.build()
    assert "SSH responds, but its guest agent does not" in outcome.message, outcome


def test_a_template_under_construction_is_not_unmanaged(yard: Yard) -> None:
    yard.build()
    with socket.create_server((choose_build_address(yard.platform.tiers["web"]), ssh.PORT)) as listening:
        threading.Thread(target=_greet, args=(listening,), daemon=True).start()
        view = doctor.cluster.fetch_view(yard.platform, yard.proxmox)
        seen = [*doctor.machines.check_unmanaged_vms(view), *doctor.machines.check_templates(view)]
        checks = {check.name: check for check in (*seen, doctor.machines.check_addresses(view, yard.base))}
    assert checks["addresses"].ok, checks["addresses"]
    assert checks["unmanaged VMs"].ok, checks["unmanaged VMs"]
    assert checks["image local:import/debian.qcow2"].measured == "It is on pve1, pve2."


def test_an_unfinished_build_with_a_revoked_ssh_key_starts_over(yard: Yard) -> None:
    wanted = template_build.Parameters(("web",))
    yard.build()
    assert yard.first_step(wanted) == "await-boot"
    (yard.base / "ssh_key").unlink()
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(yard.base / "ssh_key")], check=True)
    assert yard.first_step(wanted) == "stop"


def test_a_build_finds_an_ip_address_on_every_night(yard: Yard) -> None:
    """The presets give load balancers and proxies four addresses. Each upgrade swaps the serving and retained pair."""
    web, qemu = yard.platform.tiers["web"], yard.lab.root.nodes("pve1").qemu
    web = replace(web, network=replace(web.network, addresses="127.77.1.11-127.77.1.14"))
    yard.platform = replace(yard.platform, tiers={**yard.platform.tiers, "web": web})
    for number, phase in enumerate(("kept", "kept", "serving", "serving"), 1):
        options = {"name": f"shop-web-{number}", "pool": "shop", "memory": 16, "tags": f"thems;phase-{phase}"}
        assert yard.lab.ended(qemu.post(vmid=1100 + number, **options)) == "OK"

    def choose_address() -> str:
        facts = template_build.observe(
            template_build.Parameters(("web",)), yard.platform, yard.clients, None, RefreshScope()
        )
        return facts.machines["shop-web"].address

    with socket.create_server(("127.77.1.14", ssh.PORT)) as listening:
        threading.Thread(target=_greet, args=(listening,), daemon=True).start()
        eventually(lambda: choose_address() == "127.77.1.12", "it does not borrow a retained VM's address", 30)
        assert steps(yard.build())[0] == "create ok"
    assert yard.lab.ended(qemu(1104).delete()) == "OK"
    assert choose_address() == "127.77.1.12", "an unfinished build keeps its address"


def _greet(listening: socket.socket) -> None:
    while True:
        try:
            connection, _ = listening.accept()
        except OSError:
            return
        with connection:
            connection.sendall(b"SSH-2.0-fake\r\n")


def test_a_template_of_the_previous_version_gets_its_copy_on_another_node(yard: Yard) -> None:
    old_template(yard)
    outcome = yard.build()
    assert outcome.exit is ExitCode.OK, outcome
    assert steps(outcome)[0] == "copy ok"
    assert found(yard) == [(1199, "pve2", True), (9011, "pve1", True)]
    assert yard.build().message.startswith("Nothing to do")
    yard.lab.fault("node", node="pve1", offline=True)
    resources = yard.proxmox.fetch_resources()
    (template,) = select_newest_templates(find_images(yard.platform, "web", resources, yard.proxmox))
    assert (template.vmid, template.node) == (1199, "pve2")


def test_changed_roles_alone_do_not_rebuild_stateful_tiers_for_an_upgrade(yard: Yard) -> None:
    """Otherwise each node would leave its cluster in the nightly upgrade, only to return with the same packages."""
    for tier in ("web", "db"):
        old_template(yard, tier, "roles of before")
    assert yard.first_step(template_build.Parameters(("web",), for_upgrade=True)) == "create"
    assert yard.first_step(template_build.Parameters(("db",), for_upgrade=True)) == "copy"  # it has none yet
    assert yard.first_step(template_build.Parameters(("db",))) == "create", "an explicit build uses the new roles"
    long_ago = replace(yard.platform.tiers["db"].template, max_age_days=0)
    yard.platform = replace(
        yard.platform, tiers={**yard.platform.tiers, "db": replace(yard.platform.tiers["db"], template=long_ago)}
    )
    assert yard.first_step(template_build.Parameters(("db",), for_upgrade=True)) == "create"


def test_the_templates_of_several_tiers_are_finished_in_one_run_at_the_same_time(yard: Yard) -> None:
    for tier in ("web", "db"):
        old_template(yard, tier)
    yard.lab.fault("latencies", clone_s=2)
    outcome = yard.build("web", "db")
    assert outcome.exit is ExitCode.OK, outcome
    assert {f"{run.action} {run.target}" for run in outcome.steps[:2]} == {"copy shop-web-copy", "copy shop-db-copy"}
    assert found(yard) == [(1199, "pve2", True), (9011, "pve1", True)]
    assert found(yard, "shop-db") == [(1299, "pve2", True), (9012, "pve1", True)]
    assert yard.build("web", "db").message.startswith("Nothing to do")


def test_a_copy_that_a_killed_run_began_is_waited_for_and_no_second_one_is_made(yard: Yard) -> None:
    old_template(yard)
    yard.lab.fault("latencies", clone_s=3)
    resources = yard.proxmox.fetch_resources()
    (template,) = select_newest_templates(find_images(yard.platform, "web", resources, yard.proxmox))
    stamp = ImageStamp("shop", "shop-web", 1199, "web", TemplateStage.SEALED, "roles", template.built_at)
    yard.proxmox.clone(
        template, vmid=1199, name="shop-web", pool="shop", description=write_image_stamp(stamp), target_node="pve2",
        full=True,
    )  # fmt: skip
    yard.lab.begun(1199)
    outcome = yard.build()
    assert steps(outcome)[:2] == ["await-copy ok", "convert ok"], outcome
    assert found(yard) == [(1199, "pve2", True), (9011, "pve1", True)]


@pytest.mark.nightly
def test_a_stopped_vm_of_someone_else_keeps_its_ip_address_only_in_the_same_vlan(yard: Yard) -> None:
    address, qemu = choose_build_address(yard.platform.tiers["web"]), yard.lab.root.nodes("pve2").qemu
    options = {"name": "printer", "net1": "virtio,bridge=vmbr0", "ipconfig1": f"ip={address}/16"}
    assert yard.lab.ended(qemu.post(vmid=5000, **options)) == "OK"
    (refusal,) = yard.build().refusals
    assert refusal.measured == f"{address}: VM 5000 (printer) is configured for it"
    qemu(5000).config.put(net1="virtio,bridge=vmbr0,tag=7")
    assert steps(yard.build())[0] == "create ok"


def test_the_agent_is_not_installed_on_a_host_without_the_vm_s_mac_address(tmp_path: Path) -> None:
    (tmp_path / "sudo").write_text(f"#!/bin/sh\ntouch {tmp_path}/changed\n")
    (tmp_path / "sudo").chmod(0o755)
    command = ["sh", "-c", guest_agent.SCRIPT, "install-agent", "bc:24:11:00:00:01"]
    done = subprocess.run(command, env={"PATH": f"{tmp_path}:/usr/sbin:/usr/bin:/sbin:/bin"}, check=False)
    assert (done.returncode, (tmp_path / "changed").exists()) == (guest_agent.WRONG_HOST, False)
