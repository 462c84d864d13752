"""The script that saves a web server's evidence, in a mount namespace with empty directories."""

import io
import os
import subprocess
import tarfile

import pytest

from thems_jobs import resources

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="a mount namespace needs root")
# Arguments: the script, and what `thems-release changes` does.
WEB_SERVER = """for folder in /tmp /var /dev/shm /srv; do mount -t tmpfs none $folder || exit; done
mkdir /var/lib /var/bin; echo x > /tmp/dropped; echo "$2" > /var/bin/thems-release; chmod +x /var/bin/thems-release
PATH=/var/bin:$PATH exec bash -c "$1"
"""
TOO_LONG = b"only modified-files.json is missing, because that check took too long.\n"


@pytest.mark.parametrize(
    ("check", "code", "said"),
    [("echo {}", 0, b""), pytest.param("exec sleep 600", 1, TOO_LONG, marks=pytest.mark.nightly)],
    ids=["quick", "slow"],
)
def test_a_slow_check_for_modified_files_costs_no_other_evidence(check: str, code: int, said: bytes) -> None:
    script = resources.find_resource("web", "evidence.sh").read_text()
    command = ["unshare", "--mount", "sh", "-c", WEB_SERVER, "sh", script, check]
    done = subprocess.run(command, cwd="/", capture_output=True, check=False)
    assert (done.returncode, done.stderr) == (code, said)
    with tarfile.open(fileobj=io.BytesIO(done.stdout)) as archive:
        assert {"./processes.txt", "./modified-files.json", "tmp/dropped"} <= {*archive.getnames()}
