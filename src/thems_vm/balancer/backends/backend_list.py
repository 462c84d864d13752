"""The backend list: the HAProxy configuration file that holds the servers."""

import hashlib
import json
import re
from contextlib import AbstractContextManager
from pathlib import Path
from typing import NamedTuple

from thems_vm.common.errors import INVALID, Failure
from thems_vm.common.files import move_durably
from thems_vm.common.locks import hold_lock
from thems_vm.common.process import execute

LOCK_TIMEOUT_S = 15
RANKS = 16  # positions in the failover order in mode tcp
STATIC_MAXCONN = 32  # for each of two load balancers; Debian's Apache has 150 threads, and PHP's requests need some

NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,62}")
ADDRESS = re.compile(r"(?:\d{1,3}\.){3}\d{1,3}:\d{1,5}")
SERVER_LINE = re.compile(rf"\s+server ({NAME.pattern}) ({ADDRESS.pattern}) weight (\d+)\b")
SERIAL_LINE = re.compile(r"# serial (\d+)")
HEADER = "# Written by thems-balancer, never by hand: the servers that haproxy starts with."


class Settings(NamedTuple):
    """The settings that the Ansible role wrote; see settings.json.j2."""

    config: str  # HAProxy's main configuration, without the backend
    servers: str  # the backend list: a backend section
    master_socket: str
    lock: str
    frontend: str
    backend: str
    server_options: str  # for checks; the same in the file and for servers added at run time
    addresses: tuple[str, ...] = ()  # VIPs that this VM may hold
    mode: str = "http"  # balance across all servers; tcp: one writer at a time
    grace_s: float = 1.0  # mode tcp: how long sessions may stay on a server that is not the writer
    static_backend: str = ""  # a second backend with the same servers and a queue of its own


class Server(NamedTuple):
    """A server in the backend list."""

    address: str
    weight: int


Servers = dict[str, Server]  # in order


def list_backends(settings: Settings) -> list[Settings]:
    """Return the settings of each backend. The main one is last, so its drift shows any interrupted `apply`."""
    options = f"{re.sub(r'maxconn [0-9]+', '', settings.server_options).strip()} maxconn {STATIC_MAXCONN}"
    static = settings._replace(backend=settings.static_backend, server_options=options)
    return [static, settings] if settings.static_backend else [settings]


def read_list(settings: Settings) -> tuple[Servers, int, str]:
    """Return ({name: Server}, serial, generation). A missing file is an empty list."""
    try:
        content = Path(settings.servers).read_bytes()
    except FileNotFoundError:
        content = b""
    text = content.decode()
    servers = {name: Server(address, int(weight)) for name, address, weight in SERVER_LINE.findall(text)}
    serial = SERIAL_LINE.search(text)
    return servers, int(serial[1]) if serial else 0, hashlib.sha256(content).hexdigest()[:16]


def render_list(settings: Settings, servers: Servers, serial: int) -> str:
    """Return the file's text. The serial makes every change a new generation, even a return to an earlier list."""
    lines = [HEADER, f"# serial {serial}"]
    if settings.mode == "tcp":
        # HAProxy skips a use-server rule whose server is down, so the first server that is up gets the session.
        lines += ["global", *(f"    set-var {variable} str({name})" for variable, name in assign_ranks(servers))]
    for one in list_backends(settings):
        lines.append(f"backend {one.backend}")
        if settings.mode == "tcp":
            lines += [f"    use-server %[var({variable})] if TRUE" for variable, _ in assign_ranks(servers)]
        lines += [
            f"    server {name} {server.address} weight {server.weight} {one.server_options}".rstrip()
            for name, server in servers.items()
        ]
    return "\n".join(lines) + "\n"


def assign_ranks(servers: Servers) -> list[tuple[str, str]]:
    """Return (HAProxy variable, server name) for each position in the failover order; "-" for an empty position."""
    names = [name for name, server in servers.items() if server.weight]
    return [(f"proc.rank_{number + 1}", names[number] if number < len(names) else "-") for number in range(RANKS)]


def write_list(settings: Settings, text: str) -> None:
    """Replace the list atomically and durably. Raise Failure 10 if HAProxy's configuration check rejects it."""
    target = Path(settings.servers)
    candidate = target.with_name(target.name + ".new")
    candidate.write_text(text)
    check = execute("haproxy", "-c", "-f", settings.config, "-f", candidate)
    if check.returncode:
        candidate.unlink()
        alerts = [line for line in check.stderr.splitlines() if line.startswith("[ALERT]")]
        raise Failure(10, f"HAProxy rejects the backend list: {' '.join(alerts) or check.stderr.strip()}")
    move_durably(candidate, target)


def parse_desired(settings: Settings, text: str, present: Servers) -> Servers:
    """Parse the JSON input of `apply` and return {name: Server} in order; `present` is the current list.

    Mode tcp uses the requested order, or else the current one with new servers last. Mode http sorts by name.
    Raise Failure 2 for invalid input.
    """
    try:
        request = json.loads(text)
        servers = request["servers"]
        desired = {name: Server(entry["address"], entry["weight"]) for name, entry in servers.items()}
        ordered = request.get("order")
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise Failure(
            INVALID, f'expected {{"servers":{{NAME:{{"address":"IP:PORT","weight":0-256}}}}}}: {error!r}'
        ) from None
    for name, server in desired.items():
        if not NAME.fullmatch(name):
            raise Failure(INVALID, f"server name {name!r}: expected letters, digits, dots, dashes and underscores")
        if not isinstance(server.address, str) or not ADDRESS.fullmatch(server.address):
            raise Failure(INVALID, f"server {name}: address {server.address!r}: expected IP:PORT")
        if type(server.weight) is not int or not 0 <= server.weight <= 256:
            raise Failure(INVALID, f"server {name}: weight {server.weight!r}: expected an integer from 0 to 256")
    if settings.mode != "tcp":
        return dict(sorted(desired.items()))
    if len(desired) > RANKS:
        raise Failure(INVALID, f"{len(desired)} servers: expected at most {RANKS}")
    if ordered is None:
        ordered = [name for name in present if name in desired] + sorted(desired.keys() - set(present))
    if not isinstance(ordered, list) or sorted(map(str, ordered)) != sorted(desired):
        raise Failure(INVALID, f"order {ordered!r}: expected a list with each of the servers once")
    return {name: desired[name] for name in ordered}


def lock_list(settings: Settings, shared: bool) -> AbstractContextManager[None]:
    """Return the lock of the backend list. It raises Failure 12 if it stays taken."""
    busy = Failure(12, f"another apply has held {settings.lock} for {LOCK_TIMEOUT_S} s")
    return hold_lock(Path(settings.lock), busy, LOCK_TIMEOUT_S, shared)
