"""The project's Zabbix templates, in the export format of Zabbix 7.0 (manual: "Configuration export/import").

Stock templates are linked, not copied. Each VM's agent reports its own health; zabbix-sync sends platform-wide status.
"""

import hashlib
import json
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from thems_jobs.core.monitoring import shop, shop_items
from thems_jobs.core.monitoring.triggers import (
    Json,
    build_discovery_rules,
    build_platform_items,
    build_vm_items,
    make_uuid,
)
from thems_jobs.core.roles.database.members import uses_proxysql
from thems_jobs.core.schema.platform import Platform

GROUP = "Templates/thems-jobs"
MACHINE, BALANCER, PLATFORM = "thems-jobs machine", "thems-jobs balancer", "thems-jobs platform"
WEB, DATABASE = "thems-jobs web machine", "thems-jobs database machine"
HAPROXY_PORT = "{$HAPROXY.STATS.PORT}"  # set per host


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
    # Replaced by triggers that are faster and name the VM.
    "Linux: FS [{#FSNAME}]: Space is low", "Linux: FS [{#FSNAME}]: Space is critically low",
    "Linux: Zabbix agent is not available", "Linux: Active checks are not available",
    # These fire on any WordPress database, or after every start.
    "MySQL: Buffer pool utilization is too low",
    "MySQL: Number of internal temporary tables created per second is high",
    "MySQL: Number of on-disk temporary tables created per second is high",
)  # fmt: skip


def get_template_name(platform: Platform, tier: str) -> str:
    """Return the name of the Zabbix template for a tier's VMs."""
    role = platform.tiers[tier].role
    if role == "proxy" and uses_proxysql(platform):
        return MACHINE
    return {"balancer": BALANCER, "proxy": BALANCER, "web": WEB, "database": DATABASE}.get(role, MACHINE)


OWN_TEMPLATES = (*KINDS, PLATFORM)
STOCK_TEMPLATES = (LINUX, *dict.fromkeys(name for kind in KINDS.values() for name in kind.templates))


def build_export(there: Collection[str] = STOCK_TEMPLATES, runbook_url: str = "") -> dict[str, Any]:
    """Return the document to import. `there` names the stock templates that this Zabbix release has."""

    def of(name: str, kind: StockTemplates) -> dict[str, Any]:
        linked = [one for one in (LINUX, *kind.templates) if one in there]
        galera = shop_items.build_galera_items(name) if name == DATABASE and kind.templates[0] in there else []
        items = [*build_vm_items(name), shop_items.build_disk_item(name), *galera]
        return _template(name, kind.macros, linked, items, build_discovery_rules(name, covers_monitor=name == MACHINE))

    platform_items = build_platform_items(PLATFORM) + shop_items.build_items(PLATFORM)
    templates = [
        *(of(name, kind) for name, kind in KINDS.items()),
        _template(PLATFORM, {shop.IS_CHECKED: "0"}, [], platform_items, []),
    ]
    triggers = shop_items.build_triggers(PLATFORM)  # a trigger on several items is not part of any of them
    _link_runbooks([*templates, *triggers], runbook_url)
    version = hashlib.sha256(json.dumps([templates, triggers, MUTED_TRIGGERS], sort_keys=True).encode()).hexdigest()[
        :16
    ]
    for template in templates:
        template["vendor"] = {"name": "thems-jobs", "version": version}
    groups = [{"uuid": make_uuid(GROUP), "name": GROUP}]
    return {
        "zabbix_export": {"version": "7.0", "template_groups": groups, "templates": templates, "triggers": triggers}
    }


def compute_version(document: Mapping[str, Any]) -> str:
    """Return the digest of the templates in a `build_export` document. Zabbix stores it as their vendor version."""
    return str(document["zabbix_export"]["templates"][0]["vendor"]["version"])


def mark_unfinished(document: Mapping[str, Any]) -> dict[str, Any]:
    """Return a `build_export` document with a vendor version that is no digest, so that the next run imports again."""
    export = document["zabbix_export"]
    templates = [{**one, "vendor": {**one["vendor"], "version": "unfinished"}} for one in export["templates"]]
    return {"zabbix_export": {**export, "templates": templates}}


def _template(
    name: str, macros: Mapping[str, str], linked: Iterable[str], items: list[Json], rules: list[Json]
) -> dict[str, Any]:
    return {
        "uuid": make_uuid(name), "template": name, "name": name, "groups": [{"name": GROUP}],
        "templates": [{"name": one} for one in linked],
        "macros": [{"macro": macro, "value": value} for macro, value in macros.items()],
        "items": items, "discovery_rules": rules,
    }  # fmt: skip


def list_triggers(part: object) -> Iterator[Json]:
    """Yield all triggers and trigger prototypes in any part of an export document."""
    if isinstance(part, dict) and "expression" in part and "uuid" in part:
        yield part
    elif isinstance(part, dict | list):
        for inner in part.values() if isinstance(part, dict) else part:
            yield from list_triggers(inner)


def _link_runbooks(templates: list[Json], runbook_url: str) -> None:
    """Set each trigger's URL from its tag `runbook`."""
    for trigger in list_triggers(templates):
        for tag in trigger.get("tags", ()):
            if tag["tag"] == "runbook":
                trigger["url"] = runbook_url.replace("{name}", tag["value"])
