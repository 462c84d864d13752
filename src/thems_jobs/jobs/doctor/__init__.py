"""The `doctor` command: check access, privileges and prerequisites. It changes nothing but test objects in S3.

The checks run in stages, from the control node to the services on the VMs. A check whose prerequisite has failed
would only repeat that failure in other words, so it does not run.
"""

from collections.abc import Iterator
from pathlib import Path

from thems_jobs.clients.proxmox import Proxmox
from thems_jobs.core.checks import Check, describe_error, has_passed, report_unknown, run_guarded
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import ThemsError
from thems_jobs.jobs.doctor import access, cluster, control_node, machines, services
from thems_jobs.ops.binaries import check_binaries
from thems_jobs.ops.clients import Clients


def run_checks(platform: Platform, base: Path, proxmox: Proxmox, clients: Clients | None = None) -> tuple[Check, ...]:
    """Run the checks and return their results. `base` is the platform file's directory.

    Edge caches and stopped VMs' IP addresses are checked only with `clients`. A command ends with the checks so:

        errors.create_console(sys.stdout).print(terminal.render_checks(checks))
        raise typer.Exit(errors.OK if has_passed(checks) else errors.REFUSED)

    `has_passed` is in `core.checks`. If all that is missing are next steps, the last line says `thems-jobs up`.
    """
    checks = control_node.check_essentials(platform, base)
    if not has_passed(checks):
        return (*checks, _report_skipped("Nothing else was checked"))
    keys = list(control_node.check_ssh_keys(platform, base))
    checks += [*keys, *control_node.check_prerequisites(platform, base), *check_binaries(platform)]
    for stage in (
        lambda: access.check_endpoints(platform, base),
        lambda: access.check_login(platform, proxmox),
        lambda: access.check_privileges(platform, proxmox),
    ):
        checks += (found := run_guarded("Proxmox API", stage))
        if not has_passed(found):
            return (*checks, _report_skipped("The cluster, the VMs and their services were not checked"))
    checks += run_guarded("token expiry", lambda: access.check_expiry(platform, proxmox), needed=False)
    return (*checks, *_check_cluster(platform, base, proxmox, clients, has_key=has_passed(keys)))


def _check_cluster(
    platform: Platform, base: Path, proxmox: Proxmox, clients: Clients | None, *, has_key: bool
) -> Iterator[Check]:
    """Check the cluster, and then what the platform has on it."""
    skipped = _report_skipped("The storages, the VMs and their services were not checked")
    try:
        view = cluster.fetch_view(platform, proxmox)
    except ThemsError as error:
        yield report_unknown("cluster resources", describe_error(error), "the list of nodes and VMs", error.remedy)
        yield skipped
        return
    yield from (found := run_guarded("quorum", lambda: cluster.check_foundation(view)))
    if not has_passed(found):
        yield skipped
        return
    yield from cluster.check_nodes(view)
    yield from (storages := list(cluster.check_storages(view)))
    yield from run_guarded("network", lambda: cluster.check_networks(view))
    yield from run_guarded("tags", lambda: cluster.check_tags(view))
    yield from run_guarded("record", lambda: cluster.check_record(view))
    if view.absent_nodes:
        yield _report_skipped("The templates, the VMs and their services were not checked")
        return
    yield from run_guarded("unmanaged VMs", lambda: machines.check_unmanaged_vms(view))
    yield from run_guarded("addresses", lambda: [machines.check_addresses(view, base, clients)])
    if has_passed(storages):
        yield from run_guarded("templates", lambda: machines.check_templates(view))
    else:
        yield _report_skipped("The images, the templates and the free capacity were not checked")
    yield from machines.check_vms(view)
    yield from machines.check_database_memory(platform)
    if has_key:
        yield from services.check_over_ssh(view, base, clients)
    else:
        yield _report_skipped("Nothing was checked over SSH")
    yield from services.check_services(view)


def _report_skipped(what: str) -> Check:
    return report_unknown("other checks", f"{what}, because of the above.", "", "", needed=False)
