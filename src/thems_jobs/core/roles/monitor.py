"""Rules for the log server: a single VM that other tiers wait for only during a rotation."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from thems_jobs.core.config_digest import has_old_secrets
from thems_jobs.core.facts import Facts, Machine
from thems_jobs.core.plan import Action, Change, Dependency, Plan, PlanFragment, Step
from thems_jobs.core.rules import FULL_WEIGHT, MachineUsage, Opening, RoleRules, Source, TierUsage, open_vrrp
from thems_jobs.core.schema.platform import ConfigError, Platform, Tier, is_address
from thems_jobs.core.schema.zabbix import FRONTEND_URL, RUNBOOK_URL

LOGS_PORT = 9440  # log ingestion
MAX_RETENTION_DAYS = 3650
ALERTS = "/alerts"  # health endpoint of the Telegram notifier
ADDRESS = re.compile(r"[^@\s<>,;]+@[^@\s<>,;]+")


@dataclass(frozen=True)
class LogServerFacts:
    """The log server's state. `health` maps each VM name to "ok" or a description of its problem."""

    health: Mapping[str, str] = field(default_factory=dict)
    backed_up_at: float | None = None  # Unix time of the last log backup


def compute_usage(_platform: Platform, facts: Facts, tier: str) -> TierUsage:
    """Return the log server's usage. While it is down, the other VMs buffer their logs."""
    health = facts.get(LogServerFacts).health
    there = [machine for machine in facts.list_machines(tier) if machine.exists]
    machines = {m.name: MachineUsage(quiet=True, health=health.get(m.name, "")) for m in there}
    accepts_logs = any(health.get(machine.name) == "ok" for machine in there) if there else None
    return TierUsage(machines, first_weight=FULL_WEIGHT, accepts_logs=accepts_logs)


def list_watchdog_endpoints(platform: Platform) -> dict[str, str]:
    """Return {path on the log server's health port: component} for the watchdog, or {} without `logs`."""
    if platform.logs is None:
        return {}
    pages = {platform.tiers[platform.logs.tier].health.path: "The log server"}
    if platform.zabbix and platform.zabbix.telegram:
        pages[ALERTS] = "The Telegram notifier"
    return pages


def plan_additions(
    platform: Platform, facts: Facts, steps: Sequence[Step], _targets: Mapping[str, int]
) -> PlanFragment:
    """Make a rotation begin with the built-in Zabbix. Until then, the jobs cannot open a maintenance window."""
    if not (platform.logs and platform.zabbix) or platform.zabbix.url:
        return PlanFragment()
    old = {m.name: m.tier for m in facts.machines.values() if m.reachable and has_old_secrets(facts, m)}
    tiers = {step.key: old[step.target] for step in steps if step.action is Action.CONVERGE and step.target in old}
    own = frozenset(key for key, tier in tiers.items() if tier == platform.logs.tier)
    return PlanFragment(dependencies=(Dependency(frozenset(tiers) - own, own, "Zabbix gets new secrets first"),))


def plan_log_backup(platform: Platform, facts: Facts, since: float) -> Plan:
    """Return the plan that backs up the logs. It is empty if there is a backup from `since` (Unix time) or later."""
    logs, seen = platform.logs, facts.get(LogServerFacts)
    if logs is None or not logs.backup_folder or (seen.backed_up_at or 0.0) >= since:
        return Plan()
    log_servers = [m for m in facts.list_machines(logs.tier) if seen.health.get(m.name) == "ok"]
    if not log_servers:
        return Plan(warnings=("The logs are not backed up: the log server is unreachable. See: thems-jobs status",))
    change = Change("backup", log_servers[0].name, log_servers[0].node, "the logs of all VMs are backed up from it")
    return Plan((Step(Action.BACKUP, log_servers[0].name),), changes=(change,))


def predict(_platform: Platform, facts: Facts, step: Step, _before: Machine | None) -> Facts:
    """Return the facts as they will be after a step on the log server succeeds."""
    if step.action is not Action.BACKUP:
        return facts
    return facts.updated(replace(facts.get(LogServerFacts), backed_up_at=facts.at))


def validate(platform: Platform) -> list[ConfigError]:
    """Return the validation errors in the `logs` and `zabbix` sections and in the log server's tier."""
    logs, found = platform.logs, list[ConfigError]()
    for name, tier in platform.tiers.items():
        if tier.role != "monitor":
            continue
        if logs is None or logs.tier != name:
            found.append(ConfigError(f"tiers.{name}.role", repr(tier.role), "logs.tier to name this tier"))
        if tier.maximum != 1:
            found.append(ConfigError(f"tiers.{name}.maximum", repr(tier.maximum), "1: there is only one log server"))
    found += _validate_zabbix(platform)
    if logs is None:
        return found
    if logs.tier not in platform.tiers or platform.tiers[logs.tier].role != "monitor":
        found.append(ConfigError("logs.tier", repr(logs.tier), "a tier with role monitor"))
    if not is_address(logs.vip):
        found.append(ConfigError("logs.vip", repr(logs.vip), "an IPv4 address"))
    found += [
        ConfigError(f"logs.report_to[{n}]", repr(address), "an email address")
        for n, address in enumerate(logs.report_to)
        if not ADDRESS.fullmatch(address)
    ]
    if logs.report_to and not (platform.shop and platform.shop.smtp_relay):
        found.append(ConfigError("logs.report_to", "no shop.smtp_relay", "an SMTP relay to send the report"))
    if not 1 <= logs.retention_days <= MAX_RETENTION_DAYS:
        found.append(ConfigError("logs.retention_days", repr(logs.retention_days), f"1 to {MAX_RETENTION_DAYS} days"))
    taken = {platform.balancing.router_id}
    if platform.database and platform.database.cluster:
        taken.add(platform.database.cluster.router_id)
    if logs.router_id in taken or not 1 <= logs.router_id <= 255:
        found.append(ConfigError("logs.router_id", repr(logs.router_id), "an unused VRRP router ID from 1 to 255"))
    return found


def _validate_zabbix(platform: Platform) -> list[ConfigError]:
    """Return the errors in the `zabbix` section. It must name an existing Zabbix server, or use the log server."""
    zabbix = platform.zabbix
    if zabbix is None:
        return []
    found = list[ConfigError]()
    if zabbix.watchdog_email and not (platform.logs and platform.shop and platform.shop.smtp_relay):
        found.append(
            ConfigError("zabbix.watchdog_email", repr(zabbix.watchdog_email), "`logs` and shop.smtp_relay to send it")
        )
    if zabbix.runbook_url and not RUNBOOK_URL.fullmatch(zabbix.runbook_url):
        found.append(ConfigError("zabbix.runbook_url", repr(zabbix.runbook_url), "an http(s):// URL with {name} in it"))
    if not zabbix.url:
        expected = "the URL of an existing Zabbix server, or `logs`, to run one on the log server"
        return found if platform.logs else [*found, ConfigError("zabbix.url", repr(zabbix.url), expected)]
    if zabbix.telegram and not platform.logs:
        found.append(ConfigError("zabbix.telegram", "a chat", "`logs` too: the notifier runs on the log server"))
    if not FRONTEND_URL.fullmatch(zabbix.url):
        found.append(ConfigError("zabbix.url", repr(zabbix.url), "an https:// URL"))
    if not zabbix.token_file:
        found.append(ConfigError("zabbix.token_file", repr(zabbix.token_file), "a file with a Zabbix API token"))
    return found


def list_openings(platform: Platform, tier: Tier) -> list[Opening]:
    """Return the ports of the log server, which may also run Zabbix."""
    found = [
        Opening((LOGS_PORT,), (Source.VMS,), "log shipping (mTLS)"),
        Opening((tier.health.port,), ("balancer", Source.CONTROL), "health check, watchdog"),
        open_vrrp("monitor"),
    ]
    if platform.zabbix and not platform.zabbix.url:
        found.append(Opening((10051,), (Source.VMS, Source.CONTROL), "Zabbix server"))
    return found


RULES = RoleRules(
    compute_usage=compute_usage, predict=predict, validate=validate, keeps_data=True, compute_max_standby_s=None,
    list_openings=list_openings, plan_additions=plan_additions,
)  # fmt: skip
