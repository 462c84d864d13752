"""What doctor says of edges: can the jobs configure each, and does it find home?"""

from thems_jobs.clients import edge_machines
from thems_jobs.core.edges.edges import describe_edge_problem, describe_edge_state
from thems_jobs.core.edges.geodns import describe_dns_records, is_dns_only
from thems_jobs.core.roles.balancer import list_certificate_domains
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import ThemsError
from thems_jobs.jobs.doctor import Check
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.edges import get_origin, trust_edges

PREPARED = "a Debian machine for itself, where {} may log in with our key and use sudo"


def check_edges(platform: Platform, clients: Clients) -> tuple[Check, ...]:
    """Return the checks of all edges. Nothing is changed."""
    known = trust_edges(platform, clients)
    return tuple(
        check
        for checks in clients.clock.map_parallel(lambda name: _checks(platform, clients, name, known[name]), [*known])
        for check in checks
    )


def _checks(platform: Platform, clients: Clients, name: str, address: str) -> list[Check]:
    required, remedy = PREPARED.format(platform.ssh.user), "Prepare it as docs/edges.md says."
    home, port = get_origin(platform)
    try:
        edge = edge_machines.fetch_state(clients.ssh, name, address)
        found = edge_machines.can_reach(clients.ssh, address, home, port)
        near = address in edge_machines.resolve_names(clients.ssh, address, list_certificate_domains(platform))
    except ThemsError as error:
        return [Check(name, False, error.detail, required, error.remedy or remedy)]
    why = describe_edge_problem(edge)
    checks = [
        Check(name, not why, why or describe_edge_state(edge)[0], required, remedy if why else ""),
        Check(
            f"{name} to home", found, f"{'reaches' if found else 'does not reach'} {home}:{port}",
            "a way to the balancers",
            "" if found else "Let it through your firewall, or correct edges.home in the platform file.",
        ),
        Check(
            f"visitors to {name}", near, f"{'a' if near else 'no'} name of the shop leads there, as it is asked there",
            "a name that leads visitors near it to it",
            "" if near else describe_dns_records(platform, name, home), needed=False,
        ),
    ]  # fmt: skip
    return checks[:2] if is_dns_only(platform, name) else checks
