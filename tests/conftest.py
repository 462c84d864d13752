"""What all tests share: a sandbox, a clean environment, and the rules for skipping and retrying."""

import os
import re
import subprocess
import sys
from collections.abc import Generator, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support import sandbox, woocommerce
from thems_jobs import cli, resources

for name in [name for name in os.environ if name.startswith("THEMS_")]:
    if name not in (
        "THEMS_BENCH",
        "THEMS_LAB_CACHE",
        "THEMS_SEEDS",
        "THEMS_SEED",
        "THEMS_EXAMPLES",
        "THEMS_SWEEP",
        "THEMS_TEST_EARLIER",
        "THEMS_TEST_LAB",
        "THEMS_TEST_PERCONA",
        "THEMS_TEST_PROXYSQL",
        "THEMS_JENKINS_USER",
        "THEMS_JENKINS_TOKEN_FILE",
        "THEMS_JENKINS_CA_FILE",
    ):
        del os.environ[name]

# Programs that tests start import tests.support.
os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, (os.environ.get("PYTHONPATH"), str(sandbox.CHECKOUT))))

# Not every user's PATH includes haproxy and ip; tests that need them would be skipped.
os.environ["PATH"] = f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin"

# Reset terminal settings. A test that needs one sets it itself.
TERMINAL = ("COLUMNS", "LINES", "NO_COLOR", "COLORTERM", "TTY_COMPATIBLE", "TTY_INTERACTIVE")
COLOURED = ("FORCE_COLOR", "PY_COLORS", "GITHUB_ACTIONS")
for name in (*TERMINAL, *COLOURED):
    os.environ.pop(name, None)
os.environ["TERM"] = "xterm"

# Use untranslated messages. Ansible, when a test runs it directly, needs UTF-8.
os.environ.pop("LANGUAGE", None)
os.environ["LC_ALL"] = "C.UTF-8"

# The tests' servers are local, so bypass any proxy.
for name in ("no_proxy", "NO_PROXY"):
    os.environ[name] = ",".join(filter(None, (os.environ.get(name), "127.0.0.1", "localhost")))


# Failures caused by a missing privilege or Debian program, as for an ordinary user or in a plain container.
# Errno 13 counts only without a path, as for a privileged port: with one, it may be the sandbox that denied a write.
LACKING = re.compile(
    r"(?:(?<![\w.-])|(?<=\\n))(?:unshare|setpriv|mount|chroot|nsenter|ip|sudo): .*"  # a repr has \n before a line
    r"|\[Errno 1\] Operation not permitted.*|\[Errno 13\] Permission denied(?!:)"
    r"|No such file or directory: '(?:/usr/s?bin/)?[a-z][\w.+-]*'|\b\d+: (?:exec: )?\S+: (?:command )?not found"
)
POWERLESS = pytest.StashKey[bool]()
UNPROTECTED = pytest.StashKey[bool]()

TESTS = Path(__file__).parent
# These take hours or change an external system, so a run of the whole suite skips them.
ON_REQUEST = {"bench": "make bench", "jenkins": "make test-jenkins", "s3": "make test-s3"}
RETRIES = 2


@pytest.hookimpl(trylast=True)  # after the plugin that provides tmp_path
def pytest_configure(config: pytest.Config) -> None:
    """Enter the sandbox, and check once whether this host has everything that the tests need, as CI does."""
    if problems := woocommerce.list_problems():
        raise pytest.UsageError(*problems)
    if not hasattr(config, "workerinput"):  # workers of xdist inherit the sandbox
        config.stash[UNPROTECTED] = not sandbox.restrict_writes(_create_outputs(config))
        stack = ExitStack()
        stack.enter_context(sandbox.use_temporary_home())
        config.add_cleanup(stack.close)
    asked = subprocess.run(
        ["sh", resources.find_resource("bootstrap", "machines.sh")], capture_output=True, check=False
    )
    config.stash[POWERLESS] = asked.returncode != 0


def _create_outputs(config: pytest.Config) -> list[Path]:
    """Create and return the files and folders that the caller has named for this run to write to."""
    outputs = [Path(folder) for name in ("THEMS_LAB_CACHE", "THEMS_TEST_LAB") if (folder := os.environ.get(name))]
    for lab in outputs:
        lab.mkdir(mode=0o700, parents=True, exist_ok=True)
    if config.getoption("basetemp", None):  # pytest deletes and recreates it on first use, which writes to its parent
        outputs.append(config._tmp_path_factory.getbasetemp())  # type: ignore[attr-defined]
    if named := config.getoption("xmlpath", None):
        report = Path(os.path.expandvars(named)).expanduser()  # as pytest does
        report.parent.mkdir(parents=True, exist_ok=True)
        report.touch()
        outputs.append(report)
    return outputs


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Give retries to tests that depend on load. In a run of the whole suite, skip what runs only on request."""
    named = [(config.invocation_params.dir / argument).resolve() for argument in config.args]
    is_whole_suite = any(TESTS.resolve().is_relative_to(path) for path in named)
    for item in items:
        _allow_retries(item)
        if item.get_closest_marker("woocommerce") and not woocommerce.WOOCOMMERCE:
            item.add_marker(pytest.mark.skip(reason=woocommerce.MISSING))
        if is_whole_suite and (command := _find_own_command(item)):
            item.add_marker(pytest.mark.skip(reason=f"NOT RUN with the whole suite; name its file, or run: {command}"))


def _find_own_command(item: pytest.Item) -> str | None:
    if item.get_closest_marker("nightly"):
        return "make test-all"
    return next((command for folder, command in ON_REQUEST.items() if TESTS / folder in item.path.parents), None)


def _allow_retries(item: pytest.Item) -> None:
    marker = item.get_closest_marker("load_sensitive")
    if item.get_closest_marker("flaky") or (marker and not marker.kwargs.get("reason", "").strip()):
        raise pytest.UsageError(
            f"{item.nodeid}: a retry needs a reason. "
            'Write @pytest.mark.load_sensitive(reason="how load makes it fail"), or fix the test.'
        )
    if marker:
        item.add_marker(pytest.mark.flaky(reruns=RETRIES))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    """Warn if the tests ran without the sandbox."""
    if config.stash.get(UNPROTECTED, False):
        terminalreporter.write_line(sandbox.UNENFORCED, yellow=True)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """On a host that cannot run lab VMs, report a failure from a missing privilege or program as a skip.

    Unit tests need neither, so their failures always count.
    """
    report = yield
    if report.failed and "Read-only file system" in report.longreprtext:
        advice = "Tests may write only to the checkout and to temporary directories. Use tmp_path."
        report.sections.append(("sandbox", advice))
    may_skip = report.failed and item.config.stash[POWERLESS] and TESTS / "unit" not in item.path.parents
    if may_skip and call.excinfo and (lack := LACKING.search(str(call.excinfo.value))):
        why = f"Skipped: NOT RUN, this computer lacks: {lack[0]}"
        report.outcome, report.longrepr = "skipped", (str(item.path), (item.location[1] or 0) + 1, why)
    return report


@pytest.fixture(scope="session", autouse=True)
def in_this_process() -> Iterator[None]:
    """Do not let in-process commands wait for threads at exit: other tests' threads would appear to hang."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(cli, "exit_process", sys.exit)
        yield
