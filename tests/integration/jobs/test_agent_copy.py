"""An agent's copy of the platform's repository: launch.sh, with real git and the installed thems-jobs."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.simulation.nights import create_certificate
from thems_jobs import __version__, resources

PLATFORM = resources.find_resource("platforms", "lab.yaml").read_text()


def commit(checkout: Path, files: dict[str, str]) -> None:
    """Commit these files to what stands for a build's checkout."""
    checkout.mkdir(parents=True, exist_ok=True)
    for name, text in files.items():
        (checkout / name).parent.mkdir(parents=True, exist_ok=True)
        (checkout / name).write_text(text)
    for words in ("init", "add .", "-c user.name=Anna -c user.email=anna@shop.test commit --message Change"):
        subprocess.run(["git", *words.split()], cwd=checkout, check=True, capture_output=True)


def launch(home: Path, job: str, fetched: str, *words: str, **more: str) -> "subprocess.CompletedProcess[str]":
    (home / job).mkdir(exist_ok=True)
    environment = os.environ | {
        "XDG_DATA_HOME": str(home), "THEMS_FOLDER": "shop", "THEMS_FETCHED": fetched, "THEMS_COMMAND": "version",
        "THEMS_REPORT": str(home / job / "report"), "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
    } | more  # fmt: skip
    line = ["sh", str(resources.find_resource("bootstrap", "launch.sh")), *(words or ["version"])]
    return subprocess.run(line, cwd=home / job, env=environment, capture_output=True, text=True, timeout=60)


def test_without_git_and_without_a_copy_it_says_what_to_type(tmp_path: Path) -> None:
    assert launch(tmp_path, "button", "").returncode == 2
    assert "type this in the platform's directory: thems-jobs version" in (
        (tmp_path / "button" / "report" / "message.txt").read_text()
    )


def test_a_job_runs_in_the_copy_that_another_job_has_fetched(tmp_path: Path) -> None:
    commit(tmp_path / "button" / "fetched-platform", {"events.yaml": "outdated"})
    commit(tmp_path / "routine" / "fetched-platform", {"events.yaml": "gala"})
    assert launch(tmp_path, "routine", "platform -").returncode == 0
    shutil.rmtree(tmp_path / "routine")
    ended = launch(tmp_path, "button", " -")
    assert (ended.returncode, ended.stdout) == (0, f"thems-jobs {__version__}\n"), ended.stderr
    assert (tmp_path / "thems-jobs" / "shop" / "platform" / "events.yaml").read_text() == "gala"


def test_a_running_job_does_not_keep_the_next_one_waiting(tmp_path: Path) -> None:
    commit(tmp_path / "routine" / "fetched-platform", {"events.yaml": "gala"})
    (program := tmp_path / "bin" / "thems-jobs").parent.mkdir()
    program.write_text(f"#!/bin/sh\nflock --nonblock {tmp_path}/thems-jobs/shop/lock echo free\n")
    program.chmod(0o755)
    assert launch(tmp_path, "routine", "platform -", PATH=f"{program.parent}:{os.environ['PATH']}").stdout == "free\n"


def test_what_runs_have_written_stays_unless_git_changes_it_too(tmp_path: Path) -> None:
    checkout, copy = tmp_path / "routine" / "fetched-platform", tmp_path / "thems-jobs" / "shop" / "platform"
    commit(checkout, {"platform.yaml": PLATFORM, "notes.txt": "[]", "site.lock.json": "first"})
    launch(tmp_path, "routine", "platform -")
    for name in ("site.lock.json", "backups/last-night", ".git/index.lock"):
        (copy / name).write_text("by a run")
    for pushed, lock in (({"notes.txt": "gala"}, "by a run"), ({"site.lock.json": "pushed"}, "pushed")):
        commit(checkout, pushed)
        assert launch(tmp_path, "routine", "platform -").returncode == 0
        found = [(copy / name).read_text() for name in ("notes.txt", "site.lock.json", "backups/last-night")]
        assert (copy.with_suffix(".replaced.tar").exists(), (copy / "backups").stat().st_mode & 0o777) == (
            lock == "pushed",
            0o700,
        )
        assert found == ["gala", lock, "by a run"]


def test_the_package_has_a_copy_too_and_learns_whether_one_is_stale(tmp_path: Path) -> None:
    commit(tmp_path / "job" / "fetched-platform", {"live/platform.yaml": ""})
    commit(
        tmp_path / "job" / "fetched-package",
        {"resources/bootstrap/agent.sh": 'echo "$1 in $THEMS_DIRECTORY stale=$THEMS_STALE"'},
    )
    for fetched, stale in (("platform package", ""), ("platform", "yes"), ("", "yes")):
        ended = launch(tmp_path, "job", fetched, THEMS_REPOSITORY="anywhere", THEMS_PLATFORM_DIRECTORY="live/")
        assert ended.stdout == f"version in {tmp_path}/thems-jobs/shop/platform/live/ stale={stale}\n", ended.stderr


@pytest.mark.parametrize(
    ("name", "text", "error"),
    [
        ("platform.yaml", PLATFORM.replace("maximum:", "maximun:", 1), r"platform.yaml.*line \d+.*maximun"),
        ("platform.yaml", f"{PLATFORM}\n<<<<<<< HEAD\n", r"platform.yaml.*line \d+"),
        ("events.yaml", "events: [", r"events.yaml.*line \d+"),
        ("ca.pem", "<html>", r"ca.pem: no CA certificate"),
    ],
    ids=["typo", "merge conflict", "calendar", "CA"],
)
@pytest.mark.parametrize("is_rebuilt", [False, True], ids=["with a copy", "rebuilt agent"])
def test_jobs_keep_the_last_valid_commit_and_say_so(
    tmp_path: Path, name: str, text: str, error: str, is_rebuilt: bool
) -> None:
    checkout, copy = tmp_path / "job" / "fetched-platform", tmp_path / "thems-jobs" / "shop" / "platform"
    valid = dict.fromkeys(("ca.pem", "database-ca.pem"), create_certificate())
    valid |= {"platform.yaml": PLATFORM, "site/site.yaml": "title: Shop\ntheme: storefront\nthemes: {storefront: '*'}"}
    commit(checkout, valid)
    if not is_rebuilt:
        launch(tmp_path, "job", "platform -")
    commit(checkout, {name: text})
    to_report = ("--report-dir", str(tmp_path / "report"))
    rejected = rf"Commit \w{{8}} is invalid, so the jobs use commit \w{{8}}.*{error}"
    for _ in range(2):
        ended = launch(tmp_path, "job", "platform -", "diagnose", "explain", "no-quorum", *to_report)
        assert ended.returncode == 0, ended.stderr
        assert re.search(rejected, " ".join((tmp_path / "report" / "report.html").read_text().split()))
    assert (copy / "platform.yaml").read_text() == PLATFORM
    assert launch(tmp_path, "job", "platform -", "diagnose", "validate", *to_report).returncode == 2
    assert re.search(rejected, (tmp_path / "report" / "message.txt").read_text())
    (checkout / name).unlink()
    commit(checkout, valid | {"platform.yaml": f"{PLATFORM}# fixed\n"})
    assert "invalid" not in launch(tmp_path, "job", "platform -").stderr
    assert (copy / "platform.yaml").read_text().endswith("# fixed\n")


@pytest.mark.parametrize(
    ("words", "code", "said"),
    [
        (("explain", "no-quorum"), 0, "quorum"),
        (("explain", "--", "--help"), 2, "--help"),
        (("ssh", "shop-web-1"), 2, "expected one of status, doctor"),
        (("status", "pve1"), 2, "status takes no ARGUMENT"),
    ],
)
def test_diagnose_runs_only_its_commands(tmp_path: Path, words: tuple[str, ...], code: int, said: str) -> None:
    commit(tmp_path / "job" / "fetched-platform", {"platform.yaml": PLATFORM})
    ended = launch(tmp_path, "job", "platform -", "diagnose", "--report-dir", str(tmp_path / "report"), *words)
    assert ended.returncode == code, ended.stderr
    assert said in "".join(path.read_text() for path in (tmp_path / "report").iterdir())
