"""The items and triggers of the project's Zabbix templates. Each subject has its own problem.

An event name says what customers notice. The tag `action` says what to do, and `runbook` names a page in docs/runbooks.
"""

import hashlib
from typing import Any

from thems_jobs.core.machines.disk_usage import MIN_FREE_RATIO
from thems_jobs.core.monitoring.problems import OPENS, PROBLEMS, UNNOTICED, Kind, Severity, format_key

Json = dict[str, Any]

HEARTBEAT_KEY = "thems.looked"  # time of the last zabbix-sync run
NO_DATA_S = 1200  # zabbix-sync runs every three minutes
AGENT = {"type": "ZABBIX_ACTIVE", "delay": "15s"}
TRAPPER = {"type": "TRAP", "delay": "0"}
TEXT = {"history": "7d", "trends": "0", "value_type": "TEXT"}
VALUE = '{{ITEM.VALUE}.regsub("(.*)", "\\1")}'  # without regsub, Zabbix truncates to 20 characters
SILENT = "1m"  # four values in a row; Zabbix evaluates nodata() every 30 s
# For a new host's first value. Its agent starts earlier, is rejected, and retries only every 60 s.
SILENT_AT_FIRST = "3m"
# From clustercheck. A donor fails its health check throughout an SST; zabbix-sync knows whether that is planned.
DONOR = "wsrep_local_state is 2"
MAYBE_NOTICED = "Customers may have seen errors"
READ_LOG = "Read its log: thems-jobs logs --machine {HOST.HOST} --errors"
FILE_SYSTEMS = "^(ext[234]|xfs|btrfs|zfs|f2fs|overlay)$"  # lab VMs have an overlay
FULL_PERCENT, LOW_PERCENT, HYSTERESIS_PERCENT = round(100 * MIN_FREE_RATIO), 15, 2  # of free space
# Services that no customer's request passes. A restart of one of them wakes nobody.
BACKGROUND_UNITS = (
    "^(ssh|rsyslog|victoria-logs|zabbix-[a-z0-9]+"
    "|thems-(alerts|busy|heal|logs|purge|ship|shop-check|watch|zabbix-[a-z]+))[.]"
)
MONITOR_UNITS = "^(haproxy|mariadb)[.]"  # on the monitor, these are such services too
# JavaScript that turns a check's output into lines that begin with a unit.
DOWN_LINES, HEAL_LINES = "value.split(' ')", "value.split('\\n')"


def make_uuid(what: str) -> str:
    """Return a stable UUID in version 4 format. Never change a seed: Zabbix would delete and recreate the object."""
    digits = hashlib.sha256(f"thems-jobs {what}".encode()).hexdigest()
    return f"{digits[:12]}4{digits[13:16]}a{digits[17:32]}"


def build_trigger(seed: str, kind: Kind, expression: str, event_name: str, action: str, recovery: str = "") -> Json:
    """Return a trigger. If there is a `recovery` expression, its problem lasts until that is true."""
    return {
        "uuid": make_uuid(seed), "name": kind.name, "priority": kind.severity.name, "expression": expression,
        "event_name": event_name,
        "tags": [{"tag": "action", "value": action}, {"tag": "runbook", "value": kind.runbook}],
        **({"recovery_mode": "RECOVERY_EXPRESSION", "recovery_expression": recovery} if recovery else {}),
    }  # fmt: skip


def build_platform_items(template: str) -> list[Json]:
    """Return the trapper items that zabbix-sync sends to."""
    stopped = build_trigger(
        "nobody looks", Kind("No data from zabbix-sync for 20 minutes", Severity.AVERAGE, "scheduled-job"),
        f"nodata(/{template}/{HEARTBEAT_KEY},{NO_DATA_S}s)=1",
        f"{UNNOTICED}: orders, backups and certificates have not been checked for 20 minutes",
        "Read the last build of the job Routine in Jenkins",
    )  # fmt: skip
    heartbeat = {
        "uuid": make_uuid(HEARTBEAT_KEY), "name": "Last zabbix-sync run", "key": HEARTBEAT_KEY, **TRAPPER, **TEXT,
        "value_type": "UNSIGNED", "units": "unixtime", "triggers": [stopped],
    }  # fmt: skip
    return [*(_build_problem_item(template, format_key(key), kind) for key, kind in PROBLEMS.items()), heartbeat]


def _build_problem_item(template: str, key: str, kind: Kind) -> Json:
    """Return the item of a kind of problem, whose values each open or resolve one subject."""
    subject, name, action = (f'{{{{ITEM.VALUE}}.regsub("^(?:[^|]*[|]){{{n}}}([^|]*)", "\\1")}}' for n in (1, 2, 3))
    expression = f'find(/{template}/{key},#1,"regexp","^{OPENS}")=1'
    trigger = build_trigger(f"{template} {key} says", kind, expression, name, action)
    trigger |= {
        "type": "MULTIPLE",
        "correlation_mode": "TAG_VALUE",
        "correlation_tag": "subject",
        "manual_close": "YES",
        "opdata": action,  # by default, Zabbix shows the item's last value, which may be about another subject
    }
    trigger["tags"].append({"tag": "subject", "value": subject})
    return _build_item(template, key, f"Check: {kind.name}", **TRAPPER, triggers=[trigger])


def _build_item(template: str, key: str, name: str, **more: Any) -> Json:
    return {"uuid": make_uuid(f"{template} {key}"), "name": name, "key": key, **TEXT, **more}


def build_vm_items(template: str) -> list[Json]:
    """Return the items for the checks of `thems-say`. Each value is "" if the VM is healthy."""
    health, heal = f"/{template}/thems.health", f"/{template}/thems.heal"
    failing = build_trigger(
        f"{template} thems.health says", Kind("Health check failing", Severity.HIGH, "vm-unhealthy"),
        f'count({health},#8,"regexp",".")=8 and count({health},#8,"regexp","{DONOR}")=0',
        f"{UNNOTICED}: {{HOST.HOST}} fails its health check ({VALUE})", READ_LOG,
    )  # fmt: skip
    # A VM that is frozen, cut off or without power cannot report that itself.
    silent = build_trigger(
        f"{template} is silent", Kind("No data from the VM", Severity.HIGH, "vm-unhealthy"),
        f"nodata({heal},{SILENT})=1 and (count({heal},1h)>0 or nodata({heal},{SILENT_AT_FIRST})=1)",
        f"{MAYBE_NOTICED}: {{HOST.HOST}} has stopped reporting to Zabbix",
        "See whether it still serves: thems-jobs status",
    )  # fmt: skip
    # "?": systemd did not respond.
    known = [{"type": "NOT_MATCHES_REGEX", "parameters": ["^[?]"], "error_handler": "DISCARD_VALUE"}]
    return [
        _build_item(template, "thems.down", "Check: Service down", **AGENT, preprocessing=known),
        _build_item(template, "thems.health", "Check: Health check failing", **AGENT, triggers=[failing]),
        _build_item(template, "thems.heal", "Check: Service restarted", **AGENT, triggers=[silent]),
    ]


def build_discovery_rules(template: str, covers_monitor: bool) -> list[Json]:
    """Return the low-level discovery rules that give each service and each disk of a VM its own trigger."""
    quiet = f"{BACKGROUND_UNITS}|{MONITOR_UNITS}" if covers_monitor else BACKGROUND_UNITS
    down, healed = f'/{template}/thems.down["{{#UNIT}}"]', f'/{template}/thems.heal["{{#UNIT}}"]'
    # A service that crashes again and again is seen running now and then.
    stopped = build_trigger(
        f"{down} says", Kind("{#UNIT} is down", Severity.HIGH, "vm-unhealthy"), f'count({down},#6,"regexp",".")=6',
        f"{UNNOTICED}: {{#UNIT}} on {{HOST.HOST}} is down", READ_LOG, f'count({down},#2,"regexp",".")=0',
    )  # fmt: skip
    text = '{{ITEM.VALUE}.regsub("^[^ ]* *(.*)", "\\1")}'
    restarted = build_trigger(
        f"{healed} says", Kind("{#UNIT} hung or crashed", Severity.HIGH, "vm-unhealthy"), f"length(last({healed}))>0",
        f"Customers {{#EFFECT}}: on {{HOST.HOST}}, {text}", READ_LOG,
    )  # fmt: skip
    background = {
        "name": "Background services", "step": "1",
        "filter": {"conditions": [{"macro": "{#UNIT}", "value": quiet, "formulaid": "A"}]},
        "operations": [{"operationobject": "TRIGGER_PROTOTYPE", "operator": "REGEXP", "severity": "WARNING"}],
    }  # fmt: skip
    return [
        _discover_units(template, "thems.down", DOWN_LINES, stopped, quiet),
        _discover_units(template, "thems.heal", HEAL_LINES, restarted, quiet) | {"overrides": [background]},
        _discover_disks(template),
    ]


def _discover_units(template: str, key: str, lines: str, trigger: Json, quiet: str) -> Json:
    """Return a rule that adds an item for each unit that the check `key` names. Its value is the unit's line, or "".

    `quiet` is the regex of the units that customers do not notice.
    """
    unnoticed, noticed = (text.removeprefix("Customers ") for text in (UNNOTICED, MAYBE_NOTICED))
    effect = f"/{quiet}/.test(line) ? '{unnoticed}' : '{noticed}'"
    units = f"map(function (line) {{ return {{'{{#UNIT}}': line.split(' ')[0], '{{#EFFECT}}': {effect}}}; }})"
    own = "filter(function (line) { return line.split(' ')[0] === '{#UNIT}'; })"
    dependent = {"type": "DEPENDENT", "delay": "0", "master_item": {"key": key}}
    item = _build_item(
        template, f'{key}["{{#UNIT}}"]', f"Check: {trigger['name']}", **dependent, trigger_prototypes=[trigger],
        preprocessing=[{"type": "JAVASCRIPT", "parameters": [f"return {lines}.{own}.join(' ');"]}],
    )  # fmt: skip
    return {
        "uuid": make_uuid(f"{template} {key} units"), "name": f"Units in {key}", "key": f"{key}.units", **dependent,
        # A unit that is healthy again is no longer discovered. Its item must go on, to resolve the problem.
        "enabled_lifetime_type": "DISABLE_NEVER", "lifetime": "30d", "item_prototypes": [item],
        "preprocessing": [
            {"type": "JAVASCRIPT", "parameters": [f"return JSON.stringify({lines}.filter(Boolean).{units});"]},
            {"type": "DISCARD_UNCHANGED_HEARTBEAT", "parameters": ["10m"]},
        ],
    }  # fmt: skip


def _discover_disks(template: str) -> Json:
    """Return the rule for a VM's file systems. The agent needs no script for it, so it works on a full disk."""
    key = 'vfs.fs.size["{#FSNAME}",pfree]'
    free, action = f"/{template}/{key}", "Free space on {HOST.HOST}. To find what fills it: sudo du -xh -d2 {#FSNAME}"
    where = "the disk {#FSNAME} on {HOST.HOST}"
    full = build_trigger(
        f"{free} full", Kind("Disk {#FSNAME} is full", Severity.HIGH, "disk-full"), f"max({free},#2)<{FULL_PERCENT}",
        f"{MAYBE_NOTICED}: {where} is full (less than {FULL_PERCENT} % free)", action,
        f"min({free},#2)>{FULL_PERCENT + HYSTERESIS_PERCENT}",
    )  # fmt: skip
    low = build_trigger(
        f"{free} low", Kind("Disk {#FSNAME} is filling up", Severity.WARNING, "disk-full"),
        f"max({free},#20)<{LOW_PERCENT} and min({free},#20)>={FULL_PERCENT}",
        f"{UNNOTICED}: {where} has less than {LOW_PERCENT} % free", action,
        f"min({free},#2)>{LOW_PERCENT + HYSTERESIS_PERCENT}",
    )  # fmt: skip
    item = _build_item(
        template, key, "Free space on {#FSNAME}", **AGENT, value_type="FLOAT", units="%", trigger_prototypes=[full, low]
    )
    return {
        "uuid": make_uuid(f"{template} disks"), "name": "Disks", "key": "vfs.fs.discovery", **AGENT, "delay": "1m",
        "filter": {"evaltype": "AND", "conditions": [
            {"macro": "{#FSTYPE}", "value": FILE_SYSTEMS, "formulaid": "A"},
            # The releases' bind mounts would repeat the alerts of the disk that they are on.
            {"macro": "{#FSNAME}", "value": "^/srv/shop/releases/", "operator": "NOT_MATCHES_REGEX", "formulaid": "B"},
        ]},
        "lifetime": "1h", "enabled_lifetime_type": "DISABLE_NEVER", "item_prototypes": [item],
    }  # fmt: skip
