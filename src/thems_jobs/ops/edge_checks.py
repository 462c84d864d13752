"""The edge cache checks of `doctor`: SSH access, connectivity to the origin, and DNS."""

from thems_jobs.clients import edge_machines
from thems_jobs.core.checks import Check, describe_error, report_next_step, report_unknown
from thems_jobs.core.edges.edges import describe_edge_problem, describe_edge_state
from thems_jobs.core.edges.geodns import describe_dns_records, is_dns_only
from thems_jobs.core.roles.balancer import list_shop_domains
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import ThemsError
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.edges import get_origin, trust_edges

PREPARED = "a dedicated Debian host where {} can log in with the platform's SSH key and use sudo"


def check_edges(platform: Platform, clients: Clients, *, has_origin: bool) -> tuple[Check, ...]:
    """Check all edge caches in parallel. `has_origin`: the load balancers exist. Read-only."""
    known = trust_edges(platform, clients)
    found = clients.clock.map_parallel(lambda name: _checks(platform, clients, name, known[name], has_origin), [*known])
    return tuple(check for checks in found for check in checks)


def _checks(platform: Platform, clients: Clients, name: str, address: str, has_origin: bool) -> list[Check]:
    required, remedy = PREPARED.format(platform.ssh.user), "Prepare it as described in docs/how-to/edge-caches.md."
    origin, port = get_origin(platform)
    try:
        edge = edge_machines.fetch_state(clients.ssh, name, address)
        found = edge_machines.can_reach(clients.ssh, address, origin, port)
        resolves = address in edge_machines.resolve_names(clients.ssh, address, list_shop_domains(platform))
    except ThemsError as error:
        return [report_unknown(name, describe_error(error), required, error.remedy or remedy)]
    problem = describe_edge_problem(edge)
    checks = [
        Check(name, not problem, f"{name} {describe_edge_state(edge)[0]}.", required, remedy),
        Check(
            f"{name} to origin", found, f"It {'reaches' if found else 'does not reach'} {origin}:{port}.",
            "a connection to the load balancers",
            "" if found else "Allow it through your firewall, or correct edges.origin in the platform file.",
        ),
        Check(
            f"DNS for {name}", resolves, f"{'A' if resolves else 'No'} shop domain resolves to it from there.",
            "a domain that resolves to this edge for nearby clients",
            "" if resolves else describe_dns_records(platform, name, origin), needed=False,
        ),
    ]  # fmt: skip
    if not has_origin and not found:
        checks[1] = report_next_step(checks[1].name, "The load balancers have yet to be created.", checks[1].required)
    return checks[:2] if is_dns_only(platform, name) else checks
