"""Reads the packages of a platform's machines, and changes them where machines keep data."""

from collections.abc import Mapping

from thems_jobs.clients.proxmox import Resources
from thems_jobs.core.facts import Facts, Machine, Phase, Unknown
from thems_jobs.core.job import StepResult
from thems_jobs.core.machines.identity import find_tier
from thems_jobs.core.machines.packages import Packages, TemplatePackages, UpgradeResult, find_security_updates
from thems_jobs.core.plan import Step
from thems_jobs.core.record import Record
from thems_jobs.core.roles.registry import RULES
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import Refused, StepFailed, ThemsError, Transient, Unreachable
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.inventory.ownership import classify_vms, select_candidate_rows


def fetch_security_updates(clients: Clients, facts: Facts) -> dict[str, Mapping[str, float] | Unknown]:
    """Return by tier the security updates pending on its machines, and since when; all are asked at the same time."""

    def ask(machine: Machine) -> Packages | Unknown:
        try:
            return clients.packages.show(machine.name, machine.address)
        except ThemsError as error:
            return Unknown(error.detail)

    machines = [machine for machine in facts.machines.values() if machine.ssh_open and machine.host_key]
    answers = clients.clock.map_parallel(ask, machines)
    tiers: dict[str, list[Packages | Unknown]] = {}
    for machine, answer in zip(machines, answers, strict=True):
        tiers.setdefault(machine.tier, []).append(answer)
    return {tier: find_security_updates(seen, facts.at) for tier, seen in sorted(tiers.items())}


def fetch_latest_update_time(platform: Platform, tier: str, clients: Clients, resources: Resources) -> float:
    """Given a tier, have one of its machines ask its archive; return since when the latest upgrade has been pending.

    The oldest machine is asked first, because it has known the longest. Return 0 if no upgrade is pending, or if no
    machine serves yet. If no machine gets an answer, raise the first error.
    """
    errors = list[ThemsError]()
    for machine in _serving(platform, tier, clients, resources):
        clients.ssh.trust_host_keys({machine.address: machine.host_key})
        try:
            pending = clients.packages.refresh(machine.name, machine.address).pending
        except (StepFailed, Refused, Unreachable) as error:
            errors.append(error)
            continue
        return float(max((max(update.since, update.version_since) for update in pending.values()), default=0))
    if errors:
        raise errors[0]
    return 0.0


def _serving(platform: Platform, tier: str, clients: Clients, resources: Resources) -> list[Machine]:
    """Return a tier's serving machines, the oldest first."""
    rows, _ = select_candidate_rows(platform, resources, Record())
    mine = [row for row in rows if find_tier(platform, row.name) == tier]
    machines, _, _ = classify_vms(
        platform, Record(), {row: clients.proxmox.fetch_config(row.node, row.vmid) for row in mine}
    )
    serving = [m for m in machines.values() if m.phase is Phase.SERVING and m.running and m.host_key]
    return sorted(serving, key=lambda machine: machine.stamp.since if machine.stamp else 0.0)


def distribute_package_list(platform: Platform, clients: Clients, machine: Machine, build: str) -> None:
    """Given a machine that is becoming a template, give its list of packages to the tier's serving machines.

    They keep data and are upgraded from that list, wherever the template is then. Raise the first error if none of them
    could take it.
    """
    made = clients.packages.record(machine.name, machine.address, build)
    errors = list[ThemsError]()
    serving = _serving(platform, machine.tier, clients, clients.proxmox.fetch_resources())
    for other in serving:
        clients.ssh.trust_host_keys({other.address: other.host_key})
        try:
            clients.packages.offer(other.name, other.address, made)
        except ThemsError as error:
            errors.append(error)
    if serving and len(errors) == len(serving):
        raise errors[0]


def download_packages(platform: Platform, clients: Clients, facts: Facts, step: Step) -> StepResult:
    """Have a machine download its template's packages while it still serves."""
    del platform
    machine = facts.machines[step.target]
    wanted = _list_of(clients, facts, machine, facts.templates[machine.tier][0].build)
    clients.packages.prepare(machine.name, machine.address, wanted)
    return StepResult(learned={"prepared": True})


def upgrade(platform: Platform, clients: Clients, facts: Facts, step: Step) -> StepResult:
    """Give a machine exactly the packages of its tier's template, and restart it if any have changed.

    If that fails, say so as the canary's result: then it serves again with its previous packages.
    """
    del platform
    machine = facts.machines[step.target]
    template = facts.templates[machine.tier][0]
    wanted = _list_of(clients, facts, machine, template.build)
    try:
        done = clients.packages.upgrade(machine.name, machine.address, wanted)
        _restart(clients, machine, done)
    except Refused as error:  # nothing was changed
        return StepResult(learned={"soak": error.detail.rstrip(".")})
    except StepFailed as error:
        return StepResult(learned={"packages": template.build, "soak": error.detail.rstrip(".")})
    return StepResult(learned={"packages": template.build, "warm": False}, message=_describe_upgrade(done))


def revert(platform: Platform, clients: Clients, facts: Facts, step: Step) -> StepResult:
    """Give a machine the packages back that it had before this run upgraded it, and restart it."""
    del platform
    machine = facts.machines[step.target]
    done = clients.packages.revert(machine.name, machine.address)
    _restart(clients, machine, done)
    return StepResult(
        learned={"packages": "", "warm": False}, message=_describe_upgrade(done)
    )  # its stamp names those from before


def find_package_lists(platform: Platform, clients: Clients, facts: Facts) -> dict[str, str]:
    """Return the builds of templates whose list of packages a machine keeps, each with its release of Debian."""
    offered = clients.clock.map_parallel(
        lambda machine: _fetch_stored_list(clients, machine), _stateful_machines(platform, facts)
    )
    return {kept.build: kept.release for kept in offered if kept}


def fetch_debian_releases(platform: Platform, clients: Clients, facts: Facts) -> dict[str, str]:
    """Return the release of Debian of each machine that keeps data and answers."""

    def ask(machine: Machine) -> str:
        try:
            return clients.packages.show(machine.name, machine.address).release
        except ThemsError:
            return ""

    machines = _stateful_machines(platform, facts)
    told = clients.clock.map_parallel(ask, machines)
    return {machine.name: release for machine, release in zip(machines, told, strict=True) if release}


def _stateful_machines(platform: Platform, facts: Facts) -> list[Machine]:
    return [m for m in facts.machines.values() if m.reachable and RULES[platform.tiers[m.tier].role].keeps_data]


def _fetch_stored_list(clients: Clients, machine: Machine) -> TemplatePackages | None:
    try:
        return clients.packages.offered(machine.name, machine.address)
    except ThemsError:
        return None


def _list_of(clients: Clients, facts: Facts, machine: Machine, build: str) -> TemplatePackages:
    """Given a template's build, return its list of packages, from this machine or one of its peers."""
    peers = [other for other in facts.list_machines(machine.tier) if other.reachable and other.name != machine.name]
    for other in [machine, *peers]:
        found = _fetch_stored_list(clients, other)
        if found and found.build == build:
            return found
    raise Transient(machine.name, f"none of its peers that answer has the list of packages of {build}.")


def _restart(clients: Clients, machine: Machine, done: UpgradeResult) -> None:
    if not done.restart:
        return
    errors = clients.ansible.restart({machine.name: (machine.address, machine.host_key)})
    if error := errors.get(machine.name):
        raise StepFailed(machine.name, f"it did not come back from its restart: {error}.")


def _describe_upgrade(done: UpgradeResult) -> str:
    """Return how many packages have changed, and the old versions that cannot be restored."""
    changed = f"{len(done.changed)} packages changed" if len(done.changed) != 1 else "1 package changed"
    return f"{changed}; the archive no longer has {', '.join(done.lost)}" if done.lost else changed
