"""Disaster recovery: which site may run it, its one plan, and its last lines."""

from dataclasses import dataclass, replace

from thems_jobs.core.humanize import format_seconds
from thems_jobs.core.plan import Action, Plan, Refusal, Step
from thems_jobs.core.planners.first_day import append_steps
from thems_jobs.core.record import FailoverState, Record
from thems_jobs.core.roles.balancer import NO_CERTIFICATE, list_certificate_domains
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.shop.deploy import DATABASE
from thems_jobs.core.times import format_local_iso

NO_HISTORY = "The replica does not name the live release: deploy the shop afterwards with thems-jobs wordpress-update."
RESUMED = "An earlier run has begun the restore. The steps that it has finished are skipped."


@dataclass(frozen=True)
class RecoveryPoint:
    """The last second (`at`, Unix time) that the replica has of a cluster. `release` is "" if it is not recorded.

    It has all uploads up to `uploads_at`, which is 0 if that is unknown.
    """

    at: float
    cluster: str
    release: str = ""
    uploads_at: float = 0.0


def isolate(platform: Platform) -> Platform:
    """Return the platform for a drill: without what it shares with production, and without alerts."""
    zabbix = platform.zabbix
    own = replace(zabbix, telegram=None, watchdog_email="") if zabbix and not zabbix.url else None
    return replace(platform, zabbix=own, edges=None)


def check_site(record: Record, is_drill: bool) -> list[Refusal]:
    """Refuse a site whose shop has, or may have, orders of its own."""
    state = record.failover
    if state and not state.is_drill and is_drill:
        measured = "it has taken over from the lost site"
    elif state is None and (record.delivered.release or record.imported):
        measured = "it has a shop"
    else:
        return []
    remedy = "Run it with the DR site's platform file. To fail back, see docs/how-to/disaster-recovery.md."
    return [Refusal("failover-site-in-use", "this site", measured, "an empty site, or that of a drill", remedy)]


def find_unfinished(record: Record, is_drill: bool) -> FailoverState | None:
    """Return the state with which a run goes on; None if it starts over. A real failover is never repeated."""
    state = record.failover
    is_same = state and state.is_drill == is_drill
    return state if state and is_same and not (is_drill and state.ended_at) else None


def is_restoring(record: Record) -> bool:
    """Return whether a run has built the VMs and begun the restore. `provision` would refuse its stopped database."""
    return bool(record.failover and record.failover.cluster and not record.failover.ended_at)


def extend_plan(platform: Platform, whole: Plan, record: Record, point: RecoveryPoint, is_drill: bool) -> Plan:
    """Return the plan for the templates and VMs with the rest of the failover."""
    if refusals := check_site(record, is_drill):
        return Plan(refusals=tuple(refusals))
    if (state := find_unfinished(record, is_drill)) and state.ended_at:
        return whole
    effect = (
        "This is a drill: the replica is only read. The shop stays closed, and contacts nobody."
        if is_drill
        else "This site becomes the replica's writer, and the lost site can no longer replicate."
    )
    moment = format_local_iso(point.at, platform.time_zone)
    release = f", with release {point.release[:12]}" if point.release else ""
    notes = (f"The replica has the shop up to {moment}{release}.", effect, *([] if point.release else [NO_HISTORY]))
    notes += (RESUMED,) if state and state.cluster else (_describe_uploads(platform, point.uploads_at),)
    copy = [] if state and state.cluster else [Step(Action.COPY_REPLICA, "store")]
    restore = [Step(action, DATABASE) for action in (Action.REPLAY, Action.RESTORE_DB, Action.REOPEN)]
    restore += [] if is_drill else [Step(Action.BACKUP, DATABASE)]
    whole = Plan() if is_restoring(record) else whole
    vms = replace(whole, notes=tuple(note for note in whole.notes if not note.startswith("In this order")))
    return append_steps(vms, [*copy, *restore], notes)


def _describe_uploads(platform: Platform, at: float) -> str:
    if not at:
        return "Uploads of any age can be missing: the replica records no complete sync."
    return f"Uploads after {format_local_iso(at, platform.time_zone)} can be missing."


def drop_certificate_warning(plan: Plan) -> Plan:
    """Return a drill's plan without the advice to issue a certificate, which needs the domains' DNS."""
    return replace(plan, warnings=tuple(text for text in plan.warnings if text != NO_CERTIFICATE))


def describe_end(platform: Platform, state: FailoverState, has_certificate: bool, is_open: bool) -> list[str]:
    """Return the RTO and RPO, what remains for a person, and last the result."""
    moment = format_local_iso(state.point, platform.time_zone)
    rto = f"RTO: {format_seconds(state.ended_at - state.started_at)} since the first start of this command."
    uploads = _describe_uploads(platform, state.uploads_at)
    if state.is_drill:
        rpo = f"RPO: the replica was {format_seconds(max(0.0, state.read_at - state.point))} behind, at {moment}."
        ready = "The VMs stay, which shortens the next drill or failover."
        domain, https = list_certificate_domains(platform)[0], platform.balancing.https
        visit = f"To log in, point {domain} to {platform.balancing.vip} in your hosts file, not in DNS."
        visit += " Your browser will warn of a self-signed certificate." if https and https.acme else ""
        return [rto, f"{rpo} {uploads}", visit, ready, "The drill has passed: the restored shop renders its pages."]
    domains = " and ".join(list_certificate_domains(platform))
    rto += "" if has_certificate else " DNS and the certificate add to it."
    todo = [f"Point {domains} to {platform.balancing.vip}, or forward ports 80 and 443 to that address."]
    todo += [] if has_certificate else ["Then get the certificate: thems-jobs certificate"]
    todo += ["Push this platform file, and start its backups and replication: thems-jobs jobs-sync apply"]
    result = "The shop is open at this site." if is_open else "The shop is restored, but see: thems-jobs status"
    rpo = f"RPO: orders after {moment} are lost. {uploads}"
    return [rto, rpo, "What remains:", *(f"- {line}" for line in todo), result]
