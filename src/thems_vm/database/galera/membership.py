"""Joining, bootstrapping and leaving a cluster."""

import re
import socket
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from thems_vm.common.errors import CommandFailed, PreconditionFailed
from thems_vm.common.files import write_durably
from thems_vm.common.locks import hold_lock
from thems_vm.common.process import ANY_CODE, run
from thems_vm.database.galera.settings import NIL_UUID, STATE, THEMS, Settings
from thems_vm.database.galera.status import expect_stopped, is_running, list_units, run_query, set_autostart, show
from thems_vm.database.results import MemberStatus

NEW_CLUSTER = Path("/run/mariadb-wsrep-new-cluster")  # the unit reads it, and removes it at every start and stop
PACKAGES_LOCK = Path("/run/lock/thems-packages")  # held by thems-packages while it runs
REPLICATION_PORT = 4567
ADDRESS = re.compile(r"--(?:loose[-_])?wsrep[-_]cluster[-_]address=(\S*)")

CONNECT_S = 1.0
START_S = 60  # a long redo log takes longer; the caller then retries
STOP_S = 900


def join(settings: Settings, donors: list[str], members: list[str]) -> MemberStatus:
    """Start the server and join `members` (IP addresses). A state transfer may use only `donors` (node names)."""
    peers = [address for address in members if address != settings["address"]]
    if not peers:
        raise PreconditionFailed("there is no other member to join")
    expect_no_upgrade()
    expect_stopped(settings)
    forbid_bootstrap(settings)
    address = write_peers(settings, donors, peers)
    if (found := read_cluster_address(settings)) != address:
        raise make_address_error(settings, found, address)
    run("systemctl", "reset-failed", *list_units(settings), ok=ANY_CODE)
    set_autostart(settings, "enable")  # rejoin after a reboot
    run("systemctl", "start", "--no-block", settings["unit"])
    return show(settings)


def expect_no_upgrade() -> None:
    """Raise PreconditionFailed during a package upgrade, which continues even if its SSH session is lost."""
    if PACKAGES_LOCK.exists():
        with hold_lock(PACKAGES_LOCK, PreconditionFailed("a package upgrade is running on this node"), shared=True):
            pass


def write_peers(settings: Settings, donors: list[str], peers: list[str]) -> str:
    """Write the peers to join and the permitted donors; return the wsrep_cluster_address.

    The setting also applies to later automatic starts. By then, members may be at any IP address of the tier, so all
    are listed. Galera tries them in parallel, so unused addresses add no delay.
    """
    others = [address for address in settings["addresses"] if address not in (settings["address"], *peers)]
    address = f"gcomm://{','.join([*peers, *others])}"
    lines = ["# Written by thems-galera at every join.", "[mysqld]", f"wsrep_cluster_address = {address}"]
    if donors:  # the trailing comma allows any other member as a fallback donor
        lines.append(f'wsrep_sst_donor = "{",".join(donors)},"')
    write_durably(Path(settings["peers_file"]), "\n".join(lines) + "\n")
    once = Path(settings["donors_file"])  # read after peers_file; the unit removes it after the start
    if donors:  # for this start, wait for a listed donor instead of putting load on the writer
        write_durably(once, f'# For one start only.\n[mysqld]\nwsrep_sst_donor = "{",".join(donors)}"\n')
    else:
        once.unlink(missing_ok=True)
    return address


def read_cluster_address(settings: Settings) -> str:
    """Return the effective wsrep_cluster_address from all option files; "" if it is not set."""
    found = ADDRESS.findall(run(settings["program"], "--print-defaults"))
    return found[-1] if found else ""


def expect_peers(settings: Settings) -> None:
    """Raise PreconditionFailed if wsrep_cluster_address lists no member: a start would create a new cluster."""
    found = read_cluster_address(settings)
    if not found.partition("://")[2].partition("?")[0]:
        raise make_address_error(settings, found, "gcomm:// and the other members")


def make_address_error(settings: Settings, found: str, wanted: str) -> PreconditionFailed:
    hint = f"to find its source, run {settings['program']} --print-defaults"
    return PreconditionFailed(f"found wsrep_cluster_address={found or '(not set)'}, expected {wanted}; {hint}")


def bootstrap(settings: Settings, uuid: str, seqno: int, absent: list[str]) -> MemberStatus:
    """Bootstrap a cluster from this member. Its data must be at `uuid`:`seqno`, and no member may run at `absent`.

    If it is already running as a member, only create the accounts, which is idempotent.
    """
    now = show(settings)
    if now.running:
        if now.view == "none" or (uuid != NIL_UUID and now.uuid != uuid):
            raise PreconditionFailed(f"the database is running, but is not a member of the cluster {uuid}")
    else:
        expect_data(now, uuid, seqno)
        expect_absent([address for address in absent if address != settings["address"]], settings["port"])
        start_new_cluster(settings)
    create_accounts(settings)
    return show(settings)


def expect_data(now: MemberStatus, uuid: str, seqno: int) -> None:
    """Raise PreconditionFailed unless the data is at `uuid`:`seqno`. For NIL_UUID, the node must have no data."""
    if uuid == NIL_UUID and now.uuid != NIL_UUID:
        raise PreconditionFailed(f"the node has data of cluster {now.uuid}, so it cannot create a new cluster")
    if uuid != NIL_UUID and (now.uuid, now.seqno) != (uuid, seqno):
        raise PreconditionFailed(f"its last transaction is {now.uuid}:{now.seqno}, not {uuid}:{seqno}")


def expect_absent(addresses: list[str], sql_port: int) -> None:
    """Raise PreconditionFailed if a cluster member accepts connections at one of these IP addresses."""

    def is_listening(address: str) -> bool:
        for port in (REPLICATION_PORT, sql_port):
            with suppress(OSError), socket.create_connection((address, port), timeout=CONNECT_S):
                return True
        return False

    with ThreadPoolExecutor(16) as pool:
        running = [address for address, up in zip(addresses, pool.map(is_listening, addresses), strict=True) if up]
    if running:
        raise PreconditionFailed(f"a member is running at {', '.join(running)}: join it instead")


def start_new_cluster(settings: Settings) -> None:
    """Start the server as the first member of a cluster and wait until it is ready. Raise CommandFailed if not."""
    forbid_bootstrap(settings)
    for name in ("peers_file", "donors_file"):
        Path(settings[name]).unlink(missing_ok=True)
    expect_peers(settings)  # otherwise every later start would create another cluster
    if STATE.exists():
        write_durably(STATE, re.sub(r"(?m)^safe_to_bootstrap:.*$", "safe_to_bootstrap: 1", STATE.read_text()))
    run("systemctl", "reset-failed", *list_units(settings), ok=ANY_CODE)
    write_durably(NEW_CLUSTER, "_WSREP_NEW_CLUSTER=--wsrep-new-cluster\n")
    run("systemctl", "start", "--no-block", settings["unit"])
    set_autostart(settings, "enable")
    deadline = time.monotonic() + START_S
    while run_query(settings, "SHOW GLOBAL STATUS LIKE 'wsrep_ready'").get("wsrep_ready") != "ON":
        if time.monotonic() > deadline:
            raise CommandFailed(f"the first member is starting, but is not ready after {START_S} s: try again later")
        if not is_running(settings):
            raise CommandFailed("the first member did not start: see journalctl -u " + settings["unit"])
        time.sleep(0.2)


def create_accounts(settings: Settings) -> None:
    """Create the accounts from the role's accounts.sql. They replicate to all members."""
    with (THEMS / "accounts.sql").open("rb") as file:
        process = subprocess.run([settings["client"]], stdin=file, capture_output=True, text=True)
    if process.returncode:
        raise CommandFailed(f"the accounts could not be created: {redact(process.stderr)}")


def redact(text: str) -> str:
    """Return a database error message with its quoted values redacted."""
    return re.sub(r"'[^']*'", "'...'", text.strip())


def forbid_bootstrap(settings: Settings) -> None:
    """Clear every flag that would let this member bootstrap a cluster."""
    NEW_CLUSTER.unlink(missing_ok=True)
    if STATE.exists() and not is_running(settings):
        write_durably(STATE, re.sub(r"(?m)^safe_to_bootstrap:.*$", "safe_to_bootstrap: 0", STATE.read_text()))


def leave(settings: Settings) -> MemberStatus:
    """Stop the server cleanly and disable it at boot."""
    set_autostart(settings, "disable")
    run("systemctl", "stop", *list_units(settings), timeout_s=STOP_S)
    NEW_CLUSTER.unlink(missing_ok=True)
    return show(settings)


def reload_certificate(settings: Settings) -> None:
    """Reload the TLS certificate of a running server, for client and replication connections."""
    if status := run_query(settings, "SHOW GLOBAL STATUS LIKE 'wsrep_ready'"):
        # A member that is still joining rejects statements (error 1047), unless the session does not replicate.
        alone = "SET SESSION wsrep_on = OFF; " if status.get("wsrep_ready") == "OFF" else ""
        # MariaDB's FLUSH SSL includes Galera. Since 11.8, MariaDB rejects the statement that Percona needs.
        percona = "ALTER INSTANCE RELOAD TLS; SET GLOBAL wsrep_provider_options = 'socket.ssl_reload=1'"
        run(settings["client"], "-e", alone + ("FLUSH SSL" if settings["flavour"] == "mariadb" else percona))
