"""FUSE mount of the upload buckets: present WordPress's two S3 upload buckets as one directory.

Usage: thems-uploads SETTINGS FOLDER

All data comes from object storage, so all web servers see the same files. A write is stored when PHP closes the file,
and nothing stays on the VM. If object storage is down, one call waits for the timeout and the next ones fail fast.
"""

import json
import mimetypes
import os
import pwd
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path

from fusepy import FUSE

from thems_vm.common.systemd import notify_systemd
from thems_vm.web.uploads.buckets import Buckets
from thems_vm.web.uploads.filesystem import Uploads
from thems_vm.web.uploads.s3 import Store


def report_readiness(folder: str) -> None:
    """Send systemd READY and WATCHDOG while the mount responds. Without them, systemd restarts this daemon."""
    while address := os.environ.get("NOTIFY_SOCKET", ""):
        with suppress(OSError):
            if os.path.ismount(folder):
                notify_systemd(address, "READY=1\nWATCHDOG=1")
        time.sleep(0.2 if not os.path.ismount(folder) else 5)


def main() -> None:
    settings, folder = sys.argv[1:]
    for kind in ("font/woff2", "image/webp", "image/avif"):
        mimetypes.add_type(kind, f".{kind.partition('/')[2]}")
    config = json.loads(Path(settings).read_text())
    signing = config.get("host", ""), config.get("region", "")
    store = Store(config["endpoint"], config["user"], Path(config["secret_file"]), *signing)
    threading.Thread(target=report_readiness, args=(folder,), daemon=True).start()
    owner = pwd.getpwnam(config["owner"]).pw_uid if "owner" in config else os.getuid()
    buckets = Buckets(store, config["pictures"], config["others"])
    uploads = Uploads(buckets, owner, can_root_delete=config.get("deletes") != "owner")
    # No kernel caching. atomic_o_trunc passes O_TRUNC to open(), so an overwrite does not first store an empty object.
    fresh = dict.fromkeys(("attr_timeout", "entry_timeout", "negative_timeout"), 0)
    options = {"nodev": True, "nosuid": True, "noexec": True, "atomic_o_trunc": True, "big_writes": True, **fresh}
    FUSE(uploads, folder, foreground=True, allow_other=True, raw_fi=True, fsname="uploads", **options)
