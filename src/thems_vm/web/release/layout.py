"""The directories and links of a web server's releases."""

import os
import re
import sys
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from thems_vm.common.errors import CommandFailed, PreconditionFailed
from thems_vm.common.files import read_json, sync_path
from thems_vm.common.process import run

SHOP = Path(os.environ.get("THEMS_SHOP", "/srv/shop"))
SETTINGS = Path(os.environ.get("THEMS_SITE", "/etc/thems-site/settings.json"))
RELEASES = SHOP / "releases"
SECRETS = SETTINGS.with_name("constants")  # RELEASE.json has that release's secret constants
CURRENT, NEXT, BEFORE = SHOP / "current", SHOP / "next", SHOP / "before"
STAGING = SHOP / "trial"
STAGING_SETTINGS = Path("/run/thems-trial/settings.json")  # does not survive a reboot
STAGING_SITE = Path("/run/thems-staging-site")  # exists if people may open STAGING; Apache tests it
LIVE_PHP, STANDBY_PHP = SHOP / "current.sock", SHOP / "next.sock"  # links to shop-1.sock and shop-2.sock
PHP = ("php", "-dextension=installed_only")  # for running plugin code: blocks execution of uploaded files
SANDBOX = "thems-sandbox"  # takes an account and a command
WORDPRESS = Path(sys.argv[0]).resolve().with_name("wordpress.php")  # installed beside this program
MOUNTS = (sys.executable, WORDPRESS.with_name("thems-mounts"))  # only it may delete a release, which has mounts
SYNC_S = 20  # how long a switch or a WP-Cron run may move uploads between the buckets
USER, STAGING_USER = "shop", "trial"  # PHP's accounts
NAME = re.compile(r"[0-9a-f]{64}")
TEST_REQUESTS, PAGE_TIMEOUT_S = 3, 30.0  # smoke test: requests for the first page; timeout per request

Json = dict[str, Any]


def is_installed(path: Path) -> bool:
    is_folder = path.is_dir() and not path.is_symlink()
    return NAME.fullmatch(path.name) is not None and is_folder and get_archive(path.name).exists()


def read_manifest(folder: Path) -> Json:
    """Return a release's .release.json; {} if it has none."""
    return read_json(folder / ".release.json")


def is_missing_secrets(folder: Path) -> bool:
    return "secrets" in read_manifest(folder) and not (SECRETS / f"{folder.name}.json").exists()


def get_archive(name: str) -> Path:
    return SHOP / "archives" / f"{name}.tar.gz"


def get_folder(name: str) -> Path:
    """Return a release's directory. Raise PreconditionFailed if it is not installed."""
    if not is_installed(RELEASES / name):
        raise PreconditionFailed(f"release {name[:12]} is not installed")
    return RELEASES / name


def try_mounts(*command: object) -> None:
    """Run a command of thems-mounts that must not stop the caller. The WP-Cron runner catches up every minute."""
    try:
        run_patiently(*MOUNTS, *command)
    except CommandFailed as error:
        print(error, file=sys.stderr)


def set_link(link: Path, target: Path) -> None:
    """Replace a symlink atomically and durably."""
    new = link.with_name(f".{link.name}")
    with suppress(FileNotFoundError):
        new.unlink()
    new.symlink_to(target.relative_to(SHOP) if target.is_relative_to(SHOP) else target)
    new.rename(link)
    sync_path(link.parent)


# Nothing here has a time limit of its own: apt, migrations and graceful restarts take minutes.
run_patiently = partial(run, timeout_s=None)
