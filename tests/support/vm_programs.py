"""The programs of `thems_vm`, packed as the VMs get them."""

import atexit
import shutil
import tempfile
from collections.abc import Mapping
from functools import cache
from pathlib import Path

from thems_jobs import resources
from thems_jobs.programs import build_zipapp, collect_sources


def install_program(name: str, folder: Path, edits: Mapping[str, str] | None = None) -> Path:
    """Write a program's zipapp to a folder, and return its path. `edits` replace text in it, such as a path."""
    sources = collect_sources(name)
    for old, new in (edits or {}).items():
        assert any(old in text for text in sources.values()), old
        sources = {module: text.replace(old, new) for module, text in sources.items()}
    (folder / name).write_bytes(build_zipapp(sources))
    (folder / name).chmod(0o755)
    return folder / name


@cache
def find_program(name: str) -> Path:
    """Return the path of an unchanged program. As on a web server, thems-release has its helpers beside it."""
    if name == "thems-release":
        find_program("thems-mounts")
        for script in resources.find_resource("ansible", "roles", "web", "files").glob("*.php"):
            shutil.copy(script, _make_folder())
    return install_program(name, _make_folder())


@cache
def _make_folder() -> Path:
    folder = Path(tempfile.mkdtemp(prefix="thems-programs-"))
    folder.chmod(0o755)
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    return folder
