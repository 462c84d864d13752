"""Metadata backups, fsync and the expiry of versions."""

import json
import re
import subprocess
import sys
import tempfile
from pathlib import Path

from thems_vm.common.errors import CommandFailed, PreconditionFailed
from thems_vm.common.process import run
from thems_vm.store.results import SeaweedStatus
from thems_vm.store.seaweedfs.cluster import CLUSTER, STATE, Json, Settings, run_shell
from thems_vm.store.seaweedfs.status import is_active, show

METADATA_FILE = "names.meta"
UNFINISHED = "48h"  # longer than any upload takes
EXPIRE_S = 120  # run time of a lifecycle pass, which blocks repairs


def enable_fsync(settings: Settings) -> SeaweedStatus:
    """Enable fsync, so that each object is on both nodes' disks before it is acknowledged. It is off by default."""
    rule = "fs.configure -locationPrefix=/buckets/"
    if '"fsync":  true' not in run_shell(settings, "fs.configure"):
        run_shell(settings, f"{rule} -fsync -apply")
    if not re.search(r'"fsync":\s*true', run_shell(settings, "fs.configure")):
        raise CommandFailed("fsync could not be enabled for /buckets/")
    return show(settings)


def save_metadata(settings: Settings) -> Json:
    """Write a backup of the object metadata to stdout as tar.gz, and return the backup's own metadata."""
    with tempfile.TemporaryDirectory(dir=STATE) as folder:
        output = run_shell(settings, f"fs.meta.save -o {folder}/{METADATA_FILE} /buckets", timeout_s=3600)
        count = re.search(r"total \d+ directories, (\d+) files", output)
        if not count:
            raise CommandFailed(f"the metadata backup failed: {output.strip()[-300:]}")
        run("tar", "--create", "--gzip", "-C", folder, METADATA_FILE, stdout=sys.stdout.buffer, timeout_s=None)
    metadata = {"member": settings["name"], "version": settings["version"], "stopped": False}
    return metadata | {"uuid": "", "seqno": int(count[1])}  # the number of objects


def load_metadata(settings: Settings, force: bool) -> SeaweedStatus:
    """Restore the object metadata on stdin to a cluster that has lost it but still has its volumes.

    In any other cluster, old entries would replace the current ones, and point to data that has since been deleted.
    """
    with tempfile.TemporaryDirectory(dir=STATE) as folder:
        if code := subprocess.call(["tar", "--extract", "--gzip", "-C", folder]):
            raise CommandFailed(f"the backup cannot be unpacked: tar exited with {code}")
        if not force and not has_bootstrapped_after(Path(folder, METADATA_FILE).stat().st_mtime):
            raise PreconditionFailed(
                "this node has not run `join --new` since the backup, so the cluster's metadata may be newer: "
                "load it on the node that has, or add --force"
            )
        run_shell(settings, f"fs.meta.load -v=false {folder}/{METADATA_FILE}", timeout_s=3600)
    return show(settings)


def has_bootstrapped_after(at: float) -> bool:
    """Return whether this node created the present cluster after `at` (Unix time)."""
    return CLUSTER.exists() and json.loads(CLUSTER.read_text())["new"] and CLUSTER.stat().st_mtime > at


def expire(settings: Settings, log_days: int) -> Json:
    """Delete expired noncurrent versions. The nodes run this in turn, each resuming where the previous one stopped.

    Also delete the parts of aborted multipart uploads, which no object listing shows, and purge the metadata change log
    after `log_days`. SeaweedFS finds noncurrent versions through that log and never purges it itself.
    """
    if is_active():
        run_shell(settings, f"s3.clean.uploads -timeAgo={UNFINISHED}", timeout_s=3600)
        run_shell(settings, f"fs.log.purge -daysAgo {log_days}", timeout_s=3600)
        shards = f"-shards 0-15 -s3 {settings['address']}:18333"
        run_shell(settings, f"s3.lifecycle.run-shard {shards} -events 0 -runtime {EXPIRE_S}s", timeout_s=86400)
    return {}
