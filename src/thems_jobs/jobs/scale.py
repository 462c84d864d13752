"""The `scale` command: create, extend or end a capacity claim, and scale back in when it expires."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from thems_jobs.core.facts import Facts, Unknown
from thems_jobs.core.job import Job, RefreshScope, StepResult
from thems_jobs.core.machines.capacity import compute_target
from thems_jobs.core.machines.expiry import allow_old_templates
from thems_jobs.core.machines.identity import find_tier
from thems_jobs.core.plan import Action, Plan, Refusal, Step
from thems_jobs.core.planners import repair, shoppers
from thems_jobs.core.planners.fleet import ignore_config_drift, plan_tiers
from thems_jobs.core.planners.temporary_vms import exclude_other_runs_vms, exclude_unfinished
from thems_jobs.core.planners.warm_pool import plan_with_warm_pool
from thems_jobs.core.record import AUTOSCALER, Claim, Record, list_active_claims, remove_claims, set_claim
from thems_jobs.core.roles.registry import RULES
from thems_jobs.core.runs import approval, claims
from thems_jobs.core.runs.events import Event
from thems_jobs.core.schema.platform import ConfigError, Platform
from thems_jobs.core.times import format_duration, format_local_iso, format_time, format_weekday
from thems_jobs.errors import ThemsError
from thems_jobs.ops.clients import Clients, build_job
from thems_jobs.ops.inventory.observe import observe
from thems_jobs.ops.perform import guard_by_lease, perform

MAX_LISTED_CLAIMS = 3  # in the note about other active claims
PRIORITY_S = 3600.0  # from an event's start, for which it interrupts other scheduled runs although its gates are closed
WARN_AHEAD_S = 14 * 86400  # how long before an event to warn that it would not fit
# The gates that fail when too many VMs are requested.
CAPACITY = frozenset({"node-capacity", "storage-full", "ip-range-exhausted", "vmid-range-exhausted"}).union(
    *(rules.capacity for rules in RULES.values())
)


@dataclass(frozen=True)
class Parameters:
    """One request: a claim (`event`, `tiers`, `until`), an extension, an end, a calendar, or none of these.

    With none, expired claims are removed and the tiers return to their targets. `at` is the Unix time of the request
    (0: always use the current time); events that start or end during the run are left to the next run. `zone` is the
    user's time zone. A claim for `shoppers` gets its `tiers` from the last load test.
    """

    tiers: Mapping[str, int] | None = None
    until: float | None = None
    event: str = ""
    reason: str = ""
    by: str = ""
    extend: str = ""
    end: str = ""
    calendar: tuple[Event, ...] | None = None
    at: float = 0.0
    zone: str = "UTC"
    shoppers: int = 0


def validate(platform: Platform, parameters: Parameters, now: float) -> list[ConfigError]:
    """Return an error for each invalid VM count or end time. Past events are ignored."""
    errors = []
    for path, tiers in [("--tier", parameters.tiers or {})] + [
        (f"event {event.name},", event.tiers) for event in parameters.calendar or () if event.ends_at > now
    ]:
        for name, count in tiers.items():
            expected = _count_expected(platform, name, count)
            if expected:
                errors.append(ConfigError(f"{path} {name}", str(count), expected))
    until, zone = parameters.until, platform.time_zone
    if until is not None and until <= now:
        errors.append(
            ConfigError(
                "--until", format_time(until, zone), f"a time in the future: it is {format_time(now, zone)} now"
            )
        )
    return errors


def _count_expected(platform: Platform, name: str, count: int) -> str:
    """Return "" if the tier may have `count` VMs, otherwise a description of the allowed values."""
    if name not in platform.tiers:
        return f"one of the platform's tiers: {', '.join(platform.tiers)}"
    tier = platform.tiers[name]
    limits = f"from {tier.minimum} to {tier.maximum}, the limits of tier {name}"
    odd = RULES[tier.role].odd_size_reason
    if RULES[tier.role].has_fixed_members(platform) and count != tier.baseline:
        return f"{tier.baseline}, because the cluster of tier {name} cannot grow or shrink"
    if odd and (count % 2 == 0 or not tier.minimum <= count <= tier.maximum):
        return f"an odd number {limits}: {odd}"
    return "" if tier.minimum <= count <= tier.maximum else f"a number {limits}"


def plan_claims(parameters: Parameters, record: Record, now: float) -> tuple[Record, list[Step]]:
    """Return the record with the requested claim changes applied, and the steps that store them."""
    after = _apply_request(parameters, record, now)
    if parameters.calendar is not None:
        after = claims.sync_with_calendar(after, parameters.calendar, now)
    over = frozenset(claim.name for claim in after.claims if claims.is_expired(claim, now))
    after = remove_claims(after, over)
    old, new = _by_name(record), _by_name(after)
    changed = [name for name in {**new, **old} if old.get(name) != new.get(name)]
    steps = [_step(name, old.get(name), new.get(name), now, parameters.zone) for name in changed]
    return after, sorted(steps, key=lambda step: step.target in over)


def _by_name(record: Record) -> dict[str, Claim]:
    return {claim.name: claim for claim in record.claims}


def _requested_claim(parameters: Parameters) -> Claim | None:
    """Return the requested claim, or None."""
    if not parameters.tiers or not parameters.until:
        return None
    claim = Claim(parameters.event, parameters.tiers, parameters.until, parameters.by, parameters.reason)
    return claim if claim.name else claims.ensure_name(claim)


def _apply_request(parameters: Parameters, record: Record, now: float) -> Record:
    """Return the record with a manual request applied. The claim names the requester and keeps its event."""
    held = _by_name(record)
    if wanted := _requested_claim(parameters):
        there = held.get(wanted.name)
        if there is None:
            return set_claim(record, wanted)
        same = (there.tiers, there.until) == (wanted.tiers, wanted.until) and there.by != claims.CALENDAR
        if same or claims.reduces_others_claim(wanted, there, now):
            return record
        return set_claim(record, replace(wanted, event=there.event, event_until=there.event_until))
    extended, ended = held.get(parameters.extend), held.get(parameters.end)
    if extended and parameters.until and extended.until != parameters.until:
        return set_claim(record, replace(extended, until=parameters.until, by=parameters.by))
    if ended and ended.until > now:
        return set_claim(record, replace(ended, until=now, by=parameters.by))
    return record


def _step(name: str, old: Claim | None, new: Claim | None, now: float, zone: str) -> Step:
    """Return the step that stores a claim change, with a note on the new and old values."""
    is_live = old is not None and old.until > now
    was = f", was {_describe_claim(old, zone)} by {old.by}" if old and is_live else ""
    if new is None or new.until <= now:
        action, note = (Action.CLAIM, f"ended{was}") if is_live else (Action.DROP_CLAIM, "")
    else:
        action = Action.CLAIM
        note = _describe_claim(new, zone) + (was if old and claims.reduces_others_claim(new, old, now) else "")
    return Step(action, name, batch="claims", note=note)  # they are written together


def _describe_claim(claim: Claim, zone: str) -> str:
    counts = " ".join(f"{tier}={count}" for tier, count in sorted(claim.tiers.items()))
    return f"{counts} until {format_time(claim.until, zone)}"


def plan(platform: Platform, parameters: Parameters, facts: Facts) -> Plan:
    """Plan the remaining steps until the tiers have as many VMs as the claims require."""
    if isinstance(facts.record, Unknown):  # a gate refuses
        return _plan_sized(platform, parameters, facts)
    at, capacity = _facts_at_request(parameters, facts).at, facts.record.capacity
    if parameters.shoppers:
        sizing = shoppers.size_tiers(platform, capacity, parameters.shoppers, at)
    else:
        sizing = shoppers.review_events(platform, capacity, parameters.calendar or (), at, WARN_AHEAD_S)
    if sizing.refusals:
        return Plan(refusals=sizing.refusals, notes=sizing.notes)
    found = _plan_sized(platform, _size_request(platform, parameters, facts.record), facts)
    notes = sizing.notes if found.steps or parameters.shoppers else ()
    return replace(found, notes=(*notes, *found.notes), warnings=(*sizing.warnings, *found.warnings))


def _size_request(platform: Platform, parameters: Parameters, record: Record) -> Parameters:
    """Return the request with numbers of VMs for its numbers of shoppers. An event that gets none is left out."""
    if parameters.calendar is not None:
        events = shoppers.size_events(platform, record.capacity, parameters.calendar)
        return replace(parameters, calendar=tuple(event for event in events if event.tiers))
    if not parameters.shoppers:
        return parameters
    sized = shoppers.size_tiers(platform, record.capacity, parameters.shoppers, 0).tiers
    return replace(parameters, tiers=shoppers.merge_tiers(platform, parameters.tiers or {}, sized))


def _plan_sized(platform: Platform, parameters: Parameters, facts: Facts) -> Plan:
    requested = _facts_at_request(parameters, facts)
    record, claiming = plan_claims(parameters, facts.known_record, requested.at)
    live = list_active_claims(record, requested.at)
    tiers = {platform.balancing.web_tier} | {tier for claim in record.claims for tier in claim.tiers}
    tiers |= {tier for claim in facts.known_record.claims for tier in claim.tiers}
    wanted = {name: compute_target(name, tier, live) for name, tier in platform.tiers.items()}
    surplus = {name for name, count in wanted.items() if len(facts.list_machines(name)) > count}
    named = _named(parameters, facts.known_record)
    # Scheduled runs remove the VMs of ended claims. A manual request only covers the tiers that it names, because
    # a surplus VM elsewhere may be another run's temporary VM.
    # Scheduled runs also replace failed VMs in tiers that have a warm pool, and heal hung VMs in all tiers.
    ready = {name for name, tier in platform.tiers.items() if tier.warm_pool}
    ready |= {machine.tier for machine in facts.machines.values() if machine.hung or machine.run.reset}
    tiers = named or tiers | surplus | ready
    targets = {name: wanted[name] for name in sorted(tiers & set(platform.tiers))}
    # Ignore configuration drift: healthy VMs are not touched before an event.
    refused = tuple(_claims_refused(parameters, requested))
    is_request = bool(refused) or any(step.action is Action.CLAIM for step in claiming)
    tiers_plan = _plan_healing(platform, ignore_config_drift(facts), targets, named, is_request)
    of_events = {tier for claim in live if claim.event for tier in claim.tiers} & targets.keys()
    if tiers_plan.refusals and parameters.calendar and of_events:
        tiers_plan = _plan_events_alone(
            platform, facts, {tier: targets[tier] for tier in sorted(of_events)}, tiers_plan, is_request
        )
    first = frozenset(step.key for step in claiming)
    steps = tuple(
        replace(step, after=step.after | first) if step.action is not Action.UNDRAIN else step
        for step in tiers_plan.steps
    )
    refusals = tiers_plan.refusals + refused
    warnings = (*tiers_plan.warnings, *_events_that_do_not_fit(platform, parameters, requested, record))
    remarks, written = _remarks(parameters, requested, record), {step.target for step in claiming}
    others = [claim for claim in live if claim.name not in written]
    return replace(
        tiers_plan, steps=(*claiming, *steps), refusals=refusals, warnings=warnings,
        repairs=tiers_plan.repairs and tiers_plan.repairs | first,
        finding=f"Nothing to do: {'; '.join(remarks)}." if remarks else "",
        notes=(
            *_describe_end(parameters, written, requested.at), *_describe_raised(parameters, requested, claiming),
            *(remarks if claiming or steps else ()), *_describe_other_claims(others, parameters.zone),
            *tiers_plan.notes,
        ),
        for_event=_has_priority(parameters, tiers_plan, claiming, requested.at),
    )  # fmt: skip


def _plan_events_alone(
    platform: Platform, facts: Facts, targets: Mapping[str, int], whole: Plan, is_request: bool
) -> Plan:
    """Return the plan of the events' tiers if only other tiers' gates refuse the plan `whole`; otherwise that.

    Once the events have their VMs, it is `whole` again for the next run, which so reports its closed gates.
    """
    part = _plan_healing(platform, ignore_config_drift(facts), targets, (), is_request=True)
    approved = facts.known_record.approved if facts.active_lease else None
    is_under_way = approved is not None and not approval.covers(approved, whole)
    return part if not part.refusals and (part.steps or is_request or is_under_way) else whole


def _has_priority(parameters: Parameters, tiers_plan: Plan, claiming: Sequence[Step], now: float) -> bool:
    """Return whether other scheduled runs yield to this one: it is the calendar's, and adds VMs or a claim.

    Its gates may be closed by the other run, so they count only once an event has had its chance. Otherwise a run that
    is refused every ten minutes would cancel every longer backup.
    """
    creates = any(change.kind in ("create", "finish", "start") for change in tiers_plan.changes)
    if parameters.calendar is None or not (creates or any(step.action is Action.CLAIM for step in claiming)):
        return False
    is_beginning = any(0 <= now - event.begins_at < event.lead_s + PRIORITY_S for event in parameters.calendar)
    return is_beginning or not tiers_plan.refusals or bool(tiers_plan.repairs)


def _plan_healing(
    platform: Platform, facts: Facts, targets: Mapping[str, int], named: Collection[str], is_request: bool
) -> Plan:
    """Plan the tiers with their repairs. A request to change a claim is accepted or refused as a whole."""

    def plan_part(part: Mapping[str, int], hung: frozenset[str]) -> Plan:
        return allow_old_templates(_plan_requested(platform, facts, part, named, hung))

    hung = repair.select_replaced(platform, facts, targets, plan_part)
    whole = plan_part(targets, hung)
    return (
        whole if is_request else repair.ungate_repairs(platform, facts, whole, targets, partial(plan_part, hung=hung))
    )


def _plan_requested(
    platform: Platform, facts: Facts, targets: Mapping[str, int], named: Collection[str], replaced: frozenset[str]
) -> Plan:
    """Plan the tiers to their targets. `named` are the tiers of a manual request.

    A temporary VM that is still being cloned has no stamp yet. It is excluded, unless its run has abandoned it and a
    clone needs its name. So the plan stays the one that was approved.
    """
    facts, approved = exclude_other_runs_vms(facts), facts.known_record.approved
    plan = plan_with_warm_pool(platform, facts, targets, replaced)
    changed = {change.machine for change in plan.changes if change.kind != "discard"}
    for name in sorted(changed & approval.list_abandoned_vms(approved)):
        if find_tier(platform, name) in named:
            without = exclude_unfinished(facts, {name})
            other = plan_with_warm_pool(platform, without, targets, replaced)
            if all(change.machine != name for change in other.changes):
                facts, plan = without, other
    return plan


def _named(parameters: Parameters, record: Record) -> set[str]:
    """Return the tiers of a manually created or extended claim; empty for an end or a calendar run."""
    extended = _by_name(record).get(parameters.extend)
    return {*(parameters.tiers or (extended.tiers if extended else ()))}


def _describe_other_claims(others: Sequence[Claim], zone: str) -> list[str]:
    """Return a note about the claims that stay unchanged; [] if there are none."""
    if len(others) < 2:
        return [f"{claim.name}: {_describe_claim(claim, zone)} by {claim.by} remains" for claim in others]
    names = [claim.name for claim in others[:MAX_LISTED_CLAIMS]]
    more = [f"{len(others) - MAX_LISTED_CLAIMS} more"] if len(others) > MAX_LISTED_CLAIMS else []
    return [f"{len(others)} other events remain: {', '.join([*names, *more])}"]


def _describe_raised(parameters: Parameters, facts: Facts, claiming: Sequence[Step]) -> list[str]:
    """Return a note with the previous value of each claim that is only raised."""
    kept = {step.target for step in claiming if ", was " not in step.note}
    live = [claim for claim in list_active_claims(facts.known_record, facts.at) if claim.name in kept]
    return [f"{claim.name} was {_describe_claim(claim, parameters.zone)} by {claim.by}" for claim in live]


def _describe_end(parameters: Parameters, written: Collection[str], now: float) -> list[str]:
    """Return a note that confirms when the requested claim ends, if it is about to be stored."""
    wanted = _requested_claim(parameters)
    name = wanted.name if wanted else parameters.extend
    if parameters.until is None or name not in written or parameters.by == AUTOSCALER:
        return []
    remaining, day = format_duration(parameters.until - now), format_weekday(parameters.until, parameters.zone)
    return [f"The event ends in {remaining}, on {day}"]


def _facts_at_request(parameters: Parameters, facts: Facts) -> Facts:
    """Return the facts with the time of the request, against which claims and events are evaluated."""
    return replace(facts, at=parameters.at or facts.at)


def _claims_refused(parameters: Parameters, facts: Facts) -> list[Refusal]:
    """Return the refusals for an unknown claim, or for reducing another user's claim."""
    held = _by_name(facts.known_record)
    refusals = []
    if parameters.extend and parameters.extend not in held:
        refusals.append(
            Refusal("unknown-claim", parameters.extend, "no such claim", f"one of {', '.join(sorted(held)) or 'none'}",
                    "thems-jobs status lists the claims.")
        )  # fmt: skip
    wanted = _requested_claim(parameters)
    there = held.get(wanted.name) if wanted else None
    if wanted and there and claims.reduces_others_claim(wanted, there, facts.at):
        refusals.append(
            Refusal("claim-conflict", f"claim {there.name}",
                    f"{_describe_claim(there, parameters.zone)}, by {there.by}",
                    f"at least as many VMs, and no earlier end, from {wanted.by}",
                    "Use another claim name: the larger count applies. If the owner agrees that their event is over, "
                    f"end it: thems-jobs scale --end {there.name}.")
        )  # fmt: skip
    return refusals


def _remarks(parameters: Parameters, facts: Facts, record: Record) -> list[str]:
    """Return notes on requests that have no effect. `facts` has the claims before the change, `record` after."""
    live = _by_name(Record(claims=list_active_claims(facts.known_record, facts.at)))
    remarks = []
    if parameters.end and parameters.end not in live:
        remarks.append(f"no claim is named {parameters.end}. Active claims: {', '.join(sorted(live)) or 'none'}")
    after = _by_name(record)
    for event in parameters.calendar or ():
        there_is = after.get(event.name)
        if not event.begins_at <= facts.at < event.ends_at or not there_is or there_is.by == claims.CALENDAR:
            continue
        requested = _describe_claim(claims.build_event_claim(event), parameters.zone)
        held = _describe_claim(there_is, parameters.zone)
        if there_is.until <= facts.at:
            remarks.append(f"{event.name} was ended by {there_is.by}, but the calendar asks for {requested}")
        elif held != requested:
            remarks.append(f"{event.name} was set to {held} by {there_is.by}, but the calendar asks for {requested}")
    return remarks


def _events_that_do_not_fit(platform: Platform, parameters: Parameters, facts: Facts, record: Record) -> list[str]:
    """Return a warning for each upcoming calendar event that would exceed the capacity.

    Claims and other events that are active when its VMs are due to be created are included.
    """
    warnings = []
    for event in parameters.calendar or ():
        if not facts.at < event.begins_at <= facts.at + WARN_AHEAD_S:
            continue
        others = [*list_active_claims(record, event.begins_at)]
        others += [
            claims.build_event_claim(other)
            for other in parameters.calendar or ()
            if other != event and facts.at < other.begins_at <= event.begins_at < other.ends_at
        ]
        requested = [claims.build_event_claim(event), *others]
        targets = {name: compute_target(name, tier, requested) for name, tier in platform.tiers.items()}
        beside = f" beside {', '.join(sorted({other.name for other in others} - {event.name}))}" if others else ""
        warnings += [
            f"Event {event.name} ({format_time(event.starts_at, platform.time_zone)}) would not fit{beside}: {refusal}"
            for refusal in plan_tiers(platform, _without_leaving(platform, facts, targets), targets).refusals
            if refusal.reference in CAPACITY
        ]
    return warnings


def _without_leaving(platform: Platform, facts: Facts, targets: Mapping[str, int]) -> Facts:
    """Return the facts as they will be after the surplus VMs are removed."""
    changes = plan_tiers(platform, facts, targets).changes
    gone = {change.machine for change in changes if change.kind == "remove"}
    machines = {name: machine for name, machine in facts.machines.items() if name not in gone}
    return replace(facts, machines=machines)


def _perform(
    parameters: Parameters, platform: Platform, clients: Clients, steps: Sequence[Step], facts: Facts
) -> Mapping[str, StepResult]:
    if steps[0].action not in (Action.CLAIM, Action.DROP_CLAIM):
        return perform(platform, clients, steps, facts)
    try:
        at = _facts_at_request(parameters, facts).at
        sized = _size_request(platform, parameters, facts.known_record)
        change = guard_by_lease(facts, lambda record: plan_claims(sized, record, at)[0])
        record = clients.proxmox.change_record(change)
        return {step.key: StepResult(record=record) for step in steps}
    except ThemsError as error:
        return {step.key: StepResult(error) for step in steps}


def request_claim(platform: Platform, claim: Claim, now: float) -> Parameters:
    """Return the request that stores a claim, or ends it if it lasts no longer than `now` (Unix time)."""
    asked = Parameters(by=claim.by, at=now, zone=platform.time_zone)
    if claim.until <= now:
        return replace(asked, end=claim.name)
    return replace(asked, tiers=claim.tiers, until=claim.until, event=claim.name, reason=claim.reason)


def format_arguments(parameters: Parameters) -> tuple[str, ...]:
    """Return the command line of a request from `request_claim`."""
    if parameters.until is None:
        return "scale", "--end", parameters.end
    tiers = (word for name, count in (parameters.tiers or {}).items() for word in ("--tier", f"{name}={count}"))
    return "scale", *tiers, "--event", parameters.event, "--until", format_local_iso(parameters.until, parameters.zone)


def shrink_request(platform: Platform, parameters: Parameters, clients: Clients) -> Parameters | None:
    """Return the claim of one tier with as many VMs as fit, or None if none more does. Raise like `observe`."""
    facts, ((name, wanted),) = observe(platform, clients, None, RefreshScope()), (parameters.tiers or {}).items()
    present = sum(not machine.temporary for machine in facts.list_machines(name))
    smaller = (replace(parameters, tiers={name: count}) for count in range(wanted - 1, present, -1))
    return next(
        (one for one in smaller if not CAPACITY & {r.reference for r in plan(platform, one, facts).refusals}), None
    )


def job(platform: Platform, parameters: Parameters, clients: Clients, observed: Facts | None = None) -> Job:
    """Build the job for the runner.

    `observed` is a full observation of moments ago. It replaces the first one, but not the one under the run lock.
    """
    unused = [observed] if observed else []

    def observe_job(platform: Platform, clients: Clients, previous: Facts | None, scope: RefreshScope) -> Facts:
        return unused.pop() if unused else observe(platform, clients, previous, scope)

    return build_job(
        "scale", platform, clients, observe_job, partial(plan, platform, parameters), partial(_perform, parameters)
    )
