"""The parts of the proxy role that can be tested without ProxySQL."""

import json
import os
import socket
import subprocess
import sys
import threading
from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from tests.support.balancer_lab import ROLES, role_defaults
from tests.support.sample_clusters import PERCONA
from tests.support.sample_database_tier import PLATFORM
from thems_jobs import resources
from thems_jobs.clients.ssh import Ssh
from thems_jobs.core.machines.identity import get_address
from thems_jobs.core.roles.database.proxysql_version import MINIMUM
from thems_jobs.ops.roles.proxy import check_proxysql_versions


def test_a_hung_proxy_cannot_hold_the_vip() -> None:
    """Its port stays open, so keepalived's check waits for the MySQL greeting."""
    defaults = yaml.safe_load(resources.find_resource("ansible", "roles", "proxy", "defaults", "main.yml").read_text())
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        check = ["/bin/sh", "-c", defaults["proxy_vrrp_check"]["proxysql"].replace("{{ proxy_port }}", str(port))]
        assert subprocess.run(check, check=False).returncode != 0

        def greet() -> None:
            for _ in range(2):  # the first check's connection is still in the backlog
                server.accept()[0].sendall(b"J\0\0\0\n8.0.30\0")

        threading.Thread(target=greet, daemon=True).start()
        assert subprocess.run(check, check=False).returncode == 0
    assert subprocess.run(check, check=False).returncode != 0


def write_program(path: Path, version: str) -> None:
    path.write_text(f"#!/bin/sh\necho 'ProxySQL version {version}, codename Truls'\n")
    path.chmod(0o755)


def test_the_role_refuses_a_vulnerable_proxysql_unless_it_is_in_use(tmp_path: Path) -> None:
    versions = {"old": "3.0.9-percona-1.1", "new": "3.0.10-1-gabcdef0", "running": "2.7.3-percona-1.1"}
    for name, version in versions.items():
        (tmp_path / name).mkdir()
        write_program(tmp_path / name / "proxysql", version)
    (tmp_path / "running" / "proxysql.db").touch()
    variables = {
        "proxy_folder": f"{tmp_path}/{{{{ inventory_hostname }}}}", "proxy_program_file": "{{ proxy_folder }}/proxysql",
        "proxy_minimum_version": role_defaults("proxy")["proxy_minimum_version"],
        "ansible_connection": "local", "ansible_python_interpreter": sys.executable,
    }  # fmt: skip
    tasks = [{"ansible.builtin.import_tasks": str(ROLES / "proxy" / "tasks" / "proxysql-version.yml")}]
    play = {"hosts": "all", "gather_facts": False, "vars": variables, "tasks": tasks}
    (tmp_path / "play.yml").write_text(json.dumps([play]))
    done = subprocess.run(
        [Path(sys.executable).with_name("ansible-playbook"), "--inventory", ",".join(versions), tmp_path / "play.yml"],
        capture_output=True, text=True, check=False, stdin=subprocess.DEVNULL,
        env={**os.environ, "ANSIBLE_HOME": str(tmp_path / "ansible"), "ANSIBLE_REMOTE_TMP": str(tmp_path / "remote")},
    )  # fmt: skip
    passed = {line.split()[0] for line in done.stdout.splitlines() if "failed=0" in line}
    assert passed == {"new", "running"}, done.stdout + done.stderr
    assert f"Found ProxySQL 3.0.9, expected {MINIMUM} or newer" in done.stdout


def test_doctor_warns_about_a_vulnerable_proxysql(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write_program(tmp_path / "ssh", "2.7.3-percona-1.1")
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    assert PLATFORM.database
    platform = replace(PLATFORM, database=replace(PLATFORM.database, cluster=replace(PERCONA, proxy="proxysql")))
    (tmp_path / "key").touch()
    names, ssh = ["shop-db-1", "shop-proxy-1", "shop-proxy-2"], Ssh("thems", tmp_path / "key", tmp_path)
    ssh.trust_host_keys(serving := {get_address(platform, name): "ssh-ed25519 AAAA" for name in names[:2]})
    (check,) = check_proxysql_versions(platform, ssh, names, serving)
    assert (check.name, check.ok, check.needed) == ("ProxySQL shop-proxy-1", False, False)
    assert "CVE-2026-48773" in check.remedy
    assert not [*check_proxysql_versions(PLATFORM, ssh, names, serving)], "HAProxy was checked"
    ssh.close()
