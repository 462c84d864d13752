"""Adding object storage to a lab's platform file."""

import hashlib
import re
import shutil
import subprocess
from enum import StrEnum
from pathlib import Path

from thems_jobs.lab.errors import LabError
from thems_jobs.lab.layout import LabLayout

MINIO_VERSION = "2025.01.20.14.49.07"  # of conda-forge's minio-server; it has known vulnerabilities


class Flavour(StrEnum):
    """The S3 server of a lab."""

    SEAWEEDFS = "seaweedfs"
    MINIO = "minio"


def add_store(layout: LabLayout, flavour: Flavour) -> bool:
    """Add object storage to the platform file. Return False if it is already there. Raise LabError on failure."""
    text = layout.platform.read_text()
    if "\nstore:\n" in text:
        if (flavour is Flavour.MINIO) != bool(re.search(r"^ +flavour: minio$", text, re.MULTILINE)):
            raise LabError("this lab already has the other flavour. Start a new lab: thems-jobs lab down")
        return False
    text = re.sub(rf"^( *)#(store|{flavour}) ", r"\1", text, flags=re.MULTILINE)
    if flavour is Flavour.MINIO:
        binary = _install_minio(layout.cache / f"minio-{MINIO_VERSION}")
        source = f'{{file: "{binary}", sha256: "{hashlib.sha256(binary.read_bytes()).hexdigest()}"}}'
        text = text.replace("\nstore:\n", f"\nbinaries:\n  minio: {source}\n\nstore:\n")
    layout.platform.write_text(text)
    return True


def _install_minio(prefix: Path) -> Path:
    """Return the path of conda-forge's MinIO in `prefix`. Install it on first use."""
    binary, marker = prefix / "bin" / "minio", prefix / ".installed"
    if marker.exists():
        return binary
    if not (micromamba := shutil.which("micromamba")):
        raise LabError("MinIO comes from conda-forge, and micromamba is missing. See https://mamba.readthedocs.io")
    shutil.rmtree(prefix, ignore_errors=True)  # left by an interrupted run
    channel = ["--override-channels", "--channel", "conda-forge", f"minio-server={MINIO_VERSION}"]
    options = ["--yes", "--quiet", "--root-prefix", str(prefix.with_name("mamba")), "--prefix", str(prefix)]
    done = subprocess.run([micromamba, "create", *options, *channel], capture_output=True, text=True, check=False)
    if done.returncode:
        raise LabError(f"micromamba cannot install MinIO: {(done.stdout + done.stderr).strip()[-500:]}")
    marker.touch()
    return binary
