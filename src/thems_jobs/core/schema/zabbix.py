"""The `zabbix` section of the platform file, and the secrets that are derived from its key."""

import hashlib
import re
from dataclasses import dataclass
from typing import Annotated

from thems_jobs.core.schema.local_file import STRICT, LocalFile

FRONTEND_URL = re.compile(r"https://(?P<host>[A-Za-z0-9.-]+)(:(?P<port>[0-9]{1,5}))?(?P<path>/[A-Za-z0-9._~/-]*)?")
RUNBOOK_URL = re.compile(r"https?://[^\s{}]+\{name\}[^\s{}]*")


@dataclass(frozen=True)
class Telegram:
    """The Telegram bot and chat for alerts."""

    token_file: Annotated[str, LocalFile("Telegram bot token", "THEMS_TELEGRAM_TOKEN_FILE")]
    """File with the bot's token."""
    chat: int
    """ID of the chat. Groups have negative IDs."""
    url: str = "https://api.telegram.org"
    """Base URL of the Telegram Bot API."""
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class ZabbixConfig:
    """A managed Zabbix server on the log server, or an existing one (`url`)."""

    key_file: Annotated[str, LocalFile("Zabbix key", "THEMS_ZABBIX_KEY_FILE")]
    """File with a random secret. The agents' pre-shared keys and the managed server's passwords are derived from it."""
    url: str = ""
    """Frontend URL of an existing Zabbix server (7.0 or newer). If omitted, Zabbix is installed on the log server."""
    token_file: Annotated[
        str | None, LocalFile("Zabbix API token", "THEMS_ZABBIX_TOKEN_FILE", lambda zabbix: bool(zabbix.url))
    ] = None
    """File with an API token that may read, create and change hosts, templates and maintenance. Required with `url`."""
    ca_file: Annotated[str | None, LocalFile("Zabbix CA certificate")] = None
    """Certificate of the CA that issued the frontend's certificate. Only for a private CA."""
    server: str = ""
    """`HOST[:PORT]` of the Zabbix server or proxy for the agents. If omitted, the host of `url`, port 10051."""
    telegram: Telegram | None = None
    """Alerts by Telegram. If omitted, problems appear only in Zabbix."""
    runbook_url: str = ""
    """URL of a runbook, with `{name}` for its name, such as `https://docs.example.com/runbooks/{name}/`. Alerts link to
    it. If omitted, they name the command `thems-jobs explain NAME`."""
    watchdog_email: str = ""
    """Email address that the watchdog alerts when monitoring is down. Requires `logs` and `shop.smtp_relay`."""
    __pydantic_config__ = STRICT


def get_server_address(zabbix: ZabbixConfig, log_server: str) -> str:
    """Return the HOST[:PORT] that agents send to. `log_server` is the address of a managed Zabbix server."""
    match = FRONTEND_URL.fullmatch(zabbix.url)
    return zabbix.server or (match["host"] if match else log_server)


def derive_secret(key: str, owner: str) -> str:
    """Derive the secret of an agent ("agent NAME") or an account from the key. The Ansible roles do the same."""
    return hashlib.sha256(f"{owner} {key}".encode()).hexdigest()
