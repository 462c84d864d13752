"""A cache of the templates that earlier labs built, stored next to their root filesystem.

A new lab starts like a cluster that already has these templates. thems-jobs decides from their descriptions whether
they are current. Nothing is cached if the lab published packages that the next lab will not have.
"""

import fcntl
import json
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlsplit

from thems_jobs.lab.layout import SHOP_HTTPS_PORT, SHOP_PORT, LabLayout

ROOT_MARKER = "root"  # written last: the path of the root filesystem


def restore_templates(layout: LabLayout, root: Path) -> list[int]:
    """Copy the cached templates of this root filesystem into a lab that is about to start. Return their VMIDs."""
    with _locked(root) as cached:
        if (cached / ROOT_MARKER).is_file() and (cached / ROOT_MARKER).read_text() == str(root):
            _copy(cached, layout.state)
    return sorted(int(file.stem) for file in _configs(layout.state))


def cache_templates(layout: LabLayout, report: Callable[[str], None] = lambda _: None) -> None:
    """Replace the cached templates with those of a stopped lab. This leaves the lab's state unusable."""
    images, packages = [*layout.images.glob("*")], [*layout.apt_repository.glob("pool/*.deb")]
    if not layout.endpoint.exists() or (len(images), len(packages)) != (1, 1):  # no endpoint: it never started
        return
    if layout.read_settings().get("is_restored"):  # its templates need the snapshot
        return
    ids = {int(file.stem) for file in _configs(layout.state) if _is_template(file)}
    if not ids or layout.has_preset or urlsplit(layout.shop).port not in (SHOP_PORT, SHOP_HTTPS_PORT):
        return
    volumes = [volume for volume in json.loads((layout.state / "volumes.json").read_text()) if volume["vmid"] in ids]
    nodes = {file.parent.name for file in _configs(layout.state) if int(file.stem) in ids}
    if not nodes <= {"pve1", "pve2"} or not all(volume["volid"].startswith("shared:") for volume in volumes):
        return  # a lab with the default nodes and storage could not use them
    report(f"saving the templates in the cache: {len(ids)}")
    layout.endpoint.unlink()  # so that an interrupted run does not cache incomplete state
    root = Path((images[0] / "lower").read_text().splitlines()[-1])
    new = layout.state / "kept"
    new.mkdir()
    (new / "volumes.json").write_text(json.dumps(volumes))
    for path in [file for file in _configs(layout.state) if int(file.stem) in ids] + [
        layout.state / "disks" / volume["directory"] for volume in volumes if volume["directory"]
    ]:
        destination = new / path.relative_to(layout.state)
        destination.parent.mkdir(parents=True, exist_ok=True)
        path.rename(destination)
    with _locked(root) as cached:
        if cached.is_dir():
            shutil.rmtree(cached)
        cached.mkdir(mode=0o700)
        _copy(new, cached)
        (cached / ROOT_MARKER).write_text(str(root))  # the templates' disks refer to this path


def _configs(state: Path) -> Iterator[Path]:
    """Return the configuration files of a lab's VMs, named VMID.json."""
    return (state / "nodes").glob("*/*.json")


def _is_template(file: Path) -> bool:
    """Return whether the VM is a finished, unlocked template with a description."""
    values = json.loads(file.read_text())["values"]
    return bool(values.get("template")) and "description" in values and "lock" not in values


def _copy(source: Path, target: Path) -> None:
    """Copy templates between directories, preserving the attributes that overlayfs needs."""
    parts = [str(source / name) for name in ("disks", "nodes", "volumes.json")]
    subprocess.run(["cp", "-a", "--reflink=auto", *parts, str(target)], check=True)


@contextmanager
def _locked(root: Path) -> Iterator[Path]:
    """Lock and yield the template cache directory of this root filesystem."""
    with root.with_name("templates.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield root.with_name(f"{root.name}-templates")
