"""How visitors find the edge near them, and what somebody must enter at the shop's DNS provider for it."""

from thems_jobs.core.roles.balancer import list_certificate_domains
from thems_jobs.core.schema.platform import Platform


def list_name_servers(platform: Platform) -> dict[str, str]:
    """Return the edges that answer for the shop's names, each with its own name; {} if others answer."""
    edges = platform.edges
    return {name: f"{name}.{edges.dns.domain}" for name in edges.hosts} if edges and edges.dns else {}


def list_zones(platform: Platform) -> list[str]:
    """Return the names for which they answer. A whole domain is none: only names in it can be passed on to others."""
    dns = platform.edges.dns if platform.edges else None
    return [name for name in list_certificate_domains(platform) if name != dns.domain] if dns else []


def is_dns_only(platform: Platform, name: str) -> bool:
    """Return whether an edge is there for others' sake: it answers for the shop's names, and no visitor is near it."""
    edges = platform.edges
    return bool(edges and edges.dns and not edges.hosts[name].countries)


def describe_dns_records(platform: Platform, name: str, home: str) -> str:
    """Given an edge and home's address, return what leads the visitors near it there, as sentences."""
    hosts = platform.edges.hosts if platform.edges else {}
    if known := list_name_servers(platform):
        addresses = ", ".join(f"{server} A {hosts[edge].address}" for edge, server in known.items())
        return (
            f"At your DNS provider, enter {addresses}; and for {' and '.join(list_zones(platform))} "
            f"nothing but {' and '.join(f'NS {server}' for server in known.values())}."
        )
    if (host := hosts.get(name)) and host.countries:
        return (
            f"At your DNS provider, have {' and '.join(list_certificate_domains(platform))} lead to {host.address} for visitors from "
            f"{', '.join(host.countries)}, and to {home} for all others."
        )
    return "docs/edges.md says what to enter at your DNS provider."
