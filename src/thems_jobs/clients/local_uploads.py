"""Uploads on the web servers' own disks, copied through the control node by `thems-local-uploads`."""

from __future__ import annotations

import json
import shutil
from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING

from thems_jobs.errors import StepFailed, Unreachable, parsing_response
from thems_jobs.programs import build_script

if TYPE_CHECKING:
    from thems_jobs.clients.ssh import Ssh

ROUNDS = 3  # a file may change while it is copied
TIMEOUT_S = 3600  # for one command; the next run continues a copy that takes longer

Listing = dict[str, str]  # {path below /srv/shop/shared: SHA-256}


def list_files(ssh: Ssh, name: str, address: str) -> Listing:
    """Return the files on a web server's own disk. Raise StepFailed or Unreachable."""
    return _query(ssh, name, address, "list", {})


def copy_to_peers(ssh: Ssh, name: str, address: str, files: Listing, peers: Mapping[str, str]) -> int:
    """Copy a web server's `files` to `peers` (IP address by name), and verify them there. Return how many were missing.

    A peer that has just gone down is skipped. Raise StepFailed unless all others, and at least one, have every file.
    """
    copied, complete, problem = set[str](), 0, "no other web server is serving"
    for peer, there in peers.items():
        try:
            for attempt in range(ROUNDS + 1):
                if not (missing := _query(ssh, peer, there, "missing", files)):
                    break
                if attempt == ROUNDS:
                    raise _build_error(name, f"{peer} still lacks {min(missing)!r}: {problem}")
                problem = _transfer(ssh, address, there, missing) or "it keeps changing"
                copied |= missing.keys()
                files = list_files(ssh, name, address)
        except Unreachable as error:
            problem = f"{error.subject}: {error.detail}"
        else:
            complete += 1
    if not complete:
        raise _build_error(name, problem)
    return len(copied)


def _build_error(name: str, problem: str) -> StepFailed:
    detail = f"its uploads may exist nowhere else, and cannot be copied: {problem.rstrip('.')}."
    return StepFailed(name, detail, "No VM was stopped for this. Fix that, then run this again.", "uploads-not-copied")


def _build_command(action: str) -> list[str]:
    """The program comes on stdin, so that sudo does not log it."""
    python = ["python3", "-I", "-c", "import sys; exec(eval(sys.stdin.buffer.readline()))"]
    return ["sudo", "-u", "shop", "timeout", str(TIMEOUT_S), *python, action]


def _build_input(listing: Listing) -> str:
    return f"{build_script('thems-local-uploads')!a}\n{json.dumps(listing)}\n"


def _get_last_line(text: str) -> str:
    return text.strip().rpartition("\n")[2][:200]


def _query(ssh: Ssh, name: str, address: str, action: str, listing: Listing) -> Listing:
    done = ssh.run(address, _build_command(action), _build_input(listing), TIMEOUT_S)
    if done.code:
        raise _build_error(name, _get_last_line(done.error) or f"exit code {done.code}")
    with parsing_response(name, "thems-local-uploads"):
        return {str(path): str(checksum) for path, checksum in json.loads(done.output).items()}


def _transfer(ssh: Ssh, source: str, target: str, listing: Listing) -> str:
    """Stream files from one IP address to another. Return the error, or ""."""
    request = _build_input(listing).encode()
    with ssh.spawn(source, _build_command("send")) as sender, ssh.spawn(target, _build_command("receive")) as receiver:
        assert sender.stdin and sender.stdout and receiver.stdin  # noqa: S101, PT018 - they are pipes
        with suppress(BrokenPipeError):  # its error says why
            for pipe in (sender.stdin, receiver.stdin):
                pipe.write(request)
                pipe.flush()
            shutil.copyfileobj(sender.stdout, receiver.stdin)
        sender.kill()
        sender.stdout.close()
        errors = [_get_last_line(process.communicate()[1].decode(errors="replace")) for process in (receiver, sender)]
    return "; ".join(filter(None, errors))
