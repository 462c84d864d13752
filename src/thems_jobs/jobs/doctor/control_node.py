"""The checks of the control node: its network, secrets, programs and backup directories."""

import os
import shlex
import shutil
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from queue import Empty, SimpleQueue

from thems_jobs.clients import browser, git
from thems_jobs.clients.backups.folder import BACKUP_SUFFIX, Folder
from thems_jobs.clients.ssh import derive_public_key
from thems_jobs.config import backup_folders
from thems_jobs.config.platform_file import SECRET_LIMIT, read_ca_expiries, walk_secret_files
from thems_jobs.config.yaml_loader import read_text
from thems_jobs.core.checks import Check, report_unknown, run_guarded
from thems_jobs.core.humanize import format_mib
from thems_jobs.core.machines.expiry import describe_ca_expiry
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.times import format_time
from thems_jobs.errors import UsageError
from thems_jobs.jobs.jobs_sync import list_token_warnings
from thems_jobs.ops.init.secrets import list_jenkins_secrets
from thems_jobs.ops.inventory.certificates import list_mtls_tiers

FOLDER_S = 10.0  # for a backup directory to respond; it may be a share that hangs
MIN_BACKUP_MIB = 1024  # room for a first backup
GROUP, OTHERS = 0o070, 0o007  # permission bits


def check_essentials(platform: Platform, base: Path) -> list[Check]:
    """Check what all later checks use: the network namespace, the secrets' existence, and the SSH client."""
    client = _check_programs({"ssh": "openssh-client", "ssh-keygen": "openssh-client"}, "ssh client")
    return [*_check_reach(platform, base), *_check_readable(platform, base), *client]


def check_prerequisites(platform: Platform, base: Path) -> Iterator[Check]:
    """Check what some job needs from the control node, but no other check."""
    jenkins = filter(os.path.exists, (base / secret.path for secret in list_jenkins_secrets(platform)))
    secrets = sorted({*(path for path, _ in _list_secrets(platform, base)), *jenkins})
    keys = {base / platform.ssh.key_file, base / platform.ssh.old_key_file}  # check_ssh_keys is stricter
    yield from _check_modes([path for path in secrets if path not in keys])
    yield from run_guarded("secrets in git", lambda: _check_git(secrets), needed=False)
    yield from _check_programs(_list_programs(platform), "programs")
    if platform.shop:
        found = browser.is_installed()
        measured = "Chromium is installed." if found else "Chromium is not installed, so staging tests use no browser."
        yield Check("browser", found, measured, "Chromium or Chrome", "apt install chromium", needed=False)
    yield from _check_ca_expiries(platform)
    yield from _check_backup_folders(platform, base)
    for text in list_token_warnings(os.environ, time.time()):
        message, _, remedy = text.partition(". ")
        yield Check("Jenkins token", False, f"{message}.", "valid for two more weeks", remedy, needed=False)


def _check_reach(platform: Platform, base: Path) -> Iterator[Check]:
    """Check that this process is in the VMs' network namespace, if the platform file names one."""
    if not platform.reach.netns:
        return
    path, required = base / platform.reach.netns, "a process in the VMs' network"
    try:
        inside = path.stat().st_ino == Path("/proc/thread-self/ns/net").stat().st_ino
    except OSError as error:
        yield Check("reach", False, f"{path}: {error.strerror}.", required, "Is the lab up? thems-jobs lab up")
    else:
        measured = f"This process is {'in' if inside else 'not in'} the network namespace {path}."
        yield Check("reach", inside, measured, required, "Run as root to enter the namespace.")


# Secrets


def _list_secrets(platform: Platform, base: Path) -> list[tuple[Path, str]]:
    """Return (path, label) of each secret. One that a job creates later has no label, and counts once it exists."""
    found = [(base / path, label) for path, label in walk_secret_files(platform)]
    return [(path, label or "secret") for path, label in found if label or os.path.exists(path)]  # noqa: PTH110


def _check_readable(platform: Platform, base: Path) -> Iterator[Check]:
    for path, label in _list_secrets(platform, base):
        try:
            problem = "" if read_text(path, label, SECRET_LIMIT).strip() else f"the {label} file is empty."
        except UsageError as error:
            problem = error.detail
        if problem:
            remedy = "Restore it from your copy, or correct its path in the platform file."
            yield Check(f"secret {path.name}", False, f"{path}: {problem}", "a readable file", remedy)


def check_ssh_keys(platform: Platform, base: Path) -> Iterator[Check]:
    """Check that OpenSSH accepts the private keys."""
    required = "a private key without a passphrase that only its owner can read"
    for key in (base / name for name in (platform.ssh.key_file, platform.ssh.old_key_file) if name):
        name, status = f"ssh {key.name}", key.stat()
        if status.st_mode & OTHERS or (status.st_mode & GROUP and status.st_uid == os.getuid()):
            yield Check(name, False, f"{key} is readable by others.", required, f"chmod 600 {key}")
            continue
        try:
            derive_public_key(key)
        except UsageError as error:
            remedy = f"Restore the key. For a new platform: ssh-keygen -t ed25519 -N '' -f {key}"
            yield Check(name, False, f"{key}: {error.detail}", required, remedy)
        else:
            yield Check(name, True, f"{key} is a usable private key.", required)


def _check_modes(secrets: list[Path]) -> Iterator[Check]:
    """Check that no other user has access to a secret. Access for a group may be intended, so it is a warning."""
    name, required = "secret modes", "files that only their owner can read and write"
    public = [str(path) for path in secrets if path.stat().st_mode & OTHERS]
    shared = [str(path) for path in secrets if path.stat().st_mode & GROUP and str(path) not in public]
    for who, paths in (("Every user on this host has", public), ("Their group has", shared)):
        if paths:
            measured, remedy = f"{who} access to {', '.join(paths)}.", shlex.join(["chmod", "600", *paths])
            yield Check(name, False, measured, required, remedy, needed=paths is public)
    if not public and not shared:
        yield Check(name, True, "Only its owner has access to each of the other secrets.", required)


def _check_git(secrets: list[Path]) -> Iterator[Check]:
    """Check that git ignores each secret that is in a checkout."""
    name, required = "secrets in git", "secrets that git ignores"
    states = {str(path): state for path in secrets if (state := git.find_file_state(path))}
    if tracked := [path for path, state in states.items() if state == "tracked"]:
        remedy = "Untrack them (git rm --cached), add them to .gitignore, and see docs/how-to/rotate-secrets.md."
        yield Check(name, False, f"Git tracks {', '.join(tracked)}.", required, remedy)
    if exposed := [path for path, state in states.items() if state == "untracked"]:
        yield Check(name, False, f"Git does not ignore {', '.join(exposed)}.", required, "Add them to .gitignore.")
    if states and not tracked and not exposed:
        yield Check(name, True, "Git ignores every secret in the checkout.", required)


def _check_ca_expiries(platform: Platform) -> Iterator[Check]:
    """Check each CA's expiry, which invalidates all its certificates. openssl's default lifetime is only 30 days."""
    for place, ends_at in read_ca_expiries(platform).items():
        warning, expired = describe_ca_expiry(place, ends_at, time.time(), platform.time_zone), ends_at < time.time()
        measured = f"It {'expired on' if expired else 'is valid until'} {format_time(ends_at, platform.time_zone)}."
        yield Check(f"CA {place}", not warning, measured, "valid for two more months", warning, needed=expired)


# Programs


def _list_programs(platform: Platform) -> dict[str, str]:
    """Return the programs that this platform's jobs start, each with its Debian package; "": part of thems-jobs."""
    programs = {str(Path(sys.executable).parent / "ansible-playbook"): "", "setpriv": "util-linux"}
    if list_mtls_tiers(platform):  # the control node signs the VMs' certificates
        programs |= {"openssl": "openssl", "bash": "bash"}
    if platform.shop and platform.shop.repository:
        programs["git"] = "git"
    return programs


def _check_programs(programs: dict[str, str], name: str) -> list[Check]:
    missing = {Path(program).name: package for program, package in programs.items() if not shutil.which(program)}
    packages = " ".join(sorted({*missing.values()} - {""}))
    remedies = [
        *(["Install thems-jobs again."] if "" in missing.values() else []),
        packages and f"apt install {packages}",
    ]
    names = ", ".join(Path(program).name for program in programs)
    measured = f"The control node lacks {', '.join(missing)}." if missing else f"The control node has {names}."
    return [Check(name, not missing, measured, names, " ".join(remedies).strip())]


# Backup directories


def _check_backup_folders(platform: Platform, base: Path) -> Iterator[Check]:
    """Check each directory, and warn about those that would be lost with this host."""
    local, own_disk = backup_folders.list_agent_only(platform, base), Path("/").stat().st_dev
    for name, folder in backup_folders.list_backup_folders(platform).items():
        yield (check := _check_folder_in_time(name, base / folder))
        if check.ok and name not in local and (base / folder).stat().st_dev == own_disk:
            local.append(name)
    if local:
        measured = f"Only on the control node or Jenkins agent that writes them, and lost with it: {', '.join(local)}."
        required = "a directory that outlives every control node"
        yield Check("backup location", False, measured, required, backup_folders.REMEDY, needed=False)


def _check_folder_in_time(name: str, path: Path) -> Check:
    """Check a backup directory in a thread that may never end."""
    results = SimpleQueue[Check]()
    threading.Thread(target=lambda: results.put(_check_folder(name, path)), daemon=True).start()
    try:
        return results.get(timeout=FOLDER_S)
    except Empty:
        measured = f"{path} did not respond within {FOLDER_S:g} s."
        return report_unknown(name, measured, "a writable directory", "Check the share that is mounted there.")


def _check_folder(name: str, path: Path) -> Check:
    """Check that a directory exists, is writable, and has room for one more backup as large as its largest."""
    folder, required = Folder(path), "a writable directory with room for a backup"
    create = f"Mount the share, or create it for this account: install -d -m 700 {shlex.quote(str(path))}"
    try:
        if path.exists() and not path.is_dir():
            return Check(name, False, f"{path} is not a directory.", required, "Correct it in the platform file.")
        if problem := folder.find_problem():
            return Check(name, False, f"{path}: {problem}.", required, create)
        if not path.exists():
            measured = f"{path} does not exist. The first backup would create it."
            return Check(name, False, measured, required, create, needed=False)
        free_mib = shutil.disk_usage(path).free >> 20
        needed_mib = max([MIN_BACKUP_MIB, *(file.stat().st_size >> 20 for file in path.glob(f"*{BACKUP_SUFFIX}"))])
    except OSError as error:
        return report_unknown(name, f"{path} cannot be read: {error.strerror}.", required, "Check its permissions.")
    measured, required = f"{path} has {format_mib(free_mib)} free.", f"{format_mib(needed_mib)} for the next backup"
    return Check(name, free_mib >= needed_mib, measured, required, "Free some space, or use a larger disk.")
