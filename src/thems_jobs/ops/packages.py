"""Package queries on all VMs, and in-place upgrades of stateful VMs."""

from collections.abc import Mapping

from thems_jobs.clients.packages import STATUS_S
from thems_jobs.clients.proxmox import Resources
from thems_jobs.core.facts import Facts, Machine, Phase, Unknown
from thems_jobs.core.job import StepResult
from thems_jobs.core.machines.identity import find_tier
from thems_jobs.core.machines.packages import Packages, TemplatePackages, find_security_updates
from thems_jobs.core.plan import Step
from thems_jobs.core.record import Record
from thems_jobs.core.roles.registry import RULES
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import Refused, StepFailed, ThemsError, Transient, Unreachable
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.inventory.ownership import classify_vms, select_candidate_rows
from thems_vm.system.results import UpgradeReport

NAMED_PACKAGES = 40  # in one message


def fetch_security_updates(clients: Clients, facts: Facts) -> dict[str, Mapping[str, float] | Unknown]:
    """Return the pending security updates by tier, as {package: pending since}. VMs are queried in parallel."""

    def query(machine: Machine) -> Packages | Unknown:
        try:
            return clients.packages.show(machine.name, machine.address, STATUS_S)
        except ThemsError as error:
            return Unknown(error.detail)

    machines = [m for m in facts.machines.values() if m.ssh_open and m.host_key and not m.temporary]
    responses = clients.clock.map_parallel(query, machines)
    tiers: dict[str, list[Packages | Unknown]] = {}
    for machine, response in zip(machines, responses, strict=True):
        tiers.setdefault(machine.tier, []).append(response)
    return {tier: find_security_updates(seen, facts.at) for tier, seen in sorted(tiers.items())}


def fetch_latest_update_time(platform: Platform, tier: str, clients: Clients, resources: Resources) -> float:
    """Refresh the tier's package index. Return the Unix time since which the latest update is pending.

    The oldest VM that responds counts, because it has the longest history. Return 0 if no update is pending or no VM is
    serving. Raise the first error if the refresh fails on all VMs. All are refreshed, because the rollout makes another
    VM the oldest: that one must not take the same update for a newer one.
    """

    def refresh(machine: Machine) -> float | ThemsError:
        try:
            pending = clients.packages.refresh(machine.name, machine.address).pending
        except (StepFailed, Refused, Unreachable) as error:
            return error
        return max((max(update.since, update.version_since) for update in pending.values()), default=0.0)

    machines = _serving(platform, tier, clients, resources)
    clients.ssh.trust_host_keys({machine.address: machine.host_key for machine in machines})
    results = clients.clock.map_parallel(refresh, machines)
    times = [result for result in results if not isinstance(result, ThemsError)]
    if results and not times:
        raise results[0]
    return next(iter(times), 0.0)


def _serving(platform: Platform, tier: str, clients: Clients, resources: Resources) -> list[Machine]:
    """Return a tier's serving VMs, oldest first."""
    rows, _ = select_candidate_rows(platform, resources, Record())
    mine = [row for row in rows if find_tier(platform, row.name) == tier]
    machines, _, _ = classify_vms(
        platform, Record(), {row: clients.proxmox.fetch_config(row.node, row.vmid) for row in mine}
    )
    serving = [m for m in machines.values() if m.phase is Phase.SERVING and m.running and m.host_key]
    return sorted(serving, key=lambda machine: machine.stamp.since if machine.stamp else 0.0)


def distribute_package_list(platform: Platform, clients: Clients, machine: Machine, build: str) -> None:
    """Copy the package list of a template being built to the tier's serving VMs.

    Stateful VMs are upgraded in place from that list. Raise the first error if no VM could store it.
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


def compare_packages(platform: Platform, clients: Clients, machine: Machine) -> str:
    """Name the packages that a template being built upgrades on its tier's serving VMs; "" if there are none.

    Raise StepFailed if it has an older package than one of them.
    """
    own, changed = clients.packages.show(machine.name, machine.address), set[str]()
    release = own.release
    for other in _serving(platform, machine.tier, clients, clients.proxmox.fetch_resources()):
        clients.ssh.trust_host_keys({other.address: other.host_key})
        try:
            has = clients.packages.show(other.name, other.address)
        except Unreachable:  # the rollout's gates report it
            continue
        if has.release == release and (lower := clients.packages.list_downgrades(machine.name, machine.address, has)):
            detail = f"it would lower versions on {other.name}: it has {', '.join(lower)}."
            remedy = "Check that the package mirror is up to date, then run the same command again."
            raise StepFailed(machine.name, detail, remedy, "package-downgrade")
        changed |= {f"{name} {new}" for name, new in own.installed.items() if has.installed.get(name, new) != new}
    more = f" and {len(changed) - NAMED_PACKAGES} more" if len(changed) > NAMED_PACKAGES else ""
    return f"it brings {', '.join(sorted(changed)[:NAMED_PACKAGES])}{more}" if changed else ""


def has_template_packages(clients: Clients, facts: Facts, machine: Machine) -> bool:
    """Return whether a VM has its template's versions already, whatever its stamp says."""
    wanted = _list_of(clients, facts, machine, facts.templates[machine.tier][0].build).versions
    return bool(wanted) and wanted.items() <= clients.packages.show(machine.name, machine.address).installed.items()


def download_packages(platform: Platform, clients: Clients, facts: Facts, step: Step) -> StepResult:
    """Download the template's packages to a VM while it is still serving."""
    del platform
    machine = facts.machines[step.target]
    wanted = _list_of(clients, facts, machine, facts.templates[machine.tier][0].build)
    clients.packages.prepare(machine.name, machine.address, wanted)
    return StepResult(learned={"prepared": True})


def upgrade(platform: Platform, clients: Clients, facts: Facts, step: Step) -> StepResult:
    """Upgrade a VM in place to exactly its template's packages, and reboot it if any changed.

    A failure is reported as a failed canary, so that the VM returns to service with its previous packages.
    """
    del platform
    machine = facts.machines[step.target]
    template = facts.templates[machine.tier][0]
    wanted = _list_of(clients, facts, machine, template.build)
    try:
        done = clients.packages.upgrade(machine.name, machine.address, wanted)
        _restart(clients, machine, done)
    except Refused as error:  # nothing was changed
        return StepResult(learned={"soak": error.detail.rstrip(".")}, message=error.detail)
    except StepFailed as error:
        return StepResult(learned={"packages": template.build, "soak": error.detail.rstrip(".")}, message=error.detail)
    return StepResult(learned={"packages": template.build, "warm": False}, message=_describe_upgrade(done))


def revert(platform: Platform, clients: Clients, facts: Facts, step: Step) -> StepResult:
    """Roll back this run's package upgrade on a VM and reboot it."""
    del platform
    machine = facts.machines[step.target]
    done = clients.packages.revert(machine.name, machine.address)
    _restart(clients, machine, done)
    # The VM's stamp still names the previous build.
    learned = {"packages": "", "reverted": True, "warm": False, "lost_versions": tuple(done.lost)}
    return StepResult(learned=learned, message=_describe_upgrade(done))


def find_package_lists(platform: Platform, clients: Clients, facts: Facts) -> dict[str, str]:
    """Return {build: Debian release} for each template build whose package list is stored on a VM."""
    offered = clients.clock.map_parallel(
        lambda machine: _fetch_stored_list(clients, machine), _stateful_machines(platform, facts)
    )
    return {kept.build: kept.release for kept in offered if kept}


def fetch_debian_releases(platform: Platform, clients: Clients, facts: Facts) -> dict[str, str]:
    """Return {VM name: Debian release} for the reachable stateful VMs."""

    def query(machine: Machine) -> str:
        try:
            return clients.packages.show(machine.name, machine.address).release
        except ThemsError:
            return ""

    machines = _stateful_machines(platform, facts)
    results = clients.clock.map_parallel(query, machines)
    return {machine.name: release for machine, release in zip(machines, results, strict=True) if release}


def _stateful_machines(platform: Platform, facts: Facts) -> list[Machine]:
    upgraded = (machine for machine in facts.machines.values() if machine.reachable and not machine.temporary)
    return [machine for machine in upgraded if RULES[platform.tiers[machine.tier].role].keeps_data]


def _fetch_stored_list(clients: Clients, machine: Machine) -> TemplatePackages | None:
    try:
        return clients.packages.offered(machine.name, machine.address)
    except ThemsError:
        return None


def _list_of(clients: Clients, facts: Facts, machine: Machine, build: str) -> TemplatePackages:
    """Return a build's package list from this VM or a peer. Raise Transient if none has it."""
    peers = [other for other in facts.list_machines(machine.tier) if other.reachable and other.name != machine.name]
    for other in [machine, *peers]:
        found = _fetch_stored_list(clients, other)
        if found and found.build == build:
            return found
    raise Transient(machine.name, f"no reachable peer has the package list of {build}.")


def _restart(clients: Clients, machine: Machine, done: UpgradeReport) -> None:
    if not done.restart:
        return
    errors = clients.ansible.restart({machine.name: (machine.address, machine.host_key)})
    if error := errors.get(machine.name):
        raise StepFailed(machine.name, f"it did not come back after the reboot: {error}.")


def _describe_upgrade(done: UpgradeReport) -> str:
    """Describe how many packages changed, and which previous versions can no longer be restored."""
    changed = f"{len(done.changed)} packages changed" if len(done.changed) != 1 else "1 package changed"
    return f"{changed}; no rollback to {', '.join(done.lost)}" if done.lost else changed
