"""Golden files for the configuration of Percona XtraDB Cluster and ProxySQL, which these tests cannot run.

Ansible's template module renders them. After an intended change, run WRITE_GOLDEN=1 pytest and review the diff.
"""

import hashlib
import json
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from thems_jobs import resources
from thems_jobs.clients.mysql import mariadb

HERE = Path(__file__).parents[1]
PLAYBOOK = HERE / "playbooks" / "render_database.yml"
SHARED = ("proxysql.cnf", "clustercheck.socket", "backup.cnf")  # identical for both flavours

VARIABLES: dict[str, Any] = {
    "thems_platform": "shop",
    "ansible_managed": "Ansible managed",
    "database_settings": {
        "cluster_name": "shop", "port": 3306, "addresses": [f"192.0.2.{number}" for number in range(151, 155)],
        "user": "thems", "application_user": "shop", "application_database": "shop", "proxysql_user": "thems",
        "gcache_mib": 2048, "max_connections": 400, "memory_mib": 32768, "cores": 8,
    },
    "database_proxy_statistics": "192.0.2.20:8404",
    "database_binlog": {"upload": {
        "endpoints": ["https://192.0.2.171:9000"], "region": "us-east-1", "bucket": "backups",
        "prefix": "shop-db-binlog/", "user": "thems-binlog",
    }},
    "database_binlog_recipient": "age1recipient",
    "database_password": "it's a \\secret",
    "database_application_password": "another",
    "proxy_admin_password": "of-the-admin",
    "proxy_monitor_password": "of-the-jobs",
    "proxy_application_password": "of-the-shop",
}  # fmt: skip


def render(target: Path, flavour: str, disk_gib: int = 200, **vm: int) -> dict[str, str]:
    """Return the files that the roles render for this flavour and VM (memory_mib, cores), as {name: content}."""
    inventory = target / "inventory"
    inventory.write_text(
        f"shop-db-1 ansible_connection=local ansible_host=192.0.2.151 ansible_python_interpreter={sys.executable}\n"
    )
    settings = {**VARIABLES["database_settings"], "flavour": flavour, **vm}
    (key_file := target / "store-key").write_text("of-the-store\n")
    secrets = {"store_key_file": str(key_file), "store_ca_file": "ca.pem"}
    own = {"database_settings": settings, "database_disk_gib": disk_gib, "database_secrets": secrets}
    folder = target / "files"
    folder.mkdir()
    done = subprocess.run(
        [
            Path(sys.executable).with_name("ansible-playbook"), "--inventory", inventory, PLAYBOOK,
            "--extra-vars", json.dumps({**VARIABLES, "target": str(folder), **own}),
        ],
        capture_output=True, text=True, check=False,
        env={
            **os.environ, "ANSIBLE_CONFIG": str(resources.find_resource("ansible", "ansible.cfg")),
            "ANSIBLE_HOME": str(target / "ansible"), "ANSIBLE_REMOTE_TMP": str(target / "remote"),
        },
    )  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr
    return {path.name: path.read_text() for path in folder.iterdir()}


@pytest.mark.parametrize("flavour", ["percona", "mariadb"])
def test_the_rendered_files_match_the_golden_files(tmp_path: Path, flavour: str) -> None:
    rendered = render(tmp_path, flavour)
    golden = HERE / "golden" / flavour
    if os.environ.get("WRITE_GOLDEN"):
        golden.mkdir(parents=True, exist_ok=True)
        for name, text in rendered.items():
            (golden / name).write_text(text)
    assert rendered == {path.name: path.read_text() for path in golden.iterdir()}


@pytest.mark.parametrize(
    ("vm", "redo_mib", "io_capacity"),
    [
        ({"memory_mib": 512, "cores": 1, "disk_gib": 4}, 128, 250),
        ({"memory_mib": 262144, "cores": 32, "disk_gib": 40}, 2048, 2000),  # the disk limits the redo log
    ],
)
def test_settings_scale_with_the_vm(tmp_path: Path, vm: dict[str, int], redo_mib: int, io_capacity: int) -> None:
    rendered = render(tmp_path, "mariadb", **vm)
    assert f"\ninnodb_log_file_size = {redo_mib}M\n" in rendered["common-mariadb.cnf"]
    assert f"\ninnodb_io_capacity = {io_capacity}\n" in rendered["member-mariadb.cnf"]


def test_shared_files_are_identical_for_both_flavours() -> None:
    percona, maria = (HERE / "golden" / flavour for flavour in ("percona", "mariadb"))
    for name in SHARED:
        assert (percona / name).read_text() == (maria / name).read_text()
    assert "'it''s a \\\\secret'" in (percona / "accounts.sql").read_text()


def test_the_archiver_has_the_secret_that_the_store_derives_for_it() -> None:
    upload = json.loads((HERE / "golden" / "mariadb" / "binlog.json").read_text())["upload"]
    assert upload["secret"] == hashlib.sha256(b"s3 thems-binlog of-the-store").hexdigest()


@pytest.mark.parametrize("flavour", ["percona", "mariadb"])
def test_backups_use_the_account_that_the_role_creates_and_the_client_detects(flavour: str) -> None:
    login = dict(re.findall(r"^(\w+) = (.*)$", (HERE / "golden" / flavour / "backup.cnf").read_text(), re.MULTILINE))
    accounts = (HERE / "golden" / flavour / "accounts.sql").read_text()
    assert login["user"] in mariadb.BACKUP_USERS
    assert f"ALTER USER '{login['user']}'@'localhost' IDENTIFIED BY '{login['password']}';" in accounts
    assert login["password"] not in (VARIABLES["database_password"], VARIABLES["database_application_password"])
