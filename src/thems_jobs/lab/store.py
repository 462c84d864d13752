"""Adding object storage to a lab's platform file."""

import hashlib
import json
import re
import shutil
import subprocess
from enum import StrEnum
from pathlib import Path

from thems_jobs.lab import first_day
from thems_jobs.lab.errors import LabError
from thems_jobs.lab.layout import LabLayout
from thems_jobs.lab.secrets import make_ca, make_password

MINIO_VERSION = "2025.01.20.14.49.07"  # of conda-forge's minio-server; it has known vulnerabilities
OTHER_FLAVOUR = "this lab already has the other flavour. Start a new lab: thems-jobs lab down"


class Flavour(StrEnum):
    """The S3 server of a lab."""

    SEAWEEDFS = "seaweedfs"
    MINIO = "minio"


def add_store(layout: LabLayout, flavour: Flavour, cache: Path) -> bool:
    """Add object storage to the platform file. Return False if it is already there. Raise LabError on failure."""
    if layout.has_preset:
        return _add_to_preset(layout, flavour, cache)
    text = layout.platform.read_text()
    if "\nstore:\n" in text:
        if (flavour is Flavour.MINIO) != bool(re.search(r"^ +flavour: minio$", text, re.MULTILINE)):
            raise LabError(OTHER_FLAVOUR)
        return False
    text = re.sub(rf"^( *)#(store|{flavour}) ", r"\1", text, flags=re.MULTILINE)
    if flavour is Flavour.MINIO:
        source = json.dumps(_describe_minio(cache))
        text = text.replace("\nstore:\n", f"\nbinaries:\n  minio: {source}\n\nstore:\n")
    layout.platform.write_text(text)
    return True


def _add_to_preset(layout: LabLayout, flavour: Flavour, cache: Path) -> bool:
    platform = first_day.read_platform(layout)
    if "store" not in platform["preset"].get("without", ()):
        if (flavour is Flavour.MINIO) != ("binaries" in platform):
            raise LabError(OTHER_FLAVOUR)
        return False
    make_ca("store", layout.store_ca_key, layout.store_ca)
    make_password(layout.store_key)
    settings: dict[str, object] = {"database.cluster.backup.folder": layout.backups.name}  # where they are so far
    if flavour is Flavour.MINIO:
        settings |= {
            "binaries.minio": _describe_minio(cache),
            "store.cluster": {"flavour": "minio", "metadata_backup_folder": ""},
            "tiers.store": {"minimum": 4, "baseline": 4, "health": {"port": 8404}},
        }  # fmt: skip
    return first_day.change_platform(layout, settings, "store")


def _describe_minio(cache: Path) -> dict[str, str]:
    """Return the value of `binaries.minio`."""
    binary = _install_minio(cache / f"minio-{MINIO_VERSION}")
    return {"file": str(binary), "sha256": hashlib.sha256(binary.read_bytes()).hexdigest()}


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
