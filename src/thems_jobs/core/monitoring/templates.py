"""The project's Zabbix templates, in the export format of Zabbix 7.0 (manual: "Configuration export/import").

Stock templates are linked, not copied. Each VM's agent reports its own health; zabbix-sync sends platform-wide status.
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
HAPROXY_PORT = "{$HAPROXY.STATS.PORT}"  # set per host
NO_DATA_S = 1200  # zabbix-sync runs every three minutes
AGENT_TIMEOUT_MACROS = {"{$AGENT.NODATA_TIMEOUT}": "5m"}
FULL_VALUE_MACRO = '{{ITEM.LASTVALUE1}.regsub("(.*)", "\\1")}'  # without regsub, Zabbix truncates to 20 characters


@dataclass(frozen=True)
class StockTemplates:
    """The stock Zabbix templates for one kind of VM, and the macros that they need here."""

    templates: tuple[str, ...] = ()
    macros: Mapping[str, str] = field(default_factory=dict)


KINDS = {
    MACHINE: StockTemplates(),
    # Both the load balancers and HAProxy as database proxy.
    BALANCER: StockTemplates(("HAProxy by Zabbix agent",), {"{$HAPROXY.STATS.PATH}": ""}),
    # The Ansible role `web` serves the status pages on this port.
    WEB: StockTemplates(
        ("Apache by Zabbix agent active", "PHP-FPM by Zabbix agent active"),
        {
            "{$APACHE.STATUS.PORT}": "8097", "{$APACHE.STATUS.PATH}": "apache?auto",
            "{$PHP_FPM.HOST}": "127.0.0.1", "{$PHP_FPM.PORT}": "8097", "{$PHP_FPM.STATUS.PAGE}": "php",
            "{$PHP_FPM.PING.PAGE}": "php-ping",
        },
    ),
    # The agent's database account has no password: it authenticates through the Unix socket.
    DATABASE: StockTemplates(
        ("MySQL by Zabbix agent 2 active",),
        {"{$MYSQL.DSN}": "unix:/run/mysqld/mysqld.sock", "{$MYSQL.USER}": "zabbix"},
    ),
}  # fmt: skip
LINUX = "Linux by Zabbix agent active"  # linked for every VM
# Stock triggers that are disabled.
MUTED_TRIGGERS = (
    # Routine on VMs that are created, upgraded and replaced all the time.
    "Linux: System name has changed", "Linux: Operating system description has changed",
    "Linux: Number of installed packages has been changed", "Linux: {HOST.NAME} has been restarted",
    "Linux: /etc/passwd has been changed",
    # Each VM reports its own health, and some HAProxy server slots are empty until VMs are added.
    "HAProxy: {#PXNAME} {#SVNAME}: Server is DOWN", "HAProxy: {#PXNAME} {#SVNAME}: Health check error",
    # Also covered by the VM's own checks; these fire at every restart. PHP-FPM is polled through Apache.
    "Apache: Process is not running", "Apache: Service is down",
    "PHP-FPM: Process is not running", "PHP-FPM: Service is down",
    # These fire on any WordPress database, or after every start.
    "MySQL: Buffer pool utilization is too low",
    "MySQL: Number of internal temporary tables created per second is high",
    "MySQL: Number of on-disk temporary tables created per second is high",
)  # fmt: skip


class ItemType(StrEnum):
    """Zabbix item types: active agent check, or trapper item sent by zabbix-sync."""

    AGENT = "ZABBIX_ACTIVE"
    JOBS = "TRAP"


@dataclass(frozen=True)
class Item:
    """A text item with its trigger. The value is "" when healthy and otherwise describes the problem."""

    key: str
    name: str
    severity: Severity
    item_type: ItemType
    delay: str = "0"  # update interval; "0" for trapper items
    times: int = 1  # consecutive non-empty values that fire the trigger


MACHINE_ITEMS = (
    # Includes services that never started: the check compares with the list of required services.
    Item("thems.down", "Service down", Severity.HIGH, ItemType.AGENT, "1m", 3),
    # The shortest interval, because this is the first value that a new VM sends.
    Item("thems.health", "Health check failing", Severity.HIGH, ItemType.AGENT, "15s", 8),
)
PLATFORM_ITEMS = tuple(
    Item(f"thems[{key}]", name, severity, ItemType.JOBS) for key, (name, severity) in PROBLEMS.items()
)
HEARTBEAT_KEY = "thems.looked"  # time of the last zabbix-sync run


def get_template_name(platform: Platform, tier: str) -> str:
    """Return the name of the Zabbix template for a tier's VMs."""
    role = platform.tiers[tier].role
    if role == "proxy" and uses_proxysql(platform):
        return MACHINE
    return {"balancer": BALANCER, "proxy": BALANCER, "web": WEB, "database": DATABASE}.get(role, MACHINE)


STOCK_TEMPLATES = (LINUX, *dict.fromkeys(name for kind in KINDS.values() for name in kind.templates))


def build_export(there: Collection[str] = STOCK_TEMPLATES) -> dict[str, Any]:
    """Return the document to import. `there` names the stock templates that this Zabbix release has."""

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
    """Return the digest of the templates in a `build_export` document. Zabbix stores it as their vendor version."""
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
    expression = f'count(/{template}/{item.key},#{item.times},"regexp",".")={item.times}'
    trigger = {
        "uuid": _id(f"{template} {item.key} says"), "expression": expression, "name": item.name,
        "event_name": f"{item.name}: {FULL_VALUE_MACRO}", "priority": item.severity.name,
    }  # fmt: skip
    return {
        "uuid": _id(f"{template} {item.key}"), "name": f"Check: {item.name}", "type": item.item_type.value,
        "key": item.key, "delay": item.delay, "history": "7d", "trends": "0", "value_type": "TEXT",
        "triggers": [trigger],
    }  # fmt: skip


def _heartbeat() -> dict[str, Any]:
    name = "Last zabbix-sync run"
    trigger = {
        "uuid": _id("nobody looks"), "expression": f"nodata(/{PLATFORM}/{HEARTBEAT_KEY},{NO_DATA_S}s)=1",
        "name": "No data from zabbix-sync for 20 minutes",
        "priority": Severity.AVERAGE.name,
    }  # fmt: skip
    return {
        "uuid": _id(HEARTBEAT_KEY), "name": name, "type": ItemType.JOBS.value, "key": HEARTBEAT_KEY, "delay": "0",
        "history": "7d", "trends": "0", "value_type": "UNSIGNED", "units": "unixtime", "triggers": [trigger],
    }  # fmt: skip


def _id(what: str) -> str:
    """Return a stable UUID in version 4 format. Never change a seed: Zabbix would delete and recreate the object."""
    digits = hashlib.sha256(f"thems-jobs {what}".encode()).hexdigest()
    return f"{digits[:12]}4{digits[13:16]}a{digits[17:32]}"
