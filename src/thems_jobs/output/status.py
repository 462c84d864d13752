"""Output of `status`, as text and JSON: VMs, load balancers, certificates, backups, claims and active runs."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from typing import Any

from rich.console import Group, RenderableType
from rich.text import Text

from thems_jobs.core import humanize
from thems_jobs.core.certificate import EXPIRY_CRITICAL_S, EXPIRY_WARNING_S, find_first_expiring
from thems_jobs.core.checks import Check
from thems_jobs.core.config_digest import has_old_secrets
from thems_jobs.core.edges.edges import EdgeFacts, describe_edge_state
from thems_jobs.core.facts import BackendList, Facts, Machine, Unknown
from thems_jobs.core.machines.capacity import compute_targets, count_serving, describe_problem
from thems_jobs.core.machines.drift import find_drift, list_differences
from thems_jobs.core.machines.expiry import expiry_warnings
from thems_jobs.core.machines.identity import describe_orphaned_vm, describe_unreachable_vm, format_destroy_command
from thems_jobs.core.machines.idle import compute_retention_end
from thems_jobs.core.machines.lifecycle import is_quarantined
from thems_jobs.core.machines.staging_sites import describe_site, list_sites
from thems_jobs.core.monitoring.shop import Health
from thems_jobs.core.outcome import MachineRow, build_machine_rows
from thems_jobs.core.plan import Plan
from thems_jobs.core.planners.health import list_unhealthy_nodes
from thems_jobs.core.planners.warm_pool import compute_max_standby_s, is_usable
from thems_jobs.core.readiness import describe_gaps, list_gaps
from thems_jobs.core.record import Claim
from thems_jobs.core.replication import SyncMarker
from thems_jobs.core.roles import registry
from thems_jobs.core.roles.balancer import NO_CERTIFICATE, BalancerFacts
from thems_jobs.core.roles.database import archive, reads
from thems_jobs.core.roles.database.facts import DatabaseFacts
from thems_jobs.core.roles.registry import compute_tier_usages
from thems_jobs.core.runs import queue
from thems_jobs.core.runs.claims import is_expired
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.shop.backlog import EMPTY_BACKLOG, Backlog, QueuedEmails, StuckPayments
from thems_jobs.core.shop.deploy import InstalledReleases, get_all_installed, warn_slow_machines
from thems_jobs.core.times import format_duration, format_time
from thems_jobs.output.recovery import (
    build_backup_json,
    build_recovery_json,
    build_replica_json,
    render_backup,
    render_recovery,
    render_replica,
)
from thems_jobs.output.terminal import build_checks_json, make_table, make_text

Updates = Mapping[
    str, Mapping[str, float] | Unknown
]  # by tier and package: Unix time since a security update is pending


def build_status_json(
    platform: Platform,
    facts: Facts,
    plan: Plan,
    updates: Updates,
    vulnerabilities: Sequence[str] = (),
    waiting: Backlog = EMPTY_BACKLOG,
    soon: Sequence[str] = (),
    copy: SyncMarker | str | None = None,
    shop: Health | None = None,
    readiness: Sequence[Check] = (),
) -> dict[str, Any]:
    """Return the status as JSON-serializable values. `plan` leads to the declared state."""
    record = facts.known_record
    return {
        "shop": {"ok": not shop.runbook, "text": shop.text} if shop else None,
        "platform": platform.name,
        "at": humanize.format_iso(facts.at),
        "tiers": {
            name: _tier_json(platform, facts, name, target) for name, target in compute_targets(platform, facts).items()
        },
        "machines": [_machine_json(platform, facts, row) for row in build_machine_rows(facts)],
        "kept": [_retained_json(platform, machine) for tier in platform.tiers for machine in facts.list_retained(tier)],
        "ready": {
            name: [machine.name for machine in facts.list_standby(name) if is_usable(platform, facts, machine)]
            for name, tier in platform.tiers.items()
            if tier.warm_pool
        },
        "balancers": _balancers_json(facts),
        "edges": {name: describe_edge_state(edge)[0] for name, edge in facts.get(EdgeFacts).machines.items()},
        "record": facts.record.reason if isinstance(facts.record, Unknown) else "ok",
        "run": {"holder": record.lease.holder, "until": humanize.format_iso(record.lease.until)}
        if record.lease
        else None,
        "waiting": [
            {"holder": query.holder, "since": humanize.format_iso(query.since)}
            for query in record.asks
            if query.until > facts.at
        ],
        "certificate": _certificate_json(facts),
        "database_reads": _reads_json(facts),
        "backup": build_backup_json(facts),
        "recovery": build_recovery_json(platform, facts),
        "copy": build_replica_json(copy),
        "readiness": build_checks_json(readiness),
        "release": _release_json(facts),
        "vulnerabilities": list(vulnerabilities),
        "mails": _since_json(waiting.mails),
        "payments": _since_json(waiting.payments),
        "security_updates": {tier: _updates_json(pending) for tier, pending in updates.items()},
        "claims": [_claim_json(claim) for claim in record.claims],
        "unmanaged_vms": [asdict(stranger) for stranger in facts.unmanaged_vms],
        "expiring": expiry_warnings(platform, facts),
        "warnings": [*soon, *_describe_availability_risks(platform, facts)],
        "nodes": {node.name: node.problem for node in list_unhealthy_nodes(platform, facts)},
        "unreachable_vms": [asdict(vm) for vm in facts.unreachable_vms],
        "orphaned_vms": [asdict(vm) for vm in facts.orphaned_vms],
        "pending_steps": len(plan.steps),
        "refusals": [asdict(refusal) for refusal in plan.refusals],
    }


def _tier_json(platform: Platform, facts: Facts, name: str, target: int) -> dict[str, int]:
    serving = count_serving(platform, facts, name)
    return {"serving": serving, "target": target, "baseline": platform.tiers[name].baseline}


def _balancers_json(facts: Facts) -> dict[str, dict[str, Any]]:
    return {
        name: {"unknown": view.reason}
        if isinstance(view, Unknown)
        else {"holds": list(view.holds), "rate_limited": dict(view.rate_limited)}
        for name, view in facts.get(BalancerFacts).serving.items()
    }


def _machine_json(platform: Platform, facts: Facts, row: MachineRow) -> dict[str, Any]:
    machine = facts.machines[row.name]
    return {
        **asdict(row),
        "vmid": machine.vmid,
        "health": _health(platform, facts, row),
        "certified_until": humanize.format_iso(machine.certified_until) if machine.certified_until else None,
    }


def _retained_json(platform: Platform, machine: Machine) -> dict[str, Any]:
    return {
        "name": machine.name,
        "tier": machine.tier,
        "vmid": machine.vmid,
        "node": machine.node,
        "until": humanize.format_iso(compute_retention_end(platform, machine)),
    }


def _since_json(what: QueuedEmails | StuckPayments | None) -> dict[str, Any] | None:
    return {**asdict(what), "since": humanize.format_iso(what.since)} if what else None


def _claim_json(claim: Claim) -> dict[str, Any]:
    event_until = humanize.format_iso(claim.event_until) if claim.event else None
    return {**asdict(claim), "until": humanize.format_iso(claim.until), "event_until": event_until}


def _updates_json(pending: Mapping[str, float] | Unknown) -> dict[str, Any]:
    if isinstance(pending, Unknown):
        return {"unknown": pending.reason}
    return {"pending": {package: humanize.format_iso(since) for package, since in pending.items()}}


def _certificate_json(facts: Facts) -> dict[str, Any] | None:
    first = find_first_expiring(facts.get(BalancerFacts).certificates)
    return {"names": list(first.names), "ends_at": humanize.format_iso(first.ends_at)} if first else None


def _reads_json(facts: Facts) -> dict[str, Any]:
    """Return, by serving node, its reads a second, its share (None: the shop is idle), and why it takes none."""
    rates, shares = reads.compute_read_rates(facts), reads.compute_read_shares(facts)
    problems = facts.get(DatabaseFacts).read_problems
    return {
        name: {
            "per_second": round(rates[name], 1) if name in rates else None,
            "share": round(shares[name], 3) if name in shares else None,
            "problem": problems.get(name),
        }
        for name in {**rates, **problems}
    }


def _release_json(facts: Facts) -> dict[str, Any] | None:
    """Return the deployed release and each web server's active one, or None if none has been deployed."""
    if not (release := facts.known_record.delivered.release):
        return None
    machines = {
        name: installed.current if isinstance(installed, InstalledReleases) else None
        for name, installed in get_all_installed(facts).items()
    }
    return {"name": release, "machines": machines, "slow": list(warn_slow_machines(facts))}


def _health(platform: Platform, facts: Facts, row: MachineRow) -> str:
    machine = facts.machines[row.name]
    old = ", its secrets are out of date" if has_old_secrets(facts, machine) else ""
    if machine.clone and machine.clone != "cloning":
        return f"its clone failed: {machine.clone}"
    if not machine.exists:
        return "does not exist yet"
    if row.weight == 0 and is_quarantined(facts, registry.compute_tier_usages(platform, facts)[machine.tier], machine):
        return describe_problem(machine) or "quarantined"
    return describe_problem(machine) or f"{machine.health or 'reachable'}{old}"


def render_health(shop: Health) -> Text:
    """Render the first line of the status: what customers experience."""
    if shop.runbook:
        return make_text(f"{shop.text}. Runbook: thems-jobs explain {shop.runbook}", "bold red")
    return make_text(f"{shop.text}.", "bold green")


def render_status(
    platform: Platform,
    facts: Facts,
    plan: Plan,
    updates: Updates,
    vulnerabilities: Sequence[str] = (),
    waiting: Backlog = EMPTY_BACKLOG,
    soon: Sequence[str] = (),
    copy: SyncMarker | str | None = None,
    shop: Health | None = None,
    readiness: Sequence[Check] = (),
) -> RenderableType:
    """Render the status for the terminal, with the summary last. `plan` leads to the declared state."""
    parts: list[RenderableType] = [_vm_table(platform, facts), Text()]
    parts += _balancer_lines(platform, facts) + _read_lines(facts)
    parts += _certificate_lines(platform, facts) + _mtls_certificate_lines(platform, facts)
    for name, edge in facts.get(EdgeFacts).machines.items():
        description, healthy = describe_edge_state(edge)
        parts.append(make_text(f"{name} {description}", "" if healthy else "bold red"))
    parts += _release_lines(facts)
    parts += [
        make_text(f"vulnerability: {vulnerability}. To fix it: thems-jobs wordpress-update", "bold red")
        for vulnerability in vulnerabilities
    ]
    parts += [make_text(text, "bold red") for text in _backlog_lines(waiting, platform)]
    parts += render_backup(facts) + render_recovery(platform, facts) + render_replica(facts, copy, readiness)
    parts += _update_lines(facts, updates)
    parts += _retained_lines(platform, facts) + _warm_pool_lines(platform, facts)
    parts += [make_text(f"staging: {describe_site(site, facts, platform.time_zone)}") for site in list_sites(facts)]
    parts += _record_lines(platform, facts)
    parts += [
        make_text(f"VM {vm.vmid} ({vm.name}): {vm.why}. {vm.remedy}", "bold red") if vm.remedy
        else make_text(f"VM {vm.vmid} ({vm.name}) is unmanaged: {vm.why}", "yellow")
        for vm in facts.unmanaged_vms
    ]  # fmt: skip
    parts += [make_text(text, "yellow") for text in expiry_warnings(platform, facts)]
    parts += [make_text(text, "bold yellow") for text in (*soon, *_describe_availability_risks(platform, facts))]
    parts += [
        make_text(f"node {node.name} {node.problem}", "bold red") for node in list_unhealthy_nodes(platform, facts)
    ]
    parts += [make_text(describe_unreachable_vm(vm), "bold red") for vm in facts.unreachable_vms]
    parts += [
        make_text(f"{describe_orphaned_vm(vm)}. Remove it as root: {format_destroy_command(vm.vmid)}", "yellow")
        for vm in facts.orphaned_vms
    ]
    parts += [make_text(line, "yellow") for line in describe_gaps(readiness)]
    parts += [Text(), render_summary(platform, facts, plan, shop, len(list_gaps(readiness)))]
    return Group(*parts)


def _vm_table(platform: Platform, facts: Facts) -> RenderableType:
    table = make_table(
        "VM", "VMID", "node", "address", "phase", "weight", "conns", "state", right=["VMID", "weight", "conns"]
    )
    table.collapse_padding = True  # leaves room for the state in 80 columns
    for column in (0, 3, 4):  # names and addresses get copied; a phase is one word
        table.columns[column].no_wrap = True
    for row in build_machine_rows(facts):
        health = _health(platform, facts, row)
        table.add_row(
            make_text(row.name, "bold"), str(facts.machines[row.name].vmid or "–"), make_text(row.node or "–"),
            make_text(row.address), make_text(row.phase, "" if row.phase == "serving" else "yellow"),
            "–" if row.weight is None else f"{row.weight} %", "–" if row.connections is None else str(row.connections),
            make_text(health, "green" if health in ("ok", "reachable") else "red"),
        )  # fmt: skip
    return table


def _describe_availability_risks(platform: Platform, facts: Facts) -> list[str]:
    usages = compute_tier_usages(platform, facts)
    tiers = [f"tier {tier}: {usage.missing_redundancy}" for tier, usage in usages.items() if usage.missing_redundancy]
    return [*tiers, *find_drift(platform, facts, usages).values()]


def _backlog_lines(waiting: Backlog, platform: Platform) -> list[str]:
    lines = []
    if mails := waiting.mails:
        count = f"{mails.waiting} emails" if mails.waiting > 1 else "1 email"
        since = format_time(mails.since, platform.time_zone)
        lines.append(f"{count} queued for the SMTP relay since {since}, to be retried: {mails.why}")
    if payments := waiting.payments:
        count = humanize.format_count(payments.hanging, "PayU payment")
        since = format_time(payments.since, platform.time_zone)
        lines.append(f"{count} stuck since {since}: see the WordPress dashboard for what to do")
    return lines


def _balancer_lines(platform: Platform, facts: Facts) -> list[Text]:
    lines = []
    for name, view in facts.get(BalancerFacts).serving.items():
        if isinstance(view, BackendList):
            holds = f"; holds {platform.balancing.vip}" if platform.balancing.vip in view.holds else ""
            requests = humanize.format_count(view.counters.requests, "request")
            failed = f"{view.counters.failed:,} failed"
            lines.append(make_text(f"{name}: {requests} since it started, {failed}{holds}"))
            lines += [make_text(f"{name}: {line}", "yellow") for line in humanize.rate_limit_summary(view.rate_limited)]
        else:
            lines.append(make_text(f"{name}: {view.reason}", "bold red"))
    return lines


def _read_lines(facts: Facts) -> list[Text]:
    """Return the database nodes' shares of the reads, and a warning for each node that takes none."""
    shares = [make_text(line)] if (line := reads.describe_reads(facts)) else []
    return shares + [make_text(problem, "yellow") for problem in reads.describe_read_problems(facts)]


def _certificate_lines(platform: Platform, facts: Facts) -> list[Text]:
    """Return the public TLS certificate's expiry, in red if it is urgent; [] without HTTPS."""
    if platform.balancing.https is None:
        return []
    first = find_first_expiring(facts.get(BalancerFacts).certificates)
    if first is None:
        return [make_text(NO_CERTIFICATE, "bold red")]
    left_s = first.ends_at - facts.at
    style = "bold red" if left_s < EXPIRY_CRITICAL_S else "yellow" if left_s < EXPIRY_WARNING_S else ""
    return [
        make_text(
            f"the certificate for {', '.join(first.names)} expires on {format_time(first.ends_at, platform.time_zone)}",
            style,
        )
    ]


def _mtls_certificate_lines(platform: Platform, facts: Facts) -> list[Text]:
    """Return the earliest expiry of the VMs' mTLS certificates; [] if they have none."""
    known = [machine for machine in facts.machines.values() if machine.certified_until]
    if not known:
        return []
    first = min(known, key=lambda machine: machine.certified_until)
    end = format_time(first.certified_until, platform.time_zone)
    return [make_text(f"the first mTLS certificate expires on {end} ({first.name}); it is renewed nine months before")]


def _release_lines(facts: Facts) -> list[Text]:
    """Return the deployed release, and a line for each web server that does not run it."""
    if not (release := facts.known_record.delivered.release):
        return []
    lines = [make_text(f"the shop's release: {release[:12]}")]
    if (state := facts.known_record.imported) and state.phase != "open":
        lines.append(make_text(f"import of {state.url}: {state.phase}; the shop opens at its cut-over", "yellow"))
    for name, installed in get_all_installed(facts).items():
        if isinstance(installed, Unknown):
            lines.append(make_text(f"{name}: its release is unknown: {installed.reason}", "bold red"))
        elif installed.current != release:
            lines.append(make_text(f"{name}: has release {installed.current[:12]}, not the shop's", "yellow"))
    return lines + [make_text(line, "yellow") for line in warn_slow_machines(facts)]


def _update_lines(facts: Facts, updates: Updates) -> list[Text]:
    """Return a line for each tier with pending security updates, and one for all tiers where they are unknown."""
    lines, unknown, reason = [], [], ""
    for tier, pending in updates.items():
        if isinstance(pending, Unknown):
            unknown.append(tier)
            reason = pending.reason
        elif pending:
            number = humanize.format_count(len(pending), "security update")
            age = format_duration(max(60.0, facts.at - min(pending.values())))
            lines.append(
                make_text(f"{tier}: {number} pending, the oldest for {age}: {', '.join(sorted(pending))}", "yellow")
            )
    if unknown:
        lines.append(make_text(f"security updates unknown for {', '.join(unknown)}: {reason}"))
    return lines


def _lock_lines(kind: str, machines: Sequence[Machine]) -> list[Text]:
    locked = (vm for vm in machines if vm.is_locked_by_proxmox)
    return [make_text(f"{kind} {vm.name} is locked by Proxmox ({vm.locked})") for vm in locked]


def _retained_lines(platform: Platform, facts: Facts) -> list[Text]:
    """Return a line per tier with VMs retained for rollback, and a warning for each of them that is running."""
    lines = []
    for tier in platform.tiers:
        if kept := facts.list_retained(tier):
            names = ", ".join(machine.name for machine in kept)
            until = format_time(max(compute_retention_end(platform, machine) for machine in kept), platform.time_zone)
            lines.append(make_text(f"{tier}: {names} retained until {until} for: thems-jobs os-rollback {tier}"))
        lines += _lock_lines("retained", kept)
        lines += [
            make_text(f"{machine.name} is retained for rollback but running: stop it, or it is never removed", "yellow")
            for machine in kept
            if machine.running and not machine.is_locked_by_proxmox
        ]
    return lines


def _warm_pool_lines(platform: Platform, facts: Facts) -> list[Text]:
    """Return a line per tier with a warm pool, the IST window of standby members, and warnings for running VMs."""
    lines = []
    for name, tier in platform.tiers.items():
        ready = facts.list_standby(name)
        locked = [machine for machine in ready if machine.is_locked_by_proxmox]  # vzdump starts a stopped VM, paused
        good = [machine for machine in ready if machine in locked or is_usable(platform, facts, machine)]
        if tier.warm_pool:
            more = "" if len(good) >= tier.warm_pool else "; to refill it: thems-jobs warm-pool"
            lines.append(make_text(f"{name}: {len(good)} of {tier.warm_pool} standby VMs in the warm pool{more}"))
        lines += _lock_lines("standby", ready)
        for machine in good:
            if (left_s := compute_max_standby_s(platform, facts, machine)) < math.inf:
                window = f"can rejoin by IST for {format_duration(left_s)} more" if left_s else "would need an SST"
                lines.append(make_text(f"standby {machine.name} {window}", "" if left_s else "yellow"))
        lines += [
            make_text(f"{machine.name} is in the warm pool but running: stop it", "yellow")
            for machine in ready
            if machine.running and not machine.is_locked_by_proxmox
        ]
    return lines


def _record_lines(platform: Platform, facts: Facts) -> list[Text]:
    """Return lines for the claims, the active and queued runs, and an approved but unfinished plan."""
    if isinstance(facts.record, Unknown):
        return [make_text(f"record VM {platform.proxmox.record_vmid}: {facts.record.reason}", "bold red")]
    lines, record, zone = [], facts.record, platform.time_zone
    for claim in record.claims:
        tiers = " ".join(f"{tier}={number}" for tier, number in sorted(claim.tiers.items()))
        over = (
            ", which has expired; to release its VMs: thems-jobs scale --expire" if is_expired(claim, facts.at) else ""
        )
        if claim.until <= facts.at < claim.event_until:
            over = f", ended early: the calendar's event lasts until {format_time(claim.event_until, zone)}"
        reason = f" ({claim.reason})" if claim.reason else ""
        lines.append(
            make_text(
                f"claim {claim.name}: {tiers} until {format_time(claim.until, zone)}, by {claim.by}{reason}{over}"
            )
        )
    if lease := facts.active_lease:
        lines.append(make_text(f"a run by {lease.holder} is in progress: {queue.describe_lease(lease, zone)}", "cyan"))
    lines += [
        make_text(f"a run by {query.holder} is queued: {queue.describe_lease(query, zone)}", "cyan")
        for query in record.asks
        if query.until > facts.at
    ]
    if record.failover and not record.failover.ended_at:
        command = "thems-jobs failover --drill" if record.failover.is_drill else "thems-jobs failover"
        lines.append(make_text(f"the failover is not finished. If it was interrupted, run: {command}", "bold yellow"))
    if record.approved and not facts.active_lease:
        approved = record.approved
        text = f"plan {approved.digest}, approved by {approved.by} on {format_time(approved.at, zone)}, is not finished"
        lines.append(make_text(text, "yellow"))
    return lines


def _count_unread_vms(facts: Facts) -> int:
    """Count the VMs whose configuration, record or binlog archiver could not be read."""
    status = facts.get(archive.ArchiveFacts).status
    archivers = status.problems.values() if isinstance(status, archive.ArchiveStatus) else ()
    return len(facts.unreachable_vms) + sum(isinstance(one, Unknown) for one in (facts.record, *archivers))


def render_summary(platform: Platform, facts: Facts, plan: Plan, shop: Health | None, gaps: int) -> Text:
    """Return the last line of `status`. `plan` is that of `provision`; `gaps` counts the readiness gaps."""
    wanted = compute_targets(platform, facts)
    serving = {name: count_serving(platform, facts, name) for name in platform.tiers}
    tiers = [f"{name} {serving[name]} of {target} serving" for name, target in wanted.items()]
    text = f"{platform.name}: {', '.join(tiers)}"
    if shop and shop.runbook:
        return make_text(f"{text}. {shop.text}.", "bold red")
    is_empty = not (facts.machines or facts.templates or facts.unreachable_vms)
    if is_empty and {refusal.reference for refusal in plan.refusals} <= {"template-missing", "node-capacity"}:
        return make_text(f"{text}; nothing is built yet: thems-jobs up", "bold yellow")
    if plan.refusals:
        gates = humanize.format_count(len(plan.refusals), "gate is", "gates are")
        references = ", ".join(dict.fromkeys(refusal.reference for refusal in plan.refusals))
        return make_text(f"{text}; {gates} closed: {references}.", "bold yellow")
    if plan.steps:
        number = humanize.format_count(len(plan.steps), "step")
        advice = "a run is in progress." if facts.active_lease else "thems-jobs provision --dry-run"
        return make_text(f"{text}; {number} from its declared state: {advice}", "bold yellow")
    if unread := _count_unread_vms(facts):
        number = humanize.format_count(unread, "VM")
        return make_text(f"{text}; {number} could not be read: see above.", "bold yellow")
    if differences := list_differences(platform, facts, compute_tier_usages(platform, facts)):
        number = humanize.format_count(len(differences), "difference")
        return make_text(f"{text}; {number} from the declared placement and settings: see above.", "bold yellow")
    if gaps:
        number = humanize.format_count(gaps, "readiness gap")
        return make_text(f"{text}; everything is as declared, with {number}.", "bold yellow")
    return make_text(f"{text}; everything is as declared.", "bold green")
