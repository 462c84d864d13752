"""The wheel opens a shop without the checkout, on a clean Debian 12 and 13."""

import shlex
import subprocess
import tempfile
import zipfile
from pathlib import Path

import pytest
import requests

from tests.lab.terminal import empty_cluster
from tests.support.sandbox import CHECKOUT
from thems_jobs.lab.template import SUITES, bootstrap

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(2700)]
PACKAGES = ("git", "python3-venv", "openssh-client")  # those of install.md that `up` needs without object storage
SHARED = ("/dev", "/proc", "/etc/hosts", "/etc/resolv.conf", "/etc/ssl/certs")  # with this computer, for pip's index


@pytest.fixture(scope="module")
def dist(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("dist")
    subprocess.run(["make", "--old-file=venv-dev", "package", f"DIST={folder}"], cwd=CHECKOUT, check=True)
    return folder


def install(dist: Path, suite: str, folder: Path) -> Path:
    """Install the wheel on a new Debian, as install.md says. Return a program that runs it there."""
    bootstrap(root := folder / "debian", suite, print, PACKAGES, "")
    shared = [*SHARED, tempfile.gettempdir()]
    mounts = [f"mount --rbind {shlex.quote(path)} {shlex.quote(f'{root}{path}')}" for path in shared]
    script = " && ".join([*mounts, f'exec unshare --root={shlex.quote(str(root))} --wd="$PWD" "$@"'])
    (root / shared[-1][1:]).mkdir(parents=True, exist_ok=True)
    (root / "etc" / "hosts").touch()
    inside, (wheel,) = ["unshare", "--mount", "sh", "-c", script, "sh"], dist.glob("thems_jobs-*.whl")
    # Without --no-deps, Debian 12's pip 23.0 takes Locust's python-socketio[client] for an unpinned requirement.
    pip = ["/opt/thems-jobs/bin/pip", "install", "--quiet", "--no-cache-dir", "--no-deps"]
    for command in (
        ["/usr/bin/python3", "-m", "venv", "/opt/thems-jobs"],
        [*pip, "--require-hashes", "-r", dist / "requirements.txt"],
        [*pip, wheel],
    ):
        subprocess.run([*inside, *command], cwd=dist, check=True)
    program = folder / "on-debian"
    program.write_text(f'#!/bin/sh\nexec {shlex.join(inside)} /opt/thems-jobs/bin/thems-jobs "$@"\n')
    program.chmod(0o755)
    return program


@pytest.mark.parametrize("suite", SUITES.values())
def test_the_wheel_runs_init_and_up(dist: Path, tmp_path: Path, suite: str) -> None:
    program = install(dist, suite, tmp_path)
    with empty_cluster(tmp_path, "shared") as terminal:
        terminal.init(str(program))
        assert "The shop is open" in terminal.run(f"{program} up --yes")
        host = terminal.layout.shop.removeprefix("http://")
        assert requests.get(terminal.layout.shop_on_host, headers={"Host": host}, timeout=60).ok
        assert "lease" in terminal.run(f"{program} explain lease-held")


def test_wordpress_finds_the_plugin_in_its_zip(dist: Path) -> None:
    with zipfile.ZipFile(dist / "thems-payu.zip") as archive:
        assert {name.partition("/")[0] for name in archive.namelist()} == {"thems-payu"}
        assert b"Plugin Name:" in archive.read("thems-payu/thems-payu.php")
