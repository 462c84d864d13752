"""Plans that deploy a release to the serving web servers, or roll back to the previous one.

The release is unpacked on all of them while the old one still serves. One of them then runs the database migrations,
and all activate it almost at once. No web server has to be drained, and two releases serve side by side only briefly.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from thems_jobs.core.facts import Facts, Machine, Phase, Unknown
from thems_jobs.core.plan import Action, Change, Plan, Refusal, Step
from thems_jobs.core.record import ImportPhase, Record, ReleaseState
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.shop.lockfile import summarize_changes

DATABASE = "database"  # target of the migration step
VISITORS = "visitors"  # target of the step that watches live traffic for fatal errors
ERROR_WATCH_S = 30.0  # after the last activation; confirmed fatal errors until then roll a new release back
WATCH_WITHIN_S = 7200.0  # after a deployment; the next hourly run catches up on an interrupted watch
INSTALL_SLOT = "release"  # concurrency slot for uploading and unpacking archives
INSTALLS_AT_ONCE = 4
STEPS = (Action.UNPACK_RELEASE, Action.ACTIVATE_RELEASE)  # required on every web server


@dataclass(frozen=True)
class InstalledReleases:
    """The releases on one web server: `current` is active, `kept` are all that are unpacked.

    `slow` is the reason why its response times are degraded, or "".
    """

    current: str
    kept: frozenset[str]
    slow: str = ""


ReleasesByMachine = Mapping[str, InstalledReleases | Unknown]


@dataclass(frozen=True)
class ReleaseFacts:
    """Installed releases by VM name. Web servers that were not queried are absent.

    `altered` maps a VM name to (release, files of that release that were modified by hand).
    """

    installed: ReleasesByMachine = field(default_factory=dict)
    altered: Mapping[str, tuple[str, tuple[str, ...]]] = field(default_factory=dict)


def get_all_installed(facts: Facts) -> ReleasesByMachine:
    """Return the installed releases by VM name. Web servers that were not queried are absent."""
    return facts.get(ReleaseFacts).installed


def get_installed(facts: Facts, name: str) -> InstalledReleases | None:
    """Return a web server's releases, or None if it was not queried or did not respond."""
    status = get_all_installed(facts).get(name)
    return status if isinstance(status, InstalledReleases) else None


def list_machines_with_release(platform: Platform, facts: Facts, release: str) -> list[Machine]:
    """Return the serving web servers on which this release is unpacked."""
    web = [machine for machine in facts.list_machines(platform.balancing.web_tier) if machine.phase is Phase.SERVING]
    return [machine for machine in web if (seen := get_installed(facts, machine.name)) and release in seen.kept]


def warn_modified_files(facts: Facts) -> tuple[str, ...]:
    """Return a warning for each web server whose files of the current release were modified by hand."""
    seen, release = facts.get(ReleaseFacts).altered, facts.known_record.delivered.release
    return tuple(
        f"{name}: modified by hand: {summarize_changes(files)}. To keep the change, move it into a plugin in the "
        f"site manifest. To restore the original: thems-jobs provision --replace {name}"
        for name, (of, files) in seen.items()
        if files and of == release
    )


def warn_slow_machines(facts: Facts) -> tuple[str, ...]:
    """Return a warning for each web server with degraded response times."""
    return tuple(
        f"{name}: {seen.slow}, so it responds more slowly. Run on that VM: sudo thems-release renew"
        for name, seen in get_all_installed(facts).items()
        if isinstance(seen, InstalledReleases) and seen.slow
    )


def list_completed_actions(facts: Facts, machine: Machine) -> tuple[Action, ...]:
    """Return the deployment steps that a web server has completed for the platform's current release.

    A serving web server that does not report its releases counts as complete, so that it is left unchanged.
    """
    seen, release = get_installed(facts, machine.name), facts.known_record.delivered.release
    if seen is None:
        return STEPS if machine.phase is Phase.SERVING else ()
    if release not in seen.kept:
        return ()
    return STEPS if seen.current == release else (Action.UNPACK_RELEASE,)


def plan(platform: Platform, facts: Facts, release: str, reason: str) -> Plan:
    """Return the remaining steps to make `release` current and activate it on all serving web servers."""
    machines = [m for m in facts.list_machines(platform.balancing.web_tier) if m.phase is Phase.SERVING]
    there = {machine.name: seen for machine in machines if (seen := get_installed(facts, machine.name))}
    if not there:
        return Plan(refusals=(_no_web_server_refusal(platform, facts, machines),))
    installing = [
        Step(Action.UNPACK_RELEASE, name, slot=INSTALL_SLOT, note=release)
        for name, seen in there.items()
        if release not in seen.kept
    ]
    steps, before = list(installing), frozenset(step.key for step in installing)
    if facts.known_record.delivered.release != release:
        steps.append(Step(Action.PUBLISH, DATABASE, before, note=release))
        before = frozenset({steps[-1].key})
    late = [name for name, seen in there.items() if seen.current != release]
    steps += [
        Step(Action.ACTIVATE_RELEASE, name, before | {f"{Action.UNPACK_RELEASE} {name}"}, note=release) for name in late
    ]
    nodes = {machine.name: machine.node for machine in machines}
    return Plan(
        tuple(steps),
        changes=tuple(Change("release", name, nodes[name], reason) for name in late),
        slots={INSTALL_SLOT: INSTALLS_AT_ONCE},
        warnings=tuple(
            f"{machine.name} is unreachable and keeps its old release. Repair it with thems-jobs provision"
            for machine in machines if machine.name not in there
        ),
    )  # fmt: skip


def wait_for_import(record: Record, is_scheduled: bool) -> Plan | None:
    """Return the plan of a deployment during an import, which would run WordPress on the copy; otherwise None."""
    state = record.imported
    if state is None or state.phase is ImportPhase.OPEN or (state.phase is ImportPhase.CLOSING and not is_scheduled):
        return None
    if is_scheduled:
        return Plan(finding=f"Nothing is updated while {state.url} is being imported.")
    remedy = "To test a changed site manifest, run thems-jobs import copy. To open the shop: thems-jobs import cut-over"
    return Plan(refusals=(Refusal("import-order", "the shop", f"{state.url} is being imported", "no import", remedy),))


def add_error_watch(facts: Facts, release: str, rest: Plan) -> Plan:
    """Return the deployment plan `rest` with a step that watches live traffic for fatal errors.

    A shop's first release is not watched, because there is nothing to roll back to.
    """
    delivered = facts.known_record.delivered
    comes = bool(delivered.release) and any(step.action is Action.PUBLISH for step in rest.steps)
    is_switching = any(step.action is Action.ACTIVATE_RELEASE for step in rest.steps)
    is_due = _is_watch_due(delivered, facts.at) or (is_switching and bool(delivered.since))
    came = delivered.release == release and is_due
    if not (comes or came) or rest.refusals:
        return rest
    # Independent of the activation steps: if one fails, the other web servers still serve the new release.
    after = frozenset(step.key for step in rest.steps if step.action is not Action.ACTIVATE_RELEASE)
    step = Step(Action.WATCH_ERRORS, VISITORS, after, note=release)
    return replace(rest, steps=(*rest.steps, step))


def _is_watch_due(delivered: ReleaseState, now: float) -> bool:
    return bool(delivered.since) and now < delivered.since + WATCH_WITHIN_S


def _no_web_server_refusal(platform: Platform, facts: Facts, machines: list[Machine]) -> Refusal:
    reasons = {f"{name}: {seen.reason}" for name, seen in get_all_installed(facts).items() if isinstance(seen, Unknown)}
    return Refusal(
        "no-web-server", f"tier {platform.balancing.web_tier}",
        "; ".join(sorted(reasons)) or f"{len(machines)} web servers are serving, and none was queried",
        "at least one serving, reachable web server", "Repair them first: thems-jobs provision.",
    )  # fmt: skip


def predict(facts: Facts, step: Step) -> Facts:
    """Return the facts with the installed releases as they will be after `step` succeeds."""
    delivered, name = facts.known_record.delivered, step.target
    release = step.note or delivered.release
    if step.action not in STEPS or not release:
        return facts
    seen = get_installed(facts, name) or InstalledReleases("", frozenset())
    seen = replace(
        seen, kept=seen.kept | {release}, current=release if step.action is Action.ACTIVATE_RELEASE else seen.current
    )
    return facts.updated(replace(facts.get(ReleaseFacts), installed={**get_all_installed(facts), name: seen}))


def predict_release_state(facts: Facts, step: Step) -> Facts:
    """Return the facts with the record as it will be after a staging test, migration or error watch succeeds."""
    record, delivered = facts.known_record, facts.known_record.delivered
    match step.action:
        case Action.TEST_RELEASE:
            delivered = mark_tested(delivered, step.note)
        case Action.PUBLISH:
            delivered = mark_published(delivered, step.note, facts.at)
        case Action.RETURN_RELEASE:
            delivered = ReleaseState(step.note)
        case Action.WATCH_ERRORS:
            delivered = replace(delivered, since=0.0)
    return replace(facts, record=replace(record, delivered=delivered))


def mark_tested(delivered: ReleaseState, release: str, locks_s: float = 0.0) -> ReleaseState:
    """Return the release state after `release` has passed its staging test."""
    return replace(delivered, tried=release, locks_s=locks_s)


def is_deployed(record: Record, release: str, now: float) -> bool:
    """Return whether `release` is current and watched, and no run is active or unfinished. `now` is Unix time."""
    is_unfinished = record.lease or record.approved or record.intents or _is_watch_due(record.delivered, now)
    return record.delivered.release == release and not is_unfinished


def has_other_release(facts: Facts) -> bool:
    """Return whether a serving web server reports a release other than the platform's, as after a halted deployment."""
    release = facts.known_record.delivered.release
    serving = [get_installed(facts, name) for name, one in facts.machines.items() if one.phase is Phase.SERVING]
    return any(seen and seen.current != release for seen in serving)


def mark_published(delivered: ReleaseState, release: str, at: float = 0.0) -> ReleaseState:
    """Return the release state with `release` current. `at` (Unix time) is the start of the error watch."""
    if release == delivered.release:
        return delivered
    if release == delivered.before:  # a rollback
        return ReleaseState(release, "", undone=delivered.release)
    return ReleaseState(release, delivered.release, since=at if delivered.release else 0.0)
