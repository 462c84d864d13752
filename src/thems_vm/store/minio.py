"""MinIO node control, installed as thems-store: start, stop and restart this node, and heal the cluster. Prints JSON.

MinIO refuses a peer with another binary or root secret. So Ansible only stages settings, and `restart` activates them.
A node that returns does not get the objects that it missed. So the first node heals the cluster after every outage.
If the script is killed, run the same command again.

Exit codes: 0 success · 2 invalid input · 11 a command failed, {"error": ...}.
"""

import argparse
import hashlib
import json
import os
import shutil
import threading
import time
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.parse import quote

from thems_vm.common.errors import CommandFailed
from thems_vm.common.files import read_json, write_durably
from thems_vm.common.health_server import HealthServer, Reply
from thems_vm.common.output import print_result
from thems_vm.common.process import execute, run
from thems_vm.store.results import MinioStatus

STAGED = Path("/etc/thems-store")
ACTIVE = STAGED / "active"  # a link to the directory with the settings and certificates that MinIO runs with
DRIVE = Path("/var/lib/thems-store/minio")
BINARIES = Path("/usr/local/lib/minio")
HEAL = Path("/run/minio-watch/heal.json")  # {"started_at": Unix time of the last complete heal or 0, "problem": text}
USER, ROOT_USER, UNIT = "thems-store", "thems", "minio.service"
TIMEOUT_S = 10
POLL_S = 3.0
STALE_S = 30.0  # a watcher that has not polled for this long may have missed an outage
SETTLE_S = 12.0  # a drive counts as offline for 10 s after its return, and a heal skips it
MAX_RETRY_S = 3600.0  # between heals that leave objects unhealed

Json = dict[str, Any]


def read_settings(folder: Path) -> Json:
    """Return the staged or active settings (see settings.json.j2); {} if there are none."""
    return read_json(folder / "settings.json")


def request(path: str, body: str | None = None) -> str:
    """Return the local MinIO's response to a signed GET, or to a POST of `body`. Raise CommandFailed."""
    if not (active := read_settings(ACTIVE)):
        raise CommandFailed("this node has not joined yet")
    options = {
        "url": f"https://{active['address']}:{active['port']}/minio/{path}",
        "user": f"{ROOT_USER}:{active['secret']}",
        "aws-sigv4": "aws:amz:us-east-1:s3",
        "header": f"x-amz-content-sha256: {hashlib.sha256((body or '').encode()).hexdigest()}",
        "cacert": str(ACTIVE / "CAs/ca.pem"),
        **({} if body is None else {"data-binary": body}),
    }
    config = "".join(f"{name} = {json.dumps(value, ensure_ascii=False)}\n" for name, value in options.items())
    return run("curl", "-sS", "--stderr", "-", "--fail-with-body", "-m", TIMEOUT_S, "--config", "-", given=config)


def responds(path: str) -> bool:
    with suppress(CommandFailed):
        request(path)
        return True
    return False


# --- status -----------------------------------------------------------------------------------------------


def show() -> MinioStatus:
    """Return this node's state."""
    active, joined = read_settings(ACTIVE), is_enabled()
    ready = joined and is_ready()
    heal = read_heal()
    healed = ready and heal["started_at"] > 0 and is_healed(heal, fetch_uptime())
    return MinioStatus(
        joined, ready, healed, "" if healed else heal["problem"], active.get("generation", ""),
        (ACTIVE / "CAs/ca.pem").read_text() if active else "", active.get("version", ""),
    )  # fmt: skip


def has_drive() -> bool:
    """Return whether the drive is readable and formatted. MinIO's health checks pass without it."""
    return os.path.exists(DRIVE / ".minio.sys/format.json")  # noqa: PTH110  # Path.exists raises on an I/O error


def is_ready() -> bool:
    return has_drive() and responds("health/cluster")


def is_enabled() -> bool:
    return execute("systemctl", "is-enabled", "--quiet", UNIT).returncode == 0


def fetch_uptime() -> float | None:
    """Return the seconds since the last node started, or None if a node or its drive is offline."""
    with suppress(CommandFailed):
        servers = json.loads(request("admin/v3/info")).get("servers", [])
        drives = [drive for server in servers for drive in server.get("drives") or [{}]]
        if len(drives) == len(read_settings(ACTIVE)["nodes"]) and all(drive.get("state") == "ok" for drive in drives):
            return float(min(server.get("uptime", 0) for server in servers))
    return None


def read_heal() -> Json:
    with suppress(FileNotFoundError):
        if abs(time.time() - HEAL.stat().st_mtime) < STALE_S:
            return dict(json.loads(HEAL.read_text()))
    return {"started_at": 0, "problem": ""}


def is_healed(heal: Json, uptime: float | None) -> bool:
    """Return whether all nodes have been online since a complete heal started."""
    return uptime is not None and bool(time.time() - uptime < heal["started_at"])


# --- healing ----------------------------------------------------------------------------------------------


def write_heal(started_at: float, problem: str = "") -> None:
    write_durably(HEAL, json.dumps({"started_at": started_at, "problem": problem}))


def heal_cluster() -> list[str]:
    """Heal every bucket and object, and return those that still lack a shard. Raise CommandFailed after an outage."""
    started = json.loads(request("admin/v3/heal/?forceStart=true", '{"recursive": true, "scanMode": 1}'))
    unhealed, count, checked_at = list[str](), 0, time.monotonic()
    while True:
        status = json.loads(request(f"admin/v3/heal/?clientToken={quote(started['clientToken'], safe='')}", ""))
        items = status["Items"] or []
        unhealed += [f"{item['bucket']}/{item['object']}" for item in items if is_unhealed(item)]
        count += len(items)
        write_heal(0, f"a heal is running, {count} objects so far")
        if status["Summary"] == "stopped":
            raise CommandFailed(f"the heal stopped: {status.get('Detail')}")
        if status["Summary"] == "finished" or time.monotonic() - checked_at > POLL_S:
            if time.monotonic() - checked_at > STALE_S or fetch_uptime() is None:
                raise CommandFailed("a node went offline during the heal")
            checked_at = time.monotonic()
        if status["Summary"] == "finished":
            return unhealed
        time.sleep(0.2)  # MinIO pauses a heal while 1,000 results are unread


def is_unhealed(item: Json) -> bool:
    """Return whether a heal's result lacks a shard. An object that was deleted meanwhile is missing on all drives."""
    states = {drive["state"] for drive in item["after"]["drives"] or []}
    return bool(states - {"ok"}) and states != {"missing"}


def heal_after_outages() -> None:
    """Poll the cluster forever, and heal it whenever all nodes are back after an outage."""
    online_since, retry_at, retry_s, problem = None, 0.0, POLL_S, ""
    while True:
        time.sleep(POLL_S)
        active = read_settings(ACTIVE)
        if not active or active["address"] != active["nodes"][0]:
            continue
        uptime, now = fetch_uptime(), time.monotonic()
        if is_healed(heal := read_heal(), uptime):
            write_heal(heal["started_at"])
            continue
        if uptime is None:
            online_since, retry_at, retry_s, problem = None, 0.0, POLL_S, ""
            write_heal(0, "a node or its drive is offline")
            continue
        online_since = online_since or now
        write_heal(0, problem or "a heal is about to start")
        if min(uptime, now - online_since) >= SETTLE_S and now >= retry_at:
            problem = attempt_heal()
            retry_s = min(2 * retry_s, MAX_RETRY_S) if problem else POLL_S
            retry_at = time.monotonic() + retry_s


def attempt_heal() -> str:
    """Heal the cluster and record the result. Return what went wrong, or ""."""
    started_at = time.time()
    try:
        unhealed = heal_cluster()
        problem = f"{len(unhealed)} objects are not healed, such as {unhealed[0]}" if unhealed else ""
    except CommandFailed as error:
        problem = str(error)
    write_heal(0 if problem else started_at, problem)
    print(f"heal after {time.time() - started_at:.0f} s: {problem or 'complete'}", flush=True)
    return problem


def watch(port: int) -> None:
    """Serve the health check, because MinIO's own needs TLS, and heal after outages."""
    server = HealthServer(lambda _: Reply(200 if is_ready() else 503), ("", port))
    threading.Thread(target=server.serve_forever, daemon=True).start()
    heal_after_outages()


# --- running ----------------------------------------------------------------------------------------------


def run_minio() -> None:
    """Exec MinIO with the active settings."""
    active = read_settings(ACTIVE)
    environment = {
        "MINIO_ROOT_USER": ROOT_USER, "MINIO_ROOT_PASSWORD": active["secret"], "MINIO_BROWSER": "off",
        "MINIO_UPDATE": "off", "MINIO_ROOTDRIVE_THRESHOLD_SIZE": "1MiB",  # else it refuses the VM's only disk
    }  # fmt: skip
    drives = [f"https://{node}:{active['port']}{DRIVE}" for node in active["nodes"]]
    options = ["--quiet", "--address", f":{active['port']}", "--certs-dir", str(ACTIVE)]
    os.execve(BINARIES / active["version"], ["minio", "server", *options, *drives], os.environ | environment)


def activate() -> None:
    """Replace the active settings and certificates with the staged ones, atomically."""
    run("openssl", "verify", "-CAfile", str(STAGED / "ca.pem.new"), str(STAGED / "certificate.pem"))
    folder, link = STAGED / f"active-{time.time_ns()}", STAGED / "active.new"
    (folder / "CAs").mkdir(parents=True)
    names = {
        "settings.json": "settings.json", "certificate.pem": "public.crt", "key.pem": "private.key",
        "ca.pem.new": "CAs/ca.pem",  # only the configured CA; see roles/base/tasks/certificate.yml
    }  # fmt: skip
    for staged, name in names.items():
        (folder / name).touch(mode=0o640)
        shutil.chown(folder / name, "root", USER)
        shutil.copyfile(STAGED / staged, folder / name)
    run("sync", "--file-system", str(folder))
    link.unlink(missing_ok=True)
    link.symlink_to(folder.name)
    link.rename(ACTIVE)
    run("sync", str(STAGED))
    for old in {*STAGED.glob("active-*")} - {folder}:
        shutil.rmtree(old)


def join() -> Json:
    """Start MinIO, now and at every boot. Restart it if it does not respond or has lost its drive."""
    if not ACTIVE.exists():
        activate()
    run("install", "--directory", "--owner", USER, "--group", USER, "--mode", "0750", str(DRIVE))
    run("systemctl", "enable", "--quiet", UNIT)
    if not (has_drive() and responds("health/live")):
        run("systemctl", "restart", UNIT)
    return {}


def leave() -> Json:
    """Stop MinIO until the next `join`. It finishes the requests in flight."""
    run("systemctl", "disable", "--quiet", "--now", UNIT)
    return {}


def restart() -> Json:
    """Restart MinIO with the staged settings. Call it on all nodes at once."""
    run("systemctl", "stop", UNIT)  # first, so that a kill cannot leave the old process beside the new settings
    activate()
    if is_enabled():
        run("systemctl", "start", UNIT)
    for old in {*BINARIES.iterdir()} - {BINARIES / read_settings(ACTIVE)["version"]}:
        old.unlink()
    return {}


def load_certificate() -> Json:
    """Present a renewed certificate. One from another CA waits for `restart`."""
    is_same_generation = read_settings(ACTIVE).get("generation") == read_settings(STAGED)["generation"]
    if not is_same_generation or (ACTIVE / "public.crt").read_bytes() == (STAGED / "certificate.pem").read_bytes():
        return {"changed": False}
    activate()
    if responds("health/live"):
        run("systemctl", "reload", UNIT)
    return {"changed": True}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    commands = parser.add_subparsers(required=True)
    functions = {"show": show, "join": join, "leave": leave, "restart": restart, "load": load_certificate}
    for name, function in {**functions, "run": run_minio}.items():
        commands.add_parser(name, help=(function.__doc__ or "").partition(".")[0]).set_defaults(function=function)
    watching = commands.add_parser("watch", help="Serve the health check and heal after outages")
    watching.add_argument("--port", type=int, required=True)
    watching.set_defaults(function=watch)
    arguments = vars(parser.parse_args())
    return print_result(lambda: arguments.pop("function")(**arguments))
