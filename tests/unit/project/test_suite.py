"""The rules of the test suite itself: where tests can write, what plain pytest runs, and what is retried."""

import os
import pwd
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support import sandbox
from tests.support.sandbox import CHECKOUT

PYTEST = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider"]
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="other users cannot write there anyway")
FAILS_ONCE = """
import pytest
calls = []
{marker}
def test_it():
    calls.append(1)
    assert len(calls) > 1
"""


def run(*command: str | Path, cwd: Path = CHECKOUT) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, cwd=cwd, capture_output=True, text=True, check=False)


@pytest.fixture(params=["/etc", "/run", "/usr/local", "/var/lib", pwd.getpwuid(0).pw_dir])
def outside(request: pytest.FixtureRequest) -> Iterator[Path]:
    """A path that no test may create. It is removed if one did."""
    path = Path(request.param, f"thems-sandbox-probe-{os.getpid()}")
    yield path
    if path.exists():
        path.unlink()


@needs_root
def test_neither_a_test_nor_its_programs_can_write_to_the_system(outside: Path) -> None:
    with pytest.raises(OSError, match=r"Read-only file system|Permission denied"):
        outside.write_text("secret")
    assert run("touch", outside).returncode != 0
    assert not outside.exists()


def test_home_is_a_temporary_directory() -> None:
    assert Path.home().is_relative_to(tempfile.gettempdir())


@pytest.mark.parametrize("may_mount", [True, False], ids=["mount namespace", "Landlock"])
def test_a_command_in_the_sandbox_writes_only_where_it_may(tmp_path: Path, may_mount: bool) -> None:
    """A tmpfs on /mnt represents the host: it is writable before the command enters its own sandbox."""
    if os.geteuid() != 0 or run("unshare", "--mount", "true").returncode != 0:
        pytest.skip("needs the right to mount")
    host = 'mount -t tmpfs host /mnt && echo secret >/mnt/token && "$@"; cat /mnt/*'
    drop = [] if may_mount else ["setpriv", "--bounding-set=-sys_admin", "--inh-caps=-sys_admin"]
    damage = f"echo lost >/mnt/token; rm /mnt/token; echo new >/mnt/new; touch {tmp_path}/allowed"
    command = [*drop, sys.executable, sandbox.__file__, "sh", "-c", damage]
    done = run("unshare", "--mount", "sh", "-c", host, "sh", *command)
    if not may_mount and sandbox.UNENFORCED in done.stderr:
        pytest.skip("this kernel has no Landlock")
    assert done.stdout == "secret\n", done.stderr
    assert (tmp_path / "allowed").exists(), done.stderr


def test_plain_pytest_collects_every_file() -> None:
    done = run(*PYTEST, "--collect-only")
    assert done.returncode == 0, done.stdout[-3000:]


@pytest.fixture
def project(tmp_path: Path) -> Path:
    """A checkout with our pytest settings and root conftest.py, but without tests."""
    for file in ("pyproject.toml", "tests/conftest.py", "tests/support/sandbox.py", "tests/support/woocommerce.py"):
        copy = tmp_path / file
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(CHECKOUT / file, copy)
    for package in ("tests", "tests/support"):
        (tmp_path / package / "__init__.py").touch()
    return tmp_path


def test_slow_and_external_tests_run_only_when_their_path_is_named(project: Path) -> None:
    for folder in ("bench", "jenkins", "s3", "lab", "unit"):
        marker = "@pytest.mark.nightly" if folder == "lab" else ""
        (project / "tests" / folder).mkdir()
        (project / "tests" / folder / "__init__.py").touch()
        (project / "tests" / folder / "test_it.py").write_text(f"import pytest\n{marker}\ndef test_it(): pass\n")
    assert "1 passed, 4 skipped" in run(*PYTEST, cwd=project).stdout
    assert "2 passed in" in run(*PYTEST, "tests/bench", "tests/lab/test_it.py", cwd=project).stdout


@pytest.mark.parametrize(
    ("marker", "code", "output"),
    [
        ("", 1, "1 failed in"),
        ('@pytest.mark.load_sensitive(reason="measures a rate")', 0, "1 passed, 1 rerun in"),
        ("@pytest.mark.load_sensitive", 4, "a retry needs a reason"),
        ("@pytest.mark.flaky", 4, "a retry needs a reason"),
    ],
)
def test_only_a_test_with_a_reason_is_retried(project: Path, marker: str, code: int, output: str) -> None:
    (project / "tests" / "test_it.py").write_text(FAILS_ONCE.format(marker=marker))
    done = run(*PYTEST, cwd=project)
    assert done.returncode == code, done.stdout + done.stderr
    assert output in done.stdout + done.stderr


WAITS_FOR_A_BUILD = """
import time
from tests.support.go_programs import pause_timeout
def test_slow_build():
    with pause_timeout(): time.sleep(3)
def test_hangs_after_the_build():
    with pause_timeout(): pass
    time.sleep(60)
"""


def test_a_go_build_does_not_count_towards_the_timeout(tmp_path: Path) -> None:
    (tmp_path / "test_it.py").write_text(WAITS_FOR_A_BUILD)
    output = run(*PYTEST, "--timeout=2", "-o", "timeout_func_only=true", cwd=tmp_path).stdout
    assert "1 failed, 1 passed" in output
    assert "FAILED test_it.py::test_hangs_after_the_build - Failed: Timeout" in output


WITHOUT_PRIVILEGES = """
import pytest
@pytest.fixture(autouse=True)
def without_privileges(request):
    from tests.conftest import POWERLESS
    request.config.stash[POWERLESS] = True
def test_no_privilege(): raise OSError("unshare: unshare failed: Operation not permitted")
def test_no_program(): raise OSError("sh: 1: haproxy: not found")
def test_denied_write(): raise PermissionError(13, "Permission denied", "/etc/token")
def test_part_of_a_word(): raise ValueError("vip: wrong holder")
def test_no_vm(): raise ValueError("shop-web-1: not found")
def test_only_in_the_source(): raise ValueError  # mount: permission denied
"""


def test_only_a_missing_privilege_or_program_is_a_skip_and_never_in_a_unit_test(project: Path) -> None:
    for folder in ("integration", "unit"):
        (project / "tests" / folder).mkdir()
        (project / "tests" / folder / "__init__.py").touch()
        (project / "tests" / folder / "test_it.py").write_text(WITHOUT_PRIVILEGES)
    output = run(*PYTEST, "-rf", cwd=project).stdout
    assert "10 failed, 2 skipped" in output
    assert "FAILED tests/integration/test_it.py::test_no_pr" not in output


@pytest.mark.parametrize("may_mount", [True, False], ids=["mount namespace", "Landlock"])
def test_an_output_option_does_not_open_its_parent_directory(project: Path, may_mount: bool) -> None:
    if os.geteuid() != 0 or run("unshare", "--mount", "true").returncode != 0:
        pytest.skip("needs the right to mount")
    test = "def test_it(tmp_path):\n    (tmp_path / 'allowed').touch()\n    open('/mnt/token', 'w')\n"
    (project / "tests" / "test_it.py").write_text(test)
    host = 'mount -t tmpfs host /mnt && echo secret >/mnt/token && "$@" >&2; cat /mnt/token /mnt/*.xml; ls -R /mnt/tmp'
    drop = [] if may_mount else ["setpriv", "--bounding-set=-sys_admin", "--inh-caps=-sys_admin"]
    command = [*drop, *PYTEST, "--junitxml=/mnt/report.xml", "--basetemp=/mnt/tmp"]
    done = run("unshare", "--mount", "sh", "-c", host, "sh", *command, cwd=project)
    if not may_mount and sandbox.UNENFORCED in done.stderr:
        pytest.skip("this kernel has no Landlock")
    assert done.stdout.startswith("secret\n<?xml"), done.stderr
    assert "\nallowed\n" in done.stdout, done.stderr


def test_make_retries_nothing() -> None:
    recipes = (CHECKOUT / "Makefile").read_text()
    assert not [option for option in ("--last-failed", "--lf", "--reruns") if option in recipes]


def test_the_variables_that_make_sets_reach_the_tests() -> None:
    """conftest.py removes all other THEMS_ variables."""
    names = set(re.findall(r"THEMS_\w+", (CHECKOUT / "Makefile").read_text()))
    command = [sys.executable, "-c", "import os, tests.conftest; print(*os.environ)"]
    environment = os.environ | dict.fromkeys(names, "1")
    done = subprocess.run(command, env=environment, cwd=CHECKOUT, capture_output=True, text=True, check=True)
    assert not names - set(done.stdout.split())


def test_no_glob_looks_into_the_directory_of_a_process() -> None:
    """Path.glob raises ProcessLookupError if the process exits meanwhile, and the caller cannot resume the loop.

    Seen with Python 3.11.2. List the processes first; then read each file and handle its OSError.
    """
    patterns = [r'"/proc/?"\)\.glob\(f?"[^"]*/', r'"/proc/[^"]+"\)\.glob\(']
    found = run("git", "grep", "-nE", *(f"-e{pattern}" for pattern in patterns))
    assert (found.returncode, found.stdout) == (1, ""), found.stderr
