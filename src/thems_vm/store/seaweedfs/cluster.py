"""The local etcd's member list, which defines the cluster, and `weed shell`."""

import json
import re
import urllib.error
import urllib.request
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from thems_vm.common.errors import CommandFailed
from thems_vm.common.process import execute

THEMS = Path("/etc/thems-store")
STATE = Path("/var/lib/thems-store")
ETCD, MASTER, VOLUMES, FILER = (STATE / name for name in ("etcd", "master", "volumes", "filer"))
CLUSTER = STATE / "cluster.json"  # etcd's initial cluster
LEAVING = STATE / "leaving"  # exists once evacuation has started
EMPTY = STATE / "empty"  # exists once the node has no volumes and accepts no new ones
WEED = "/usr/local/bin/weed"
TIMEOUT_S = 3.0
POLL_S = 5.0

Settings = dict[str, Any]  # see settings.json.j2
Json = dict[str, Any]
Member = dict[str, str]  # of etcd: "id", "name" ("" until its first start) and "address"


class EtcdRefused(CommandFailed):
    """etcd responded with an error."""


def fetch(url: str, payload: object = None) -> bytes:
    """Return the response body of a GET, or of a POST if there is a JSON payload. Raise OSError on failure."""
    data = None if payload is None else json.dumps(payload).encode()
    with urllib.request.urlopen(urllib.request.Request(url, data), timeout=TIMEOUT_S) as response:
        return bytes(response.read())


def call_etcd(call: str, **payload: object) -> Json:
    """Call the local etcd's /v3/cluster/member API and return the response. Raise CommandFailed on failure."""
    try:
        response: Json = json.loads(fetch(f"http://127.0.0.1:2379/v3/cluster/member/{call}", payload))
    except urllib.error.HTTPError as error:
        raise EtcdRefused(f"etcd refuses to {call}: {error.read().decode(errors='replace')[:300]}") from None
    except OSError as error:
        raise CommandFailed(f"etcd does not respond: {error}") from None
    return response


def fetch_members() -> list[Member]:
    """Return the etcd members, ordered by IP address. Raise CommandFailed if etcd does not respond."""
    found = [
        {"id": m["ID"], "name": m.get("name", ""), "address": urlsplit(m["peerURLs"][0]).hostname or ""}
        for m in call_etcd("list", linearizable=False)["members"]
    ]
    return sorted(found, key=lambda member: [int(part) for part in member["address"].split(".")])


def list_addresses() -> list[str]:
    """Return the IP addresses of the etcd members; [] if etcd does not respond."""
    with suppress(CommandFailed):
        return [member["address"] for member in fetch_members()]
    return []


def select_masters(members: list[str]) -> list[str]:
    """Return the members that run a master: all, or all but the last, because the number must be odd.

    Four masters tolerate no more failures than three, and a departing one could cost the others their quorum.
    """
    return members if len(members) % 2 else members[:-1]


def list_masters(settings: Settings) -> list[str]:
    """Return IP:PORT of all masters, this node's first; [] if etcd does not respond.

    The daemons read this list only at startup. The local address is listed even if no master runs here yet: a later
    one knows the leader, even if the other listed masters are gone by then.
    """
    own, known = settings["address"], select_masters(list_addresses())
    return [f"{address}:9333" for address in (own, *(other for other in known if other != own))] if known else []


def run_shell(settings: Settings, command: str, timeout_s: float = 60) -> str:
    """Run a `weed shell` command under the cluster lock and return its output. Raise CommandFailed."""
    servers = f"-master={','.join(list_masters(settings))}", f"-filer={settings['address']}:8888"
    done = execute(WEED, "shell", *servers, given=f"lock\n{command}\nunlock\n", timeout_s=timeout_s, cwd=STATE)
    if done.returncode or re.search(r"^error: ", done.stdout + done.stderr, re.MULTILINE):
        said = done.stderr.strip() or done.stdout.strip()
        raise CommandFailed(f"{WEED} shell exited with {done.returncode}: {said[-500:]}")
    return done.stdout
