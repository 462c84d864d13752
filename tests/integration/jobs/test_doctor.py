"""doctor against the lab's API. The documented privileges are sufficient and necessary for a VM's lifecycle."""

import re
import socket
import subprocess
import threading
import time
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest

from tests.support.lab_api import Lab
from tests.support.platform_files import without_database
from tests.support.ports import free_port
from tests.support.waiting import eventually
from thems_jobs import resources
from thems_jobs.clients import ssh
from thems_jobs.clients.proxmox import Proxmox
from thems_jobs.clock import SystemClock
from thems_jobs.config import platform_file
from thems_jobs.core.checks import Check, Result, has_passed
from thems_jobs.core.facts import Phase, Stamp, TemplateImage
from thems_jobs.core.machines import privileges as role
from thems_jobs.core.machines.identity import write_stamp
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import Refused, StepFailed, ThemsError, Unreachable
from thems_jobs.jobs.doctor import run_checks
from thems_jobs.jobs.doctor.cluster import View
from thems_jobs.jobs.doctor.machines import find_templates
from thems_jobs.lab import operator_setup
from thems_jobs.ops.connect import open_clients

USER = "doctor@pve"
STRANGER = 150
STOPPED = {"other checks": Result.UNKNOWN}
MISSING = [(grant, privilege) for grant in role.ROLE for privilege in grant.privileges]


@dataclass
class Site:
    """A cluster prepared as documented, and the platform on it."""

    lab: Lab
    platform: Platform
    base: Path

    def connect(self) -> Proxmox:
        return Proxmox(self.platform.proxmox, self.platform.name, self.base, 5)

    def checks(self) -> dict[str, Check]:
        return {check.name: check for check in run_checks(self.platform, self.base, self.connect())}

    def wrong(self) -> dict[str, Check]:
        return {name: check for name, check in self.checks().items() if not check.ok}

    def results(self) -> dict[str, Result]:
        """Return what is neither in order nor a next step. Every finding must be a sentence."""
        checks = self.checks()
        assert [check.measured for check in checks.values() if not check.measured.endswith((".", "?"))] == []
        return {name: c.result for name, c in checks.items() if c.result not in (Result.OK, Result.NEXT_STEP)}

    def with_tiers(self, **changes: Any) -> "Site":
        tiers = {name: replace(tier, **changes) for name, tier in self.platform.tiers.items()}
        return replace(self, platform=replace(self.platform, tiers=tiers))

    def set_role(self, grant: role.Grant, privileges: set[str]) -> None:
        self.lab.root.access.roles(grant.role).put(privs=",".join(sorted(privileges)))


@pytest.fixture
def site(lab: Lab, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Site:
    monkeypatch.setattr(ssh, "PORT", free_port())  # this host may have an sshd of its own, on every address
    base = tmp_path / "site"
    base.mkdir()
    (base / "platform.yaml").write_text(without_database())
    platform = platform_file.read_platform(base / "platform.yaml", {})
    (base / "ca.pem").write_bytes((lab.directory / "ca.pem").read_bytes())
    (base / "token").touch(mode=0o600)
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", base / "ssh_key"], check=True)
    tiers = {
        # 127.0.0.0/8 is local, so the tests control what responds there
        name: replace(tier, network=replace(tier.network, addresses=f"127.77.{number}.11-127.77.{number}.30"))
        for number, (name, tier) in enumerate(platform.tiers.items())
    }
    proxmox = replace(
        platform.proxmox,
        endpoints=(f"https://127.0.0.1:{lab.port}",),
        token_id=f"{USER}!jobs",
        nodes=("pve1", "pve2"),
        record_vmid=8000,
    )
    platform = replace(platform, balancing=replace(platform.balancing, vip="127.77.9.10"))
    platform = replace(platform, proxmox=proxmox, reach=replace(platform.reach, netns=None), tiers=tiers)
    admin(lab, platform, base)
    return Site(lab, platform, base)


def admin(lab: Lab, platform: Platform, base: Path) -> None:
    """Do through the API what the documented commands do."""
    root = lab.root
    for grant in role.ROLE:
        root.access.roles.post(roleid=grant.role, privs=",".join(grant.privileges))
    root.access.users.post(userid=USER)
    for path, grant in role.list_granted_paths(platform):
        root.access.acl.put(path=path, roles=grant.role, users=USER)
    (base / "token").write_text(root.access.users(USER).token("jobs").post(privsep=0)["value"])
    record = {"name": f"{platform.name}-record", "pool": platform.proxmox.pool, "memory": 16}
    assert lab.ended(root.nodes("pve1").qemu.post(vmid=platform.proxmox.record_vmid, **record)) == "OK"
    root.cluster.ha.resources.post(sid=f"vm:{platform.proxmox.record_vmid}", state="stopped")
    assert lab.ended(root.nodes("pve2").qemu.post(vmid=STRANGER, name="mailserver", memory=16)) == "OK"


def live(site: Site, number: int) -> None:
    """Take a template and a VM through their lifecycles. Raise the error of the first call that fails."""
    proxmox, tier, pool = site.connect(), site.platform.tiers["web"], site.platform.proxmox.pool
    template, vmid = 200 + 2 * number, 201 + 2 * number

    def end(upid: str) -> None:
        error = eventually(
            lambda: task if (task := proxmox.fetch_task(upid)).ended_at else None, f"{upid} ends", 20
        ).error
        if error:
            raise StepFailed(upid, error)

    storage = tier.template.storage
    hardware: dict[str, str | int] = {
        "scsi0": f"{storage}:0,import-from={tier.template.image}", "ide2": f"{storage}:cloudinit", "agent": 1,
        "scsihw": "virtio-scsi-single", "serial0": "socket", "cores": 1, "memory": 256,
        "net0": f"virtio,bridge={tier.network.bridge}",
    }  # fmt: skip
    assert proxmox.list_pools() == {pool}
    assert proxmox.is_quorate()
    end(proxmox.create("pve1", template, name="t", pool=pool, description="", options=hardware))
    end(proxmox.resize("pve1", template, "scsi0", 4))
    end(proxmox.convert_to_template("pve1", template))
    image = TemplateImage("t", template, "pve1", 0)
    end(proxmox.clone(image, vmid=vmid, name="m", pool=pool, description="", target_node="pve2"))
    config = proxmox.fetch_config("pve2", vmid)
    assert config
    options = {"cores": 2, "memory": 512, "ipconfig0": "ip=10.77.1.11/16", "ciuser": "thems", "tags": "thems"}
    proxmox.configure("pve2", vmid, config.digest, {**options, "net0": hardware["net0"]})
    end(proxmox.start("pve2", vmid))
    if not eventually(
        lambda: proxmox.read_guest_file("pve2", vmid, "/etc/ssh/ssh_host_ed25519_key.pub"), "it boots", 5
    ):
        raise AssertionError
    end(proxmox.shutdown("pve2", vmid, 5))
    end(proxmox.destroy("pve2", vmid))
    seen = proxmox.fetch_resources()
    assert seen.nodes["pve1"].memory_mib
    assert {storage.name for storage in seen.storages} >= {tier.template.storage}
    assert proxmox.has_volume("pve1", tier.template.image or "")
    if not any(vm.vmid == STRANGER for vm in seen.vms):
        raise Refused("privilege-missing", "unmanaged VM", "it cannot be seen.")


def test_a_site_made_as_documented_passes_with_next_steps(site: Site) -> None:
    checks = site.checks()
    steps = {name: check.result for name, check in checks.items() if not check.ok}
    assert steps == dict.fromkeys(("template shop-balancer", "template shop-web", "VMs"), Result.NEXT_STEP)
    assert has_passed(checks.values())
    assert checks["image local:import/debian.qcow2"].ok


def test_a_template_that_is_missing_beside_vms_is_a_failure(site: Site) -> None:
    machine = {"name": "shop-web-1", "pool": site.platform.proxmox.pool, "memory": 16, "tags": "thems;tier-web"}
    machine["description"] = write_stamp(Stamp("shop", "shop-web-1", 1100, "web", Phase.BUILDING))
    assert site.lab.ended(site.lab.root.nodes("pve1").qemu.post(vmid=1100, **machine)) == "OK"
    eventually(lambda: site.results() == {"template shop-web": Result.FAILED}, "it is still a next step", 15)


def test_each_cause_is_reported_without_its_consequences(site: Site) -> None:
    lab = site.lab
    lab.fault("quorum", lost=True)
    assert site.results() == {"quorum": Result.FAILED, **STOPPED}
    lab.fault("quorum", lost=False)
    lab.fault("node", node="pve2", offline=True)
    assert site.results() == {"node pve2": Result.FAILED, **STOPPED}
    lab.fault("node", node="pve2", offline=False)
    poolless = replace(site, platform=replace(site.platform, proxmox=replace(site.platform.proxmox, pool="gone")))
    assert "pveum pool add gone" in poolless.wrong()["privileges /pool/gone"].remedy
    lab.root.access.acl.put(path="/pool/gone", roles=role.MACHINES.role, users=USER)
    assert poolless.results() == {"pool gone": Result.FAILED, **STOPPED}
    site.set_role(role.AUDIT, {"VM.Audit"})
    assert site.results() == {"privileges /": Result.FAILED, **STOPPED}
    down = replace(site.platform.proxmox, endpoints=("https://127.0.0.1:1",))
    alone = replace(site, platform=replace(site.platform, proxmox=down))
    assert alone.results() == {"endpoint https://127.0.0.1:1": Result.FAILED, **STOPPED}
    (site.base / "ssh_key").unlink()
    assert site.results() == {"secret ssh_key": Result.FAILED, **STOPPED}


def test_a_record_on_an_offline_node_is_unknown_and_not_missing(site: Site) -> None:
    site.lab.fault("latencies", fence_s=3600)  # or else HA relocates the record while `doctor` runs
    site.lab.fault("node", node="pve1", offline=True)
    assert site.results() == {"node pve1": Result.FAILED, "record 8000": Result.UNKNOWN, **STOPPED}


def test_nodes_without_statistics_are_warnings_and_a_hung_storage_is_unknown(site: Site) -> None:
    grey = {"node pve1": Result.WARNING, "node pve2": Result.WARNING}
    for node in ("pve1", "pve2"):
        site.lab.fault("half-node", node=node, lost="statistics")
    assert site.results() == grey
    site.lab.fault("half-node", node="pve2", lost="storage")
    assert site.results() == {**grey, "storage shared": Result.UNKNOWN, **STOPPED}


def test_too_little_memory_fails_and_too_little_thin_storage_warns(site: Site) -> None:
    found = site.with_tiers(memory_mib=1 << 20, disk_gib=1 << 20).results()
    assert found == {"capacity: memory": Result.FAILED, "capacity: disk": Result.WARNING}


def test_one_command_fixes_a_token_with_privilege_separation(site: Site) -> None:
    """It is the default of `pveum user token add`, and granting more to the user changes nothing."""
    token, command = site.lab.root.access.users(USER).token("jobs"), f"pveum user token modify {USER} jobs --privsep 0"
    token.put(privsep=1)
    before = site.wrong()
    assert set(before) == {"privileges", *STOPPED}
    assert before["privileges"].remedy.startswith(command)
    site.lab.root.access.acl.put(path="/", roles=role.AUDIT.role, tokens=f"{USER}!jobs")  # a partial manual fix
    assert {name: check.remedy for name, check in site.wrong().items()} == {"token": command, "other checks": ""}
    token.put(privsep=0)  # what the command does
    assert not {"privileges", "token"} & site.wrong().keys()


def test_a_token_that_expires_soon_is_reported(site: Site) -> None:
    token = site.lab.root.access.users(USER).token("jobs")
    for days, told in ((3, True), (90, False)):
        token.put(expire=int(time.time()) + days * 86400)
        assert ("token expiry" in site.wrong()) is told
    token.put(expire=1)
    with pytest.raises(Unreachable, match="rejects the token") as refused:
        site.connect().fetch_resources()
    assert f"pveum user token modify {USER} jobs --expire 0" in refused.value.remedy


def test_a_record_that_is_not_under_ha_is_only_a_warning(site: Site) -> None:
    record, ha = site.platform.proxmox.record_vmid, site.lab.root.cluster.ha.resources
    name = f"record {record} under HA"
    assert site.checks()[name].ok
    ha(f"vm:{record}").delete()
    lacking = site.wrong()[name]
    assert not lacking.needed
    assert lacking.remedy.startswith(f"ha-manager add vm:{record} --state stopped")
    ha.post(sid=f"vm:{record}", state="disabled")  # which HA leaves where it is when its node dies
    assert site.wrong()[name].remedy.startswith(f"ha-manager set vm:{record} --state stopped")


def test_a_network_that_a_node_lacks_is_named_and_a_vnet_has_its_zone(site: Site) -> None:
    def with_network(**changes: object) -> Site:
        tiers = {name: replace(t, network=replace(t.network, **changes)) for name, t in site.platform.tiers.items()}  # type: ignore[arg-type]
        return replace(site, platform=replace(site.platform, tiers=tiers))

    site.lab.root.access.acl.put(path="/sdn/zones/localnetwork/vmbr7", roles=role.BRIDGES.role, users=USER)
    assert with_network(bridge="vmbr7").wrong()["network vmbr7"].measured == "It is not on pve1, pve2."
    assert "network.zone" in with_network(bridge="shopnet").wrong()["privileges /sdn/zones/localnetwork/shopnet"].remedy
    vnet = with_network(bridge="shopnet", zone="shops")
    wrong = vnet.wrong()
    assert "pveum acl modify /sdn/zones/shops/shopnet" in wrong["privileges /sdn/zones/shops/shopnet"].remedy
    with pytest.raises(Refused, match=r"/sdn/zones/shops/shopnet, SDN\.Use"):
        live(vnet, 0)
    site.lab.root.access.acl.put(path="/sdn/zones/shops/shopnet", roles=role.BRIDGES.role, users=USER)
    assert vnet.checks()["network shopnet"].ok
    live(vnet, 1)


def test_a_template_is_found_before_the_vm_list_shows_it(site: Site) -> None:
    template, qemu = site.platform.tiers["web"].template, site.lab.root.nodes("pve1").qemu
    made = qemu.post(vmid=template.vmid, name=template.name, pool=site.platform.proxmox.pool, memory=16)
    assert site.lab.ended(made) == "OK"
    lagging = site.connect().fetch_resources()
    assert site.lab.ended(qemu(template.vmid).template.post()) == "OK"
    assert [vm.vmid for vm in find_templates(View(site.platform, site.connect(), lagging), "web")] == [template.vmid]


def test_a_failed_clone_is_reported_with_a_cleanup_command_and_not_as_unmanaged(site: Site) -> None:
    site.lab.template()
    site.lab.fault("clone", kind="lost")
    assert site.lab.clone(1101, "shop-web-2") == "unexpected status"
    wrong = site.wrong()
    assert "unmanaged VMs" not in wrong
    assert "qm unlock 1101 && qm destroy 1101 --destroy-unreferenced-disks 1" in wrong["failed clones"].remedy
    assert not wrong["failed clones"].needed


def test_tags_that_only_administrators_may_set_are_named(site: Site) -> None:
    site.lab.fault("tags", free=False)
    wrong = site.wrong()["tags"]
    assert "phase-serving" in wrong.measured
    assert "user-allow-list=" in wrong.remedy


def test_the_documented_privileges_are_sufficient_and_each_is_necessary(site: Site) -> None:
    live(site, 0)
    for number, (grant, privilege) in enumerate(MISSING, 1):
        site.set_role(grant, set(grant.privileges) - {privilege})
        try:
            live(site, number)
        except (ThemsError, AssertionError):
            continue
        finally:
            site.set_role(grant, set(grant.privileges))
        pytest.fail(f"{privilege} of {grant.role} is documented and not needed")


def test_doctor_finds_every_missing_privilege(site: Site) -> None:
    for path, grant in role.list_granted_paths(site.platform):
        for privilege in grant.privileges:
            site.set_role(grant, set(grant.privileges) - {privilege})
            found = site.wrong()[f"privileges {path}"]
            assert found.measured == f"{USER} lacks {privilege}."
            assert privilege in found.remedy
        site.set_role(grant, set(grant.privileges))
    assert not [name for name in site.wrong() if name.startswith("privileges")]


def test_missing_cluster_prerequisites_are_reported_with_remedies(site: Site) -> None:
    record = site.platform.proxmox.record_vmid
    assert site.lab.ended(site.lab.root.nodes("pve1").qemu(record).delete(purge=1)) == "OK"
    assert site.lab.ended(site.lab.root.nodes("pve1").qemu.post(vmid=1100, name="mine", memory=16)) == "OK"
    eventually(lambda: "1100 (mine" in site.wrong()["unmanaged VMs"].measured, "the VM's name is missing", 30)
    wrong = site.wrong()
    assert wrong[f"record {record}"].remedy.endswith(role.format_record_command(site.platform))
    assert f"record {record} under HA" not in wrong
    proxmox = replace(site.platform.proxmox, nodes=("pve1", "pve7"))
    wrong = replace(site, platform=replace(site.platform, proxmox=proxmox)).wrong()
    assert wrong["node pve7"].measured == "The cluster has no such node, only pve1, pve2."
    assert "storage shared" not in wrong


def test_a_vm_outside_the_address_range_of_its_tier_is_unmanaged(site: Site) -> None:
    """The tier's address range has shrunk since the VM was created."""
    machine = {"name": "shop-web-21", "pool": site.platform.proxmox.pool, "memory": 16, "tags": "thems;tier-web"}
    assert site.lab.ended(site.lab.root.nodes("pve1").qemu.post(vmid=1120, **machine)) == "OK"

    def named() -> bool:
        found = site.wrong().get("unmanaged VMs")
        return found is not None and "1120 (shop-web-21" in found.measured

    eventually(named, "the VM is not found", 15)  # /cluster/resources lacks a new VM's name for ten seconds


def test_drift_is_a_warning(site: Site) -> None:
    for vmid, name in ((1100, "shop-web-1"), (1101, "shop-web-2")):
        stamp = write_stamp(Stamp("shop", name, vmid, "web", Phase.SERVING))
        made = site.lab.root.nodes("pve1").qemu.post(
            vmid=vmid, name=name, pool=site.platform.proxmox.pool, memory=16, description=stamp, cpulimit=0.5
        )
        assert site.lab.ended(made) == "OK"
    eventually(lambda: "drift: tier web placement" in site.wrong(), "the placement is not reported", 30)
    found = site.wrong()["drift: shop-web-1 cpulimit"]
    assert (found.needed, found.remedy) == (False, "Remove the limit in Proxmox.")


def test_a_clone_that_would_take_its_original_s_address_is_a_warning(site: Site) -> None:
    stamp = write_stamp(Stamp("shop", "shop-web-1", 1100, "web", Phase.SERVING))
    for vmid, onboot in ((510, 1), (511, 0)):
        vm = {"name": "experiment", "memory": 16, "tags": "thems", "description": stamp, "onboot": onboot}
        assert site.lab.ended(site.lab.root.nodes("pve1").qemu.post(vmid=vmid, **vm)) == "OK"
    eventually(lambda: "drift: VM 510 clone" in site.wrong(), "the clone is not reported", 30)
    assert "drift: VM 511 clone" not in site.wrong()


def test_a_stopped_clone_is_not_in_the_way_but_a_vm_of_a_removed_tier_is(site: Site) -> None:
    qemu, pool = site.lab.root.nodes("pve1").qemu, site.platform.proxmox.pool
    for vmid, name, stamp in (
        (5000, "Copy-of-VM-shop-web-1", Stamp("shop", "shop-web-1", 1100, "web", Phase.SERVING)),
        (5001, "shop-gone-1", Stamp("shop", "shop-gone-1", 5001, "gone", Phase.KEPT)),
    ):
        vm = {"name": name, "pool": pool, "memory": 16, "tags": "thems", "description": write_stamp(stamp)}
        assert site.lab.ended(qemu.post(vmid=vmid, **vm)) == "OK"
    eventually(lambda: "unmanaged VMs" in site.wrong(), "the VM is not found", 15)
    assert site.wrong()["unmanaged VMs"].measured == f"These are in the way: 5001 (shop-gone-1, pool {pool})."


def test_damaged_stamps_and_a_damaged_record_are_named_with_remedies_that_work(site: Site) -> None:
    qemu, pool = site.lab.root.nodes("pve1").qemu, site.platform.proxmox.pool
    for vmid, name, tags in (
        (1100, "shop-web-1", "thems;tier-web;phase-serving"),
        (1198, "shop-web", "thems-template"),
    ):
        vm = {"name": name, "pool": pool, "memory": 16, "tags": tags, "description": '{"vmid": 11'}
        assert site.lab.ended(qemu.post(vmid=vmid, **vm)) == "OK"
    assert site.lab.ended(qemu(1198).template.post()) == "OK"
    qemu(8000).config.put(description="Ticket 4711")
    eventually(lambda: {"stamp 1100", "template stamp"} <= site.wrong().keys(), "the VMs are not found", 15)
    wrong = site.wrong()
    assert wrong["stamp 1100"].measured == "shop-web-1: the stamp in its Notes is damaged."
    assert "template build --force web" in wrong["template stamp"].remedy
    for vmid, name in ((1100, "stamp 1100"), (8000, "record 8000")):
        qemu(vmid).config.put(description=f"Ticket 4711\n{re.findall('{.*}', wrong[name].remedy)[0]}")
    assert not {"stamp 1100", "record 8000", "unmanaged VMs"} & site.wrong().keys()


def test_an_endpoint_that_is_down_is_found_though_another_responds(site: Site) -> None:
    endpoints = ("https://127.0.0.1:1", *site.platform.proxmox.endpoints)
    site = replace(site, platform=replace(site.platform, proxmox=replace(site.platform.proxmox, endpoints=endpoints)))
    assert "refused" in site.wrong()["endpoint https://127.0.0.1:1"].measured
    assert site.results() == {"endpoint https://127.0.0.1:1": Result.WARNING}


def test_a_rejected_token_is_the_only_failure(site: Site) -> None:
    (site.base / "token").write_text("wrong")
    wrong = site.wrong()
    assert set(wrong) == {"token", *STOPPED}
    assert str(site.base / "token") in wrong["token"].remedy
    (site.base / "ssh_key").chmod(0o644)
    assert "readable by others" in site.wrong()["ssh ssh_key"].measured


def test_an_address_that_is_in_use_is_found(site: Site) -> None:
    with socket.create_server(("127.77.1.12", ssh.PORT)) as listening:
        threading.Thread(target=_greet, args=(listening,), daemon=True).start()
        assert site.wrong()["addresses"].measured == "These are taken: 127.77.1.12 (SSH responds there)."


def test_the_address_of_a_stopped_vm_of_someone_else_is_found(site: Site, tmp_path: Path) -> None:
    site.lab.root.nodes("pve2").qemu(STRANGER).config.put(net0="virtio,bridge=vmbr0", ipconfig0="ip=127.77.1.13/16")
    clock = SystemClock()
    clients = open_clients(site.platform, site.base, tmp_path, clock)
    checks = {check.name: check for check in run_checks(site.platform, site.base, clients.proxmox, clients)}
    clock.close()
    assert f"127.77.1.13 (VM {STRANGER} (mailserver)" in checks["addresses"].measured


def _greet(listening: socket.socket) -> None:
    connection, _ = listening.accept()
    with connection:
        connection.sendall(b"SSH-2.0-fake\r\n")


def test_the_lab_grants_the_documented_roles() -> None:
    assert {name: set(held) for name, held in operator_setup.ROLES.items()} == {
        grant.role: set(grant.privileges) for grant in role.ROLE
    }
    platform = platform_file.read_platform(resources.find_resource("platforms", "lab.yaml"), {})
    assert {path: grant.role for path, grant in role.list_granted_paths(platform)} == operator_setup.GRANTS


def test_the_documentation_has_every_privilege_with_its_reason_and_every_command() -> None:
    text = (Path(__file__).parents[3] / "docs" / "reference" / "proxmox.md").read_text()
    for grant in role.ROLE:
        for privilege, why in grant.privileges.items():
            assert f"| `{grant.role}` | {grant.where} | `{privilege}` | {why} |" in text
    for command in role.build_setup_commands(
        platform_file.read_platform(resources.find_resource("platforms", "example.yaml"), {})
    ):
        assert command in text
