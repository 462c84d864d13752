"""Upgrading to a template's package list, and rolling that back."""

import hashlib
import json
import re
import subprocess

from thems_vm.common.errors import CommandFailed, Failure, PreconditionFailed
from thems_vm.common.files import read_json
from thems_vm.system.packages.apt import (
    FILES,
    ROOT,
    Entries,
    Json,
    fetch,
    is_cached,
    prune_cache,
    query_installed,
    read_codename,
    run_apt,
    strip_arch,
)
from thems_vm.system.packages.lists import (
    BEFORE,
    TEMPLATE,
    describe,
    find_downgrades,
    find_outdated,
    read_list,
    write_state,
)
from thems_vm.system.results import UpgradeReport

CHANGED = ROOT / "run/thems-packages"  # exists from a package change until the next boot
APT_BUSY_S = 300  # how long to wait for the dpkg lock
KEEP_SETTINGS = "--force-confold"
NO_SOURCES = ("-o", "Dir::Etc::SourceList=/dev/null", "-o", "Dir::Etc::SourceParts=/dev/null")
# apt considers its cache fresh if dpkg's status file has the same size and second; versions may have changed since.
NO_CACHE = ("-o", "Dir::Cache::pkgcache=", "-o", "Dir::Cache::srcpkgcache=")
# No pseudo-terminal: a maintainer script that reads from it would hang.
SETTINGS = ("-o", f"DPkg::Lock::Timeout={APT_BUSY_S}", "-o", "DPkg::Use-Pty=0")
APT = ("apt-get", "-q", "--yes", *NO_SOURCES, *NO_CACHE, *SETTINGS)


def prepare(wanted: Json) -> Entries:
    """Download the packages for a list, and return those that change. Raise PreconditionFailed if impossible."""
    if wanted["release"] != read_codename():
        raise PreconditionFailed(f"the template has {wanted['release']}, this VM has {read_codename()}: replace the VM")
    if lower := find_downgrades(query_installed()[0], wanted["packages"]):
        raise PreconditionFailed(f"an upgrade never lowers a version, but the template has {', '.join(lower)}")
    changes = find_outdated(wanted)
    if missing := fetch(changes):
        raise PreconditionFailed(f"cannot be downloaded: {'; '.join(missing)}")
    return changes


def upgrade() -> UpgradeReport:
    """Install the versions of the package list on stdin. Packages that are not listed stay unchanged."""
    wanted = read_list()
    mark = hashlib.sha256(json.dumps(wanted, sort_keys=True).encode()).hexdigest()
    try:
        finish_interrupted()
        changes = prepare(wanted)
        before = record_rollback(mark, changes)
    except (Failure, OSError) as error:
        if read_json(BEFORE).get("upgrade") == mark:  # packages may have changed
            raise CommandFailed(f"the upgrade cannot resume: {error}") from error
        # A `revert` now would undo the previous upgrade.
        raise PreconditionFailed(f"the upgrade cannot start: {error}") from error
    lost = fetch(before["packages"])
    output = install(changes) if changes else ""
    if added := [name for name in before["added"] if wanted["packages"][name]["automatic"]]:
        run_apt("apt-mark", "auto", *added)  # otherwise apt would keep every kernel forever
    remove_old_kernels()
    write_state(TEMPLATE, wanted)
    prune_cache(wanted["packages"], before["packages"])
    names = [*before["packages"], *before["added"]]
    return build_report(before["packages"], {name: wanted["packages"][name] for name in names}, lost, output)


def record_rollback(mark: str, changes: Entries) -> Json:
    """Record and return what an upgrade will replace and add. A resumed upgrade keeps its first record."""
    before = read_json(BEFORE)
    if before.get("upgrade") != mark:
        now, (_, broken) = describe()["packages"] if changes else {}, query_installed()
        replaced = {name: now[name] for name in changes if name in now}
        added = [name for name in changes if name not in now and name not in broken]
        before = {"upgrade": mark, "packages": replaced, "added": added}
        write_state(BEFORE, before)
    return before


def revert() -> UpgradeReport:
    """Roll back the last upgrade: restore replaced packages, and remove added ones that no other package needs.

    Packages whose old version is no longer available stay as they are.
    """
    before = read_json(BEFORE)
    if not before:
        raise PreconditionFailed("there is no upgrade to roll back")
    finish_interrupted()
    now, _ = query_installed()
    changes = find_outdated(before)
    lost = fetch(changes)
    changes = {name: entry for name, entry in changes.items() if is_cached(entry)}
    output = install(changes) if changes else ""
    if removed := find_unneeded(before["added"]):
        run_apt(*APT, "remove", *removed)
    write_state(TEMPLATE, describe())
    lost += [f"{name} (half-installed)" for name in query_installed()[1] if name not in before["packages"]]
    if not lost:  # nothing is left to resume; the rest of the record stays for a repeated rollback
        write_state(BEFORE, {**before, "upgrade": ""})
    return build_report(now, {**changes, **{name: {"version": ""} for name in removed}}, lost, output)


def find_unneeded(names: list[str]) -> list[str]:
    """Return those of these packages that are installed and that no other package needs."""
    candidates = {strip_arch(name) for name in names}
    removals = {name: run_apt(*APT, "--simulate", "remove", name, check=False) for name in names}
    gone = {name: {*re.findall(r"^Remv (\S+)", output, re.MULTILINE)} for name, output in removals.items()}
    return [name for name in names if gone[name] and gone[name] <= candidates]


def build_report(before: Entries, after: Entries, lost: list[str], output: str) -> UpgradeReport:
    """Return the result of a change. `output` is apt's."""
    changed = {name: (before.get(name, {}).get("version", ""), after[name]["version"]) for name in after}
    kept = sorted(re.findall(r"^Configuration file '([^']+)'", output, re.MULTILINE))
    return UpgradeReport(changed, lost, kept, CHANGED.exists())


def finish_interrupted() -> None:
    """Finish an interrupted dpkg run. A package that fails to configure can still be replaced."""
    run_apt("dpkg", KEEP_SETTINGS, "--configure", "--pending", check=False)


def install(entries: Entries) -> str:
    """Install exactly these package files and return apt's output. Raise CommandFailed if any is not installed.

    apt must not remove anything: an operator may have installed packages that the template lacks.
    """
    CHANGED.touch()
    files = [str(FILES / entry["file"]) for entry in entries.values()]
    options = ("--allow-downgrades", "--no-install-recommends", "--no-remove")
    settings = ("-o", f"DPkg::Options::={KEEP_SETTINGS}")
    output = run_apt(*APT, *options, *settings, "install", *files, errors=subprocess.STDOUT)
    if left := find_outdated({"packages": entries}):  # dpkg may skip a package, and apt still exits with 0
        raise CommandFailed(f"apt-get succeeded, but did not install {', '.join(left)}")
    return output


def remove_old_kernels() -> None:
    """Remove kernels that apt considers unneeded, before they fill the disk. It keeps the running one."""
    output = run_apt(*APT, "--simulate", "autoremove")
    if old := re.findall(r"^Remv (linux-\S+)", output, re.MULTILINE):
        run_apt(*APT, "remove", *old)
