"""Which Zabbix watches the machines, as the platform file says it, and the secrets that follow from its key."""

import hashlib
import re
from dataclasses import dataclass
from typing import Annotated

from thems_jobs.core.schema.local_file import STRICT, LocalFile

FRONTEND_URL = re.compile(r"https://(?P<host>[A-Za-z0-9.-]+)(:(?P<port>[0-9]{1,5}))?(?P<path>/[A-Za-z0-9._~/-]*)?")


@dataclass(frozen=True)
class Telegram:
    """The chat that is told of problems, and the bot that writes there."""

    token_file: Annotated[str, LocalFile("token of the Telegram bot", "THEMS_TELEGRAM_TOKEN_FILE")]
    chat: int  # its id; those of groups are negative
    address: str = "https://api.telegram.org"
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class ZabbixConfig:
    """What watches all machines: ours, on the machine that keeps the logs, or that of the house (`address`)."""

    # A long random text, from which the secrets of all agents are made, and those of our Zabbix' accounts.
    key_file: Annotated[str, LocalFile("key of Zabbix", "THEMS_ZABBIX_KEY_FILE")]
    address: str = ""  # of the house's pages, as https://zabbix.example.com
    # Of an account there that may read, create and change hosts, templates and maintenances.
    token_file: Annotated[
        str | None, LocalFile("token for Zabbix", "THEMS_ZABBIX_TOKEN_FILE", lambda zabbix: bool(zabbix.address))
    ] = None
    # The authority of its certificate, if that is not a public one.
    ca_file: Annotated[str | None, LocalFile("CA certificate of Zabbix")] = None
    server: str = ""  # HOST[:PORT] to which the agents send, if that is not the host of `address` with port 10051
    telegram: Telegram | None = None  # None: people look at Zabbix themselves
    mail_to: str = ""  # whom a balancer writes to when nobody watches any more, by shop.mail_relay; "": nobody
    __pydantic_config__ = STRICT


def get_server_address(zabbix: ZabbixConfig, ours: str) -> str:
    """Return where agents send to, given the address of the machine that has a Zabbix of ours."""
    found = FRONTEND_URL.fullmatch(zabbix.address)
    return zabbix.server or (found["host"] if found else ours)


def derive_secret(key: str, whose: str) -> str:
    """Given the key's text, return the secret of an agent ("agent NAME") or account; the Ansible roles do the same."""
    return hashlib.sha256(f"{whose} {key}".encode()).hexdigest()
