"""Bind mounts of the writable directories into each release: wp-content/uploads and the site manifest's own.

Plugins compare realpath() with wp-content, so symbolic links would not do. All commands can be repeated.

  thems-mounts mount          make the mounts of all releases match their sources
  thems-mounts remove NAME    unmount and delete a release's directory
  thems-mounts stage NAME     make NAME_staging: the same files, with empty writable directories of its own
  thems-mounts record NAME    note in object storage that plugins may have stored paths of this release
  thems-mounts sync SECONDS   apply the live release's public upload directories, and link the recorded releases

Exit codes: 0 success · 1 failure, with the reason on stderr.
"""

import json
import os
import re
import shutil
import sys
import time
from contextlib import suppress
from pathlib import Path

from thems_vm.common.errors import CommandFailed
from thems_vm.common.files import read_json, write_durably
from thems_vm.common.locks import hold_lock
from thems_vm.common.process import run

SHOP = Path(os.environ.get("THEMS_SHOP", "/srv/shop")).resolve()
SETTINGS = Path(os.environ.get("THEMS_SITE", "/etc/thems-site/settings.json"))
RELEASES, CURRENT, SHARED = SHOP / "releases", SHOP / "current", SHOP / "shared"
STORE = SHARED / "store"  # the FUSE mount of thems-uploads
OWN = STORE / ".thems"  # private, and hidden from listings
UPLOADS = SHARED / "uploads"  # without object storage. Its owner is PHP's account
SYNCED = SHARED / "synced"  # holds the release that `sync` has finished
STAGING_USER = os.environ.get("THEMS_STAGING_USER", "trial")
STAGING = "_staging"
MARKERS = ".writable"  # in a release: a file for each writable directory, by which Apache recognizes it
RULES = ".htaccess"
NAME = re.compile(r"[0-9a-f]{64}")

Origin = tuple[str, Path]  # what is mounted: the device, and the directory within its file system


def read_mounts() -> dict[Path, Origin]:
    """Return the topmost mount at each mount point. Unlike stat(), this cannot hang on a FUSE daemon."""
    text = Path("/proc/self/mountinfo").read_text(errors="replace")
    rows = [line.replace("//deleted ", " ").split(" ") for line in text.splitlines()]
    return {Path(row[4]): (row[2], Path(row[3])) for row in rows}


def find_origin(source: Path, mounts: dict[Path, Origin]) -> Origin | None:
    """Return how a bind mount of `source` appears among the mounts; None while thems-uploads is not running."""
    if source.is_relative_to(STORE) and STORE not in mounts:
        return None
    point = next(path for path in (source, *source.parents) if path in mounts)
    return mounts[point][0], mounts[point][1] / source.relative_to(point)


def has_store() -> bool:
    return "uploads" in read_json(SETTINGS)


def list_sources(release: Path) -> dict[str, Path]:
    """Return the source of each writable directory, by its path in wp-content."""
    kinds = read_json(release / ".release.json").get("writable_directories", {})
    flat = {name: name.replace("/", "+") for name in ("uploads", *kinds)}
    if release.name.endswith(STAGING):
        return {name: SHARED / "staging" / flat[name] for name in flat}
    homes = {"shared": OWN / "content" if has_store() else SHARED / "content", "local": SHARED / "local"}
    uploads = STORE if has_store() else UPLOADS
    return {"uploads": uploads} | {name: homes[kind] / flat[name] for name, kind in kinds.items()}


def mount_all() -> None:
    """Mount what is missing, and replace the mounts of a FUSE daemon that has ended."""
    errors = []
    for release in RELEASES.iterdir():
        is_installed = (SHOP / "archives" / f"{release.name}.tar.gz").exists() and not release.is_symlink()
        if is_installed and (release / "wp-content").is_dir():
            try:
                mount_release(release)
            except (OSError, CommandFailed) as error:  # the other releases still need theirs
                errors.append(str(error))
    if errors:
        raise OSError("; ".join(errors))


def mount_release(release: Path) -> None:
    for name, source in list_sources(release).items():
        target, mounts = release / "wp-content" / name, read_mounts()
        if name != "uploads":
            (release / MARKERS / name).parent.mkdir(parents=True, exist_ok=True)
            (release / MARKERS / name).touch()
        origin = find_origin(source, mounts)
        if origin and mounts.get(target) == origin:
            continue
        unmount_below(target)
        target.mkdir(parents=True, exist_ok=True)  # root's: while it is unmounted, no file is stranded in it
        if origin:
            make_source(source, STAGING_USER if release.name.endswith(STAGING) else UPLOADS.owner())
            if (target / RULES).exists() and not (source / RULES).exists():  # the mount hides the plugin's own
                (source / RULES).write_bytes((target / RULES).read_bytes())
            run("mount", "--no-canonicalize", "--bind", source, target, timeout_s=None)


def make_source(source: Path, user: str) -> None:
    if not source.is_relative_to(STORE):  # there, thems-uploads provides them
        source.mkdir(parents=True, exist_ok=True)
        shutil.chown(source, user)


def unmount_below(folder: Path) -> None:
    """Detach every mount at or below a directory, not only ours. Return only when none is left."""
    while points := [point for point in read_mounts() if point.is_relative_to(folder)]:
        run("umount", "--no-canonicalize", "--lazy", min(points), timeout_s=None)


def remove_tree(folder: Path) -> None:
    """Delete a directory, but nothing that is mounted in it."""
    unmount_below(folder)
    if folder.is_symlink():
        folder.unlink()
    elif folder.exists():
        shutil.rmtree(folder)


def stage(name: str) -> None:
    """Hard-link a release for staging. The original keeps its mounts, because this VM may run WP-Cron with it."""
    release, staged = RELEASES / name, RELEASES / f"{name}{STAGING}"
    remove_tree(staged)
    mounts = read_mounts()

    def list_mounted(folder: str, names: list[str]) -> list[str]:
        return [one for one in names if Path(folder, one) in mounts]

    shutil.copytree(release, staged, ignore=list_mounted, copy_function=os.link)
    if (staged / "wp-content").is_dir():
        mount_release(staged)


def record(name: str) -> None:
    if has_store() and STORE in read_mounts() and not (OWN / "releases" / name).exists():
        (OWN / "releases" / name).write_text("")


def sync(limit_s: float) -> None:
    """Do what needs object storage after a switch. What takes longer than `limit_s` is left to the next call."""
    release = CURRENT.resolve()
    is_synced = SYNCED.exists() and SYNCED.read_text() == json.dumps(release.name)
    if not has_store() or not NAME.fullmatch(release.name) or is_synced:
        return
    if STORE not in read_mounts():
        raise OSError(f"{STORE} is not mounted. See: systemctl status thems-uploads")
    record(release.name)
    # Paths that plugins have stored name releases that this VM may never have had.
    for name in filter(NAME.fullmatch, os.listdir(OWN / "releases")):  # noqa: PTH208
        with suppress(FileExistsError):
            (RELEASES / name).symlink_to("../current")
    if publish(read_json(release / ".release.json").get("public_upload_directories", []), limit_s):
        write_durably(SYNCED, json.dumps(release.name))


def publish(wanted: list[str], limit_s: float) -> bool:
    """Tell all web servers the public upload directories, and move the existing files. Return whether all are moved."""
    policy, deadline = OWN / "public.json", time.monotonic() + limit_s
    before = read_json(policy)
    changed = sorted({*before.get("changed", [])} | ({*before.get("directories", [])} ^ {*wanted}))
    if not changed:
        return True
    policy.write_text(json.dumps({"directories": wanted, "changed": changed}))
    for directory in changed:
        if not visit_files(STORE / directory, deadline):
            return False
    policy.write_text(json.dumps({"directories": wanted}))
    return True


def visit_files(folder: Path, deadline: float) -> bool:
    """Look up each file, which makes thems-uploads move it to its bucket. Return False at the monotonic `deadline`."""
    with suppress(FileNotFoundError, NotADirectoryError):
        for path in folder.iterdir():
            if time.monotonic() > deadline or (path.is_dir() and not visit_files(path, deadline)):
                return False
    return True


def change_mounts(command: str, name: str) -> None:
    """Run a command under a lock, so that nothing is mounted in a directory while it is being deleted."""
    with hold_lock(RELEASES):
        if command == "remove":
            remove_tree(RELEASES / name)
        elif command == "stage":
            stage(name)
        elif UPLOADS.exists():
            mount_all()


def perform() -> None:
    os.umask(0o022)
    match sys.argv[1:]:
        case ["mount"]:
            change_mounts("mount", "")
        case ["remove" | "stage" as command, name] if NAME.fullmatch(name):
            change_mounts(command, name)
        case ["record", name] if NAME.fullmatch(name):
            record(name)
        case ["sync", seconds]:
            sync(float(seconds))
        case _:
            sys.exit(__doc__)


def main() -> None:
    try:
        perform()
    except (OSError, ValueError, CommandFailed) as error:
        sys.exit(f"thems-mounts {sys.argv[1]}: {error}")
