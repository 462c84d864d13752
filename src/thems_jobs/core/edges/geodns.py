"""GeoDNS for the edge caches: name servers, delegated zones, and the records to create at the DNS provider."""

from thems_jobs.core.roles.balancer import list_shop_domains
from thems_jobs.core.schema.platform import Platform


def list_name_servers(platform: Platform) -> dict[str, str]:
    """Return {edge name: its name server host name}, or {} if the edges do not serve DNS."""
    edges = platform.edges
    return {name: f"{name}.{edges.dns.domain}" for name in edges.hosts} if edges and edges.dns else {}


def list_zones(platform: Platform) -> list[str]:
    """Return the zones delegated to the edges: the shop's host names except the apex, which cannot be delegated."""
    dns = platform.edges.dns if platform.edges else None
    return [name for name in list_shop_domains(platform) if name != dns.domain] if dns else []


def is_dns_only(platform: Platform, name: str) -> bool:
    """Return whether an edge is only a name server, with no countries assigned to it."""
    edges = platform.edges
    return bool(edges and edges.dns and not edges.hosts[name].countries)


def describe_dns_records(platform: Platform, name: str, origin: str) -> str:
    """Return instructions for the DNS records that send clients to the edge `name`. `origin` is the origin's IP."""
    hosts = platform.edges.hosts if platform.edges else {}
    if known := list_name_servers(platform):
        addresses = ", ".join(f"{server} A {hosts[edge].address}" for edge, server in known.items())
        return (
            f"At your DNS provider, create {addresses}; and for {' and '.join(list_zones(platform))} "
            f"only {' and '.join(f'NS {server}' for server in known.values())}."
        )
    if (host := hosts.get(name)) and host.countries:
        return (
            f"At your DNS provider, make {' and '.join(list_shop_domains(platform))} resolve to {host.address} "
            f"for clients from {', '.join(host.countries)}, and to {origin} for all others."
        )
    return "See docs/how-to/edge-caches.md for the records to create at your DNS provider."
