"""Servers from conda-forge that the tests run against."""

import fcntl
import os
import pwd
import shutil
import subprocess
from pathlib import Path

import pytest

from thems_jobs.netns import use_host_network

FOLDER = Path(__file__).parents[2] / ".cache" / "conda"


def install_package(name: str, version: str) -> Path:
    """Return the prefix of a conda-forge package; its programs are in `bin`. Install it on first use.

    Skips the test where micromamba is missing, and fails it if micromamba cannot install the package.
    """
    prefix = FOLDER / f"{name}-{version}"
    FOLDER.mkdir(parents=True, exist_ok=True)
    with (FOLDER / f"{prefix.name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (prefix / ".installed").exists():
            with use_host_network():  # a lab's network has no internet
                _create_environment(prefix, f"{name}={version}")
            (prefix / ".installed").touch()
    return prefix


def _create_environment(prefix: Path, package: str) -> None:
    micromamba = shutil.which("micromamba")
    if not micromamba:
        pytest.skip(f"NOT RUN: needs {package} from conda-forge; install micromamba (https://mamba.readthedocs.io)")
    shutil.rmtree(prefix, ignore_errors=True)  # left by an interrupted run
    # micromamba registers every environment in $HOME/.conda, so it gets its own HOME, and the user's settings.
    home = prefix.with_name(f"{prefix.name}.home")
    shutil.rmtree(home, ignore_errors=True)
    home.mkdir()
    for settings in (Path(pwd.getpwuid(os.getuid()).pw_dir, name) for name in (".condarc", ".mambarc")):
        if os.access(settings, os.R_OK):
            (home / settings.name).symlink_to(settings)
    places = dict.fromkeys(("HOME", "XDG_CACHE_HOME", "MAMBA_ROOT_PREFIX"), str(home))
    done = subprocess.run(
        [micromamba, "create", "--yes", "--prefix", prefix, "--override-channels", "--channel", "conda-forge", package],
        env=os.environ | places | {"CONDA_PKGS_DIRS": str(home / "packages")},
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    if done.returncode:
        pytest.fail(f"micromamba cannot install {package}: {(done.stdout + done.stderr)[-1000:]}")
    shutil.rmtree(home)  # the prefix has hard links or copies of the downloads
