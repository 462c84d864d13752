"""Readiness: whether the platform can be left alone. `init`, `up`, `doctor` and `status` show this one list.

A gap is a warning until it is fixed, or its name is in the platform file's `waive`.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from thems_jobs.core.checks import Check, Result, report_unknown
from thems_jobs.core.facts import Unknown
from thems_jobs.core.humanize import format_seconds
from thems_jobs.core.monitoring.findings import MAX_BACKUP_AGE_S
from thems_jobs.core.monitoring.missed_runs import SCHEDULES
from thems_jobs.core.replication import MAX_LAG_S
from thems_jobs.core.roles.database.facts import Backup
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.times import format_duration

MAX_VERIFICATION_AGE_S = sum(SCHEDULES["restore-test"])
ANY_NETWORK = "0.0.0.0/0"
START_SCHEDULES = "Run: thems-jobs jobs-sync apply"
# {name in `waive`: (the key that closes the gap, the gap)}
SETTINGS = {
    "backup": ("database.cluster.backup", "The database is not backed up."),
    "replica": ("store.replica", "Uploads and backups have no offsite replica."),
    "offsite-backup": ("database.cluster.backup.bucket", "Backups are in a directory, which is not replicated."),
    "alerts": ("zabbix.telegram", "Nobody gets alerts."),
    "watchdog": ("zabbix.watchdog_email", "No email is sent when Zabbix is down."),
    "schedules": ("logs", "Without a log server, scheduled jobs are not checked."),
    "email": ("shop.smtp_relay", "The shop sends no email."),
    "vulnerability-feed": ("shop.vulnerability_feed", "Plugins are not checked for vulnerabilities."),
    "site-repository": ("shop.repository", "The lock file is not pushed to git."),
    "control-networks": ("firewall.control_networks", "Any IP address may reach SSH."),
}


@dataclass(frozen=True)
class Proof:
    """What was found at `at` (Unix time). None: the platform has no such thing to ask."""

    at: float
    backups: Sequence[Backup] | Unknown | None = None  # newest first
    synced_at: float | Unknown | None = None  # Unix time up to which the offsite replica is complete
    jobs: Mapping[str, str] | Unknown | None = None  # see `describe_missed_runs`


def check_readiness(platform: Platform, proof: Proof | None) -> list[Check]:
    """Return the readiness list. None of it is `needed`. Without `proof`, it has only what is not configured."""
    checks = [*_list_unconfigured(platform)]
    if proof:
        checks += [*_check_backups(platform, proof), *_check_replica(proof), *_check_schedules(proof)]
    return [replace(one, remedy="", otherwise=Result.WAIVED) if _is_waived(platform, one) else one for one in checks]


def _is_waived(platform: Platform, check: Check) -> bool:
    """A waiver from the days without backups or a replica must not hide that they have stopped."""
    is_outage = check.name in ("backup", "replica") and check.result is not Result.NOT_CONFIGURED
    return check.name in platform.waive and not is_outage


def list_gaps(checks: Iterable[Check]) -> list[Check]:
    """Return the checks that are neither in order nor waived."""
    return [check for check in checks if check.result not in (Result.OK, Result.WAIVED)]


def describe_gaps(checks: Iterable[Check]) -> list[str]:
    """Return a heading and a line for each gap; [] if there is none."""
    lines = [f"  {check.name}: {check.measured} {check.remedy}" for check in list_gaps(checks)]
    return ["Readiness gaps (to accept one, list its name in `waive`):", *lines] if lines else []


def _list_unconfigured(platform: Platform) -> Iterator[Check]:
    """Yield what a shop in production needs and this platform file lacks."""
    cluster, shop, zabbix, store = get_cluster_config(platform), platform.shop, platform.zabbix, platform.store
    backup, replica = cluster.backup if cluster else None, store.replica if store else None
    is_missing = {
        "backup": cluster and not backup,
        "replica": (store or shop) and not replica,
        "offsite-backup": replica and backup and not backup.bucket,
        "alerts": not (zabbix and (zabbix.telegram or zabbix.url)),
        "watchdog": shop and zabbix and not (zabbix.url or zabbix.watchdog_email),
        "schedules": not platform.logs,
        "email": shop and not shop.smtp_relay,
        "vulnerability-feed": shop and not shop.vulnerability_feed,
        "site-repository": shop and not shop.repository,
        "control-networks": ANY_NETWORK in platform.firewall.control_networks,
    }
    for name, (key, measured) in SETTINGS.items():
        if is_missing[name]:
            yield Check(name, False, measured, key, f"Set {key}.", needed=False, otherwise=Result.NOT_CONFIGURED)


def _check_backups(platform: Platform, proof: Proof) -> Iterator[Check]:
    """Check that there is a recent backup, and that one has recently been restored."""
    cluster, required = get_cluster_config(platform), f"a backup from the last {MAX_BACKUP_AGE_S // 3600} hours"
    if cluster is None or proof.backups is None:
        return
    if isinstance(proof.backups, Unknown):
        measured = f"The backups in {cluster.backup} cannot be read: {proof.backups.reason.rstrip('.')}."
        yield report_unknown("backup", measured, required, "Check that storage from the control node.", needed=False)
        return
    # The result of a replay is a new file with old data.
    taken = [backup for backup in proof.backups if not backup.recovery]
    if not taken:
        measured = f"There is no backup in {cluster.backup} yet."
        yield Check("backup", False, measured, required, "Run: thems-jobs backup", needed=False)
        return
    age_s = proof.at - taken[0].at
    measured = f"The newest backup is {_format_age(age_s)} old."
    yield Check("backup", age_s <= MAX_BACKUP_AGE_S, measured, required, "Run: thems-jobs backup", needed=False)
    verified = max((backup.proved_at or 0.0 for backup in taken), default=0.0)
    age_s = proof.at - verified
    measured = f"A backup was last verified {_format_age(age_s)} ago." if verified else "No backup is verified."
    is_recent, required = age_s <= MAX_VERIFICATION_AGE_S, "a backup that was verified in the last week"
    yield Check("restore-test", is_recent, measured, required, "Run: thems-jobs restore-test", needed=False)


def _format_age(seconds: float) -> str:
    return format_duration(max(60.0, seconds))


def _check_replica(proof: Proof) -> Iterator[Check]:
    at, required, remedy = proof.synced_at, "a replica that follows every minute", "See: thems-jobs explain replica-lag"
    if isinstance(at, Unknown):
        yield report_unknown("replica", f"Its lag is unknown: {at.reason.rstrip('.')}.", required, remedy, needed=False)
    elif at is not None:
        measured = f"The offsite replica is {format_seconds(max(0.0, proof.at - at))} behind."
        yield Check("replica", proof.at - at <= MAX_LAG_S, measured, required, remedy, needed=False)


def _check_schedules(proof: Proof) -> Iterator[Check]:
    jobs, required = proof.jobs, "scheduled jobs that succeed in time"
    if isinstance(jobs, Unknown):
        measured = f"The scheduled runs cannot be read: {jobs.reason.rstrip('.')}."
        yield report_unknown("schedules", measured, required, "See: thems-jobs explain logs-stalled", needed=False)
    elif jobs is not None:
        late = [f"{text[0].upper()}{text[1:]}." for text in jobs.values() if text]
        for text in late:
            yield Check("schedules", False, text, required, "See: thems-jobs explain scheduled-job", needed=False)
        if not late:
            measured = "No scheduled job is overdue." if jobs else "No scheduled job has succeeded yet."
            yield Check("schedules", bool(jobs), measured, required, START_SCHEDULES, needed=False)
