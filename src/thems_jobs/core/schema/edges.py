"""Which machines stand near visitors in other countries, as the platform file says it."""

from dataclasses import dataclass
from typing import Annotated

from thems_jobs.core.schema.local_file import STRICT, LocalFile

EDGE = "edge"  # their Ansible role, and what people name in place of a tier


@dataclass(frozen=True)
class Host:
    """A Debian machine that is for this alone, wherever it is: the jobs reach it by SSH, and visitors by HTTPS."""

    address: str
    host_key: str  # its public SSH host key, "ssh-ed25519 AAAA…", so that no other machine is taken for it
    countries: tuple[str, ...] = ()  # whose visitors it is near to, as "US"
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class Dns:
    """The edges answer for the shop's names themselves, and lead each visitor to the machine near him."""

    domain: str  # at your DNS provider, who has edge-us.DOMAIN lead to edge-us
    countries_file: Annotated[str, LocalFile()]  # which address is in which country, in MaxMind's format (.mmdb)
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class Edges:
    """Machines that have pictures and everybody's pages on their disks, and ask home for all else."""

    hosts: dict[str, Host]
    home: str = ""  # the address at which they find the balancers; "": balancing.address
    disk_gib: int = 20  # for what they keep; nothing of it is needed again
    dns: Dns | None = None  # None: your DNS provider leads visitors to them
    # The authority of visitors' certificate, if that is not a public one.
    ca_file: Annotated[str | None, LocalFile("CA certificate of visitors' authority")] = None
    __pydantic_config__ = STRICT
