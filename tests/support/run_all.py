"""`make test-all`: run the shards that have not passed on this commit, the longest overdue first.

Arguments select shards by a part of their name. Exit codes: 0 passed, 1 failed, 2 bad input, 3 incomplete, 130 stopped.
"""

import hashlib
import os
import re
import signal
import subprocess
import sys
import time
from datetime import UTC, datetime

from pytest import ExitCode  # noqa: PT013

from tests.support import woocommerce
from tests.support.results import PAGE, RESULTS, Result, judge, lacks_woocommerce, read_results, store_result
from tests.support.sandbox import CHECKOUT
from tests.support.shards import Shard, list_shards

REPORTS = CHECKOUT / ".cache" / "test-all"
EXIT_CODES = {"Passed": 0, "Failed": 1, "Incomplete": 3}
PYTEST = (sys.executable, "-m", "pytest", "--timeout=3600", "-o", "junit_logging=system-out")


def identify_commit() -> str:
    """Return the last commit that changed more than the results, with a digest of any uncommitted changes."""
    paths = ["--", ".", *(f":!{path.relative_to(CHECKOUT)}" for path in (RESULTS, PAGE))]

    def git(*arguments: str) -> bytes:
        return subprocess.check_output(["git", *arguments, *paths], cwd=CHECKOUT)

    commit, changes = git("log", "-1", "--format=%H").decode()[:8], git("diff", "HEAD")
    for new in git("ls-files", "--others", "--exclude-standard", "-z").split(b"\0")[:-1]:
        changes += new + (path.read_bytes() if (path := CHECKOUT / os.fsdecode(new)).is_file() else b"")
    return f"{commit}+{hashlib.sha256(changes).hexdigest()[:4]}" if changes else commit


def is_due(shard: Shard, last: Result | None, commit: str) -> bool:
    """Return whether another run could tell more than the last."""
    if last is None or last.commit != commit or last.failed:
        return True
    return lacks_woocommerce(shard, last) and bool(woocommerce.WOOCOMMERCE)


def run_shard(shard: Shard) -> Result:
    """Run a shard. After SIGINT or SIGTERM, let pytest take its lab down, and raise KeyboardInterrupt."""
    report, began, commit = REPORTS / f"{re.sub('[/:]', '-', shard.name)}.xml", time.monotonic(), identify_commit()
    report.unlink(missing_ok=True)
    command = [*PYTEST, f"--junitxml={report}", "-v" if ".py" in shard.name else "-q", *shard.arguments]
    environment = {**os.environ, "THEMS_SWEEP": "whole", **dict(shard.environment)}
    # In its own process group, it gets exactly one SIGINT. A second one would interrupt its cleanup.
    with subprocess.Popen(command, cwd=CHECKOUT, env=environment, stdin=subprocess.DEVNULL, process_group=0) as tests:
        try:
            code = tests.wait()
        except KeyboardInterrupt:
            tests.send_signal(signal.SIGINT)
            tests.wait()
            raise
    result = Result(commit, datetime.now(UTC).isoformat(timespec="seconds"), round(time.monotonic() - began))
    if report.exists() and report.stat().st_size:
        result.add_junit(report)
    if code not in (ExitCode.OK, ExitCode.NO_TESTS_COLLECTED) and not result.failed:  # a split's last may be empty
        result.failed.append(f"pytest exited with {code}")
    return result


def main(words: list[str]) -> int:
    """Run the selected shards, or all. Return the exit code."""
    shards = [one for one in list_shards(RESULTS.parent) if not words or any(word in one.name for word in words)]
    unknown = [word for word in words if not any(word in shard.name for shard in shards)]
    problems = [f"SHARDS: no shard matches {word}. Name a part of a path below tests/." for word in unknown]
    if problems := problems + woocommerce.list_problems():
        print(*problems, sep="\n", file=sys.stderr)
        return 2
    commit, last = identify_commit(), read_results()
    due = [shard for shard in shards if is_due(shard, last.get(shard.name), commit)]
    print(f"{len(shards) - len(due)} of {len(shards)} shards have already passed on {commit}.")
    for number, shard in enumerate(sorted(due, key=lambda one: last[one.name].at if one.name in last else ""), 1):
        print(f"\nShard {number} of {len(due)}: {shard.name}", flush=True)
        store_result(shard, run_shard(shard))
    verdict, why = judge(shards, read_results())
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
