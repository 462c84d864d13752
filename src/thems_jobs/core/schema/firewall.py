"""The `firewall` section of the platform file."""

from dataclasses import dataclass
from typing import Literal

from thems_jobs.core.schema.local_file import STRICT


@dataclass(frozen=True)
class ExtraPort:
    """A port for a service of your own, such as an exporter."""

    port: int
    """Port number."""
    networks: tuple[str, ...]
    """IPv4 addresses or CIDR ranges that may connect."""
    tiers: tuple[str, ...] = ()
    """Tiers on which the port is open. If omitted, all."""
    protocol: Literal["tcp", "udp"] = "tcp"
    """Transport protocol."""
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class FirewallConfig:
    """The default-deny firewall on every VM."""

    control_networks: tuple[str, ...] = ("0.0.0.0/0",)
    """IPv4 addresses or CIDR ranges of all control nodes and administrators. They reach SSH and the other ports that
    the jobs use. The platform's own VMs are always excluded."""
    extra_ports: tuple[ExtraPort, ...] = ()
    """Ports to open besides those of the roles."""
    php_destinations: tuple[str, ...] = ()
    """Private IPv4 addresses or CIDR ranges that the shop's PHP may connect to, each with an optional `:PORT`. It
    always reaches the Internet, DNS, the SMTP relay and the platform's own services."""
    __pydantic_config__ = STRICT
