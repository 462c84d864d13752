"""What Zabbix measures on machines and is told of the platform, in the form in which it exports and imports templates.

What Zabbix ships is linked, not repeated. Each machine says by itself how it is; what only the jobs know, they tell.
"""

import hashlib
import json
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any

from thems_jobs.core.monitoring.problems import PROBLEMS, Severity
from thems_jobs.core.roles.database.members import uses_proxysql
from thems_jobs.core.schema.platform import Platform

GROUP = "Templates/thems-jobs"
MACHINE, BALANCER, PLATFORM = "thems-jobs machine", "thems-jobs balancer", "thems-jobs platform"
WEB, DATABASE = "thems-jobs web machine", "thems-jobs database machine"
HAPROXY_PORT = "{$HAPROXY.STATS.PORT}"  # differs from platform to platform
NO_DATA_S = 1200  # the jobs come every three minutes
AGENT_TIMEOUT_MACROS = {"{$AGENT.NODATA_TIMEOUT}": "5m"}
FULL_VALUE_MACRO = '{{ITEM.LASTVALUE1}.regsub("(.*)", "\\1")}'  # without the function, Zabbix shows 20 characters


@dataclass(frozen=True)
class StockTemplates:
    """What Zabbix itself has for a kind of machine: templates, and the settings that they need here."""

    templates: tuple[str, ...] = ()
    macros: Mapping[str, str] = field(default_factory=dict)


KINDS = {
    MACHINE: StockTemplates(),
    # Of visitors, and of the database's sessions.
    BALANCER: StockTemplates(("HAProxy by Zabbix agent",), {"{$HAPROXY.STATS.PATH}": ""}),
    # The Ansible role `web` has a port for this.
    WEB: StockTemplates(
        ("Apache by Zabbix agent active", "PHP-FPM by Zabbix agent active"),
        {
            "{$APACHE.STATUS.PORT}": "8097", "{$APACHE.STATUS.PATH}": "apache?auto",
            "{$PHP_FPM.HOST}": "127.0.0.1", "{$PHP_FPM.PORT}": "8097", "{$PHP_FPM.STATUS.PAGE}": "php",
            "{$PHP_FPM.PING.PAGE}": "php-ping",
        },
    ),
    # The agent's own account has no password: the database knows whose process asks.
    DATABASE: StockTemplates(
        ("MySQL by Zabbix agent 2 active",),
        {"{$MYSQL.DSN}": "unix:/run/mysqld/mysqld.sock", "{$MYSQL.USER}": "zabbix"},
    ),
}  # fmt: skip
LINUX = "Linux by Zabbix agent active"  # all have it
# Triggers that Zabbix ships, and that are switched off.
MUTED_TRIGGERS = (
    # Ordinary on machines that are made, upgraded and replaced all the time.
    "Linux: System name has changed", "Linux: Operating system description has changed",
    "Linux: Number of installed packages has been changed", "Linux: {HOST.NAME} has been restarted",
    "Linux: /etc/passwd has been changed",
    # Each machine says by itself how it is, and some places in haproxy's lists wait for machines to come.
    "HAProxy: {#PXNAME} {#SVNAME}: Server is DOWN", "HAProxy: {#PXNAME} {#SVNAME}: Health check error",
    # So with these, that ring at every restart. PHP is asked through Apache, so it would be "down" whenever that is.
    "Apache: Process is not running", "Apache: Service is down",
    "PHP-FPM: Process is not running", "PHP-FPM: Service is down",
    # So it is with every WordPress, or after every start.
    "MySQL: Buffer pool utilization is too low",
    "MySQL: Number of internal temporary tables created per second is high",
    "MySQL: Number of on-disk temporary tables created per second is high",
)  # fmt: skip


class ItemType(StrEnum):
    """How a value comes to Zabbix."""

    AGENT = "ZABBIX_ACTIVE"
    JOBS = "TRAP"


@dataclass(frozen=True)
class Item:
    """A text that is "" while all is well, and says otherwise what is wrong."""

    key: str
    name: str
    severity: Severity
    item_type: ItemType
    delay: str = "0"  # between two values; whoever tells us comes when he likes
    times: int = 1  # how often in a row it must say so


MACHINE_ITEMS = (
    # Also one that never started: it is compared with what the machine relies on.
    Item("thems.down", "Services that do not run", Severity.HIGH, ItemType.AGENT, "1m", 3),
    # More often than all else: it is the first sign of a new machine.
    Item("thems.health", "The health check that others see", Severity.HIGH, ItemType.AGENT, "15s", 8),
)
PLATFORM_ITEMS = tuple(
    Item(f"thems[{key}]", name, severity, ItemType.JOBS) for key, (name, severity) in PROBLEMS.items()
)
HEARTBEAT_KEY = "thems.looked"  # when the jobs told the last time


def get_template_name(platform: Platform, tier: str) -> str:
    """Return the name of the template for a tier's machines."""
    role = platform.tiers[tier].role
    if role == "proxy" and uses_proxysql(platform):
        return MACHINE
    return {"balancer": BALANCER, "proxy": BALANCER, "web": WEB, "database": DATABASE}.get(role, MACHINE)


STOCK_TEMPLATES = (LINUX, *dict.fromkeys(name for kind in KINDS.values() for name in kind.templates))


def build_export(there: Collection[str] = STOCK_TEMPLATES) -> dict[str, Any]:
    """Given which of Zabbix' own templates are there (not every release has all), return ours."""

    def of(name: str, kind: StockTemplates) -> dict[str, Any]:
        linked = [one for one in (LINUX, *kind.templates) if one in there]
        return _template(name, MACHINE_ITEMS, {**AGENT_TIMEOUT_MACROS, **kind.macros}, linked)

    templates = [
        *(of(name, kind) for name, kind in KINDS.items()),
        _template(PLATFORM, PLATFORM_ITEMS, {}, [], _heartbeat()),
    ]
    version = hashlib.sha256(json.dumps([templates, MUTED_TRIGGERS], sort_keys=True).encode()).hexdigest()[:16]
    for template in templates:
        template["vendor"] = {"name": "thems-jobs", "version": version}
    groups = [{"uuid": _id(GROUP), "name": GROUP}]
    return {"zabbix_export": {"version": "7.0", "template_groups": groups, "templates": templates}}


def compute_version(document: Mapping[str, Any]) -> str:
    """Return a word that changes with any of our templates; Zabbix keeps it as their version."""
    return str(document["zabbix_export"]["templates"][0]["vendor"]["version"])


def _template(
    name: str, items: Iterable[Item], macros: Mapping[str, str], linked: Iterable[str], *more: dict[str, Any]
) -> dict[str, Any]:
    return {
        "uuid": _id(name), "template": name, "name": name, "groups": [{"name": GROUP}],
        "templates": [{"name": one} for one in linked],
        "macros": [{"macro": macro, "value": value} for macro, value in macros.items()],
        "items": [*(_item(name, item) for item in items), *more],
    }  # fmt: skip


def _item(template: str, item: Item) -> dict[str, Any]:
    says = f'count(/{template}/{item.key},#{item.times},"regexp",".")={item.times}'
    trigger = {
        "uuid": _id(f"{template} {item.key} says"), "expression": says, "name": item.name,
        "event_name": f"{item.name}: {FULL_VALUE_MACRO}", "priority": item.severity.name,
    }  # fmt: skip
    return {
        "uuid": _id(f"{template} {item.key}"), "name": item.name, "type": item.item_type.value, "key": item.key,
        "delay": item.delay, "history": "7d", "trends": "0", "value_type": "TEXT",
        "triggers": [trigger],
    }  # fmt: skip


def _heartbeat() -> dict[str, Any]:
    name = "When the jobs looked at the platform"
    trigger = {
        "uuid": _id("nobody looks"), "expression": f"nodata(/{PLATFORM}/{HEARTBEAT_KEY},{NO_DATA_S}s)=1",
        "name": "The jobs have not looked at the platform for 20 minutes: see zabbix-sync in Jenkins",
        "priority": Severity.AVERAGE.name,
    }  # fmt: skip
    return {
        "uuid": _id(HEARTBEAT_KEY), "name": name, "type": ItemType.JOBS.value, "key": HEARTBEAT_KEY, "delay": "0", "history": "7d",
        "trends": "0", "value_type": "UNSIGNED", "units": "unixtime", "triggers": [trigger],
    }  # fmt: skip


def _id(what: str) -> str:
    """Return the id by which Zabbix knows a part of a template again: a UUID of version 4, always the same."""
    digits = hashlib.sha256(f"thems-jobs {what}".encode()).hexdigest()
    return f"{digits[:12]}4{digits[13:16]}a{digits[17:32]}"
