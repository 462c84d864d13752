"""The machine that keeps the logs of all, and what every machine must know to send it its own."""

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any

from thems_jobs.clients.victorialogs import Logs
from thems_jobs.config.platform_file import LOG_PROGRAMS, list_required_files
from thems_jobs.core.facts import LOGS_SHIPPED, LOGS_STUCK, SERVED, Facts, Machine
from thems_jobs.core.job import RefreshScope
from thems_jobs.core.logs import describe_lost_logs
from thems_jobs.core.machines.lifecycle import LOG_FLUSH_TIMEOUT_S
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.roles.monitor import LogServerFacts
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import StepFailed, ThemsError, Transient
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.effects import Effects
from thems_jobs.ops.monitoring.logs import TIMEOUT_S, fetch_log_queue
from thems_jobs.ops.roles import vrrp

PORT = 9440  # where machines leave their logs
ALERTS_PORT = 9441  # where the machine itself hears how the sender of alerts is
PROGRAM = "/usr/local/sbin/thems-logs"
FINAL_ENTRY_MARKER = "leaves"
# There are three ways: the journal, files that are followed, and haproxy's own. In a file of slow requests or
# statements, the last one counts as whole only after some seconds.
FLUSH_SCRIPT = f"""
find /var/log /var/lib/mysql -maxdepth 1 -name '*slow*.log' -newermt '4 seconds ago' | grep -q . && sleep 4
logger --tag thems-jobs "This machine {FINAL_ENTRY_MARKER}: $1j" && echo "$1j"
if grep -qs /var/log/thems-left /etc/thems-logs/rsyslog.conf; then
    echo "This machine {FINAL_ENTRY_MARKER}: $1f" >> /var/log/thems-left.log && echo "$1f"
fi
if [ -S /var/lib/haproxy/dev/log ]; then
    logger --socket /var/lib/haproxy/dev/log --tag haproxy "This machine {FINAL_ENTRY_MARKER}: $1h" && echo "$1h"
fi
"""


def build_variables(platform: Platform, name: str) -> dict[str, Any]:
    """Return the variables for the Ansible role `monitor`, and for `zabbix` if it is to watch from there."""
    tier, logs = platform.tiers[name], platform.logs
    assert logs  # noqa: S101 - or the platform file is wrong
    watches = platform.zabbix is not None and not platform.zabbix.address
    return {
        **({"zabbix_database_mib": max(64, tier.memory_mib // 8)} if watches else {}),
        **_telegram(platform),
        "monitor_port": PORT,
        "monitor_health_port": tier.health.port,
        "monitor_health_path": tier.health.path,
        "monitor_kept_days": logs.kept_days,
        "monitor_memory_mib": tier.memory_mib // 3,
        "monitor_vrrp_address": logs.address,
        **vrrp.build_variables(tier, logs.address, logs.router_id),
    }


def _telegram(platform: Platform) -> dict[str, Any]:
    """Return whom the machine tells of problems."""
    if platform.zabbix is None or platform.zabbix.telegram is None:
        return {}
    telegram, house = platform.zabbix.telegram, platform.zabbix.address
    return {
        "alerts_chat": str(telegram.chat), "alerts_address": telegram.address, "alerts_zone": platform.time_zone,
        "monitor_alerts_port": ALERTS_PORT,
        **({"alerts_zabbix": f"{house.rstrip('/')}/api_jsonrpc.php"} if house else {}),
    }  # fmt: skip


def list_secrets(platform: Platform, _tier: str) -> dict[str, Any]:
    """Return the paths of the tokens for Telegram and the house's Zabbix, on the machine that runs the jobs."""
    zabbix = platform.zabbix
    if zabbix is None or zabbix.telegram is None:
        return {}
    house = {"zabbix_token_file": zabbix.token_file, "zabbix_ca_file": zabbix.ca_file} if zabbix.address else {}
    return {
        "alerts_secrets": list_required_files(zabbix.telegram) | {name: file for name, file in house.items() if file}
    }


def build_shared_variables(platform: Platform, _tier: str) -> dict[str, Any]:
    """Return where the logs of all machines go."""
    logs = platform.logs
    assert logs  # noqa: S101 - or the platform file is wrong
    digests = [_digest(Path(logs.programs) / program) for program in LOG_PROGRAMS]
    return {"logs_to": f"{logs.address}:{PORT}", "logs_programs_digest": " ".join(digests)}


def list_shared_secrets(platform: Platform, _tier: str) -> dict[str, Any]:
    """Return the paths of the programs and of the authority, on the machine that runs the jobs."""
    logs = platform.logs
    assert logs  # noqa: S101 - or the platform file is wrong
    return {"logs_programs": logs.programs, "logs_secrets": list_required_files(logs)}


@cache
def _digest(program: Path) -> str:
    """Return a short digest of a program, or "" if it is not there, which is found when a run begins."""
    if not program.is_file():
        return ""
    with program.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()[:12]


def observe_role(platform: Platform, clients: Clients, facts: Facts, again: RefreshScope | None) -> Facts:
    """Ask the machine once, and again if it was touched or is on trial; and whether awaited log lines have arrived."""
    logs = platform.logs
    machines = facts.list_machines(logs.tier) if logs else []
    if again is not None:
        facts = _observe_final_entries(clients, facts, machines, again)
        asked = again.touched | {step.target for step in again.waits if step.action is Action.AWAIT_SOAK}
        if not any(machine.name in asked for machine in machines):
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


def _observe_final_entries(clients: Clients, facts: Facts, keepers: Sequence[Machine], again: RefreshScope) -> Facts:
    """Ask whether the last log lines of leaving machines have arrived. Whoever does not answer is not asked again."""
    waited = {step.target for step in again.waits if step.action is Action.AWAIT_LINES}
    leaving, health = [m for name, m in facts.machines.items() if name in waited], facts.get(LogServerFacts).health
    keeper = next((machine for machine in keepers if health.get(machine.name) == "ok"), None)
    if not leaving or keeper is None:
        return facts
    wanted = f"{FINAL_ENTRY_MARKER} " + " or ".join(
        f'"{word}"' for machine in leaving for word in machine.run.last_words
    )
    try:
        lines = Logs(clients.ssh, keeper.name, keeper.address).find(f"_time:1h {wanted}", answer_s=TIMEOUT_S)
    except ThemsError as error:
        return facts.updated(replace(facts.get(LogServerFacts), health={**health, keeper.name: error.detail}))
    said, machines = " ".join(line.get("_msg", "") for line in lines), dict(facts.machines)
    for machine in leaving:
        if all(word in said for word in machine.run.last_words):
            machines[machine.name] = machine.updated(lines=LOGS_SHIPPED)
        elif facts.at - machine.run.signed_off_at > LOG_FLUSH_TIMEOUT_S:
            machines[machine.name] = machine.updated(lines=LOGS_STUCK)
    return replace(facts, machines=machines)


def flush_logs(_platform: Platform, clients: Clients, facts: Facts, leaving: Machine) -> tuple[str, ...]:
    """Have a machine write a last line in every way by which its lines reach us, and return what marks each."""
    mark = f"{leaving.vmid}-{int(facts.at * 1000)}"
    answer = clients.ssh.run(leaving.address, ["sudo", "sh", "-c", FLUSH_SCRIPT, "sh", mark])
    if answer.code:
        raise StepFailed(leaving.name, f"it cannot write its last log lines: {answer.error.strip()[:200]}")
    return tuple(answer.output.split())


def check_log_loss(platform: Platform, clients: Clients, _facts: Facts, leaving: Machine) -> str:
    """Return what is lost of the logs of a machine that is about to be stopped for good."""
    if (
        platform.logs is None
        or leaving.phase not in SERVED
        or leaving.run.lines == LOGS_SHIPPED
        or leaving.tier == platform.logs.tier
    ):
        return ""
    queue = fetch_log_queue(clients, leaving) if leaving.reachable else None
    if queue is None:
        return f"{leaving.name} goes, and nobody knows whether its last log lines have arrived."
    return describe_lost_logs(leaving.name, queue, platform.time_zone)


def back_up_logs(_platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Copy the logs of all machines to the folder for them."""
    machine, copies = facts.machines[step.target], clients.log_copies
    if copies is None:
        raise ValueError("a copy of the logs on a platform that has no folder for it")
    copies.save(machine.name, lambda: clients.ssh.spawn(machine.address, ["sudo", PROGRAM, "save"]))
    return {}


EFFECTS = Effects(
    variables=build_variables,
    secrets=list_secrets,
    variables_for_all=build_shared_variables,
    secrets_for_all=list_shared_secrets,
    look=observe_role,
    sign_off=flush_logs,
    lost_with=check_log_loss,
    steps={Action.BACKUP: back_up_logs},
)
