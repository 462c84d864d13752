"""A real SeaweedFS as one local process, with the users of the role `store`."""

import json
import os
import secrets
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import requests
from minio import Minio

from tests.support.ports import reserve_port
from tests.support.waiting import eventually
from thems_jobs import resources
from thems_jobs.core.schema.store import BucketConfig, Store

KEY = secrets.token_hex(16)
USERS = {
    "shop": ["uploads"], "releaser": ["releases"],
    "copier": ["uploads", "shop-files", "releases", "backups"],
}  # fmt: skip


def key_of(user: str) -> str:
    """Return a user's secret, as the role derives it from the jobs' own."""
    import hashlib

    return KEY if user == "thems" else hashlib.sha256(f"s3 {user} {KEY}".encode()).hexdigest()


def ports() -> list[int]:
    """Reserve and return four ports for SeaweedFS, which also uses each port plus 10000."""
    found = list[int]()
    while len(found) < 4:
        port = 11000 + secrets.randbelow(10000)  # both are below the ephemeral range
        if reserve_port(port) and reserve_port(port + 10000):
            found.append(port)
    return found


def write_users(target: Path) -> None:
    """Write the file that the role would write, with Ansible's own template module."""
    variables = {"store_key": KEY, "store_users": USERS, "ansible_python_interpreter": sys.executable}
    source = resources.find_resource("ansible", "roles", "store", "templates", "s3.json.j2")
    done = subprocess.run(
        [
            Path(sys.executable).with_name("ansible"), "localhost", "--connection", "local",
            "--module-name", "ansible.builtin.template", "--args", f"src={source} dest={target}",
            "--extra-vars", json.dumps(variables),
        ],
        capture_output=True, text=True, check=False,
        env={**os.environ, "ANSIBLE_HOME": str(target.parent / "ansible"), "LC_ALL": "C.UTF-8",
             "ANSIBLE_REMOTE_TMP": str(target.parent / "remote")},
    )  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr


@contextmanager
def s3_server(folder: Path) -> Iterator[str]:
    """Run the server in a folder and yield its S3 endpoint, HOST:PORT."""
    users = folder / "s3.json"
    write_users(users)
    master, volume, filer, s3 = ports()
    command = [
        str(Path(sys.executable).with_name("weed")), "-logtostderr", "server", f"-dir={folder}", "-ip=127.0.0.1",
        f"-master.port={master}", f"-volume.port={volume}", "-volume.max=30", "-master.volumeSizeLimitMB=16",
        "-filer", f"-filer.port={filer}", "-s3", f"-s3.port={s3}", f"-s3.config={users}", "-s3.port.iceberg=0",
        "-s3.port.lance=0", "-s3.allowDeleteBucketNotEmpty=false", "-master.telemetry=false",
    ]  # fmt: skip
    with (folder / "log").open("w") as log, subprocess.Popen(command, stdout=log, stderr=log, cwd=folder) as process:
        try:
            eventually(lambda: answers(s3, process, folder / "log"), "SeaweedFS does not start", 40)
            yield f"127.0.0.1:{s3}"
        finally:
            process.kill()


def answers(port: int, process: "subprocess.Popen[bytes]", log: Path) -> bool:
    if process.poll() is not None:
        raise RuntimeError(f"SeaweedFS has exited; its log: {log.read_text()[-2000:]}")
    return requests.get(f"http://127.0.0.1:{port}/healthz", timeout=2).status_code == 200


def store_in(folder: Path, key: str = KEY, **buckets: BucketConfig) -> Store:
    """Return the platform file's `store` section, and write its secret to a file."""
    (folder / "store-key").write_text(f"{key}\n")
    return Store(str(folder / "store-key"), buckets)


def login(endpoint: str, user: str) -> Minio:
    """Return a client that uses the store as this user."""
    return Minio(endpoint, user, key_of(user), secure=False)
