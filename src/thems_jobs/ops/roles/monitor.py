"""The monitoring VM (log server, Zabbix, notifier), and the log shipping settings of all VMs."""

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any

from thems_jobs.clients.victorialogs import UI_PORT, Logs
from thems_jobs.config.platform_file import LOG_BINARIES, list_required_files
from thems_jobs.core.binaries import VICTORIA_LOGS, VLAGENT, Binary, select_source
from thems_jobs.core.facts import LOGS_SHIPPED, LOGS_STUCK, SERVED, Facts, Machine
from thems_jobs.core.job import RefreshScope
from thems_jobs.core.logs import describe_lost_logs
from thems_jobs.core.machines.capacity import is_serving
from thems_jobs.core.machines.lifecycle import LOG_FLUSH_TIMEOUT_S
from thems_jobs.core.monitoring import shop
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.roles.monitor import LOGS_PORT, LogServerFacts
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.schema.zabbix import get_server_address
from thems_jobs.errors import StepFailed, ThemsError, Transient
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.effects import Effects
from thems_jobs.ops.monitoring.delivery import check_alert_delivery, check_log_delivery
from thems_jobs.ops.monitoring.logs import TIMEOUT_S, fetch_log_queue
from thems_jobs.ops.roles import vrrp

ALERTS_PORT = 9441  # local health endpoint of the Telegram notifier
PROGRAM = "/usr/local/sbin/thems-logs"
FINAL_ENTRY_MARKER = "leaves"
# Logs are shipped from three sources: the journal, tailed files and HAProxy's socket. The last entry of a slow
# request or slow query log only counts as complete after some seconds.
FLUSH_SCRIPT = f"""
find /var/log /var/lib/mysql -maxdepth 1 -name '*slow*.log' -newermt '4 seconds ago' | grep -q . && sleep 4
logger --tag thems-jobs "This VM {FINAL_ENTRY_MARKER}: $1j" && echo "$1j"
if grep -qs /var/log/thems-left /etc/thems-logs/rsyslog.conf; then
    echo "This VM {FINAL_ENTRY_MARKER}: $1f" >> /var/log/thems-left.log && echo "$1f"
fi
if [ -S /var/lib/haproxy/dev/log ]; then
    logger --socket /var/lib/haproxy/dev/log --tag haproxy "This VM {FINAL_ENTRY_MARKER}: $1h" && echo "$1h"
fi
"""


def build_variables(platform: Platform, name: str) -> dict[str, Any]:
    """Return the variables for the Ansible role `monitor`, and for `zabbix_server` if Zabbix is built in."""
    tier, logs = platform.tiers[name], platform.logs
    assert logs  # noqa: S101 - ensured by validation
    built_in = platform.zabbix is not None and not platform.zabbix.url
    return {
        **({"zabbix_server_database_mib": max(64, tier.memory_mib // 8)} if built_in else {}),
        **_telegram(platform),
        **_shop_check(platform),
        "monitor_port": LOGS_PORT,
        "monitor_health_port": tier.health.port,
        "monitor_health_path": tier.health.path,
        "monitor_retention_days": logs.retention_days,
        "monitor_memory_mib": tier.memory_mib // 3,
        "monitor_vrrp_address": logs.vip,
        **vrrp.build_variables(tier, logs.vip, logs.router_id),
    }


def _shop_check(platform: Platform) -> dict[str, Any]:
    """Return the variables of the synthetic check; {} without a shop. Without Zabbix, the check only logs."""
    if not shop.is_checked(platform):
        return {}
    reporting = {
        "zabbix": get_server_address(platform.zabbix, "127.0.0.1") if platform.zabbix else "", "host": platform.name,
        "logs": f"127.0.0.1:{UI_PORT}", "query": shop.QUERY, "interval_s": shop.INTERVAL_S,
    }  # fmt: skip
    return {"shop_check_settings": shop.build_check_settings(platform, payments=True) | reporting}


def _telegram(platform: Platform) -> dict[str, Any]:
    """Return the variables of the Telegram notifier; {} if it is not configured."""
    if platform.zabbix is None or platform.zabbix.telegram is None:
        return {}
    telegram, existing = platform.zabbix.telegram, platform.zabbix.url
    return {
        "telegram_alerts_chat": str(telegram.chat), "telegram_alerts_address": telegram.url,
        "telegram_alerts_zone": platform.time_zone, "monitor_alerts_port": ALERTS_PORT,
        **({"telegram_alerts_runbook_url": platform.zabbix.runbook_url} if platform.zabbix.runbook_url else {}),
        **({"telegram_alerts_zabbix": f"{existing.rstrip('/')}/api_jsonrpc.php"} if existing else {}),
    }  # fmt: skip


def list_secrets(platform: Platform, _tier: str) -> dict[str, Any]:
    """Return the control node's paths of the tokens for Telegram and for an existing Zabbix server."""
    zabbix = platform.zabbix
    if zabbix is None or zabbix.telegram is None:
        return {}
    existing = {"zabbix_token_file": zabbix.token_file, "zabbix_ca_file": zabbix.ca_file} if zabbix.url else {}
    files = list_required_files(zabbix.telegram) | {name: file for name, file in existing.items() if file}
    return {"telegram_alerts_secrets": files}


def build_shared_variables(platform: Platform, _tier: str) -> dict[str, Any]:
    """Return the log shipper's variables, which apply to all VMs."""
    logs = platform.logs
    assert logs  # noqa: S101 - ensured by validation
    if logs.binaries_folder:
        digests = [_digest(Path(logs.binaries_folder) / name) for name in LOG_BINARIES]
    else:
        digests = [select_source(platform, binary).pin for binary in (VICTORIA_LOGS, VLAGENT)]
    return {"log_shipper_to": f"{logs.vip}:{LOGS_PORT}", "log_shipper_programs_digest": " ".join(digests)}


def list_shared_secrets(platform: Platform, _tier: str) -> dict[str, Any]:
    """Return the control node's paths of the log binaries and the log CA."""
    logs = platform.logs
    assert logs  # noqa: S101 - ensured by validation
    return {"log_shipper_programs": logs.binaries_folder, "log_shipper_secrets": list_required_files(logs)}


def list_binaries(platform: Platform) -> dict[str, Binary]:
    """Return the log server's binary; {} if `logs.binaries_folder` has it."""
    has_folder = platform.logs and platform.logs.binaries_folder
    return {} if has_folder else {"monitor_programs": select_source(platform, VICTORIA_LOGS)}


def list_shared_binaries(platform: Platform) -> dict[str, Binary]:
    """Return the log shipper's binary; {} if `logs.binaries_folder` has it."""
    has_folder = platform.logs and platform.logs.binaries_folder
    return {} if has_folder else {"log_shipper_programs": select_source(platform, VLAGENT)}


@cache
def _digest(program: Path) -> str:
    """Return a short checksum of a binary, or "" if it is missing. That is reported when a run starts."""
    if not program.is_file():
        return ""
    with program.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()[:12]


def observe_role(platform: Platform, clients: Clients, facts: Facts, scope: RefreshScope | None) -> Facts:
    """Check the log server's health, again if it changed or is a canary, and check for awaited log entries."""
    logs = platform.logs
    machines = facts.list_machines(logs.tier) if logs else []
    if scope is not None:
        facts = _observe_final_entries(clients, facts, machines, scope)
        affected = scope.touched | {step.target for step in scope.waits if step.action is Action.AWAIT_SOAK}
        if not any(machine.name in affected for machine in machines):
            return facts
    found = dict[str, str]()
    for machine in machines:
        if machine.reachable:
            health = platform.tiers[machine.tier].health
            try:
                clients.pages.check(machine.name, machine.address, health.port, health.path, health.status)
                found[machine.name] = "ok"
            except Transient as error:
                found[machine.name] = error.detail
    return facts.updated(replace(facts.get(LogServerFacts), health=found))


def _observe_final_entries(
    clients: Clients, facts: Facts, log_servers: Sequence[Machine], scope: RefreshScope
) -> Facts:
    """Check whether the departing VMs' final log entries have arrived. A failed log server is not queried again."""
    waited = {step.target for step in scope.waits if step.action is Action.AWAIT_LOGS}
    leaving, health = [m for name, m in facts.machines.items() if name in waited], facts.get(LogServerFacts).health
    log_server = next((machine for machine in log_servers if health.get(machine.name) == "ok"), None)
    if not leaving or log_server is None:
        return facts
    wanted = f"{FINAL_ENTRY_MARKER} " + " or ".join(
        f'"{word}"' for machine in leaving for word in machine.run.log_markers
    )
    try:
        lines = Logs(clients.ssh, log_server.name, log_server.address).find(f"_time:1h {wanted}", answer_s=TIMEOUT_S)
    except ThemsError as error:
        return facts.updated(replace(facts.get(LogServerFacts), health={**health, log_server.name: error.detail}))
    text, machines = " ".join(line.get("_msg", "") for line in lines), dict(facts.machines)
    for machine in leaving:
        if all(word in text for word in machine.run.log_markers):
            machines[machine.name] = machine.updated(lines=LOGS_SHIPPED)
        elif facts.at - machine.run.signed_off_at > LOG_FLUSH_TIMEOUT_S:
            machines[machine.name] = machine.updated(lines=LOGS_STUCK)
    return replace(facts, machines=machines)


def flush_logs(_platform: Platform, clients: Clients, facts: Facts, leaving: Machine) -> tuple[str, ...]:
    """Make a VM write a final entry to each of its log sources. Return the entries' markers."""
    mark = f"{leaving.vmid}-{int(facts.at * 1000)}"
    result = clients.ssh.run(leaving.address, ["sudo", "sh", "-c", FLUSH_SCRIPT, "sh", mark])
    if result.code:
        raise StepFailed(leaving.name, f"it cannot write its final log entries: {result.error.strip()[:200]}")
    return tuple(result.output.split())


def check_log_loss(platform: Platform, clients: Clients, _facts: Facts, leaving: Machine) -> str:
    """Describe the logs that will be lost when this VM is stopped permanently, or return ""."""
    if (
        platform.logs is None
        or leaving.phase not in SERVED
        or leaving.run.lines == LOGS_SHIPPED
        or leaving.tier == platform.logs.tier
    ):
        return ""
    queue = fetch_log_queue(clients, leaving) if leaving.reachable else None
    if queue is None:
        return f"{leaving.name} is being removed; it is unknown whether its last log entries have arrived."
    return describe_lost_logs(leaving.name, queue, platform.time_zone)


def back_up_logs(_platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Back up the central logs to `logs.backup_folder`."""
    machine, backups = facts.machines[step.target], clients.log_copies
    if backups is None:
        raise ValueError("log backup on a platform without logs.backup_folder")
    backups.save(machine.name, lambda: clients.ssh.spawn(machine.address, ["sudo", PROGRAM, "save"]))
    return {}


def run_smoke_test(platform: Platform, clients: Clients, facts: Facts, monitor: Machine) -> str:
    """Send a log entry from another VM, and a silent alert. Raise ThemsError unless both arrive."""
    sender = next((one for one in facts.machines.values() if one.tier != monitor.tier and is_serving(one)), monitor)
    check_log_delivery(clients, sender, monitor)
    reached = check_alert_delivery(platform, clients, monitor) if platform.zabbix else ""
    return f"it stored a log entry of {sender.name}" + (f", and an alert reached {reached}" if reached else "")


EFFECTS = Effects(
    variables=build_variables,
    secrets=list_secrets,
    variables_for_all=build_shared_variables,
    secrets_for_all=list_shared_secrets,
    binaries=list_binaries,
    binaries_for_all=list_shared_binaries,
    observe=observe_role,
    smoke_test=run_smoke_test,
    flush_logs=flush_logs,
    describe_loss=check_log_loss,
    steps={Action.BACKUP: back_up_logs},
)
