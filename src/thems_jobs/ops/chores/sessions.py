"""Commands on one VM, attached to the operator's terminal: a shell, WP-CLI and the database client."""

import shlex
from collections.abc import Sequence
from pathlib import Path

from thems_jobs import resources
from thems_jobs.clients.ssh import Ssh
from thems_jobs.core.facts import Facts, Machine, Phase
from thems_jobs.core.job import RefreshScope
from thems_jobs.core.roles.database.members import find_writers, has_joined, list_database_machines
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import StepFailed, Unreachable, UsageError
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.edges import trust_edges
from thems_jobs.ops.inventory.observe import observe

WP_FOLDER = "/var/lib/thems-wp"  # see wp.sh
UPLOAD_TIMEOUT_S = 120.0
# The phar gets its name only when it is whole.
UPLOAD = (
    'mkdir -p "${1%/*}" && cat > "$1.$$" && echo "$2  $1.$$" | sha256sum -c && chmod 644 "$1.$$" && mv "$1.$$" "$1"'
)
CLIENT = '"$(command -v mariadb || command -v mysql)" --default-character-set=utf8mb4'


def observe_machines(platform: Platform, clients: Clients, *roles: str) -> Facts:
    """Return the managed VMs, with their host keys trusted. Only VMs of `roles` are asked for their state."""
    return observe(platform, clients, None, RefreshScope(), roles=roles)


def find_address(platform: Platform, clients: Clients, name: str) -> str:
    """Return the IP address of a managed VM or an edge. Raise UsageError with all names, or Unreachable."""
    edges = trust_edges(platform, clients)
    if name in edges:
        return edges[name]
    machines = {m.name: m for m in observe_machines(platform, clients).machines.values() if m.exists}
    if name not in machines:
        names = ", ".join(sorted([*machines, *edges])) or "none: the platform has no VMs"
        raise UsageError("usage", "", [f"NAME: found {name!r}, expected one of {names}."])
    if not machines[name].reachable:
        state = "does not respond to SSH" if machines[name].running else "is not running"
        raise Unreachable(name, f"it {state}.", "See: thems-jobs status")
    return machines[name].address


def list_web_servers(platform: Platform, clients: Clients) -> list[Machine]:
    """Return the serving web servers that respond to SSH, healthy ones first. Raise Unreachable if there is none."""
    machines = observe_machines(platform, clients, "web").list_machines(platform.balancing.web_tier)
    serving = [machine for machine in machines if machine.phase is Phase.SERVING and machine.reachable]
    if not serving:
        raise Unreachable(f"tier {platform.balancing.web_tier}", "no web server is serving.", "See: thems-jobs status")
    return sorted(serving, key=lambda machine: (machine.health not in ("", "ok"), machine.name))


def choose_member(platform: Platform, clients: Clients, writes: bool) -> Machine:
    """Return the writer if `writes`, or else a synced member, preferably another one. Raise Unreachable."""
    return select_member(platform, observe_machines(platform, clients, "database"), writes)


def select_member(platform: Platform, facts: Facts, writes: bool) -> Machine:
    """Like `choose_member`, with facts that are known."""
    writers = find_writers(facts)
    synced = [
        machine for machine in list_database_machines(platform, facts)
        if machine.phase is Phase.SERVING and machine.reachable and has_joined(facts, machine.name)
    ]  # fmt: skip
    usable = [machine for machine in synced if not writes or writers == {machine.name}]
    if not usable:
        detail = "the proxies name no single writer that is synced." if writes else "no member is synced."
        raise Unreachable("the database", detail, "See: thems-jobs galera-health", "galera-writer")
    return min(usable, key=lambda machine: (machine.name in writers, machine.name))


def run_as_root(ssh: Ssh, machine: Machine, script: str, arguments: Sequence[str]) -> int:
    """Run a shell script with this process' standard streams, and return its exit code.

    sudo logs its command line, and arguments may be secrets. So they travel in a file in RAM, which deletes itself.
    """
    text = f'rm -- "$0"\nset -- {shlex.join(arguments)}\n{script}\n'
    store = 'file=$(mktemp /run/thems-session.XXXXXXXX) && cat > "$file" && echo "$file"'
    stored = ssh.run(machine.address, ["sudo", "sh", "-c", store], text)
    if stored.code:
        raise StepFailed(machine.name, f"the command could not be stored in /run: {stored.error.strip()[-200:]}")
    return ssh.attach(machine.address, ["sudo", "sh", stored.output.strip()])


def run_wp(ssh: Ssh, machine: Machine, phar: Path, sha256: str, arguments: Sequence[str]) -> int:
    """Run WP-CLI on a web server, after uploading the phar if it is missing there. Return its exit code."""
    remote = f"{WP_FOLDER}/{sha256}.phar"
    if ssh.run(machine.address, ["test", "-f", remote]).code:
        with phar.open("rb") as file:
            done = ssh.run(machine.address, ["sudo", "sh", "-c", UPLOAD, "sh", remote, sha256], file, UPLOAD_TIMEOUT_S)
        if done.code:
            detail = f"{phar} could not be uploaded: {done.error.strip()[-200:]}"
            raise StepFailed(machine.name, detail, "Check the VM's free disk space, or delete that file.")
    return run_as_root(ssh, machine, resources.find_resource("web", "wp.sh").read_text(), [remote, *arguments])


def run_database_client(ssh: Ssh, machine: Machine, database: str, arguments: Sequence[str]) -> int:
    """Run the command-line client on a member as root, without a history file. Return its exit code."""
    script = f'MYSQL_HISTFILE=/dev/null exec {CLIENT} "$@"'
    return run_as_root(ssh, machine, script, [f"--database={database}", *arguments])
