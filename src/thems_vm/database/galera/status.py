"""The state of the local member."""

import os
import re
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from thems_vm.common.errors import CommandFailed, PreconditionFailed
from thems_vm.common.files import read_json
from thems_vm.common.process import ANY_CODE, execute, run
from thems_vm.common.systemd import get_unit_state
from thems_vm.database.galera.settings import (
    DATA,
    LAST_WIPE,
    NIL_UUID,
    QUERY_S,
    RECOVER_S,
    STATE,
    UUID,
    Settings,
    State,
)
from thems_vm.database.results import MemberStatus, Wipe


def show(settings: Settings) -> MemberStatus:
    """Return the member's state: from the running server, or from its files if it is stopped."""
    state = read_state()
    result = MemberStatus(
        is_running(settings), state["uuid"], state["seqno"], "none", settings["name"], state["safe_to_bootstrap"],
        data=measure_data(), version=read_version(settings), emptied=read_last_wipe(),
    )  # fmt: skip
    if result.running:
        status = run_query(settings, "SHOW GLOBAL STATUS LIKE 'wsrep_%'")
        if status.get("wsrep_cluster_status") == "Primary":
            result = replace(result, view="bootstrapped" if has_bootstrapped() else "member")
        if UUID.fullmatch(uuid := status.get("wsrep_cluster_state_uuid", "")):
            result = replace(result, uuid=uuid, seqno=int(status["wsrep_last_committed"]))
    elif result.seqno < 0 and (DATA / "ibdata1").exists() and result.uuid != NIL_UUID:
        uuid, seqno, _ = recover(settings)  # after a crash, only InnoDB's redo log has the last transaction
        result = replace(result, uuid=uuid, seqno=seqno, recovered=True)
    return result


def read_state() -> State:
    """Return the contents of grastate.dat; NIL_UUID and seqno -1 if the node has never been in a cluster."""
    found = {"uuid": NIL_UUID, "seqno": -1, "safe_to_bootstrap": False}
    with suppress(FileNotFoundError):
        lines = dict(re.findall(r"^(\w+):\s*(\S+)", STATE.read_text(), re.MULTILINE))
        found["uuid"] = lines.get("uuid", NIL_UUID)
        found["seqno"] = int(lines.get("seqno", -1))
        found["safe_to_bootstrap"] = lines.get("safe_to_bootstrap") == "1"
    return found


def read_last_wipe() -> Wipe:
    """Return the last wipe. All current data was written after it."""
    with suppress(ValueError):
        return Wipe(**read_json(LAST_WIPE))
    return Wipe()


def list_units(settings: Settings) -> list[str]:
    return [unit for unit in (settings["unit"], settings["bootstrap_unit"]) if unit]


def is_running(settings: Settings) -> bool:
    """Return whether the server is running, starting or stopping."""
    return any(get_unit_state(unit) not in ("inactive", "failed") for unit in list_units(settings))


def set_autostart(settings: Settings, verb: str) -> None:
    """Enable or disable the server at boot; `verb` is "enable" or "disable".

    Skip the package's unused SysV init script: it would make systemd reload all units three times.
    """
    run("env", "SYSTEMCTL_SKIP_SYSV=1", "systemctl", "--no-reload", verb, settings["unit"])


def has_bootstrapped() -> bool:
    """Return whether the running server bootstrapped its cluster."""
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # the process has exited
            words = (process / "cmdline").read_bytes().split(b"\0")
            if words[0].endswith((b"/mariadbd", b"/mysqld")) and b"--wsrep-new-cluster" in words:
                return True
    return False


def measure_data() -> int:
    """Return the size of the data directory in bytes, without the gcache: the amount that an SST transfers."""
    total = 0
    for folder, _, names in os.walk(DATA):
        for name in names:
            if name != "galera.cache":
                with suppress(OSError):
                    total += Path(folder, name).lstat().st_blocks * 512
    return total


def read_version(settings: Settings) -> str:
    match = re.search(r"Ver (\S+)", run(settings["program"], "--version", ok=ANY_CODE))
    return match[1] if match else ""


def recover(settings: Settings) -> tuple[str, int, int | None]:
    """Run --wsrep-recover and return (uuid, seqno, MariaDB's GTID sequence number or None) of the last transaction.

    Raise CommandFailed on failure.
    """
    # MySQL would append .err to /dev/stderr, and logs the position only at verbosity 3.
    percona = ["--skip-log-error", "--log-error-verbosity=3"]
    to_stderr = percona if settings["flavour"] == "percona" else ["--log-error=/dev/stderr"]
    command = [settings["program"], "--user=mysql", "--wsrep-recover", *to_stderr]
    try:
        process = execute(*command, timeout_s=RECOVER_S)
    except CommandFailed:
        raise CommandFailed(f"position recovery (--wsrep-recover) timed out after {RECOVER_S} s") from None
    found = re.findall(r"Recovered position:?\s+([0-9a-f-]{36}):(-?\d+)(?:,0-\d+-(\d+))?", process.stderr)
    if not found:
        last = process.stderr.strip().splitlines()[-3:]
        raise CommandFailed(f"cannot recover the last transaction: {' / '.join(last)}")
    return found[-1][0], int(found[-1][1]), int(found[-1][2]) if found[-1][2] else None


def run_query(settings: Settings, query: str) -> dict[str, str]:
    """Run a two-column query and return its rows as a dict; {} if the server does not respond."""
    command = [settings["client"], "--batch", "--skip-column-names", f"--connect-timeout={QUERY_S}", "-e", query]
    with suppress(CommandFailed):
        output = run(*command, ok=ANY_CODE, timeout_s=QUERY_S)
        return dict(line.split("\t", 1) for line in output.splitlines() if "\t" in line)
    return {}


def expect_stopped(settings: Settings) -> None:
    if is_running(settings):
        raise PreconditionFailed("the database is running")
