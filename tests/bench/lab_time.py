"""The duration of ten files of lab tests, against the same files before snapshots: `python -m tests.bench.lab_time`.

It takes over an hour and cannot be divided, so it is no shard of `make test-all`. It needs root.
"""

import os
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from tests.support.earlier_commits import check_out
from tests.support.sandbox import CHECKOUT
from thems_jobs.lab.layout import SHOP_PORT

EARLIER, AIM = "c752bf22", 0.5
# They have the same tests in both versions.
FILES = (
    "database/test_database_replace.py", "database/test_firewall.py", "database/test_database_partition.py",
    "test_node_down.py", "test_scale_under_load.py", "test_hung_vm.py", "test_os_rollback.py", "test_replace.py",
    "test_roles.py", "test_ip_conflicts.py",
)  # fmt: skip
# The earlier version downloads MinIO from inside the lab's closed network, and fails.
LEFT_OUT = "tests/lab/test_roles.py::test_uploads_in_object_storage_are_mounted_for_php_only"
PYTEST = (sys.executable, "-m", "pytest", "-v", "--durations=0", "--timeout=1800", f"--deselect={LEFT_OUT}")
FOLDER = CHECKOUT / ".cache" / "lab-time"


def measure_s(checkout: Path, file: str, *options: str) -> float | None:
    """Run one file in its own process, as a shard does. Return the seconds, or None if it failed."""
    environment = {**os.environ, "PYTHONPATH": str(checkout / "src")}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)  # as make does
    version = "now" if checkout == CHECKOUT else EARLIER
    if version == EARLIER:  # the versions would evict each other's templates
        environment["THEMS_LAB_CACHE"] = str(FOLDER / "lab")
    command = [*PYTEST, *options, f"tests/lab/{file}"]
    log, began = FOLDER / f"{version}-{Path(file).stem}.log", time.monotonic()
    with log.open("w") as output:
        done = subprocess.run(command, cwd=checkout, env=environment, stdout=output, stderr=output, check=False)
    seconds = time.monotonic() - began
    summary = f"FAILED, see {log}" if done.returncode else log.read_text().splitlines()[-1].strip("= ")
    print(version, file, *options, f"{seconds:.0f} s: {summary}", flush=True)
    return None if done.returncode else seconds


def main() -> int:
    """Warm both caches, then run the versions alternately. Return 1 if a file failed."""
    if os.geteuid() != 0:  # the tests would be skipped, and their times compared
        print("Lab VMs need root. Run this with sudo.", file=sys.stderr)
        return 2
    with socket.socket() as probe:
        if probe.connect_ex(("127.0.0.1", SHOP_PORT)) == 0:
            print(f"Port {SHOP_PORT} is in use, so {EARLIER} would cache no templates. Stop that lab.", file=sys.stderr)
            return 2
    FOLDER.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as scratch:
        earlier = check_out(EARLIER, Path(scratch))
        if not all(measure_s(checkout, FILES[0], "--setup-only") for checkout in (earlier, CHECKOUT)):
            return 1
        seconds = [(measure_s(earlier, file), measure_s(CHECKOUT, file)) for file in FILES]
    pairs = [(before, now) for before, now in seconds if before and now]
    if pairs:
        before, now = map(sum, zip(*pairs, strict=True))
        print(f"{len(pairs)} files: {now:.0f} s, before {before:.0f} s: {now / before:.2f} ×; aim ≤ {AIM:g}")
    return int(len(pairs) < len(FILES))


if __name__ == "__main__":
    sys.exit(main())
