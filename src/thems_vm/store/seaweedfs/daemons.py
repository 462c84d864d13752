"""Running the five daemons, and making them reload keys and CAs."""

import json
import os
import signal
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from thems_vm.common.errors import CommandFailed, PreconditionFailed
from thems_vm.common.process import run
from thems_vm.store.results import SeaweedStatus
from thems_vm.store.seaweedfs.cluster import (
    CLUSTER,
    ETCD,
    FILER,
    MASTER,
    POLL_S,
    STATE,
    THEMS,
    VOLUMES,
    WEED,
    Json,
    Settings,
    list_addresses,
    list_masters,
    select_masters,
)
from thems_vm.store.seaweedfs.status import expect_healthy, expect_quorum, is_active, show

RESTART_S = 90.0
HEALTHY_TIMEOUT_S = 120.0  # how long to wait for other nodes that have just restarted
STAGGER_S = 20.0  # delay between master restarts after a membership change
PROGRAMS = ("volume", "filer", "s3", "master")  # the SeaweedFS daemons
REFRESH, REFRESH_S = "WEED_TLS_CERT_REFRESH_INTERVAL", 10  # how often they reload certificates and CAs


def run_program(settings: Settings, program: str) -> None:
    """Exec one of the five daemons. The master runs supervised, because it must restart when its peers change."""
    os.chdir(STATE)
    os.environ[REFRESH] = f"{REFRESH_S}s"  # by default, five hours
    if program == "master":
        run_master(settings)
    else:
        command = build_etcd_command(settings) if program == "etcd" else build_weed_command(settings, program)
        os.execv(command[0], command)


def build_etcd_command(settings: Settings) -> list[str]:
    address, cluster = settings["address"], json.loads(CLUSTER.read_text())
    peers = f"https://{address}:2380"
    return [
        "/usr/bin/etcd", "--name", settings["name"], "--data-dir", str(ETCD),
        "--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers,
        "--listen-client-urls", "http://127.0.0.1:2379", "--advertise-client-urls", "http://127.0.0.1:2379",
        "--initial-cluster", ",".join(f"{name}=https://{at}:2380" for name, at in cluster["machines"].items()),
        "--initial-cluster-state", "new" if cluster["new"] else "existing",
        "--peer-client-cert-auth", "--peer-trusted-ca-file", str(THEMS / "ca.pem"),
        "--peer-cert-file", str(THEMS / "certificate.pem"), "--peer-key-file", str(THEMS / "key.pem"),
        "--auto-compaction-mode", "periodic", "--auto-compaction-retention", "1h",
        "--quota-backend-bytes", str(8 << 30),
    ]  # fmt: skip


def build_weed_command(settings: Settings, program: str) -> list[str]:
    address, leaders = settings["address"], [""]
    while program != "s3" and not (leaders := list_masters(settings)):
        time.sleep(1)
    place, known = ["-dataCenter=here", f"-rack={settings['name']}"], f"-master={','.join(leaders)}"
    peers = ",".join([*leaders[1:], leaders[0]])
    options = {
        "master": [
            f"-ip={address}", f"-peers={peers}", f"-mdir={MASTER}", "-defaultReplication=010",
            f"-volumeSizeLimitMB={settings['volume_mib']}", "-raftHashicorp", "-electionTimeout=2s", "-disableHttp",
            "-telemetry=false", "-metricsPort=9324",
        ],
        "volume": [
            f"-ip={address}", known, f"-dir={VOLUMES}", "-max=0", *place, "-minFreeSpace=5",
            "-preStopSeconds=3", "-metricsPort=9325",
        ],
        "filer": [f"-ip={address}", known, f"-defaultStoreDir={FILER}", *place, "-metricsPort=9326"],
        "s3": [
            f"-ip={address}", f"-ip.bind={address}", f"-filer={address}:8888", f"-config={THEMS}/s3.json",
            "-port.iceberg=0", "-port.lance=0", "-allowDeleteBucketNotEmpty=false", "-autoCreateBucket=false",
            "-metricsPort=9327",
        ],
    }  # fmt: skip
    return [WEED, "-logtostderr", program, *options[program]]


def run_master(settings: Settings) -> None:
    """Run the master. When the set of masters changes, exit after a staggered delay; systemd then restarts it.

    A master without data waits for the others to admit it, unless it is first in its peer list. On a node that should
    not run a master, wait until it should.
    """
    own = settings["address"]
    while own not in (known := select_masters(list_addresses())):
        time.sleep(1)
    master, changed_at = subprocess.Popen(build_weed_command(settings, "master")), None
    while master.poll() is None:
        time.sleep(POLL_S)
        members = list_addresses()
        if own not in members or select_masters(members) == known:
            changed_at = None
            continue
        changed_at = changed_at or time.monotonic()
        if time.monotonic() - changed_at > STAGGER_S * members.index(own):
            master.terminate()
            master.wait()


def start() -> None:
    run("systemctl", "enable", "--quiet", "store.target")
    run("systemctl", "start", "store.target")


def stop(*programs: str) -> None:
    run("systemctl", "disable", "--quiet", "store.target")
    run("systemctl", "stop", "store.target", *(f"store@{program}.service" for program in programs), timeout_s=120)


def restart(settings: Settings) -> SeaweedStatus:
    """Restart the daemons for a new version or settings. Refuse unless the cluster tolerates losing this node."""
    expect_healthy(settings)
    units = [f"store@{program}.service" for program in ("s3", "filer", "volume", "master", "etcd")]
    run("systemctl", "restart", *units, timeout_s=180)
    deadline = time.monotonic() + RESTART_S
    while not (state := show(settings)).ready:
        if time.monotonic() > deadline:
            raise CommandFailed(f"the daemons are not ready {RESTART_S:g} s after the restart")
    return state


def reload_keys(settings: Settings) -> Json:
    """Make the running daemons reload their keys. Call it on all nodes at once, because their keys must match."""
    for pid in [pid for program in PROGRAMS if (pid := get_weed_pid(program))]:
        os.kill(pid, signal.SIGHUP)
    return {"address": settings["address"]}


def reload_cas(settings: Settings) -> Json:
    """Wait until the daemons trust the CAs in ca.pem, restarting etcd if needed. Call it on one node at a time."""
    if not is_active():
        return {}
    changed_at = (THEMS / "ca.pem").stat().st_mtime
    if must_restart := get_start_time(get_main_pid("etcd")) <= changed_at:  # etcd reads CAs only at startup
        run("systemctl", "restart", "store@etcd.service")
    time.sleep(max(0.0, changed_at + 2 * REFRESH_S - time.time()))
    return retry_until_healthy(expect_quorum, settings) if must_restart else {}  # or it could block a repair


def retry_until_healthy(action: Callable[[Settings], Json | None], settings: Settings) -> Json:
    """Call `action`, retrying for up to HEALTHY_TIMEOUT_S while it raises PreconditionFailed."""
    deadline = time.monotonic() + HEALTHY_TIMEOUT_S
    while True:
        try:
            return action(settings) or {}
        except PreconditionFailed:
            if time.monotonic() > deadline:
                raise
            time.sleep(1)


def get_main_pid(program: str) -> int:
    """Return the main PID of a daemon's systemd unit; 0 if it is not running."""
    return int(run("systemctl", "show", "--value", "--property", "MainPID", f"store@{program}.service") or 0)


def get_weed_pid(program: str) -> int:
    """Return the PID of a daemon's weed process (for the master, the supervisor's child); 0 if it is not running."""
    pid = get_main_pid(program)
    if not pid or program != "master":
        return pid
    with suppress(FileNotFoundError, ProcessLookupError):  # the supervisor has exited
        return int((Path("/proc") / f"{pid}/task/{pid}/children").read_text().partition(" ")[0] or 0)
    return 0


def get_start_time(pid: int) -> float:
    """Return the start of a process as Unix time; infinity if it does not exist."""
    with suppress(CommandFailed):
        return time.time() - float(run("ps", "-o", "etimes=", "-p", str(pid))) if pid else float("inf")
    return float("inf")
