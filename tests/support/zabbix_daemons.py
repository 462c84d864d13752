"""The real zabbix_server and zabbix_agent2 on loopback, with the libraries of the Debian release that they need."""

import fcntl
import os
import shutil
import signal
import socket
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from tests.support.ports import free_port
from tests.support.waiting import eventually
from tests.support.zabbix_server import CACHE, RELEASE, SUITE, Zabbix
from thems_jobs.lab.template import list_debian_sources
from thems_jobs.netns import use_host_network

SERVER = {
    "DBName": "zabbix", "DBUser": "root", "ListenIP": "127.0.0.1", "CacheUpdateFrequency": 1, "StartPollers": 1,
    "StartTrappers": 2, "StartPreprocessors": 2, "StartDBSyncers": 2, "StartPingers": 0, "StartDiscoverers": 0,
    "StartSNMPPollers": 0, "StartODBCPollers": 0, "StartBrowserPollers": 0, "StartAlerters": 1,
}  # fmt: skip


@contextmanager
def run_server(zabbix: Zabbix) -> Iterator[int]:
    """Run zabbix_server on the database of `zabbix`, and yield its port."""
    port, home = free_port(), zabbix.folder / "zabbix"
    zabbix.sql("DELETE FROM ha_node")
    zabbix.sql("UPDATE hosts SET status = 1 WHERE host = 'Zabbix server'")
    with (home / "zabbix.conf.php").open("a") as config:
        config.write(f"\n$ZBX_SERVER = '127.0.0.1'; $ZBX_SERVER_PORT = '{port}';")
    zabbix.stop("pages")
    zabbix.start()
    settings = {**SERVER, "ListenPort": port, "DBSocket": home / "socket", "SocketDir": home, "AllowRoot": 1}
    with _run("zabbix_server", home, settings):
        eventually(lambda: socket.create_connection(("127.0.0.1", port)).close() is None, "no Zabbix server", 120)
        yield port


@contextmanager
def run_agent(folder: Path, port: int, settings: Mapping[str, object]) -> Iterator[None]:
    """Run zabbix_agent2 with active checks for the server on `port`."""
    own = {"ServerActive": f"127.0.0.1:{port}", "PluginSocket": folder / "plugins", "RefreshActiveChecks": 1}
    with _run("zabbix_agent2", folder, {**own, "ForceActiveChecksOnStart": 1, "BufferSend": 1, **settings}):
        yield


@contextmanager
def _run(program: str, folder: Path, settings: Mapping[str, object]) -> Iterator[None]:
    root, config = _prepared(), folder / f"{program}.conf"
    settings = {**settings, "LogType": "console", "PidFile": folder / f"{program}.pid"}
    config.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    loader = next(root.glob("usr/lib/*/ld-linux*"))
    command = [loader, "--library-path", loader.parent, root / "usr/sbin" / program, "--foreground", "-c", config]
    with (folder / f"{program}.log").open("ab") as log:
        process = subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True)
    try:
        yield
    finally:
        os.killpg(process.pid, signal.SIGTERM)  # so that it frees its shared memory
        process.wait(60)


def _prepared() -> Path:
    """Return the folder with both programs and all their dependencies unpacked. Create it on first use."""
    ready, new = CACHE / "daemons", CACHE / "new-daemons"
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "daemons.lock").open("w") as lock, use_host_network():  # a lab's network has no internet
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not ready.exists():
            shutil.rmtree(new, ignore_errors=True)
            for folder in ("lists", "cache/archives"):
                (new / folder / "partial").mkdir(parents=True)
            stable = [line for line in list_debian_sources(RELEASE) if f" {RELEASE} " in line]
            sources = [*stable, *(line.replace(f" {RELEASE} ", f" {SUITE} ") for line in stable)]
            (new / "sources.list").write_text("\n".join([*sources, ""]))
            options = {
                "Dir::Etc::SourceList": new / "sources.list", "Dir::Etc::SourceParts": "/dev/null",
                "Dir::State::Lists": new / "lists", "Dir::State::status": "/dev/null", "Dir::Cache": new / "cache",
                "APT::Sandbox::User": "", "Debug::NoLocking": 1,
            }  # fmt: skip
            apt = ["apt-get", "-qy", *(f"-o{name}={value}" for name, value in options.items())]
            packages = [f"{name}/{SUITE}" for name in ("zabbix-server-mysql", "zabbix-agent2")]
            for command in (["update"], ["install", "--download-only", "--no-install-recommends", *packages]):
                subprocess.run([*apt, *command], check=True, capture_output=True)
            for package in new.glob("cache/archives/*.deb"):
                subprocess.run(["dpkg-deb", "-x", package, new / "root"], check=True, capture_output=True)
            (new / "root").rename(ready)
            shutil.rmtree(new)
    return ready
