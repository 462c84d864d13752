"""The template cache passes templates from one lab to the next, and nothing else."""

import shutil
from pathlib import Path

import pytest

from thems_jobs.lab.api import Settings
from thems_jobs.lab.api.configs import Configs, Vm
from thems_jobs.lab.api.volumes import Volumes
from thems_jobs.lab.apt_repository import AptRepository, publish_update
from thems_jobs.lab.disks import create_disk, make_base_image
from thems_jobs.lab.layout import LabLayout
from thems_jobs.lab.template_cache import cache_templates, restore_templates


@pytest.fixture
def root(tmp_path: Path) -> Path:
    """A root filesystem in a cache."""
    root = tmp_path / "cache" / "trixie-1"
    root.mkdir(parents=True)
    return root


def new_lab(folder: Path, root: Path) -> LabLayout:
    """Return a lab that is about to start."""
    layout = LabLayout(folder)
    layout.state.mkdir(parents=True)
    make_base_image(layout.images / "debian", root)
    publish_update(AptRepository(layout.apt_repository))
    return layout


def use(layout: LabLayout, **machines: dict[str, object]) -> None:
    """Create these VMs, each with its name on its disk, and mark the lab as up."""
    volumes, configs = Volumes(layout.state, Settings()), Configs(layout.state / "nodes")
    for vmid, (name, values) in enumerate(machines.items(), 9010):
        volume = volumes.allocate("shared", "pve1", vmid, size=1, suffix="qcow2", blank=False)
        disk = volumes.get_path(volume)
        assert disk
        disk.parent.mkdir(parents=True)
        create_disk(disk, layout.images / "debian", linked=False)
        (disk / "upper" / "name").write_text(name)
        configs.save(Vm(vmid, "pve1", {"name": name, "scsi0": volume.volid, **values}))
    layout.endpoint.write_text("https://127.0.0.1:8006\n")


def names(layout: LabLayout) -> list[str]:
    """Return the names of a lab's VMs, and check that configurations and disks agree."""
    volumes = Volumes(layout.state, Settings())
    found = [vm.values for vm in Configs(layout.state / "nodes").list_all()]
    disks = [volumes.get_path(volumes.get(values["scsi0"], "pve1")) for values in found]
    assert [(disk / "upper" / "name").read_text() for disk in disks if disk] == [values["name"] for values in found]
    assert len(volumes.list_all()) == len(found)
    return [values["name"] for values in found]


TEMPLATE = {"template": 1, "description": "made by thems-jobs"}


def test_only_finished_templates_with_a_description_are_cached(tmp_path: Path, root: Path) -> None:
    first = new_lab(tmp_path / "first", root)
    assert restore_templates(first, root) == []
    use(
        first, web=TEMPLATE, machine={"description": "shop-web-1"}, base={"template": 1}, half={**TEMPLATE, "lock": "x"}
    )
    cache_templates(first)
    shutil.rmtree(first.directory)
    for folder in ("second", "third"):  # at the same time
        layout = new_lab(tmp_path / folder, root)
        assert restore_templates(layout, root) == [9010]
        assert names(layout) == ["web"]


def test_an_unfinished_or_updated_lab_does_not_change_the_cache(tmp_path: Path, root: Path) -> None:
    first = new_lab(tmp_path / "first", root)
    use(first, web=TEMPLATE)
    cache_templates(first)
    updated, half = (new_lab(tmp_path / name, root) for name in ("updated", "half"))
    use(updated, newer=TEMPLATE)
    publish_update(AptRepository(updated.apt_repository))
    use(half, halved=TEMPLATE)
    half.endpoint.unlink()
    for layout in (updated, half):
        cache_templates(layout)
    last = new_lab(tmp_path / "last", root)
    restore_templates(last, root)
    assert names(last) == ["web"]


def test_templates_of_a_cache_that_was_moved_are_not_used(tmp_path: Path, root: Path) -> None:
    first = new_lab(tmp_path / "first", root)
    use(first, web=TEMPLATE)
    cache_templates(first)
    moved = root.parent.rename(tmp_path / "elsewhere") / root.name
    assert restore_templates(new_lab(tmp_path / "second", moved), moved) == []
