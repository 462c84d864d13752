"""The machine that keeps the logs of all: it stands alone, and nobody waits for it."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from thems_jobs.core.facts import Facts, Machine
from thems_jobs.core.plan import Action, Change, Plan, Step
from thems_jobs.core.rules import FULL_WEIGHT, MachineUsage, RoleRules, TierUsage
from thems_jobs.core.schema.platform import ConfigError, Platform, is_address
from thems_jobs.core.schema.zabbix import FRONTEND_URL

MAX_RETENTION_DAYS = 3650
ALERTS = "/alerts"  # where the machine says how the sender of alerts is
ADDRESS = re.compile(r"[^@\s<>,;]+@[^@\s<>,;]+")


@dataclass(frozen=True)
class LogServerFacts:
    """How the machines that keep logs are, by name: "ok", or what is wrong."""

    health: Mapping[str, str] = field(default_factory=dict)
    backed_up_at: float | None = None  # when all lines were copied last, in unix seconds


def compute_usage(_platform: Platform, facts: Facts, tier: str) -> TierUsage:
    """Given the facts, return how its machine is. While it is away, lines wait where they come from."""
    health, there = (
        facts.get(LogServerFacts).health,
        [machine for machine in facts.list_machines(tier) if machine.exists],
    )
    machines = {m.name: MachineUsage(quiet=True, health=health.get(m.name, "")) for m in there}
    hears = any(health.get(machine.name) == "ok" for machine in there) if there else None
    return TierUsage(machines, first_weight=FULL_WEIGHT, accepts_logs=hears)


def list_watchdog_endpoints(platform: Platform) -> dict[str, str]:
    """Return by path what answers on the machine's health port, for whoever watches the watcher; {} without logs."""
    if platform.logs is None:
        return {}
    pages = {platform.tiers[platform.logs.tier].health.path: "The store of logs"}
    if platform.zabbix and platform.zabbix.telegram:
        pages[ALERTS] = "What tells people of problems"
    return pages


def plan_log_backup(platform: Platform, facts: Facts, since: float) -> Plan:
    """Given a moment, return the step that copies all lines, unless there is a copy from after it."""
    logs, seen = platform.logs, facts.get(LogServerFacts)
    if logs is None or not logs.backup_folder or (seen.backed_up_at or 0.0) >= since:
        return Plan()
    keepers = [m for m in facts.list_machines(logs.tier) if seen.health.get(m.name) == "ok"]
    if not keepers:
        return Plan(notes=("The logs are not copied now: the machine that keeps them does not answer.",))
    change = Change("backup", keepers[0].name, keepers[0].node, "the logs of all machines are copied from it")
    return Plan((Step(Action.BACKUP, keepers[0].name),), changes=(change,))


def predict(_platform: Platform, facts: Facts, step: Step, _before: Machine | None) -> Facts:
    """Given a step on the machine that succeeded, return the facts with its effect on what is kept."""
    if step.action is not Action.BACKUP:
        return facts
    return facts.updated(replace(facts.get(LogServerFacts), backed_up_at=facts.at))


def validate(platform: Platform) -> list[ConfigError]:
    """Given a platform, return the mistakes in its `logs` section and its tier."""
    logs, found = platform.logs, list[ConfigError]()
    for name, tier in platform.tiers.items():
        if tier.role != "monitor":
            continue
        if logs is None or logs.tier != name:
            found.append(ConfigError(f"tiers.{name}.role", repr(tier.role), "logs.tier to name this tier"))
        if tier.maximum != 1:
            found.append(ConfigError(f"tiers.{name}.maximum", repr(tier.maximum), "1: it has all the logs"))
    found += _validate_zabbix(platform)
    if logs is None:
        return found
    if logs.tier not in platform.tiers or platform.tiers[logs.tier].role != "monitor":
        found.append(ConfigError("logs.tier", repr(logs.tier), "a tier with role monitor"))
    if not is_address(logs.address):
        found.append(ConfigError("logs.address", repr(logs.address), "an IPv4 address"))
    found += [
        ConfigError(f"logs.report_to[{n}]", repr(address), "an e-mail address")
        for n, address in enumerate(logs.report_to)
        if not ADDRESS.fullmatch(address)
    ]
    if logs.report_to and not (platform.shop and platform.shop.mail_relay):
        found.append(ConfigError("logs.report_to", "no shop.mail_relay", "one: the shop sends these mails, too"))
    if not 1 <= logs.kept_days <= MAX_RETENTION_DAYS:
        found.append(ConfigError("logs.kept_days", repr(logs.kept_days), f"1 to {MAX_RETENTION_DAYS} days"))
    taken = {platform.balancing.router_id}
    if platform.database and platform.database.cluster:
        taken.add(platform.database.cluster.router_id)
    if logs.router_id in taken or not 1 <= logs.router_id <= 255:
        found.append(ConfigError("logs.router_id", repr(logs.router_id), "a VRRP router id from 1 to 255 of its own"))
    return found


def _validate_zabbix(platform: Platform) -> list[ConfigError]:
    """Return the mistakes in the section `zabbix`: it names one of the house, or there must be a machine for it."""
    zabbix = platform.zabbix
    if zabbix is None:
        return []
    found = list[ConfigError]()
    if zabbix.mail_to and not (platform.logs and platform.shop and platform.shop.mail_relay):
        found.append(
            ConfigError("zabbix.mail_to", repr(zabbix.mail_to), "`logs` and shop.mail_relay, or nobody can write")
        )
    if not zabbix.address:
        told = "the address of yours, or `logs`, whose machine would have it"
        return found if platform.logs else [*found, ConfigError("zabbix.address", repr(zabbix.address), told)]
    if zabbix.telegram and not platform.logs:
        found.append(ConfigError("zabbix.telegram", "a chat", "`logs`, too: its machine tells people"))
    if not FRONTEND_URL.fullmatch(zabbix.address):
        found.append(ConfigError("zabbix.address", repr(zabbix.address), "an https:// address"))
    if not zabbix.token_file:
        found.append(ConfigError("zabbix.token_file", repr(zabbix.token_file), "a file with a token for it"))
    return found


RULES = RoleRules(
    compute_usage=compute_usage, predict=predict, validate=validate, keeps_data=True, compute_max_standby_s=None
)
