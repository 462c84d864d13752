"""`thems-galera backup` and `restore`, with temporary directories and a fake database.

tar, gzip and the processes are real. mariadb-backup, mariadbd and systemctl are small fake scripts.
"""

import json
import os
import signal
import subprocess
import sys
import tarfile
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.sample_database_tier import PLATFORM, five
from tests.support.vm_programs import install_program
from tests.support.waiting import eventually
from thems_jobs.clients.ansible import Ansible
from thems_jobs.clients.backups import Backups, Folder
from thems_jobs.clients.galera_machines import GaleraMachines
from thems_jobs.clients.ssh import Ssh
from thems_jobs.clock import SystemClock
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.roles.database.facts import Backup
from thems_jobs.core.roles.database.retention import RetentionPolicy
from thems_jobs.errors import StepFailed, Transient
from thems_jobs.jobs import galera_recover
from thems_jobs.ops.clients import Clients, DatabaseClients
from thems_jobs.ops.perform import perform

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="gives files to the account mysql, which needs root")

UUID, NO_UUID = "6c1d5a34-c9e1-11f0-9f5b-0242ac110002", "00000000-0000-0000-0000-000000000000"
STATUS = f"wsrep_cluster_status\\tPrimary\\nwsrep_cluster_state_uuid\\t{UUID}\\nwsrep_last_committed\\t41\\n"
FAKES = {
    "systemctl": '[ -e "$HERE/running" ] && echo active || echo inactive',
    "chown": ":",  # the mysql account may not exist here
    "mariadbd": """case "$*" in *--bootstrap*) echo "$*" >> "$HERE/finished";;
*--wsrep-recover*) echo 'WSREP: Recovered position: UUID:41,0-1-37' >&2;;
*) echo 'mariadbd  Ver 10.11.6-MariaDB for Linux';; esac""".replace("UUID", UUID),
    "mariadb": f"""
case "$*" in  # responses of MariaDB 11.8
*"SET GLOBAL wsrep_provider_options"*) echo 'ERROR 1210 (HY000): the wsrep-provider plugin is loaded' >&2; exit 1;;
*"wsrep_on = OFF; FLUSH SSL"*) exec touch "$HERE/loaded";;
*"FLUSH SSL"*) [ -e "$HERE/joining" ] || exec touch "$HERE/loaded"
    echo 'ERROR 1047 (08S01): WSREP has not yet prepared node for application use' >&2; exit 1;;
*"LIKE 'wsrep_ready'"*) [ ! -e "$HERE/joining" ] || exec printf 'wsrep_ready\\tOFF\\n';;
esac
[ "$1" = "--defaults-extra-file=$HERE/etc/backup.cnf" ] || exec printf '{STATUS}'
[ -e "$HERE/account" ] || exit 1  # Access denied
touch "$HERE/session"; while read -r _; do echo 1; done; rm "$HERE"/session""",
    "mariadb-backup": """
echo "$* $(cd "$HERE" && echo sess*)" >> "$HERE/asked"; case $1 in --defaults-extra-file=*) shift;; esac
for word; do case $word in --target-dir=*) target=${word#*=};; --datadir=*) data=${word#*=};; esac; done
case $1 in
--backup)
    cp -r "$HERE/mysql/." "$target/"; echo begun > "$HERE/begun"; test ! -e "$HERE/slow" || exec sleep 60
    printf 'binlog.000002\\t342\\t1-1-5,0-1-37\\n' > "$target/mariadb_backup_binlog_info"
    echo "UUID:41" > "$target/mariadb_backup_galera_info";;
--prepare) echo prepared > "$target/log";;
--move-back) test ! -e "$HERE/dies" || kill -KILL $PPID; mv "$target"/* "$data/";;
esac""".replace("UUID", UUID),
}


# The fake ssh runs the command after -- locally. The fake sudo allows only thems-galera.
SSH = """while [ "$1" != -- ]; do shift; done; exec sh -c "$2\""""
SUDO = """[ "$1" = /usr/local/sbin/thems-galera ] && shift && exec "$PYTHON" "$HERE/thems-galera" "$@\""""


class Machine:
    """A database node with all its files in one directory. `owner` runs its temporary servers."""

    def __init__(self, folder: Path, owner: str = "root") -> None:
        self.folder, self.data = folder, folder / "mysql"
        for path in (self.data, folder / "etc", folder / "bin"):
            path.mkdir(parents=True)
        for name, script in FAKES.items():
            (folder / "bin" / name).write_text(f"#!/bin/sh\n{script}\n")
            (folder / "bin" / name).chmod(0o755)
        settings = {"name": "shop-db-3", "address": "10.77.3.13", "unit": "mariadb", "bootstrap_unit": ""}
        settings |= {"flavour": "mariadb", "port": 3306, "buffer_pool_mib": 32}
        programs = {"program": "mariadbd", "client": "mariadb", "backup": str(folder / "bin" / "mariadb-backup")}
        tier = {"addresses": [f"10.77.3.{number}" for number in range(11, 17)]}
        files = {name: str(folder / "etc" / name) for name in ("peers_file", "donors_file")}
        (folder / "etc" / "galera.json").write_text(json.dumps(settings | programs | tier | files))
        places = {"/etc/mysql/thems": "etc", "/run/lock/thems-galera": "lock", "/run/mariadb-wsrep-new": "new"}
        edits = {f'"{path}': f'"{folder}/{other}' for path, other in (*places.items(), ("/var/lib/", ""))}
        edits |= {'OWNER = "mysql"': f'OWNER = "{owner}"'} if owner == "root" else {}
        install_program("thems-galera", folder, edits | {'shutil.chown(STATE, "mysql", "mysql")': "pass"})

    def has(self, name: str, there: bool = True) -> None:
        """Create or remove a flag file that the fake scripts check."""
        (self.folder / name).touch() if there else (self.folder / name).unlink(missing_ok=True)

    def fill(self, seqno: int = 41) -> None:
        for name, text in {"ibdata1": "system", "shop/orders.ibd": "orders", "galera.cache": "x" * 5000}.items():
            (self.data / name).parent.mkdir(exist_ok=True)
            (self.data / name).write_text(text)
        (self.data / "grastate.dat").write_text(f"uuid: {UUID}\nseqno: {seqno}\nsafe_to_bootstrap: 1\n")
        (self.data / "gvwstate.dat").write_text("my_uuid: here\n")

    def begin(self, *arguments: str) -> "subprocess.Popen[bytes]":
        environment = {**os.environ, "PATH": f"{self.folder / 'bin'}:{os.environ['PATH']}", "HERE": str(self.folder)}
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        command = [sys.executable, self.folder / "thems-galera", *arguments]
        return subprocess.Popen(command, env=environment, **pipes)  # type: ignore[call-overload,no-any-return]

    def run(self, *arguments: str, given: bytes = b"", code: int = 0) -> tuple[bytes, dict[str, object]]:
        """Run thems-galera and return its stdout and its JSON result. Some write that result to stderr."""
        process = self.begin(*arguments)
        out, err = process.communicate(given, timeout=60)
        assert process.returncode == code, (out[-500:], err)
        words = err if arguments[0] in ("backup", "export") else out
        return out, json.loads(words.splitlines()[-1])

    def files(self) -> dict[str, str]:
        found = {p.relative_to(self.data).as_posix(): p for p in self.data.rglob("*") if p.is_file()}
        return {name: path.read_text() for name, path in found.items()}

    def left(self) -> list[str]:
        """Return the temporary directories left beside the data directory."""
        return [path.name for path in self.folder.glob("mysql-*")]


@pytest.fixture
def source(tmp_path: Path) -> Machine:
    machine = Machine(tmp_path / "source")
    machine.fill()
    machine.has("running")
    return machine


@pytest.fixture
def empty(tmp_path: Path) -> Machine:
    return Machine(tmp_path / "empty")


@pytest.mark.parametrize("stopped", [False, True])
def test_a_backup_is_restored_unchanged_on_an_empty_node(source: Machine, empty: Machine, stopped: bool) -> None:
    source.has("running", not stopped)
    before = source.files()
    copy, note = source.run("backup", *(["--stopped"] if stopped else []))
    expected = {"member": "shop-db-3", "uuid": UUID, "seqno": 41, "version": "10.11.6-MariaDB", "stopped": stopped}
    assert note == expected | {"gtid": 37}
    assert source.files() == before
    (empty.data / "left-over").write_text("of an installation")
    _, result = empty.run("restore", given=copy)
    assert (result["seqno"], result["safe_to_bootstrap"]) == (41, False)
    assert result["uuid"] not in (UUID, NO_UUID), "the new history needs its own UUID"
    assert json.loads((empty.folder / "etc" / "emptied.json").read_text())["gtid"] == 37
    restored = empty.files()
    assert {name: restored.get(name) for name in ("ibdata1", "shop/orders.ibd", "left-over", "galera.cache")} == {
        "ibdata1": "system", "shop/orders.ibd": "orders", "left-over": None, "galera.cache": None
    }  # fmt: skip
    assert not {"gvwstate.dat", "thems-backup.json"} & restored.keys()
    assert ("log" in restored) is not stopped, "the backup of a running member was not prepared"
    again, error = empty.run("restore", given=copy, code=9)
    assert "has data of cluster" in str(error["error"]), again
    assert source.left() == empty.left() == []


def test_a_hot_backup_holds_a_session_of_the_backup_account_throughout(source: Machine) -> None:
    source.has("account")
    assert source.run("backup")[1]["seqno"] == 41
    asked = (source.folder / "asked").read_text().splitlines()
    login = f"--defaults-extra-file={source.folder}/etc/backup.cnf --backup "
    assert [line.startswith(login) for line in asked] == [True, False], asked
    assert [line.endswith("session") for line in asked] == [True, True], asked
    assert not (source.folder / "session").exists()


def test_a_backup_ends_with_a_slow_shutdown_so_that_a_newer_version_can_restore_it(source: Machine) -> None:
    """Otherwise indexes lack the entries in the change buffer, as seen when 11.8 restored a 10.11 backup."""
    source.run("backup")
    (asked,) = (source.folder / "finished").read_text().splitlines()
    assert f"--datadir={source.folder}/mysql-thems-backup/data " in asked
    assert "--innodb-fast-shutdown=0" in asked


def test_a_cluster_without_the_backup_account_is_backed_up_as_root(source: Machine) -> None:
    """The login fails, for example during a password rotation."""
    assert source.run("backup")[1]["seqno"] == 41
    asked = (source.folder / "asked").read_text().splitlines()
    assert [line.split()[0] for line in asked] == ["--backup", "--prepare"]


def test_backup_and_restore_are_refused_in_the_wrong_state(source: Machine, empty: Machine) -> None:
    assert source.run("backup", "--stopped", code=9) == (b"", {"error": "the database is running"})
    assert source.run("restore", code=9)[1] == {"error": "the database is running"}
    assert empty.run("backup", code=9)[0] == b""
    assert "no cluster data" in str(empty.run("backup", "--stopped", code=9)[1])
    source.has("running", there=False)
    assert source.run("backup", code=9)[0] == b""


@pytest.mark.parametrize("damage", ["cut", "nothing", "bent", "no note", "no database"])
def test_a_damaged_backup_changes_nothing(damage: str, source: Machine, empty: Machine, tmp_path: Path) -> None:
    copy = source.run("backup")[0]
    if damage in ("no note", "no database"):
        (tmp_path / "thems-backup.json").write_text(json.dumps({"uuid": UUID, "seqno": 41, "stopped": True}))
        (tmp_path / "ibdata1").write_text("system")
        with tarfile.open(tmp_path / "made.tar.gz", "w:gz") as tar:
            name = "ibdata1" if damage == "no note" else "thems-backup.json"
            tar.add(tmp_path / name, name)
        copy = (tmp_path / "made.tar.gz").read_bytes()
    middle = len(copy) // 2
    given = {"cut": copy[:-20], "nothing": b"", "bent": copy[:middle] + bytes(9) + copy[middle + 9 :]}.get(damage, copy)
    (empty.data / "here").write_text("before")
    result = empty.run("restore", given=given, code=9)[1]
    assert "not a complete backup" in str(result["error"])
    assert empty.files() == {"here": "before"}
    assert empty.left() == []


def test_a_killed_restore_can_be_repeated(source: Machine, empty: Machine) -> None:
    copy = source.run("backup")[0]
    empty.has("dies")
    process = empty.begin("restore")
    process.communicate(copy, timeout=60)
    assert process.returncode == -signal.SIGKILL
    assert empty.left() != []
    assert "grastate.dat" not in empty.files()
    empty.has("dies", there=False)
    assert empty.run("restore", given=copy)[1]["seqno"] == 41
    assert empty.files()["shop/orders.ibd"] == "orders"
    assert empty.left() == []


@pytest.mark.parametrize("how", ["hang up", "terminate", "kill"])
def test_a_backup_stops_when_its_caller_is_gone(how: str, source: Machine) -> None:
    source.has("slow")
    source.has("account")
    with source.begin("backup", "--attended") as process:
        assert process.stdin
        assert process.stderr
        eventually((source.folder / "begun").exists, "the backup did not start", 20)
        copying: list[Path] = []

        def both_run() -> bool:
            copying[:] = [entry for entry in Path("/proc").glob("[0-9]*") if of(source, entry)]
            return len(copying) >= 3  # thems-galera, its session and mariadb-backup

        eventually(both_run, "no child processes started", 10)
        if how == "hang up":
            process.stdin.close()
        else:
            process.send_signal(signal.SIGTERM if how == "terminate" else signal.SIGKILL)
        assert process.wait(20) == (-signal.SIGKILL if how == "kill" else 11)
        eventually(lambda: not any(of(source, entry) for entry in copying), "the backup is still running", 10)
        eventually(lambda: not (source.folder / "session").exists(), "the backup session is still open", 10)
        if how != "kill":
            assert "terminated" in process.stderr.read().decode()
            assert source.left() == []
    source.has("slow", there=False)
    assert source.run("backup")[1]["seqno"] == 41
    assert source.left() == []


@pytest.fixture
def jobs(source: Machine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[tuple[Backups, GaleraMachines]]:
    """The backup directory, and a Galera client whose SSH connections all reach `source`."""
    for name, script in (("ssh", SSH), ("sudo", SUDO)):
        (source.folder / "bin" / name).write_text(f"#!/bin/sh\n{script}\n")
        (source.folder / "bin" / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{source.folder / 'bin'}:{os.environ['PATH']}")
    monkeypatch.setenv("HERE", str(source.folder))
    monkeypatch.setenv("PYTHON", sys.executable)
    (tmp_path / "key").write_text("a key")
    ssh = Ssh("thems", tmp_path / "key", tmp_path)
    ssh.trust_host_keys({"10.77.3.13": "ssh-ed25519 AAAA"})
    yield Backups(Folder(tmp_path / "backups"), "shop-db-", RetentionPolicy()), GaleraMachines(ssh)
    ssh.close()


@pytest.mark.parametrize("stopped", [False, True])
def test_a_backup_saved_by_the_jobs_can_be_restored(
    stopped: bool, jobs: tuple[Backups, GaleraMachines], source: Machine, empty: Machine
) -> None:
    backups, machines = jobs
    source.has("running", not stopped)
    saved = backups.save("shop-db-3", lambda: machines.start_backup("10.77.3.13", stopped))
    assert (saved.member, saved.uuid, saved.seqno) == ("shop-db-3", UUID, 41)
    assert [(one.uuid, one.gtid) for one in saved.positions] == [(UUID, 37)]
    assert backups.find_damage(saved) == ""
    result = empty.run("restore", "--keep-uuid", given=Path(saved.path).read_bytes())[1]
    assert (result["uuid"], result["seqno"]) == (saved.uuid, saved.seqno)
    with pytest.raises(Transient, match="the database is running" if not stopped else "hot backup is not possible"):
        backups.save("shop-db-3", lambda: machines.start_backup("10.77.3.13", not stopped))
    assert backups.find_latest() == saved


@pytest.mark.parametrize("do", [perform, galera_recover.perform_steps])
def test_the_backup_step_is_hot_normally_and_cold_in_galera_recover(
    do: Any, jobs: tuple[Backups, GaleraMachines], source: Machine, tmp_path: Path
) -> None:
    backups, machines = jobs
    unused: Any = None  # the step needs none of these clients
    ansible = Ansible(unused, tmp_path, 60)
    databases = DatabaseClients(unused, machines, None, backups)
    clients = Clients(unused, unused, unused, ansible, unused, unused, SystemClock(), {}, databases)
    step = Step(Action.BACKUP, "shop-db-3")
    source.has("running", do is perform)
    assert do(PLATFORM, clients, (step,), five())[step.key].error is None
    newest = backups.find_latest()
    assert isinstance(newest, Backup)
    assert (newest.member, newest.seqno) == ("shop-db-3", 41)
    clients.cancel()
    error = do(PLATFORM, clients, (step,), five())[step.key].error
    assert error is not None
    assert "cancelled" in str(error)


def test_a_cancelled_backup_also_stops_on_the_node(jobs: tuple[Backups, GaleraMachines], source: Machine) -> None:
    backups, machines = jobs
    source.has("slow")
    begun = source.folder / "begun"
    cancel = threading.Thread(target=lambda: (eventually(begun.exists, "no backup", 20), backups.cancel()))
    cancel.start()
    with pytest.raises(StepFailed, match="cancelled"):
        backups.save("shop-db-3", lambda: machines.start_backup("10.77.3.13", False))
    cancel.join()
    eventually(lambda: source.left() == [], "the backup is still running", 10)
    assert backups.find_latest() is None


def of(machine: Machine, entry: Path) -> bool:
    """Return whether the process with this /proc directory is alive and belongs to the node."""
    try:
        return f"HERE={machine.folder}".encode() in (entry / "environ").read_bytes()
    except OSError:
        return False


@pytest.mark.parametrize("state", ["synced", "joining"])
def test_a_running_member_loads_its_new_certificate(source: Machine, state: str) -> None:
    (source.folder / state).touch()
    process = source.begin("take-certificate")
    output = process.communicate(timeout=60)
    assert (process.returncode, output) == (0, (b"", b""))
    assert (source.folder / "loaded").exists()
