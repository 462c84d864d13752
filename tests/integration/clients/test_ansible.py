"""The Ansible client on the local host: results per host, logs and cancellation."""

import os
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path

import pytest

from tests.support.waiting import eventually
from thems_jobs.clients.ansible import Ansible, translate_error
from thems_jobs.clients.ssh import Ssh
from thems_jobs.core.plan import Action
from thems_jobs.core.runs.retry import can_retry_step

KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIFakeFakeFakeFakeFakeFakeFakeFakeFakeFakeFake"
HERE = {"ansible_connection": "local", "ansible_python_interpreter": sys.executable}
HOSTS = {"first": ("127.0.0.1", KEY), "second": ("127.0.0.2", KEY)}


def write_play(folder: Path, name: str, tasks: str) -> str:
    path = folder / f"{name}.yml"
    path.write_text(f"- hosts: all\n  gather_facts: false\n  tasks:\n{tasks}")
    return str(path)


@pytest.fixture
def ansible(tmp_path: Path) -> Ansible:
    return Ansible(Ssh("nobody", tmp_path / "no-key", tmp_path), tmp_path, 60)


def keep_new_programs_open(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep each file that is made executable open for writing for a while, as the fork of another thread does."""
    chmod = Path.chmod

    def chmod_and_hold(path: Path, mode: int) -> None:
        if path.is_file():
            threading.Timer(2, os.close, [os.open(path, os.O_WRONLY)]).start()
        chmod(path, mode)

    monkeypatch.setattr(Path, "chmod", chmod_and_hold)


def test_a_playbook_starts_while_another_thread_forks(
    ansible: Ansible, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    keep_new_programs_open(monkeypatch)
    assert ansible.play(write_play(tmp_path, "quiet", "    - ansible.builtin.ping:\n"), HOSTS, HERE) == {}


def test_each_host_has_its_own_result(ansible: Ansible, tmp_path: Path) -> None:
    play = write_play(
        tmp_path,
        "mixed",
        "    - name: Complain\n"
        "      ansible.builtin.command: sh -c 'echo out of {{ what }} >&2; exit 3'\n"
        "      when: inventory_hostname == 'second'\n"
        "    - name: Ignored\n"
        "      ansible.builtin.command: 'false'\n"
        "      ignore_errors: true\n",
    )
    errors = ansible.play(play, HOSTS, {**HERE, "what": "paper"})
    assert errors == {"second": "task 'Complain' failed: out of paper"}
    log = (tmp_path / "ansible-mixed-1.log").read_text()
    assert "TASK [Complain]" in log
    assert "PLAY RECAP" in log


@pytest.mark.parametrize("long", [False, True])
def test_only_a_host_that_does_not_respond_is_retried(ansible: Ansible, tmp_path: Path, long: bool) -> None:
    play = write_play(tmp_path, "fails", "    - ansible.builtin.command: 'false'\n")
    connection = "{{ 'local' if inventory_hostname == 'first' else 'ssh' }}"
    errors = ansible.play(play, HOSTS, {**HERE, "ansible_connection": connection, "ansible_port": 1}, long)
    first, second = (translate_error(name, errors[name], "", "bake-failed") for name in HOSTS)
    assert (first.reference, can_retry_step(Action.BAKE, first)) == ("bake-failed", False)
    assert (second.reference, can_retry_step(Action.BAKE, second)) == ("unreachable", True)


def test_a_playbook_that_cannot_run_fails_on_every_host(ansible: Ansible, tmp_path: Path) -> None:
    errors = ansible.play(write_play(tmp_path, "wrong", "    - no.such.module: {}\n"), HOSTS, HERE)
    assert set(errors) == set(HOSTS)
    assert "no.such.module" in errors["first"]


def test_no_secret_of_the_environment_is_written_to_disk(
    ansible: Ansible, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SOME_SECRET", "tulip-4711")
    assert ansible.play(write_play(tmp_path, "quiet", "    - ansible.builtin.ping:\n"), HOSTS, HERE) == {}
    assert [path for path in tmp_path.rglob("*") if path.is_file() and "tulip-4711" in path.read_text()] == []


def test_the_secrets_of_a_role_are_redacted(ansible: Ansible, tmp_path: Path) -> None:
    """The log and the error go into the report, which more people can read than the secret."""
    secret = tmp_path / "password"
    secret.write_text('tulip "4711" \\o/\n')  # the log has it as JSON
    tasks = "    - ansible.builtin.shell: cat {{ thems_x_secrets.it }} >&2; exit 1\n"
    errors = ansible.play(write_play(tmp_path, "loud", tasks), HOSTS, {**HERE, "thems_x_secrets": {"it": str(secret)}})
    assert errors["first"].endswith("failed: ********")
    assert "tulip" not in (tmp_path / "ansible-loud-1.log").read_text()


def test_the_log_hint_says_where_the_log_is(ansible: Ansible, tmp_path: Path) -> None:
    assert "beside the report" in ansible.log_hint
    nowhere = Ansible(Ssh("nobody", tmp_path / "no-key", tmp_path), None, 60)
    assert nowhere.play(write_play(tmp_path, "quiet", "    - ansible.builtin.ping:\n"), HOSTS, HERE) == {}
    assert list(tmp_path.glob("ansible-*")) == []
    assert "--report-dir" in nowhere.log_hint


@pytest.mark.parametrize("trouble", ["missing", "hangs"])
def test_a_missing_or_hanging_log_directory_does_not_block_the_run(tmp_path: Path, trouble: str) -> None:
    logs = tmp_path / "logs"
    if trouble == "hangs":  # like a dead network share: opening a pipe that has no reader blocks forever
        logs.mkdir()
        os.mkfifo(logs / "ansible-quiet-1.log")
    ansible = Ansible(Ssh("nobody", tmp_path / "no-key", tmp_path), logs, 60)
    play = write_play(tmp_path, "quiet", "    - ansible.builtin.ping:\n")
    assert ansible.play(play, HOSTS, HERE) == {}


@pytest.mark.parametrize("locale", ["C", "de_XX.UTF-8"])
def test_it_runs_in_any_locale(ansible: Ansible, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, locale: str) -> None:
    monkeypatch.setenv("LC_ALL", locale)
    assert ansible.play(write_play(tmp_path, "any", "    - ansible.builtin.ping:\n"), HOSTS, HERE) == {}


def test_nothing_starts_after_it_was_cancelled(ansible: Ansible, tmp_path: Path) -> None:
    ansible.cancel()
    play = write_play(tmp_path, "late", f"    - ansible.builtin.command: touch {tmp_path}/done\n")
    assert ansible.play(play, HOSTS, HERE) == {"first": "cancelled", "second": "cancelled"}
    assert not (tmp_path / "done").exists()


def processes_with(mark: str) -> list[str]:
    """Return the command lines of all processes that have the mark in their environment."""
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        try:
            command = (process / "cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace")
            environment = (process / "environ").read_bytes().decode(errors="replace")
        except OSError:
            continue
        if f"THEMS_TEST_MARK={mark}\0" in environment and command:
            found.append(command)
    return found


@pytest.mark.load_sensitive(reason="on an overloaded host, a process once outlived the kill by 30 s")
@pytest.mark.parametrize(
    ("name", "end"), [("sleep", "cancel"), ("sleep", "limit"), ("sleep", "kill"), ("bake", "cancel"), ("bake", "kill")]
)
def test_it_stops_promptly_and_leaves_no_process(tmp_path: Path, name: str, end: str) -> None:
    """The `bake` playbook keeps its own processes running between tasks."""
    play = write_play(tmp_path, name, "    - ansible.builtin.command: sleep 100\n")
    limit_s = 30  # includes Ansible's start, which is slow on a busy host
    script = f"""
import sys, threading
from pathlib import Path
from thems_jobs.clients.ansible import Ansible
from thems_jobs.clients.ssh import Ssh
folder = Path({str(tmp_path)!r})
ansible = Ansible(Ssh("nobody", folder / "no-key", folder), folder, {limit_s if end == "limit" else 200})
if {end == "cancel"}:
    threading.Thread(target=lambda: (sys.stdin.readline(), ansible.cancel())).start()
print(ansible.play({play!r}, {HOSTS!r}, {HERE!r}), flush=True)
"""
    mark = f"{os.getpid()}-{time.monotonic_ns()}"  # an earlier run may have left its `sleep`
    process = subprocess.Popen(
        [sys.executable, "-c", script], env={**os.environ, "THEMS_TEST_MARK": mark},
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
    )  # fmt: skip
    assert process.stdin
    assert process.stdout
    sleepers = 1 if name == "bake" else 2  # both hosts are local, so they share one Python process
    eventually(
        lambda: sum(line.startswith("sleep 100") for line in processes_with(mark)) == sleepers,
        "the sleep tasks did not start",
        within_s=60,
    )
    if end == "cancel":
        process.stdin.write("now\n")
        process.stdin.flush()
    elif end == "kill":
        process.send_signal(signal.SIGKILL)
    within_s = limit_s + 18 if end == "limit" else 30
    eventually(lambda: process.poll() is not None and left(mark, name) == [], "processes are left", within_s)


def left(mark: str, name: str) -> list[str]:
    """Return Ansible's remaining processes. In `bake`, a command belongs to the target host and may keep running."""
    return [line for line in processes_with(mark) if name != "bake" or not line.startswith("sleep 100")]
