"""`thems-galera` starts a server only if its effective settings let it join, even with extra option files.

The files have the role's names. They are read in name order and the last one wins, as seen on MariaDB 10.11.
The server and systemctl are small fake scripts.
"""

import json
import os
from pathlib import Path

import pytest

from tests.integration.vm_tools.test_thems_galera_backups import Machine

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="thems-galera runs as root")

GOLDEN = Path(__file__).parents[1] / "golden"
OTHERS = "gcomm://10.77.3.11,10.77.3.12,10.77.3.14,10.77.3.15,10.77.3.16"  # members, then the rest of the tier
MEMBER = "[mysqld]\nwsrep_cluster_address = gcomm://10.77.3.11,10.77.3.12,10.77.3.14\n"
# The default of Percona XtraDB Cluster's Debian package. It bootstraps a new cluster.
PACKAGE = """[client]
socket=/var/run/mysqld/mysqld.sock

[mysqld]
datadir=/var/lib/mysql
wsrep_cluster_address=gcomm://
wsrep_cluster_name=pxc-cluster
wsrep_node_name=pxc-cluster-node-1
"""
SERVER = """[ "$1" = --print-defaults ] || exec echo 'mysqld  Ver 8.0.42-33.1'
echo "$0 would have been started with the following arguments:"
LC_ALL=C; cat "$HERE"/conf.d/*.cnf | sed -n 's/^\\([a-z_]*\\) *= *\\(.*\\)/--\\1=\\2 /p' | tr -d '\\n'
"""
SYSTEMCTL = 'echo "$*" >> "$HERE/asked"; [ "$1" != show ] || echo inactive\n'


def machine(folder: Path, flavour: str) -> Machine:
    """Return a stopped member with the role's files."""
    made = Machine(folder)
    role = json.loads((GOLDEN / flavour / "galera.json").read_text())
    prefix = Path(role["peers_file"]).name.removesuffix("90-thems-peers.cnf")
    settings = json.loads((folder / "etc" / "galera.json").read_text())
    settings |= {"flavour": flavour, "program": str(folder / "bin" / "server"), "bootstrap_unit": "mysql@bootstrap"}
    settings |= {key: str(folder / "conf.d" / Path(role[key]).name) for key in ("peers_file", "donors_file")}
    (folder / "etc" / "galera.json").write_text(json.dumps(settings))
    (folder / "etc" / "accounts.sql").write_text("")
    for name, script in (("server", SERVER), ("systemctl", SYSTEMCTL)):
        (folder / "bin" / name).write_text(f"#!/bin/sh\n{script}")
        (folder / "bin" / name).chmod(0o755)
    (folder / "conf.d").mkdir()
    (folder / "conf.d" / f"{prefix}71-thems-member.cnf").write_text(MEMBER)
    return made


def asked(member: Machine) -> str:
    """Return the recorded systemctl calls."""
    return (member.folder / "asked").read_text() if (member.folder / "asked").exists() else ""


JOIN = ("join", "--members", "10.77.3.11,10.77.3.12,10.77.3.13")
BOOTSTRAP = ("bootstrap", "--uuid", "00000000-0000-0000-0000-000000000000", "--seqno", "-1", "--absent", "")


@pytest.mark.parametrize("flavour", ["percona", "mariadb"])
def test_the_package_defaults_are_overridden(tmp_path: Path, flavour: str) -> None:
    member = machine(tmp_path, flavour)
    if flavour == "percona":
        (tmp_path / "conf.d" / "mysqld.cnf").write_text(PACKAGE)
    member.run(*JOIN)
    assert "start --no-block mariadb" in asked(member)
    assert member.begin("expect-others").wait(20) == 0


@pytest.mark.parametrize(
    ("name", "text", "found"),
    [
        ("zzz.cnf", PACKAGE, "wsrep_cluster_address=gcomm://,"),
        ("zzz.cnf", "[mysqld]\nwsrep_cluster_address = gcomm://10.77.9.9\n", "gcomm://10.77.9.9"),
    ],
)
def test_a_join_under_other_settings_starts_nothing(tmp_path: Path, name: str, text: str, found: str) -> None:
    member = machine(tmp_path, "percona")
    (tmp_path / "conf.d" / name).write_text(text)
    error = str(member.run(*JOIN, code=9)[1]["error"])
    assert found in error
    assert f"expected {OTHERS};" in error
    assert "start" not in asked(member)


@pytest.mark.parametrize("address", ["", "wsrep_cluster_address = gcomm://?pc.wait_prim=no", "wsrep_cluster_address ="])
def test_a_member_without_peers_is_not_started(tmp_path: Path, address: str) -> None:
    """This includes the bootstrap node, whose next start would create another cluster."""
    member = machine(tmp_path, "percona")
    for path in (tmp_path / "conf.d").iterdir():
        path.unlink()
    (tmp_path / "conf.d" / "my.cnf").write_text(f"[mysqld]\n{address}\n")
    for command in (BOOTSTRAP, ("expect-others",)):
        assert "found wsrep_cluster_address=" in str(member.run(*command, code=9)[1]["error"])
    assert "start" not in asked(member)


def test_percona_bootstraps_in_the_unit_that_restarts_it_as_a_joiner(tmp_path: Path) -> None:
    """That is also the unit in which clustercheck looks for the server to fence."""
    member = machine(tmp_path, "percona")
    (tmp_path / "bin" / "mariadb").write_text("#!/bin/sh\nprintf 'wsrep_ready\\tON\\n'\n")
    member.run(*BOOTSTRAP)
    assert [line for line in asked(member).splitlines() if line.startswith("start")] == ["start --no-block mariadb"]
    assert (tmp_path / "new-cluster").read_text() == "_WSREP_NEW_CLUSTER=--wsrep-new-cluster\n"
    unit = (GOLDEN / "percona" / "unit.conf").read_text()
    assert "\nEnvironmentFile=-/run/mariadb-wsrep-new-cluster\n" in unit
    assert "\nExecStart=/usr/sbin/mysqld $_WSREP_NEW_CLUSTER " in unit
    assert unit.index("\nExecStartPre=\n") < unit.index("thems-galera expect-others"), "the reset drops the guard"


def test_the_unit_checks_for_peers_before_every_start() -> None:
    for flavour in ("percona", "mariadb"):
        assert (
            "\nExecStartPre=+/usr/local/sbin/thems-galera expect-others\n"
            in (GOLDEN / flavour / "unit.conf").read_text()
        )
