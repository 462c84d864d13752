"""`make test-all`: run the shards that have not passed on this commit, the longest overdue first.

Arguments select shards by a part of their name. Exit codes: 0 passed, 1 failed, 2 bad input, 3 incomplete, 130 stopped.
"""

import fcntl
import hashlib
import json
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path

from pytest import ExitCode  # noqa: PT013

from tests.support import woocommerce
from tests.support.results import PAGE, RESULTS, Result, judge, read_results, store_result
from tests.support.sandbox import CHECKOUT
from tests.support.shards import Shard, list_shards

REPORTS = CHECKOUT / ".cache" / "test-all"
EXIT_CODES = {"Passed": 0, "Failed": 1, "Incomplete": 3}
PYTEST = (sys.executable, "-m", "pytest", "--timeout=3600", "--instafail", "-o", "junit_logging=system-out")
ENDS_WITH_PARENT = ("setpriv", "--pdeathsig", "INT")  # after SIGHUP or SIGKILL, pytest still takes its lab down
# With these, a shard would pass although it proved less, or something else.
IGNORED = (
    "PYTEST_ADDOPTS", "THEMS_BENCH", "THEMS_SEEDS", "THEMS_SEED", "THEMS_EXAMPLES", "ORDERS", "RUSH_S", "HPOS", "WEED",
    "FROZEN_SECONDS", "GOLDEN", "WRITE_GOLDEN", "THEMS_TEST_EARLIER", "THEMS_TEST_LAB", "THEMS_TEST_PERCONA",
    "PYTHONOPTIMIZE",
)  # fmt: skip


def identify_commit() -> str:
    """Return the last commit that changed more than the results, with a digest of any uncommitted changes."""
    paths = ["--", ".", *(f":!{path.relative_to(CHECKOUT)}" for path in (RESULTS, PAGE))]

    def git(*arguments: str) -> bytes:
        return subprocess.check_output(["git", *arguments, *paths], cwd=CHECKOUT)

    commit, changes = git("log", "-1", "--format=%H").decode()[:8], git("diff", "HEAD")
    for new in git("ls-files", "--others", "--exclude-standard", "-z").split(b"\0")[:-1]:
        changes += new + (path.read_bytes() if (path := CHECKOUT / os.fsdecode(new)).is_file() else b"")
    return f"{commit}+{hashlib.sha256(changes).hexdigest()[:4]}" if changes else commit


def is_due(last: Result | None, commit: str) -> bool:
    """Return whether another run could tell more than the last."""
    if last is None or last.commit != commit or last.failed or last.lacks_precondition:
        return True
    return woocommerce.describe_releases() not in ("", last.releases)


def locate_report(shard: Shard) -> Path:
    return REPORTS / f"{re.sub('[/:]', '-', shard.name)}.xml"


@contextmanager
def lock_shard(shard: Shard) -> Iterator[None]:
    """Wait while another `make test-all` in this checkout runs the shard: both would write one report."""
    REPORTS.mkdir(parents=True, exist_ok=True)
    with locate_report(shard).with_suffix(".lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            print("Another `make test-all` in this checkout is running it. Waiting for its result.", flush=True)
            fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def run_shard(shard: Shard) -> Result:
    """Run a shard. After SIGINT or SIGTERM, let pytest take its lab down, and raise KeyboardInterrupt."""
    report, began, commit = locate_report(shard), time.monotonic(), identify_commit()
    report.unlink(missing_ok=True)
    options = (f"--junitxml={report}", "-v" if ".py" in shard.name else "-q")
    command = [*ENDS_WITH_PARENT, *PYTEST, *options, *shard.arguments]
    environment = {name: value for name, value in os.environ.items() if name not in IGNORED}
    environment |= {"THEMS_SWEEP": "whole", **dict(shard.environment)}
    # In its own process group, it gets exactly one SIGINT. A second one would interrupt its cleanup.
    with subprocess.Popen(command, cwd=CHECKOUT, env=environment, stdin=subprocess.DEVNULL, process_group=0) as tests:
        try:
            code = tests.wait()
        except KeyboardInterrupt:
            signal.signal(signal.SIGINT, signal.SIG_IGN)  # the end of this process would send the second
            tests.send_signal(signal.SIGINT)
            print("Stopping. The shard takes its lab down first.", file=sys.stderr)
            tests.wait()
            raise
    result = Result(commit, datetime.now(UTC).isoformat(timespec="seconds"), round(time.monotonic() - began))
    result.releases = woocommerce.describe_releases()
    if has_report := report.exists() and report.stat().st_size > 0:
        result.add_junit(report)
    is_skipped = code == ExitCode.NO_TESTS_COLLECTED and result.not_run  # its whole module
    if not (result.failed or is_skipped or (has_report and code == ExitCode.OK)):
        result.failed.append(f"pytest exited with {code}{'' if has_report else ' and wrote no report'}")
    if identify_commit() != commit:
        result.failed.append("the checkout changed during the shard: see git status")
    return result


def is_selected(shard: Shard, word: str) -> bool:
    """Return whether the word is a part of the shard's path, or a file in its folder. ":1" does not select ":10"."""
    if (path := CHECKOUT / word).is_relative_to(RESULTS.parent) and path.exists():  # as the shell completes it
        return path.is_relative_to(own := CHECKOUT / shard.arguments[0]) or own.is_relative_to(path)
    word = word.removeprefix("tests/")
    is_inside = f"tests/{word}".startswith(f"{shard.arguments[0]}/") and (RESULTS.parent / word).exists()
    return is_inside or bool(re.search(rf"{re.escape(word)}(?!\d)", shard.name))


def list_warnings(commit: str) -> list[str]:
    """Return what the user should know before hours have passed."""
    warnings = {
        f"{name} is ignored: every shard runs in full, with its defaults.": name in os.environ for name in IGNORED
    }
    warnings["WOOCOMMERCE is not set. Shards that run now stay incomplete."] = not woocommerce.RELEASES
    warnings["There are uncommitted files: see git status. If they change, the run starts over."] = "+" in commit
    return [sentence for sentence, applies in warnings.items() if applies]


def main(words: list[str]) -> int:
    """Run the selected shards, or all. Return the exit code."""
    shards = [one for one in list_shards(RESULTS.parent) if not words or any(is_selected(one, word) for word in words)]
    unknown = [word for word in words if not any(is_selected(shard, word) for shard in shards)]
    problems = [f"SHARDS: no shard matches {word}. {PAGE.relative_to(CHECKOUT)} lists them." for word in unknown]
    if problems := problems + woocommerce.list_problems():
        print(*problems, sep="\n", file=sys.stderr)
        return 2
    try:
        commit, last = identify_commit(), read_results()
    except json.JSONDecodeError as error:
        print(f"{RESULTS}:{error.lineno} is not JSON. After a merge conflict, keep either side.", file=sys.stderr)
        return 2
    except (AttributeError, TypeError, UnicodeDecodeError) as error:
        print(f"{RESULTS} has no results by shard ({error}). Restore it with git checkout.", file=sys.stderr)
        return 2
    due = [shard for shard in shards if is_due(last.get(shard.name), commit)]
    for warning in list_warnings(commit):
        print(warning, file=sys.stderr)
    print(f"{len(shards) - len(due)} of {len(shards)} shards have already passed on {commit}.")
    for number, shard in enumerate(sorted(due, key=lambda one: last[one.name].at if one.name in last else ""), 1):
        print(f"\nShard {number} of {len(due)}: {shard.name}", flush=True)
        with lock_shard(shard):
            if is_due(before := read_results().get(shard.name), commit):
                (result := run_shard(shard)).keep_failures(before)
                store_result(shard, result)
            else:
                print("It has passed meanwhile.")
    results = read_results()
    verdict, why = judge(shards, results)
    for shard in due:
        if (result := results[shard.name]).failed or result.lacks_precondition:
            print(f"{shard.name}: {'; '.join(result.failed or result.not_run)}")
    print(f"\n{verdict}: {why} See {PAGE.relative_to(CHECKOUT)}.")
    return EXIT_CODES[verdict]


if __name__ == "__main__":
    for stop in (signal.SIGINT, signal.SIGTERM):
        signal.signal(stop, signal.default_int_handler)
    try:
        sys.exit(main(sys.argv[1:]))
    except KeyboardInterrupt:
        print("Stopped. The same command continues with this shard.", file=sys.stderr)
        sys.exit(130)
