"""An SSH client whose VM is the local host."""

import os
from pathlib import Path

import pytest

from thems_jobs.clients.ssh import Ssh


def connect_locally(home: Path, monkeypatch: pytest.MonkeyPatch, address: str, paths: dict[str, Path]) -> Ssh:
    """Return a client that runs its commands here, with the VM's `paths` replaced. `systemctl` does nothing."""
    edits = "; ".join(f"s#{remote}#{local}#g" for remote, local in paths.items())
    ssh = f"""for last; do :; done; exec sh -c "$(printf %s "$last" | sed '{edits}')\""""
    (home / "bin").mkdir()
    for name, text in {"ssh": ssh, "sudo": '[ "$1" != -n ] || shift; exec "$@"', "systemctl": ""}.items():
        (home / "bin" / name).write_text(f"#!/bin/sh\n{text}\n")
        (home / "bin" / name).chmod(0o755)
    (home / "key").write_text("a key")
    monkeypatch.setenv("PATH", f"{home / 'bin'}:{os.environ['PATH']}")
    client = Ssh("thems", home / "key", home)
    client.trust_host_keys({address: "ssh-ed25519 AAAA"})
    return client
