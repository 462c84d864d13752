"""A Proxmox administrator's session, for `init`: discovery, and the one-time setup that the jobs' token may not do."""

import hashlib
import socket
import ssl
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlsplit

from thems_jobs.clients.proxmox.cluster import SYSTEM, Proxmox
from thems_jobs.clients.proxmox.connection import CONNECT_S, Connection, Login
from thems_jobs.core.init_choices import Bridge, Member
from thems_jobs.core.schema.platform import ProxmoxConfig
from thems_jobs.errors import StepFailed, Unreachable, UsageError, expect, parsing_response
from thems_jobs.tls import create_unverified_context

PORT = 8006
TIMEOUT_S = 30.0
SECOND_FACTOR = "With two-factor authentication, use an administrator's API token: --user 'root@pam!NAME'."


def fetch_fingerprint(url: str, tls: ssl.SSLContext | None = None) -> str:
    """Return the SHA-256 fingerprint of an endpoint's certificate, as Proxmox shows it: AB:CD:….

    With `tls`, return "" if that context does not trust the certificate. Raise Unreachable if there is no response.
    """
    parts, context = urlsplit(url), tls or create_unverified_context()
    try:
        with (
            socket.create_connection((parts.hostname, parts.port or PORT), CONNECT_S) as plain,
            context.wrap_socket(plain, server_hostname=parts.hostname) as encrypted,
        ):
            return hashlib.sha256(encrypted.getpeercert(binary_form=True) or b"").digest().hex(":").upper()
    except ssl.SSLCertVerificationError:
        return ""
    except OSError as error:
        reason = "it does not speak TLS" if isinstance(error, ssl.SSLError) else error.strerror or "timed out"
        raise Unreachable(url, f"it cannot be reached ({reason}).", "Check the URL and the network.") from error


class ProxmoxAdmin:
    """One endpoint, logged in. The password is sent once and not kept. `cluster` has the calls that jobs make too.

    A write that loses its response raises Transient; reading again shows whether it took effect.
    """

    def __init__(self, url: str, user: str, password: str, tls: ssl.SSLContext, fingerprint: str = "") -> None:
        """Log in. `user` may be a token's ID, with its secret as `password`. Raise UsageError if that is rejected.

        `fingerprint` pins the certificate; without it, `tls` verifies it.
        """
        again, other = "Run the same command again.", "Log in as an administrator, such as root@pam."
        login = Login(f"login of {user}", {}, again, other, fingerprint)
        try:
            headers = _authenticate(Connection([url], login, tls, TIMEOUT_S), user, password)
            self._connection = Connection([url], replace(login, headers=headers), tls, TIMEOUT_S)
            self.cluster = Proxmox(ProxmoxConfig((url,), "", "", "", 0, ()), "", Path(), TIMEOUT_S, self._connection)
            self.version = self.cluster.fetch_version()
        except Unreachable as error:
            if error.reference != "token-refused":
                raise
            sentence = (
                f"it rejects the password of {user}{'' if '@' in user else ', whose name lacks a realm like @pam'}."
            )
            raise UsageError("init-input", url, [sentence], "Nothing was changed.") from error
        self._write = self._connection.write

    @contextmanager
    def _reading(self, path: str, /, **parameters: object) -> Iterator[Any]:
        data = self._connection.read(path, **parameters)
        with parsing_response(SYSTEM, f"GET {path}"):
            yield data

    # Discovery

    def list_members(self) -> tuple[Member, ...]:
        """Return the nodes, sorted by name: Proxmox lists them in any order."""
        with self._reading("cluster/status") as rows:
            nodes = sorted((row for row in expect(rows, list) if row["type"] == "node"), key=lambda row: row["name"])
            return tuple(
                Member(expect(row["name"], str), str(row.get("ip") or ""), bool(row["online"]), bool(row["local"]))
                for row in nodes
            )

    def fetch_certificates(self, node: str) -> tuple[str, tuple[str, ...]]:
        """Return the cluster's CA certificate as PEM, and the names in the node's custom certificate, if it has one."""
        with self._reading(f"nodes/{node}/certificates/info") as rows:
            files = {row["filename"]: row for row in expect(rows, list)}
            names = files.get("pveproxy-ssl.pem", {}).get("san", ())
            return expect(files["pve-root-ca.pem"]["pem"], str), tuple(expect(name, str) for name in names)

    def fetch_dns_servers(self, node: str) -> tuple[str, ...]:
        """Return the DNS servers of a node."""
        with self._reading(f"nodes/{node}/dns") as row:
            return tuple(expect(row[key], str) for key in ("dns1", "dns2", "dns3") if row.get(key))

    def list_bridges(self, node: str) -> tuple[Bridge, ...]:
        """Return a node's bridges and the SDN VNets that are applied."""
        with self._reading("cluster/sdn/vnets", pending=1) as rows:
            zones = {row["vnet"]: expect(row.get("zone", ""), str) for row in expect(rows, list)}
        with self._reading(f"nodes/{node}/network", type="any_bridge") as rows:
            return tuple(
                Bridge(
                    expect(row["iface"], str), str(row.get("cidr") or ""), str(row.get("gateway") or ""),
                    zones.get(row["iface"], ""),
                )
                for row in expect(rows, list)
            )  # fmt: skip

    def fetch_role(self, role: str) -> frozenset[str] | None:
        """Return a role's privileges, or None if it does not exist."""
        try:
            with self._reading(f"access/roles/{role}") as row:
                return frozenset(expect(row, dict))
        except StepFailed as error:
            if "does not exist" not in error.detail:
                raise
            return None

    def list_users(self) -> dict[str, frozenset[str]]:
        """Return the names of each user's API tokens, by user ID."""
        with self._reading("access/users", full=1) as rows:
            return {
                expect(row["userid"], str): frozenset(token["tokenid"] for token in row.get("tokens") or ())
                for row in expect(rows, list)
            }

    def list_grants(self, user: str) -> frozenset[tuple[str, str]]:
        """Return a user's ACL entries as (path, role)."""
        with self._reading("access/acl") as rows:
            return frozenset((row["path"], row["roleid"]) for row in expect(rows, list) if row["ugid"] == user)

    # Setup

    def create_pool(self, pool: str) -> None:
        self._write("POST", "pools", {"poolid": pool})

    def create_role(self, role: str, privileges: Collection[str]) -> None:
        self._write("POST", "access/roles", {"roleid": role, "privs": ",".join(sorted(privileges))})

    def extend_role(self, role: str, privileges: Collection[str]) -> None:
        """Add privileges to a role. It keeps its others, which another platform may need."""
        self._write("PUT", f"access/roles/{role}", {"privs": ",".join(sorted(privileges)), "append": True})

    def create_user(self, user: str) -> None:
        """Create a user without a password, which can act only through its tokens."""
        self._write("POST", "access/users", {"userid": user})

    def grant(self, path: str, user: str, role: str) -> None:
        self._write("PUT", "access/acl", {"path": path, "users": user, "roles": role})

    def create_token(self, user: str, name: str) -> str:
        """Create a token with all privileges of its user. Return its secret, which Proxmox shows only once."""
        return _parse_secret(self._write("POST", f"access/users/{user}/token/{name}", {"privsep": False}))

    def regenerate_token(self, user: str, name: str) -> str:
        """Give a token a new secret and return it. The old secret stops working."""
        try:
            return _parse_secret(self._write("PUT", f"access/users/{user}/token/{name}", {"regenerate": True}))
        except StepFailed as error:
            if "regenerate" not in error.detail:  # Proxmox VE 9.1 does not know the parameter
                raise
        self._write("DELETE", f"access/users/{user}/token/{name}", {})
        return self.create_token(user, name)

    def create_record(self, node: str, vmid: int, name: str, pool: str) -> str:
        """Start creating a VM without a disk, and return the UPID."""
        options = {"vmid": vmid, "name": name, "pool": pool, "memory": 16}
        return _parse_upid(self._write("POST", f"nodes/{node}/qemu", options))

    def add_ha_resource(self, vmid: int) -> None:
        """Have Proxmox HA keep a VM stopped, and move it if its node fails."""
        self._write("POST", "cluster/ha/resources", {"sid": f"vm:{vmid}", "state": "stopped"})

    def allow_imports(self, storage: str) -> None:
        """Add `import` to a storage's content types. Proxmox replaces the whole list, so send the others too."""
        with self._reading(f"storage/{storage}") as row:
            content, digest = {*expect(row["content"], str).split(","), "import"} - {"none"}, expect(row["digest"], str)
        self._write("PUT", f"storage/{storage}", {"content": ",".join(sorted(content)), "digest": digest})

    def download_image(self, node: str, storage: str, url: str, sha512: str) -> str:
        """Have a node start downloading an image, and return the UPID. A wrong checksum fails the task."""
        options = {
            "content": "import", "url": url, "filename": url.rpartition("/")[2], "checksum": sha512,
            "checksum-algorithm": "sha512",
        }  # fmt: skip
        return _parse_upid(self._write("POST", f"nodes/{node}/storage/{storage}/download-url", options))


def _authenticate(anonymous: Connection, user: str, password: str) -> Mapping[str, str]:
    """Return the headers that authenticate a request. A ticket is valid for two hours."""
    if "!" in user:
        return {"Authorization": f"PVEAPIToken={user}={quote(password)}"}
    row = anonymous.write("POST", "access/ticket", {"username": user, "password": password})
    with parsing_response(SYSTEM, "POST access/ticket"):
        if row.get("NeedTFA"):
            raise UsageError("init-input", user, ["this login needs a second factor."], SECOND_FACTOR)
        cookie = f"PVEAuthCookie={quote(expect(row['ticket'], str), safe='')}"
        return {"Cookie": cookie, "CSRFPreventionToken": expect(row["CSRFPreventionToken"], str)}


def _parse_secret(row: Any) -> str:
    with parsing_response(SYSTEM, "the request for an API token", StepFailed):
        return expect(row["value"], str)


def _parse_upid(upid: Any) -> str:
    with parsing_response(SYSTEM, "the request to start a task", StepFailed):
        return expect(upid, str)
