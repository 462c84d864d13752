"""Runs commands on machines with OpenSSH. Only host keys that were read through the guest agent are trusted."""

import json
import shlex
import socket
import subprocess
import threading
import time
import weakref
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any

from thems_jobs.errors import Refused, StepFailed, Unreachable, UsageError
from thems_jobs.tempdir import PrivateTempDir

PORT = 22
BANNER_TIMEOUT_S = 2.0  # a machine in the same network answers in milliseconds, a missing one never
PROBE_TIMEOUT_S = 0.5  # for one that is booting: short, because others wait meanwhile, and it is tried again
CONNECT_TIMEOUT_S = 5
ALIVE_INTERVAL_S = 5  # a dead machine is noticed after two intervals
# The kernel tries an old hardware address for 5 s, probes it three times, then looks it up again: arp(7).
ARP_EXPIRY_S = 10.0
ARP_POLL_S = 0.5
TRIES = 3  # machines that may refuse our key before we give up
DENIED = "Permission denied"
PERSIST_S = 60  # an idle connection is closed after this time, even if we are gone


@dataclass(frozen=True)
class CommandResult:
    """The result of a command: exit code, standard output and standard error."""

    code: int
    output: str
    error: str


class Ssh:
    """Connections to machines, one per machine, kept open and shared with Ansible until `close` or the end."""

    def __init__(self, user: str, key_file: Path, run_dir: Path, old_key_file: Path | None = None) -> None:
        """Given the account, its private key and a private folder, connect to nothing yet.

        Machines that do not know the key yet are offered the old one next.
        """
        self.user = user
        self.key_file = key_file.absolute()
        self._old_key_file = old_key_file.absolute() if old_key_file else None
        self._known_hosts = run_dir.absolute() / "known_hosts"
        self._keys: dict[str, str] = {}
        self._lock = threading.Lock()
        # A socket's path may have at most 107 bytes, and ssh appends a random suffix, so it cannot be in run_dir.
        self._sockets = PrivateTempDir()
        self.close = weakref.finalize(self, _close_connections, self._sockets)

    @property
    def public_key(self) -> str:
        """The public half of our key, so that machines let us in. Raise UsageError if it cannot be read.

        It is always derived from the private key, because a key that Jenkins binds to a file has no .pub beside it.
        """
        return _public_half(self.key_file)

    @property
    def old_public_key(self) -> str:
        """The public half of the old key, "" if there is none."""
        return _public_half(self._old_key_file) if self._old_key_file else ""

    @property
    def options(self) -> tuple[str, ...]:
        """The options for every ssh to our machines, including Ansible's. User and system configuration is ignored."""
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
        """Given host keys ("type base64") by address, trust them from now on; a changed key ends the connection.

        Raise Unreachable if a key does not look like one, because it came from the machine itself.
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
        for address in changed:
            self._drop(address)

    def is_reachable(self, address: str, connect_s: float = BANNER_TIMEOUT_S) -> bool:
        """Return whether an SSH server answers at the address; if there is one, it accepts the connection at once."""
        try:
            with socket.create_connection((address, PORT), timeout=connect_s) as connection:
                connection.settimeout(BANNER_TIMEOUT_S)
                return connection.recv(4) == b"SSH-"
        except OSError:
            return False

    def is_reachable_after_arp(self, address: str) -> bool:
        """Return whether an SSH server answers at the address, even if it has only just taken over the address.

        Where nobody in this network says that the address is his, a second is enough.
        While this host still tries the old machine's hardware address, silence means nothing. So make the host forget
        it, or, without the right to do so, wait until it has.
        """
        deadline = time.monotonic() + ARP_EXPIRY_S
        if _has_arp_entry(address):
            _flush_arp_entry(address)
        found, waited = self.is_reachable(address, BANNER_TIMEOUT_S / 2), False
        if not found and _has_arp_entry(address) is not False:
            found = self.is_reachable(address, BANNER_TIMEOUT_S / 2)
        while not found and _has_arp_entry(address) and time.monotonic() < deadline:
            time.sleep(ARP_POLL_S)
            waited = True
        return found or (waited and self.is_reachable(address))

    def run(
        self, address: str, command: Sequence[str], stdin: str | IO[bytes] = "", timeout_s: float = 30.0
    ) -> CommandResult:
        """Run a command on a machine, given text or an open file as input; return its result, whatever the exit code.

        Raise Unreachable if the machine does not answer, is not the one we know, or takes longer than timeout_s.
        Raise UsageError if our own key cannot be read.
        """
        arguments = self._arguments(address, command)
        given: dict[str, Any] = {"input": stdin} if isinstance(stdin, str) else {"stdin": stdin}
        try:
            done = subprocess.run(
                arguments, **given, capture_output=True, text=True, errors="replace", timeout=timeout_s, check=False
            )
        except subprocess.TimeoutExpired:
            self._drop(address)
            raise Unreachable(address, f"no answer to {command[0]!r} within {timeout_s:g} s.") from None
        if done.returncode == 255:  # ssh's own exit code; none of our commands uses it
            raise Unreachable(address, f"ssh: {_last_line(done.stderr) or 'connection lost'}.")
        return CommandResult(done.returncode, done.stdout, done.stderr)

    def log_in(self, addresses: Sequence[str]) -> str:
        """Try some machines until one lets us in; return it, or "" if none answers. Raise Refused if all refuse us.

        Whoever goes on with a wrong key is soon locked out by every machine, with all that is on this one: sshd's
        PerSourcePenalties.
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
                "ssh-key-refused", str(self.key_file), f"{denied} of our machines, and no other, refused this SSH key.",
                "If it is new, name the one before it, too, as ssh.old_key_file in the platform file.",
            )  # fmt: skip
        return ""

    def run_json(
        self, name: str, address: str, command: Sequence[str], given: str | IO[bytes] = "", timeout_s: float = 30.0
    ) -> tuple[int, dict[str, Any]]:
        """Run one of our own programs on a machine; return its exit code and its JSON: {"error": ...} if it failed.

        Raise EffectFailed if it prints anything else, and the same errors as `run`.
        """
        answer = self.run(address, command, given, timeout_s)
        with suppress(ValueError):
            told = json.loads(answer.output)
            if isinstance(told, dict) and (isinstance(told.get("error"), str) or not answer.code):
                return answer.code, told
        program, action = [Path(word).name for word in command if word != "sudo"][:2]
        said = (answer.error or answer.output).strip()[:200]
        raise StepFailed(name, f"{program} {action} exited with {answer.code}: {said}")

    def spawn(self, address: str, command: Sequence[str]) -> "subprocess.Popen[bytes]":
        """Start a command on a machine whose output is read as it comes; the caller must end it.

        Its standard input stays open as long as we live. If it cannot start, raise the same errors as `run`.
        """
        arguments = self._arguments(address, command)
        return subprocess.Popen(arguments, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)

    def forward(self, address: str, port: int, connection: socket.socket) -> None:
        """Connect somebody to a port that only the machine itself can reach; return when that has ended."""
        self._spawn_forwarder(address, port, connection).wait()

    def open_tunnel(self, address: str, port: int) -> socket.socket:
        """Return a connection to a port of a machine that goes through SSH; closing it ends that."""
        ours, theirs = socket.socketpair()
        with theirs:
            self._spawn_forwarder(address, port, theirs)
        return ours

    def _spawn_forwarder(self, address: str, port: int, connection: socket.socket) -> "subprocess.Popen[bytes]":
        """Have ssh pass everything on between a connection and a port of the machine's own."""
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
        arguments = ["ssh", *self.options, "-O", "exit", f"{self.user}@{address}"]
        subprocess.run(arguments, capture_output=True, timeout=CONNECT_TIMEOUT_S, check=False)


def _public_half(key_file: Path) -> str:
    asked = ["ssh-keygen", "-y", "-P", "", "-f", str(key_file)]
    said = subprocess.run(asked, capture_output=True, text=True, check=False, stdin=subprocess.DEVNULL)
    if said.returncode or not said.stdout.strip():
        why = " ".join(said.stderr.split()) or "ssh-keygen said nothing"
        raise UsageError("ssh-key-unreadable", str(key_file), [f"this is not a private key that we can use: {why}."])
    return said.stdout.strip()


def _close_connections(sockets: PrivateTempDir) -> None:
    """End every connection whose control socket is in the folder, and remove the folder."""
    for path in sockets.path.glob("*"):
        arguments = ["ssh", "-F", "/dev/null", "-o", f"ControlPath={path}", "-O", "exit", "any"]
        with suppress(subprocess.TimeoutExpired):  # it ends by itself after PERSIST_S
            subprocess.run(arguments, capture_output=True, timeout=CONNECT_TIMEOUT_S, check=False)
    sockets.remove()


def _has_arp_entry(address: str) -> bool | None:
    """True if this host's neighbour table has a hardware address for this address (ATF_COM), False if it has asked for
    one in vain, None if it never asked: the address may be in another network."""
    with suppress(OSError), Path("/proc/thread-self/net/arp").open() as table:
        flags = [int(words[2], 16) for words in map(str.split, list(table)[1:]) if words[0] == address]
        return any(flag & 0x2 for flag in flags) if flags else None
    return None


def _flush_arp_entry(address: str) -> None:
    """Make this host look up the address again. Only root may do that; for others, nothing happens."""
    with suppress(OSError):
        subprocess.run(["ip", "neighbour", "flush", "to", address], capture_output=True, check=False)


def _last_line(text: str) -> str:
    lines = [line.strip() for line in text.splitlines() if line.strip()]
    return lines[-1].rstrip(".") if lines else ""
