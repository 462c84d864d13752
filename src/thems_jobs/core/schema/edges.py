"""The `edges` section of the platform file."""

from dataclasses import dataclass
from typing import Annotated

from thems_jobs.core.schema.local_file import STRICT, LocalFile

EDGE = "edge"  # the Ansible role of edges; commands accept it in place of a tier


@dataclass(frozen=True)
class Host:
    """One edge host."""

    address: str
    """IPv4 address, for both SSH and HTTPS."""
    host_key: str
    """Public SSH host key, such as `ssh-ed25519 AAAA…`. Any other key is rejected."""
    countries: tuple[str, ...] = ()
    """Two-letter codes of the countries that this edge serves, such as `US`."""
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class Dns:
    """GeoDNS on the edges."""

    domain: str
    """Domain at your DNS provider, in which `NAME.DOMAIN` resolves to the edge called NAME."""
    geoip_file: Annotated[str, LocalFile()]
    """GeoIP country database in MaxMind's format (`.mmdb`)."""
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class Edges:
    """The edge caches."""

    hosts: dict[str, Host]
    """Dedicated Debian hosts at any provider, by name."""
    origin: str = ""
    """IPv4 address at which the edges reach the load balancers. If omitted, `balancing.vip`."""
    cache_gib: int = 20
    """Size of the disk cache on each edge, in GiB; at least 2."""
    dns: Dns | None = None
    """GeoDNS served by the edges themselves. If omitted, your DNS provider must direct visitors to the edges."""
    ca_file: Annotated[str | None, LocalFile("CA certificate of the public TLS certificate")] = None
    """Certificate of the CA that issued the public TLS certificate. Only for a private CA."""
    __pydantic_config__ = STRICT
