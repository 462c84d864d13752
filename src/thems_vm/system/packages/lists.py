"""Package lists: installed, pending, and those of templates."""

import json
import re
import sys
import time
from contextlib import suppress
from pathlib import Path

from thems_vm.common.errors import CommandFailed, PreconditionFailed
from thems_vm.common.files import read_json, write_durably
from thems_vm.common.process import execute
from thems_vm.system.packages.apt import ROOT, Entries, Json, fetch, query_installed, read_codename, run_apt, strip_arch
from thems_vm.system.results import Comparison, PackageStatus, PendingUpgrade

STATE = ROOT / "var/lib/thems-packages"
TEMPLATE = STATE / "template.json"  # the package list of the template that this VM matches
BEFORE = STATE / "before.json"  # the packages that the last upgrade replaced or added
OFFERED = STATE / "offered.json"  # a newer template's package list, for the VMs that will be upgraded to it
INSTALLED = STATE / "installed.json"  # the package list before the last refresh
PENDING = STATE / "pending.json"  # the upgrades available at the last refresh


def show() -> PackageStatus:
    """Return the Debian release, the installed and half-installed packages, and the pending upgrades.

    This contacts no repository and takes no lock.
    """
    found, broken = query_installed()
    recorded = read_json(PENDING)
    pending = recorded.get("packages", {})  # some may have been upgraded since the last refresh
    versions = {strip_arch(name): entry["version"] for name, entry in found.items()}
    return PackageStatus(
        read_codename(), {name: entry["version"] for name, entry in found.items()}, broken,
        {name: PendingUpgrade(**entry) for name, entry in pending.items() if entry["installed"] == versions.get(name)},
        recorded.get("at", 0),
    )  # fmt: skip


def refresh() -> Json:
    """Update apt's lists and record the pending upgrades. Raise CommandFailed if any repository is unreachable.

    The previous record is then kept. Versions that will be replaced are downloaded now, for rollback: the repository
    removes old versions after a day or two.
    """
    with suppress(CommandFailed):  # the update repairs damaged lists
        write_state(INSTALLED, describe())  # only the old lists have the URLs of what was installed after the cloning
    run_apt("apt-get", "-q", "--error-on=any", "update")  # by default, apt ignores unreachable repositories
    recorded = record_pending()
    now = (read_json(INSTALLED) or read_json(TEMPLATE)).get("packages", {})
    fetch({name: entry for name, entry in now.items() if strip_arch(name) in recorded["packages"]})
    return recorded


def record_pending() -> Json:
    """Record the upgrades in apt's fresh lists, and since when each is pending; return the record."""
    before, now = read_json(PENDING).get("packages", {}), int(time.time())
    pending = find_pending()
    for name, entry in pending.items():
        known = before.get(name)
        if known and known["installed"] != entry["installed"] and known["version"] != entry["version"]:
            known = None  # that upgrade was installed, and this is the next one
        entry["since"] = known["since"] if known and known["security"] >= entry["security"] else now
        same = known is not None and known["version"] == entry["version"]
        entry["version_since"] = known.get("version_since", now) if same else now
    write_state(PENDING, {"at": now, "packages": pending})
    return read_json(PENDING)


def find_pending() -> Entries:
    """Return the pending upgrades by name. An upgrade is a security update if any newer version is one."""
    output = run_apt("apt-get", "--simulate", "dist-upgrade")
    found = {
        name: {"installed": old, "version": new, "security": False}
        for name, old, new in re.findall(r"^Inst (\S+) \[(\S+)\] \((\S+)", output, re.MULTILINE)
    }
    name = ""
    for line in run_apt("apt-cache", "policy", *found).splitlines() if found else ():
        if not line.startswith(" "):
            name = line.removesuffix(":")
        elif line.startswith(" *** "):  # the installed version; older ones follow
            name = ""
        elif name in found and re.match(r" +-?\d+ \S+ \S+-security/", line):
            found[name]["security"] = True
    return found


def read_template() -> Json:
    """Return the package list of the template that this VM matches. Raise PreconditionFailed if there is none."""
    if not (found := read_json(TEMPLATE)):
        raise PreconditionFailed("the VM's template was built without a package list")
    return found


def offer() -> Json:
    """Store a newer template's package list from stdin, replacing the previous one. No package is changed."""
    write_state(OFFERED, read_list())
    return {}


def read_offered() -> Json:
    """Return the package list that `offer` stored. Raise PreconditionFailed if there is none."""
    if not (found := read_json(OFFERED)):
        raise PreconditionFailed("no package list of a newer template is stored on this VM")
    return found


def record() -> Json:
    """Write the package list on a VM that is about to become a template, so that every clone has it."""
    write_state(TEMPLATE, describe())
    for path in (BEFORE, INSTALLED, PENDING):
        path.unlink(missing_ok=True)
    if any("uri" in entry for entry in read_json(TEMPLATE)["packages"].values()):  # the build updated apt's lists
        record_pending()
    return read_json(TEMPLATE)


def describe() -> Json:
    """Return the list of installed packages, with URL and checksum if apt or an earlier list knows them."""
    found, _ = query_installed()
    earlier = (read_json(path).get("packages", {}) for path in (BEFORE, INSTALLED, TEMPLATE))
    known = {entry["file"]: entry for entries in earlier for entry in entries.values() if "uri" in entry}
    arguments = [f"{name}={entry['version']}" for name, entry in found.items()]
    output = run_apt("apt-get", "download", "--print-uris", *arguments, check=False)  # fails if any is unavailable
    for uri, file, checksum in re.findall(r"^'(.+)' (\S+) \d+ (\S+:\S+)", output, re.MULTILINE):
        known[file] = {"uri": uri, "checksum": checksum}
    automatic = {*run_apt("apt-mark", "showauto").split()}
    for name, entry in found.items():
        source = known.get(entry["file"], {})
        entry |= {key: source[key] for key in ("uri", "checksum") if key in source}
        entry["automatic"] = strip_arch(name) in automatic
    return {"release": read_codename(), "packages": found}


def find_outdated(wanted: Json) -> Entries:
    """Return the packages of a list that are not fully installed at the listed version."""
    found, _ = query_installed()
    return {
        name: entry
        for name, entry in wanted["packages"].items()
        if found.get(name, {}).get("version") != entry["version"]
    }


def find_downgrades(before: Entries, after: Entries) -> list[str]:
    """Return "NAME NEW instead of OLD" for each package whose version is lower in `after`."""
    pairs = {name: (after[name]["version"], before[name]["version"]) for name in sorted(before.keys() & after.keys())}
    return [
        f"{name} {new} instead of {old}"
        for name, (new, old) in pairs.items()
        if new != old and execute("dpkg", "--compare-versions", new, "lt", old).returncode == 0
    ]


def compare() -> Comparison:
    """Return the packages that are older here than in the `show` of another VM, from stdin."""
    other = {name: {"version": version} for name, version in json.load(sys.stdin)["installed"].items()}
    return Comparison(find_downgrades(other, query_installed()[0]))


def write_state(path: Path, content: Json) -> None:
    """Replace a state file."""
    STATE.mkdir(parents=True, exist_ok=True)
    write_durably(path, json.dumps(content, indent=1) + "\n")


def read_list() -> Json:
    """Return the template's package list from stdin. Raise PreconditionFailed if it is malformed."""
    with suppress(ValueError, KeyError, TypeError, AttributeError):
        wanted: Json = json.load(sys.stdin)
        entries = [(entry["version"], entry["file"], entry["automatic"]) for entry in wanted["packages"].values()]
        if wanted["release"] and entries and not any("/" in file for _, file, _ in entries):
            return wanted
    raise PreconditionFailed("expected a template's package list on stdin")
