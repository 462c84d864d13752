"""Remote commands over OpenSSH. Only explicitly added host keys, such as those from the guest agent, are trusted."""

import json
import math
import os
import shlex
import socket
import subprocess
import threading
import time
import weakref
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import IO, Any

from thems_jobs.errors import Refused, StepFailed, Unreachable, UsageError
from thems_jobs.tempdir import PrivateTempDir

PORT = 22
BANNER_TIMEOUT_S = 2.0  # a live host on the same network responds in milliseconds
MAX_BANNER_BYTES = 255  # RFC 4253, 4.2
PROBE_TIMEOUT_S = 0.5  # for a booting VM: short, because other steps wait and the probe is repeated
CONNECT_TIMEOUT_S = 5
ALIVE_INTERVAL_S = 5  # a dead host is detected after two intervals
# The kernel uses a stale MAC address for 5 s, probes it three times, then resolves the IP again: arp(7).
ARP_EXPIRY_S = 10.0
ARP_POLL_S = 0.5
MAX_ADDRESSES_PER_HOST = 4  # a MAC address with more belongs to a router that replies for unused ones too
TRIES = 3  # hosts to try before reporting a rejected key
DENIED = "Permission denied"
OTHER_HOST_KEY = "Host key verification failed"
UNVERIFIED = ("ControlPath=none", "StrictHostKeyChecking=no", "UserKnownHostsFile=/dev/null")
RECENT_S = 10.0  # for this long, a successful call proves the host key
PERSIST_S = 60  # an idle connection is closed after this time, even if thems-jobs has exited


@dataclass(frozen=True)
class CommandResult:
    """The result of a command: exit code, standard output and standard error."""

    code: int
    output: str
    error: str


class Ssh:
    """One multiplexed SSH connection per host, shared with Ansible and kept open until `close` or exit."""

    def __init__(self, user: str, key_file: Path, run_dir: Path, old_key_file: Path | None = None) -> None:
        """Connect on first use. `run_dir` is a private directory for known_hosts.

        `old_key_file` is offered second, for hosts that do not have the new key yet.
        """
        self.user = user
        self.key_file = key_file.absolute()
        self._old_key_file = old_key_file.absolute() if old_key_file else None
        self._known_hosts = run_dir.absolute() / "known_hosts"
        self._keys: dict[str, str] = {}
        self._mismatches: set[str] = set()  # hosts that presented another key since they were last asked about
        self._responded_at: dict[str, float] = {}  # by host, if its last call succeeded (monotonic seconds)
        self._lock = threading.Lock()
        # A socket's path may have at most 107 bytes, and ssh appends a random suffix, so it cannot be in run_dir.
        self._sockets = PrivateTempDir()
        self.close = weakref.finalize(self, _close_connections, self._sockets)

    @property
    def public_key(self) -> str:
        """The public key to authorize on the VMs, as "TYPE BASE64". Raise UsageError if it cannot be read.

        It is always derived from the private key, because a key that Jenkins binds to a file has no .pub beside it.
        """
        return strip_comment(derive_public_key(self.key_file))

    @cached_property
    def public_keys(self) -> tuple[str, ...]:
        """The public keys with which this client can log in: the current one and, during a rotation, the old one."""
        return tuple(strip_comment(derive_public_key(file)) for file in (self.key_file, self._old_key_file) if file)

    @property
    def options(self) -> tuple[str, ...]:
        """The options for every ssh call, including Ansible's. User and system configuration is ignored."""
        settings = {
            "BatchMode": "yes",
            "ConnectTimeout": str(CONNECT_TIMEOUT_S),
            "ControlMaster": "auto",
            "ControlPath": f"{self._sockets.path}/%C",
            "ControlPersist": f"{PERSIST_S}s",
            "GlobalKnownHostsFile": "/dev/null",
            "IdentitiesOnly": "yes",
            "IdentityFile": f'"{self.key_file}"',
            "LogLevel": "ERROR",
            "PreferredAuthentications": "publickey",
            "ServerAliveCountMax": "2",
            "ServerAliveInterval": str(ALIVE_INTERVAL_S),
            "StrictHostKeyChecking": "yes",
            "UpdateHostKeys": "no",
            "UserKnownHostsFile": f'"{self._known_hosts}"',
        }
        old = ("-o", f'IdentityFile="{self._old_key_file}"') if self._old_key_file else ()
        return (
            "-F",
            "/dev/null",
            *(word for key, value in settings.items() for word in ("-o", f"{key}={value}")),
            *old,
        )

    def trust_host_keys(self, keys: Mapping[str, str]) -> None:
        """Trust these host keys ("type base64", by address). A changed key closes that host's connection.

        Raise Unreachable if a key is malformed; keys come from the VMs and are untrusted input.
        """
        for address, key in keys.items():
            if len(key.split()) != 2 or not key.startswith(("ssh-", "ecdsa-")):
                raise Unreachable(address, f"this is not a host key: {key[:60]!r}.")
        with self._lock:
            changed = {address for address, key in keys.items() if self._keys.get(address, key) != key}
            merged = {**self._keys, **keys}
            if merged != self._keys:
                self._keys = merged
                lines = [f"{address} {key}\n" for address, key in sorted(merged.items())]
                written = self._known_hosts.with_suffix(".new")
                written.write_text("".join(lines))
                written.rename(self._known_hosts)
        self._mismatches -= changed
        for address in changed:
            self._drop(address)

    def is_reachable(self, address: str, connect_s: float = BANNER_TIMEOUT_S) -> bool:
        """Return whether an SSH server sends its banner. `connect_s` is the TCP connect timeout."""
        try:
            return _read_banner(address, connect_s).startswith(b"SSH-")
        except OSError:
            return False

    def is_reachable_after_arp(self, address: str) -> bool:
        """Return whether any host has the IP address, even one without SSH, or one that has just taken it over.

        If no host replies to ARP, this takes one second. While the ARP cache holds the previous VM's MAC address,
        a timeout proves nothing: flush the entry or, without the privilege, wait for it to expire.
        """
        began = time.monotonic()
        if _has_arp_entry(address):
            _flush_arp_entry(address)
        found, waited = self._responds(address, BANNER_TIMEOUT_S / 2), False
        if not found and _has_arp_entry(address) is not False:
            found = self._responds(address, BANNER_TIMEOUT_S / 2)
        while not found and _has_arp_entry(address) and time.monotonic() < began + ARP_EXPIRY_S:
            if _has_replied_to_arp(address, began):
                return True
            time.sleep(ARP_POLL_S)
            waited = True
        return found or (waited and (self._responds(address, BANNER_TIMEOUT_S) or _has_replied_to_arp(address, began)))

    def _responds(self, address: str, connect_s: float) -> bool:
        """Return whether an SSH server sends its banner, or another host refuses the connection."""
        try:
            return _read_banner(address, connect_s).startswith(b"SSH-")
        except ConnectionRefusedError:
            return not _is_local(address)
        except OSError:
            return False

    def run(
        self, address: str, command: Sequence[str], stdin: str | IO[bytes] = "", timeout_s: float = 30.0
    ) -> CommandResult:
        """Run a command with text or a file as standard input. Return its result, whatever the exit code.

        Raise Unreachable if the host does not respond, its host key differs, or `timeout_s` expires.
        Raise UsageError if the private key file is missing.
        """
        result = self._execute(address, self._arguments(address, command), _name_program(command), stdin, timeout_s)
        self._responded_at[address] = time.monotonic()
        return result

    def run_unverified(self, address: str, command: Sequence[str], timeout_s: float = 30.0) -> CommandResult:
        """Run a command on a host whose key cannot be verified yet. Never pass a secret, and distrust the result.

        The connection is not shared and the key is not remembered, so no other call can come to rely on either.
        Raise the same errors as `run`.
        """
        first = [word for option in UNVERIFIED for word in ("-o", option)]  # ssh uses an option's first value
        arguments = ["ssh", *first, *self.options, f"{self.user}@{address}", "--", shlex.join(command)]
        return self._execute(address, arguments, _name_program(command), "", timeout_s)

    def _execute(
        self, address: str, arguments: Sequence[str], program: str, stdin: str | IO[bytes], timeout_s: float
    ) -> CommandResult:
        given: dict[str, Any] = {"input": stdin} if isinstance(stdin, str) else {"stdin": stdin}
        self._responded_at.pop(address, None)
        try:
            done = subprocess.run(
                arguments, **given, capture_output=True, text=True, errors="replace", timeout=timeout_s, check=False
            )
        except subprocess.TimeoutExpired:
            self._drop(address)
            raise Unreachable(address, f"no response to {program!r} within {timeout_s:g} s.") from None
        if done.returncode == 255 and OTHER_HOST_KEY in done.stderr:
            if not self._known_hosts.exists():  # a thread can outlive its run's directory
                raise Unreachable(address, "its host key was not checked: the run's known_hosts file is gone.")
            self._mismatches.add(address)
            remedy = "Find out why, then run: thems-jobs accept-host-keys"
            raise Unreachable(address, "its SSH host key has changed.", remedy, "host-key-changed")
        if done.returncode == 255:  # ssh's own exit code; no remote command uses it
            raise Unreachable(address, f"ssh: {_last_line(done.stderr).removeprefix('ssh: ') or 'connection lost'}.")
        return CommandResult(done.returncode, done.stdout, done.stderr)

    def log_in(self, addresses: Sequence[str]) -> str:
        """Return the first host that accepts the key, or "" if none responds. Raise Refused if it is only rejected.

        Call this first: with a wrong key, sshd's PerSourcePenalties soon locks the control node out of every VM.
        """
        denied = 0
        for address in addresses[:TRIES]:
            try:
                self.run(address, ["true"])
            except Unreachable as error:
                denied += DENIED in error.detail
            else:
                return address
        if denied:
            raise Refused(
                "ssh-key-refused", str(self.key_file), f"{denied} of the VMs rejected this SSH key; none accepted it.",
                "If the key is new, also set the previous key as ssh.old_key_file in the platform file. "
                "If that is lost: thems-jobs explain ssh-key-refused",
            )  # fmt: skip
        return ""

    def has_other_host_key(self, address: str) -> bool:
        """Return whether the host presents another key than the trusted one. False if no call has got that far.

        A recent call counts. If it failed, sshd's PerSourcePenalties is thus not provoked further.
        """
        is_recent = time.monotonic() - RECENT_S < self._responded_at.get(address, -math.inf)
        if address not in self._mismatches and not is_recent:
            with suppress(Unreachable):
                self.run(address, ["true"], timeout_s=3 * CONNECT_TIMEOUT_S)
        found = address in self._mismatches
        self._mismatches.discard(address)
        return found

    def run_json(
        self, name: str, address: str, command: Sequence[str], given: str | IO[bytes] = "", timeout_s: float = 30.0
    ) -> tuple[int, dict[str, Any]]:
        """Run a thems-* script. Return (exit code, JSON output); the JSON has "error" if the script failed.

        Raise StepFailed on any other output, and the same errors as `run`.
        """
        process = self.run(address, command, given, timeout_s)
        with suppress(ValueError):
            data = json.loads(process.output)
            if isinstance(data, dict) and (isinstance(data.get("error"), str) or not process.code):
                return process.code, data
        program, action = [Path(word).name for word in command if word != "sudo"][:2]
        printed = (process.error or process.output).strip()[:200]
        raise StepFailed(name, f"{program} {action} exited with {process.code}: {printed}")

    def spawn(self, address: str, command: Sequence[str]) -> "subprocess.Popen[bytes]":
        """Start a remote command for streaming its output. The caller must terminate the process.

        Its standard input stays open while this process lives. Raise like `run` if it cannot start.
        """
        arguments = self._arguments(address, command)
        return subprocess.Popen(arguments, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)

    def attach(self, address: str, command: Sequence[str]) -> int:
        """Run a command, or a login shell if it is empty, with this process' standard streams. Return its exit code.

        It gets a terminal only if input and output are one, because a terminal alters data. 255 may be ssh's own code.
        """
        program, *rest = self._arguments(address, command)
        terminal = "-t" if os.isatty(0) and os.isatty(1) else "-T"
        return subprocess.run([program, terminal, *(rest if command else rest[:-2])], check=False).returncode

    def forward(self, address: str, port: int, connection: socket.socket) -> None:
        """Forward a connection to a port on the host's loopback interface. Block until it closes."""
        self._spawn_forwarder(address, port, connection).wait()

    def open_tunnel(self, address: str, port: int) -> socket.socket:
        """Return a socket tunnelled over SSH to a loopback port of the host. Closing it ends the tunnel."""
        local, remote = socket.socketpair()
        with remote:
            self._spawn_forwarder(address, port, remote)
        return local

    def _spawn_forwarder(self, address: str, port: int, connection: socket.socket) -> "subprocess.Popen[bytes]":
        """Start `ssh -W` to relay between a socket and a loopback port of the host."""
        *before, login = self._arguments(address, [])[:-2]
        command, ends = [*before, "-W", f"127.0.0.1:{port}", login], connection.fileno()
        return subprocess.Popen(command, stdin=ends, stdout=ends, stderr=subprocess.DEVNULL)

    def _arguments(self, address: str, command: Sequence[str]) -> list[str]:
        if address not in self._keys:
            raise Unreachable(address, "its host key has not been read through the guest agent yet.")
        if not self.key_file.is_file():
            raise UsageError("ssh-key-unreadable", str(self.key_file), ["there is no such private key file."])
        return ["ssh", *self.options, f"{self.user}@{address}", "--", shlex.join(command)]

    def _drop(self, address: str) -> None:
        self._responded_at.pop(address, None)
        arguments = ["ssh", *self.options, "-O", "exit", f"{self.user}@{address}"]
        with suppress(subprocess.TimeoutExpired):  # the connection ends by itself after PERSIST_S
            subprocess.run(arguments, capture_output=True, timeout=CONNECT_TIMEOUT_S, check=False)


def strip_comment(key: str) -> str:
    """Return a public key as "TYPE BASE64"; "" for an empty text."""
    return " ".join(key.split()[:2])


def derive_public_key(key_file: Path) -> str:
    """Return the public key of a private key. Raise UsageError if it is invalid or has a passphrase."""
    command = ["ssh-keygen", "-y", "-P", "", "-f", str(key_file)]
    printed = subprocess.run(command, capture_output=True, text=True, check=False, stdin=subprocess.DEVNULL)
    if printed.returncode or not printed.stdout.strip():
        reason = " ".join(printed.stderr.split()) or "ssh-keygen printed nothing"
        raise UsageError("ssh-key-unreadable", str(key_file), [f"this is not a usable private key: {reason}."])
    return printed.stdout.strip()


def _close_connections(sockets: PrivateTempDir) -> None:
    """Close every connection with a control socket in the directory, then delete the directory."""
    closing = [
        subprocess.Popen(["ssh", "-F", "/dev/null", "-S", path, "-O", "exit", "any"], stderr=subprocess.DEVNULL)
        for path in sockets.path.glob("*")
    ]
    for process in closing:
        with suppress(subprocess.TimeoutExpired):  # the connection ends by itself after PERSIST_S
            process.wait(CONNECT_TIMEOUT_S)
        process.kill()
        process.wait()
    sockets.remove()


def _read_banner(address: str, connect_s: float) -> bytes:
    """Return the first bytes from the SSH port. Raise OSError if there is no connection, or it stays silent."""
    with socket.create_connection((address, PORT), timeout=connect_s) as connection:
        connection.settimeout(BANNER_TIMEOUT_S)
        # Closing with unread data would reset the connection, and sshd logs that as an error.
        return connection.recv(MAX_BANNER_BYTES)


def _is_local(address: str) -> bool:
    """Return whether this host itself receives the packets for an IP address, as for all of 127.0.0.0/8."""
    with suppress(OSError), socket.socket() as probe:
        probe.bind((address, 0))
        return True
    return False


def _has_replied_to_arp(address: str, since: float) -> bool:
    """Return whether a host has confirmed its ARP entry after `since` (monotonic time). Proxy ARP does not count."""
    with suppress(OSError, ValueError):
        shown = subprocess.run(["ip", "-json", "-statistics", "-4", "neighbour"], capture_output=True, check=False)
        entries = [entry for entry in json.loads(shown.stdout) if "lladdr" in entry]
        age_s = time.monotonic() - since
        macs = {e["lladdr"] for e in entries if e.get("dst") == address and e.get("confirmed", math.inf) <= age_s}
        return 0 < sum(entry["lladdr"] in macs for entry in entries) <= MAX_ADDRESSES_PER_HOST
    return False


def _has_arp_entry(address: str) -> bool | None:
    """Return True if the ARP cache has a MAC address for this IP (ATF_COM), False if resolution failed, and None
    if there is no entry, as for an address in another subnet."""
    with suppress(OSError), Path("/proc/thread-self/net/arp").open() as table:
        flags = [int(words[2], 16) for words in map(str.split, list(table)[1:]) if words[0] == address]
        return any(flag & 0x2 for flag in flags) if flags else None
    return None


def _flush_arp_entry(address: str) -> None:
    """Flush an address from the ARP cache. Without root privileges this has no effect."""
    with suppress(OSError):
        subprocess.run(["ip", "neighbour", "flush", "to", address], capture_output=True, check=False)


def _name_program(command: Sequence[str]) -> str:
    """Return the file name of the program that a command runs, also through `sudo`."""
    words = list(command)
    while words[0] in ("sudo", "-n", "-u"):
        del words[: 2 if words[0] == "-u" else 1]
    return Path(words[0]).name


def _last_line(text: str) -> str:
    lines = [line.strip() for line in text.splitlines() if line.strip()]
    return lines[-1].rstrip(".") if lines else ""
