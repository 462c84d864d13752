"""The operators' SSH key as Jenkins binds it: a private key file without a .pub file."""

import os
import shlex
import subprocess
from pathlib import Path

import pytest

from thems_jobs.clients.ssh import Ssh
from thems_jobs.errors import Refused, Unreachable, UsageError


def test_the_public_key_is_derived_from_the_private_key(tmp_path: Path) -> None:
    key = tmp_path / "key"
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "shop", "-f", key], check=True)
    beside = tmp_path / "key.pub"
    known = beside.read_text().removesuffix(" shop\n")
    beside.unlink()
    assert Ssh("thems", key, tmp_path).public_key == known
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", tmp_path / "new"], check=True)
    rotating = Ssh("thems", tmp_path / "new", tmp_path, key)
    assert rotating.public_keys == (rotating.public_key, known)


@pytest.mark.parametrize("text", ["", "no key\n"])
def test_an_invalid_key_is_reported(text: str, tmp_path: Path) -> None:
    key = tmp_path / "key"
    key.write_text(text)
    key.chmod(0o600)
    with pytest.raises(UsageError) as error:
        _ = Ssh("thems", key, tmp_path).public_key
    assert error.value.reference == "ssh-key-unreadable"
    assert str(key) in str(error.value)


# A fake ssh: only 192.0.2.4 accepts the key, and each attempt is logged.
PICKY = """#!/bin/sh
echo "$*" >> "$HERE/tried"
case "$*" in *thems@192.0.2.4*) exit 0;; *192.0.2.9*) exec sh -c 'echo no route to host >&2; exit 255';; esac
echo "thems@192.0.2.1: Permission denied (publickey)." >&2; exit 255
"""


@pytest.fixture
def picky(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Ssh:
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin" / "ssh").write_text(PICKY)
    (tmp_path / "bin" / "ssh").chmod(0o755)
    (tmp_path / "key").write_text("a key")
    monkeypatch.setenv("PATH", f"{tmp_path / 'bin'}:{os.environ['PATH']}")
    monkeypatch.setenv("HERE", str(tmp_path))
    ssh = Ssh("thems", tmp_path / "key", tmp_path, tmp_path / "old")
    ssh.trust_host_keys({f"192.0.2.{number}": "ssh-ed25519 AAAA" for number in range(1, 10)})
    return ssh


def test_a_wrong_key_is_not_tried_often_enough_to_cause_a_lockout(picky: Ssh, tmp_path: Path) -> None:
    with pytest.raises(Refused) as error:
        picky.log_in([f"192.0.2.{number}" for number in (1, 2, 3, 5, 6, 7, 8)])
    assert error.value.reference == "ssh-key-refused"
    tried = [line for line in (tmp_path / "tried").read_text().splitlines() if "-O exit" not in line]
    assert len(tried) == 3
    new, old = (tried[0].index(f'IdentityFile="{tmp_path / name}"') for name in ("key", "old"))
    assert new < old, "the old key is offered first"


def test_one_vm_that_rejects_the_key_or_is_unreachable_does_not_mean_a_wrong_key(picky: Ssh) -> None:
    assert picky.log_in(["192.0.2.1", "192.0.2.4"]) == "192.0.2.4"
    assert picky.log_in(["192.0.2.9"]) == ""
    assert picky.log_in([]) == ""


def test_an_unverified_connection_is_neither_shared_nor_remembered(picky: Ssh, tmp_path: Path) -> None:
    known = (tmp_path / "known_hosts").read_text()
    with pytest.raises(Unreachable):
        picky.run_unverified("192.0.2.77", ["true"])
    words = shlex.split((tmp_path / "tried").read_text().splitlines()[0])
    shown = subprocess.run(["/usr/bin/ssh", "-G", *words], capture_output=True, text=True, check=True).stdout
    assert "userknownhostsfile /dev/null\n" in shown
    assert "controlpath" not in shown
    assert (tmp_path / "known_hosts").read_text() == known
    with pytest.raises(Unreachable, match="host key has not been read"):
        picky.run("192.0.2.77", ["true"])


def test_a_successful_call_proves_the_host_key_until_another_is_trusted(picky: Ssh, tmp_path: Path) -> None:
    picky.run("192.0.2.4", ["hostname"])
    assert not picky.has_other_host_key("192.0.2.4")
    assert "-- true" not in (tmp_path / "tried").read_text()
    picky.trust_host_keys({"192.0.2.4": "ssh-ed25519 BBBB"})
    picky.has_other_host_key("192.0.2.4")
    assert "-- true" in (tmp_path / "tried").read_text()


@pytest.mark.parametrize("prefix", ["", "sudo", "sudo -n", "sudo -u shop"])
def test_a_timeout_names_the_program_and_none_of_its_arguments(picky: Ssh, prefix: str) -> None:
    with pytest.raises(Unreachable, match="no response to 'thems-packages' within 0 s"):
        picky.run("192.0.2.4", [*prefix.split(), "/usr/local/sbin/thems-packages", "offer"], timeout_s=0)


def test_a_timeout_is_reported_even_if_closing_the_connection_times_out_too(picky: Ssh, tmp_path: Path) -> None:
    (tmp_path / "bin" / "ssh").write_text("#!/bin/sh\nexec sleep 60\n")
    with pytest.raises(Unreachable, match="no response"):
        picky.run("192.0.2.4", ["true"], timeout_s=0)
