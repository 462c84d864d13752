"""The wheel opens a shop without the checkout, on the Python versions of Debian 12 and 13."""

import shlex
import subprocess
import zipfile
from pathlib import Path

import pytest
import requests

from tests.lab.terminal import empty_cluster
from tests.support.sandbox import CHECKOUT

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(2700)]
SOURCES = ("src", "resources", "jobs", "vars", "docs", "tests", ".venv")


@pytest.fixture(scope="module")
def dist(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("dist")
    subprocess.run(["make", "--old-file=venv-dev", "package", f"DIST={folder}"], cwd=CHECKOUT, check=True)
    return folder


def find_python(version: str) -> Path:
    """Return Debian's Python of this version, or the one that `make test-python313` has installed."""
    known = (Path(f"/usr/bin/python{version}"), CHECKOUT / f".cache/python313/conda/bin/python{version}")
    return next(filter(Path.exists, known), None) or pytest.skip(f"this computer has no Python {version}")


def install(dist: Path, python: Path, folder: Path) -> Path:
    """Install the wheel as install.md says. Return a program that runs it with the checkout hidden."""
    pip, (wheel,) = [folder / "bin" / "pip", "install", "--quiet"], dist.glob("thems_jobs-*.whl")
    subprocess.run([python, "-m", "venv", folder], check=True)
    # Without --no-deps, Debian 12's pip 23.0 takes Locust's python-socketio[client] for an unpinned requirement.
    subprocess.run([*pip, "--no-deps", "--require-hashes", "-r", dist / "requirements.txt"], check=True)
    subprocess.run([*pip, "--no-deps", wheel], check=True)
    hidden = [f"mount -t tmpfs none {shlex.quote(str(CHECKOUT / name))}" for name in SOURCES]
    script = " && ".join([*hidden, f'exec {folder}/bin/thems-jobs "$@"'])
    program = folder / "without-checkout"
    program.write_text(f'#!/bin/sh\nexec unshare --mount sh -c {shlex.quote(script)} sh "$@"\n')
    program.chmod(0o755)
    return program


@pytest.mark.parametrize("version", ["3.11", "3.13"])
def test_the_wheel_runs_init_and_up(dist: Path, tmp_path: Path, version: str) -> None:
    program = install(dist, find_python(version), tmp_path / "installed")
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
