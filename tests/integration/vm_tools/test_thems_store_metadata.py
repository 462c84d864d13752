"""`thems-store load-names`, with temporary directories. `weed` is a script that records its input."""

import io
import json
import subprocess
import sys
import tarfile
import time
from pathlib import Path

import pytest

from tests.support.vm_programs import install_program


@pytest.mark.parametrize(
    ("has_bootstrapped", "backup_age_s", "options", "code"),
    [(True, 3600, [], 0), (True, -3600, [], 9), (False, 3600, [], 9), (True, -3600, ["--force"], 0)],
)
def test_metadata_is_loaded_only_into_a_cluster_that_was_created_after_its_backup(
    has_bootstrapped: bool, backup_age_s: int, options: list[str], code: int, tmp_path: Path
) -> None:
    paths = ("/etc/thems-store", "/var/lib/thems-store", "/usr/local/bin")
    install_program("thems-store", tmp_path, {f'"{path}': f'"{tmp_path}' for path in paths})
    (tmp_path / "weed").write_text("#!/bin/sh\ncat > told\n")
    (tmp_path / "weed").chmod(0o755)
    address = "10.77.5.11"
    (tmp_path / "settings.json").write_text(json.dumps({"address": address, "addresses": [address]}))
    (tmp_path / "cluster.json").write_text(json.dumps({"machines": {"shop-store-1": address}, "new": has_bootstrapped}))
    backup, entry = io.BytesIO(), tarfile.TarInfo("names.meta")
    entry.mtime = int(time.time()) - backup_age_s
    with tarfile.open(fileobj=backup, mode="w:gz") as archive:
        archive.addfile(entry)
    command = [sys.executable, str(tmp_path / "thems-store"), "load-names", *options]
    done = subprocess.run(command, input=backup.getvalue(), capture_output=True, check=False)
    assert (done.returncode == 9, (tmp_path / "told").exists()) == (code == 9, code == 0), done
