"""A real S3 server as one local process, with the users of the role `store`.

It is MinIO, unless the environment variable WEED names a SeaweedFS binary, or is "pinned".
"""

import json
import os
import secrets
import subprocess
import sys
import warnings
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

import requests
import trustme
from minio import Minio, MinioAdmin
from minio.credentials.providers import StaticProvider
from urllib3.exceptions import InsecureRequestWarning

from tests.support.conda_programs import install_package
from tests.support.go_programs import fetch_pinned
from tests.support.ports import free_port, reserve_port
from tests.support.waiting import eventually
from thems_jobs import resources
from thems_jobs.core import binaries
from thems_jobs.core.s3_policies import build_user_policy
from thems_jobs.core.schema.store import BucketConfig, Store

MINIO_VERSION = "2025.01.20.14.49.07"
MINIO_HEALTH_PATH = "/minio/health/cluster"  # 200 while there is a write quorum
WEED = os.environ.get("WEED", "")
HEALTH_PATH = "/healthz" if WEED else MINIO_HEALTH_PATH
KEY = secrets.token_hex(16)
USERS = {
    "shop": ["uploads"], "releaser": ["releases"],
    "copier": ["dr-uploads", "dr-shop-files", "dr-releases", "dr-backups"],
}  # fmt: skip
UPLOADERS = {"thems-binlog": ("backups", "shop-db-binlog/")}  # on MinIO, a test that needs them creates them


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
    variables = {"store_key": KEY, "store_users": USERS, "store_uploaders": UPLOADERS}
    variables["ansible_python_interpreter"] = sys.executable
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


def s3_server(folder: Path) -> AbstractContextManager[str]:
    """Run the server in a folder and yield its S3 endpoint, HOST:PORT."""
    return run_seaweedfs(folder) if WEED else run_minio(folder)


def install_minio() -> Path:
    """Return MinIO's binary. The first call downloads it."""
    return install_package("minio-server", MINIO_VERSION) / "bin" / "minio"


@contextmanager
def run_minio(
    folder: Path, authority: trustme.CA | None = None, region: str = "", address: str = "127.0.0.1"
) -> Iterator[str]:
    """Run MinIO and yield HOST:PORT. With `authority`, it speaks TLS as `localhost`; its CA is FOLDER/ca.pem."""
    program, port = install_minio(), free_port()
    (certificates := folder / "certs").mkdir(exist_ok=True)
    endpoint = f"{'localhost' if authority else address}:{port}"
    if authority:
        authority.cert_pem.write_to_path(folder / "ca.pem")
        issued = authority.issue_cert("localhost")
        issued.private_key_pem.write_to_path(certificates / "private.key")
        issued.cert_chain_pems[0].write_to_path(certificates / "public.crt")
    settings = {
        "MINIO_ROOT_USER": "thems", "MINIO_ROOT_PASSWORD": KEY, "MINIO_BROWSER": "off", "MINIO_UPDATE": "off",
        "MINIO_SITE_REGION": region,
    }  # fmt: skip
    command = [program, "server", "--address", f"{address}:{port}", "--certs-dir", certificates, folder / "drive"]
    url = f"{'https' if authority else 'http'}://{endpoint}{MINIO_HEALTH_PATH}"
    with (
        (folder / "log").open("w") as log,
        subprocess.Popen(command, stdout=log, stderr=log, env=os.environ | settings) as process,
    ):
        try:
            eventually(lambda: is_healthy(url, process, folder), "MinIO does not start", 60)
            for user, buckets in USERS.items():
                add_minio_user(endpoint, user, build_user_policy(buckets), is_tls=authority is not None)
            yield endpoint
        finally:
            process.kill()


def add_minio_user(endpoint: str, user: str, policy: dict[str, object], is_tls: bool = False) -> None:
    """Create a user whose secret is `key_of(user)`, with its own policy."""
    admin = MinioAdmin(endpoint=endpoint, credentials=StaticProvider("thems", KEY), secure=is_tls, cert_check=False)
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", InsecureRequestWarning)
        admin.user_add(user, key_of(user))
        admin.policy_add(user, policy=policy)
        admin.policy_set(user, user=user)


@contextmanager
def run_seaweedfs(folder: Path) -> Iterator[str]:
    """Run SeaweedFS and yield HOST:PORT."""
    weed, users = fetch_pinned(binaries.WEED) if WEED == "pinned" else WEED, folder / "s3.json"
    write_users(users)
    master, volume, filer, s3 = ports()
    # Each bucket takes volumes of its own. With none left, every write to a new bucket gets HTTP 500.
    command = [
        str(weed), "-logtostderr", "server", f"-dir={folder}", "-ip=127.0.0.1",
        f"-master.port={master}", f"-volume.port={volume}", "-volume.max=500", "-master.volumeSizeLimitMB=16",
        "-filer", f"-filer.port={filer}", "-s3", f"-s3.port={s3}", f"-s3.config={users}", "-s3.port.iceberg=0",
        "-s3.port.lance=0", "-s3.allowDeleteBucketNotEmpty=false", "-master.telemetry=false",
    ]  # fmt: skip
    with (folder / "log").open("w") as log, subprocess.Popen(command, stdout=log, stderr=log, cwd=folder) as process:
        try:
            eventually(
                lambda: is_healthy(f"http://127.0.0.1:{s3}/healthz", process, folder), "SeaweedFS does not start", 40
            )
            yield f"127.0.0.1:{s3}"
        finally:
            process.kill()


def is_healthy(url: str, process: "subprocess.Popen[bytes]", folder: Path) -> bool:
    if process.poll() is not None:
        raise RuntimeError(f"the S3 server has exited; its log: {(folder / 'log').read_text()[-2000:]}")
    return requests.get(url, timeout=2, verify=str(folder / "ca.pem")).status_code == 200


def store_in(folder: Path, key: str = KEY, **buckets: BucketConfig) -> Store:
    """Return the platform file's `store` section, and write its secret to a file."""
    (folder / "store-key").write_text(f"{key}\n")
    return Store(str(folder / "store-key"), buckets)


def login(endpoint: str, user: str) -> Minio:
    """Return a client that uses the store as this user."""
    return Minio(endpoint, user, key_of(user), secure=False)
