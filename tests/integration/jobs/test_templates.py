"""Finding templates on the lab's API: the newest managed one, without delay, and never an unmanaged one."""

from dataclasses import replace
from pathlib import Path

import pytest

from tests.support.lab_api import TOKEN_USER, Lab
from tests.support.platform_files import without_database
from thems_jobs.clients.ansible import Ansible
from thems_jobs.clients.haproxy import Balancers
from thems_jobs.clients.http_check import WebCheck
from thems_jobs.clients.packages import MachinePackages
from thems_jobs.clients.proxmox import Proxmox
from thems_jobs.clients.ssh import Ssh
from thems_jobs.clock import SystemClock
from thems_jobs.config import platform_file
from thems_jobs.core.facts import ImageStamp, Phase, Promotion, Stamp, TemplateStage
from thems_jobs.core.job import RefreshScope
from thems_jobs.core.machines.identity import write_stamp
from thems_jobs.core.machines.image import write_image_stamp
from thems_jobs.core.outcome import ExitCode, Outcome
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import IdentityMismatch
from thems_jobs.jobs import template_build
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.inventory.templates import find_images, find_old_templates, select_newest_templates
from thems_jobs.run import runner

NAME = "shop-web"


def look(lab: Lab, tmp_path: Path) -> tuple[Platform, Proxmox]:
    (tmp_path / "platform.yaml").write_text(without_database())
    platform = platform_file.read_platform(tmp_path / "platform.yaml", {})
    lab.root.access.acl.put(path="/", roles="PVEAuditor", users=TOKEN_USER, tokens=f"{TOKEN_USER}!jobs")
    (lab.directory / "token").chmod(0o600)
    settings = replace(
        platform.proxmox, endpoints=(f"https://127.0.0.1:{lab.port}",), token_file=str(lab.directory / "token"),
        ca_file=lab.ca, record_vmid=9999,
    )  # fmt: skip
    return replace(platform, proxmox=settings), Proxmox(settings, platform.name, tmp_path, 5)


def make(lab: Lab, vmid: int, built_at: float, *, template: bool = True, **changes: object) -> None:
    """Create a VM with a template's stamp, as root."""
    stamp = ImageStamp("shop", NAME, vmid, "web", TemplateStage.SEALED, "roles", built_at)
    values = {
        "name": NAME, "pool": "shop", "memory": 16, "description": write_image_stamp(stamp), "tags": "thems-template",
        "scsi0": "shared:0,import-from=local:import/debian.qcow2", **changes,
    }  # fmt: skip
    assert lab.ended(lab.root.nodes("pve1").qemu.post(vmid=vmid, **values)) == "OK"
    if template:
        assert lab.ended(lab.root.nodes("pve1").qemu(vmid).template.post()) == "OK"


def test_the_newest_template_is_cloned_though_cluster_resources_lag(lab: Lab, tmp_path: Path) -> None:
    platform, proxmox = look(lab, tmp_path)
    make(lab, 9011, 100.0)
    make(lab, 1199, 300.0)
    make(lab, 1198, 200.0)
    make(lab, 1197, 400.0, template=False)
    (newest,) = select_newest_templates(find_images(platform, "web", proxmox.fetch_resources(), proxmox))
    assert (newest.vmid, newest.built_at, newest.roles) == (1199, 300.0, "roles")
    building = [found.row.vmid for found in find_images(platform, "web", proxmox.fetch_resources(), proxmox)]
    assert sorted(building) == [1197, 1198, 1199, 9011]


def test_a_copied_stamp_a_duplicate_name_and_another_pool_are_not_cloned(lab: Lab, tmp_path: Path) -> None:
    platform, proxmox = look(lab, tmp_path)
    lab.root.pools.post(poolid="other")
    copied = write_image_stamp(ImageStamp("shop", NAME, 9011, "web", TemplateStage.SEALED, "roles", 900.0))
    make(lab, 1199, 0.0, description=copied)
    make(lab, 1198, 900.0, description="mine")
    make(lab, 1197, 900.0, pool="other")
    assert select_newest_templates(find_images(platform, "web", proxmox.fetch_resources(), proxmox)) == ()


def test_a_template_made_by_other_means_is_cloned_if_it_has_the_declared_name_and_id(lab: Lab, tmp_path: Path) -> None:
    platform, proxmox = look(lab, tmp_path)
    make(lab, 9011, 0.0, description="made by hand")
    make(lab, 9010, 0.0, name="unmanaged")
    (newest,) = select_newest_templates(find_images(platform, "web", proxmox.fetch_resources(), proxmox))
    assert (newest.vmid, newest.roles) == (9011, "")
    assert newest.built_at > 0
    assert select_newest_templates(find_images(platform, "balancer", proxmox.fetch_resources(), proxmox)) == ()


def test_the_promotion_state_applies_to_all_copies(lab: Lab, tmp_path: Path) -> None:
    """The run may have been killed between two of them, or one's node was offline."""
    platform, proxmox = look(lab, tmp_path)
    copies = (
        (1199, 300.0, Promotion.REJECTED),
        (1198, 300.0, Promotion.PENDING),
        (1197, 200.0, Promotion.PENDING),
        (1196, 200.0, Promotion.DONE),
    )
    for vmid, built_at, promotion in copies:
        stamp = ImageStamp("shop", NAME, vmid, "web", TemplateStage.SEALED, "roles", built_at, promotion=promotion)
        make(lab, vmid, built_at, description=write_image_stamp(stamp))
    images = [*find_images(platform, "web", proxmox.fetch_resources(), proxmox)]
    assert {template.vmid for template in select_newest_templates(images, (Promotion.DONE, Promotion.PENDING))} == {
        1196,
        1197,
    }


# Removing old templates


def build(platform: Platform, proxmox: Proxmox, tmp_path: Path) -> Outcome:
    """Run `template build` with a fresh template present, so that it only removes old ones."""
    clock, ssh = SystemClock(), Ssh("nobody", tmp_path / "no-key", tmp_path)
    roles = dict.fromkeys(platform.tiers, "roles")
    clients = Clients(
        proxmox, ssh, Balancers(ssh), Ansible(ssh, tmp_path, 1.0), WebCheck(), MachinePackages(ssh), clock, roles
    )
    job = template_build.job(platform, template_build.Parameters(("web",), 0.0), clients)
    options = runner.Options("template build web", "a test", lambda *_: True, "token", lambda _: False)
    return runner.run(job, clock, options, lambda *_: None)


def four_templates(lab: Lab, tmp_path: Path) -> tuple[Platform, Proxmox]:
    platform, proxmox = look(lab, tmp_path)
    record = {"name": "shop-record", "pool": "shop", "memory": 16}
    assert lab.ended(lab.root.nodes("pve1").qemu.post(vmid=platform.proxmox.record_vmid, **record)) == "OK"
    for vmid, built_at in ((9011, 100.0), (1199, 200.0), (1198, 300.0), (1197, 400.0)):
        make(lab, vmid, built_at)
    return platform, proxmox


def there(lab: Lab) -> set[int]:
    return {row["vmid"] for row in lab.root.nodes("pve1").qemu.get()} & {9011, 1199, 1198, 1197}


def test_only_old_templates_without_linked_clones_are_removed(lab: Lab, tmp_path: Path) -> None:
    platform, proxmox = four_templates(lab, tmp_path)
    clone = lab.root.nodes("pve1").qemu(1199).clone.post(newid=201, name="shop-web-1", pool="shop")
    assert lab.ended(clone) == "OK"
    done = build(platform, proxmox, tmp_path)
    assert done.exit is ExitCode.OK, done.message
    steps = [run.action for run in done.steps if run.target == "shop-web-9011"]
    assert steps in (["destroy"], ["destroy", "await-destroy"])  # it may be gone before it is waited for
    assert there(lab) == {1199, 1198, 1197}
    assert lab.ended(lab.root.nodes("pve1").qemu(201).delete()) == "OK"
    assert build(platform, proxmox, tmp_path).exit is ExitCode.OK
    assert there(lab) == {1198, 1197}
    assert build(platform, proxmox, tmp_path).message.startswith("Nothing to do")


def test_a_template_with_an_unmanaged_linked_clone_is_kept_and_reported(lab: Lab, tmp_path: Path) -> None:
    platform, proxmox = four_templates(lab, tmp_path)
    assert lab.ended(lab.root.nodes("pve1").qemu(9011).clone.post(newid=201, name="mine")) == "OK"
    done = build(platform, proxmox, tmp_path)
    assert done.exit is ExitCode.DEGRADED, done.message
    assert "Template VM 9011 is kept: an unmanaged VM still depends on it." in done.message
    assert there(lab) == {9011, 1198, 1197}


@pytest.mark.parametrize(
    "changes", [{"tags": ""}, {"protection": 1}, {"name": "another"}, {"description": "by hand"}], ids=str
)
def test_an_old_template_of_uncertain_ownership_is_left_alone(
    lab: Lab, tmp_path: Path, changes: dict[str, object]
) -> None:
    platform, proxmox = four_templates(lab, tmp_path)
    lab.root.nodes("pve1").qemu(1199).config.put(**changes)
    build(platform, proxmox, tmp_path)
    assert there(lab) == {1199, 1198, 1197}


def test_a_template_whose_ownership_changed_since_it_was_observed_is_left_alone(lab: Lab, tmp_path: Path) -> None:
    platform, proxmox = four_templates(lab, tmp_path)
    clock, ssh = SystemClock(), Ssh("nobody", tmp_path / "no-key", tmp_path)
    roles = dict.fromkeys(platform.tiers, "roles")
    clients = Clients(
        proxmox, ssh, Balancers(ssh), Ansible(ssh, tmp_path, 1.0), WebCheck(), MachinePackages(ssh), clock, roles
    )
    wanted = template_build.Parameters(("web",), 0.0)
    facts = template_build.observe(wanted, platform, clients, None, RefreshScope())
    steps = [step for step in template_build.plan(platform, wanted, facts).steps if step.target == "shop-web-1199"]
    lab.root.nodes("pve1").qemu(1199).config.put(tags="keep")
    error = template_build.perform(platform, clients, steps[:1], facts)[steps[0].key].error
    assert isinstance(error, IdentityMismatch)
    assert 1199 in there(lab)


def test_a_vm_retained_for_rollback_keeps_its_template_although_its_disk_is_independent(
    lab: Lab, tmp_path: Path
) -> None:
    platform, proxmox = look(lab, tmp_path)
    for vmid, built_at in ((9011, 100.0), (1199, 200.0), (1198, 300.0)):
        make(lab, vmid, built_at)
    stamp = Stamp("shop", "shop-web-1", 1100, "web", Phase.KEPT, image=f"{NAME}@100")
    make(lab, 1100, 0.0, template=False, name=stamp.machine, description=write_stamp(stamp))
    resources = proxmox.fetch_resources()
    old = find_old_templates(platform, "web", [*find_images(platform, "web", resources, proxmox)], resources, proxmox)
    assert {machine.vmid: len(machine.linked_clones) for machine in old.values()} == {9011: 1, 1199: 0}
