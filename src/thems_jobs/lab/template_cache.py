"""The templates of earlier labs, kept beside the root filesystem that they are made from.

A new lab is like a cluster that has them already. Whether they are still good is for thems-jobs to say, as anywhere: by
what their descriptions tell. A lab keeps none if its machines could get packages that the next one does not have.
"""

import fcntl
import json
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlsplit

from thems_jobs.lab.layout import SHOP_HTTPS_PORT, SHOP_PORT, LabLayout

ROOT_MARKER = "root"  # written last: the path of the root filesystem


def restore_templates(layout: LabLayout, root: Path) -> list[int]:
    """Let a lab that is about to start have the templates that were kept for this root filesystem; return their ids."""
    with _locked(root) as kept:
        if (kept / ROOT_MARKER).is_file() and (kept / ROOT_MARKER).read_text() == str(root):
            _copy(kept, layout.state)
    return sorted(int(file.stem) for file in _configs(layout.state))


def cache_templates(layout: LabLayout) -> None:
    """Given a lab that runs no more, keep its templates instead of earlier ones. Its state is of no use afterwards."""
    images, packages = [*layout.images.glob("*/lower")], [*layout.apt_repository.glob("pool/*.deb")]
    if not layout.endpoint.exists() or (len(images), len(packages)) != (1, 1):  # without the first, it was never up
        return
    ids = {int(file.stem) for file in _configs(layout.state) if _is_template(file)}
    if not ids or urlsplit(layout.shop).port not in (SHOP_PORT, SHOP_HTTPS_PORT):
        return
    layout.endpoint.unlink()  # if this is killed, what is left is not kept
    root = Path(images[0].read_text().splitlines()[-1])
    volumes = [volume for volume in json.loads((layout.state / "volumes.json").read_text()) if volume["vmid"] in ids]
    new = layout.state / "kept"
    new.mkdir()
    (new / "volumes.json").write_text(json.dumps(volumes))
    for path in [file for file in _configs(layout.state) if int(file.stem) in ids] + [
        layout.state / "disks" / volume["directory"] for volume in volumes if volume["directory"]
    ]:
        place = new / path.relative_to(layout.state)
        place.parent.mkdir(parents=True, exist_ok=True)
        path.rename(place)
    with _locked(root) as kept:
        if kept.is_dir():
            shutil.rmtree(kept)
        kept.mkdir(mode=0o700)
        _copy(new, kept)
        (kept / ROOT_MARKER).write_text(str(root))  # their disks name it


def _configs(state: Path) -> Iterator[Path]:
    """Return the configuration files of a lab's VMs, which have their ids as names."""
    return (state / "nodes").glob("*/*.json")


def _is_template(file: Path) -> bool:
    """True if this VM is a finished template that says what it was made from."""
    values = json.loads(file.read_text())["values"]
    return bool(values.get("template")) and "description" in values and "lock" not in values


def _copy(source: Path, target: Path) -> None:
    """Copy templates from one folder into another, with all that overlayfs needs of their disks."""
    parts = [str(source / name) for name in ("disks", "nodes", "volumes.json")]
    subprocess.run(["cp", "-a", "--reflink=auto", *parts, str(target)], check=True)


@contextmanager
def _locked(root: Path) -> Iterator[Path]:
    """Give the folder for templates of this root filesystem, while no other lab uses it."""
    with root.with_name("templates.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield root.with_name(f"{root.name}-templates")
