"""A Jenkins agent's Python environment, with the real installer: it is created once, atomically, under a lock."""

import os
import shutil
import signal
import subprocess
import time
from pathlib import Path

import pytest

from tests.support.waiting import eventually
from thems_jobs import __version__

CHECKOUT = Path(__file__).parents[3]
SCRIPT = CHECKOUT / "resources" / "bootstrap" / "agent.sh"
MAKING = "installing the dependencies of version"
DOWNLOADS = CHECKOUT / ".cache" / "uv"  # an agent keeps none
WEEK_S = 7 * 86400

pytestmark = [pytest.mark.timeout(600)]


@pytest.fixture(scope="module")
def checkout(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a private copy of the checkout. Its environments are created beside it."""
    here = tmp_path_factory.mktemp("agent") / "checkout"
    here.mkdir()
    for name in ("pyproject.toml", "uv.lock", "README.md"):
        shutil.copy(CHECKOUT / name, here)
    for name in ("docs/runbooks", "jobs", "resources", "src", "vars"):
        shutil.copytree(CHECKOUT / name, here / name, ignore=shutil.ignore_patterns("__pycache__"))
    return here


def start(checkout: Path, *words: str, library: str = __version__) -> "subprocess.Popen[str]":
    environment = os.environ | {
        "THEMS_LIBRARY_VERSION": library,
        "THEMS_ENVIRONMENTS": str(checkout.parent / "environments"),
        "UV_CACHE_DIR": str(DOWNLOADS),
    }
    return subprocess.Popen(
        ["sh", SCRIPT, *words],
        cwd=checkout,
        env=environment,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
    )


def end(run: "subprocess.Popen[str]") -> tuple[int, str, str]:
    out, err = run.communicate(timeout=500)
    return run.returncode, out, err


def test_one_of_two_runs_creates_the_environment_and_a_killed_install_is_redone(checkout: Path) -> None:
    made = checkout.parent / "environments"
    killed = start(checkout, "version")
    eventually(lambda: list(made.glob("*/bin/python")), "the install does not start", 60)
    os.killpg(killed.pid, signal.SIGKILL)
    end(killed)
    assert not list(made.glob("*/complete"))

    both = [start(checkout, "version") for _ in range(2)]
    ends = [end(run) for run in both]
    assert [(code, out) for code, out, _ in ends] == [(0, f"thems-jobs {__version__}\n")] * 2, ends
    assert sum(MAKING in err for _, _, err in ends) == 1, ends

    code, out, err = end(start(checkout, "version"))
    assert (code, out, err) == (0, f"thems-jobs {__version__}\n", "")
    assert len(list(made.glob("*/complete"))) == 2, "one for the dependencies, one for the package"


def test_the_next_version_shares_the_dependencies_and_old_environments_are_removed(checkout: Path) -> None:
    assert end(start(checkout, "version"))[0] == 0
    made = checkout.parent / "environments"
    long_ago, lately = made / "0.1.0-long-ago", made / "0.1.0-lately"
    for folder, age_s in ((long_ago, WEEK_S + 86400), (lately, WEEK_S - 86400)):
        folder.mkdir()
        os.utime(folder, times=(time.time() - age_s,) * 2)
    said = (checkout / "README.md").read_text()
    (checkout / "README.md").write_text(f"{said}\n")
    code, out, err = end(start(checkout, "version"))
    (checkout / "README.md").write_text(said)
    assert (code, out, err) == (0, f"thems-jobs {__version__}\n", "")
    assert len(list(made.glob("needs-*/complete"))) == 1
    assert (long_ago.exists(), lately.exists()) == (False, True)


def test_arguments_and_exit_codes_pass_through(checkout: Path) -> None:
    code, _, err = end(start(checkout, "provision", "--platform", "no such file; echo x"))
    assert code == 2
    assert "no such file; echo x" in err


def test_the_installed_package_is_complete(checkout: Path) -> None:
    assert end(start(checkout, "version"))[0] == 0
    (installed, *_) = (checkout.parent / "environments").glob("*/thems_jobs")
    for part in ("ansible/converge.yml", "report/report.html.j2", "jobs/defaults.yaml", "vars/themsJob.groovy"):
        assert (installed / "resources" / part).is_file(), part


def test_a_library_of_another_version_is_refused(checkout: Path) -> None:
    code, out, err = end(start(checkout, "version", library="9.9.9"))
    assert (code, out) == (4, "")
    assert f"the library is 9.9.9, the package is {__version__}" in err


def test_a_workspace_without_the_package_says_what_to_do(tmp_path: Path) -> None:
    code, _, err = end(start(tmp_path, "version"))
    assert code == 2
    assert "THEMS_REPOSITORY" in err


def test_a_package_with_another_hash_is_not_installed(checkout: Path, tmp_path: Path) -> None:
    forged = tmp_path / "checkout"
    shutil.copytree(checkout, forged)
    lock = (forged / "uv.lock").read_text()
    start_of_tenacity = lock.index('name = "tenacity"')
    head, tail = lock[:start_of_tenacity], lock[start_of_tenacity:]
    for kind in ("sdist = {", "wheels = ["):
        before, after = tail.split(kind, 1)
        digest = after.split('hash = "sha256:', 1)[1][:64]
        tail = before + kind + after.replace(digest, "0" * 64, 1)
    (forged / "uv.lock").write_text(head + tail)
    code, out, err = end(start(forged, "version"))
    assert code != 0
    assert out == ""
    assert "mismatch" in err.lower()
    assert not list((tmp_path / "environments").glob("*/complete"))
