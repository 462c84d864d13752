"""How a release comes to the web machines that serve, and how they go back to the one before.

It is unpacked on all of them while visitors get the old one. Then one machine brings the database to what it needs, and
all of them switch within a moment. So no machine has to be drained, and no visitor meets two releases for long.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from thems_jobs.core.facts import Facts, Machine, Phase, Unknown
from thems_jobs.core.plan import Action, Change, Plan, Refusal, Step
from thems_jobs.core.record import Record, ReleaseState
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.shop.lockfile import summarize_changes

DATABASE = "database"  # the target of the step that brings it up to date
VISITORS = "visitors"  # the target of the step that watches what they get
ERROR_WATCH_S = 30.0  # how long a new release is watched; if its pages stop, it is taken back
WATCH_WITHIN_S = 300.0  # a run that goes on later than this after a release came watches it no more
INSTALL_SLOT = "release"  # the slot for machines that get an archive
INSTALLS_AT_ONCE = 4
STEPS = (Action.INSTALL, Action.SWITCH)  # that each machine needs


@dataclass(frozen=True)
class InstalledReleases:
    """The releases on one web machine: the one that its visitors get, and all that are unpacked.

    `slow`: why its pages take longer than they could, "" if they do not.
    """

    current: str
    kept: frozenset[str]
    slow: str = ""


ReleasesByMachine = Mapping[str, InstalledReleases | Unknown]


@dataclass(frozen=True)
class ReleaseFacts:
    """What each web machine has; those that were not asked are missing.

    `altered` are the files that somebody has changed by hand, with the release that they belong to.
    """

    installed: ReleasesByMachine = field(default_factory=dict)
    altered: Mapping[str, tuple[str, tuple[str, ...]]] = field(default_factory=dict)


def get_all_installed(facts: Facts) -> ReleasesByMachine:
    """Given the facts, return what the web machines have; those that were not asked are missing."""
    return facts.get(ReleaseFacts).installed


def get_installed(facts: Facts, name: str) -> InstalledReleases | None:
    """Given a machine, return its releases, or None if it gave no answer."""
    answer = get_all_installed(facts).get(name)
    return answer if isinstance(answer, InstalledReleases) else None


def list_machines_with_release(platform: Platform, facts: Facts, release: str) -> list[Machine]:
    """Return the serving web machines that have unpacked this release."""
    web = [machine for machine in facts.list_machines(platform.balancing.web_tier) if machine.phase is Phase.SERVING]
    return [machine for machine in web if (seen := get_installed(facts, machine.name)) and release in seen.kept]


def warn_modified_files(facts: Facts) -> tuple[str, ...]:
    """Return a warning for each machine where somebody has changed files by hand, in the release that it still has."""
    seen, release = facts.get(ReleaseFacts).altered, facts.known_record.delivered.release
    return tuple(
        f"{name}: somebody has changed {summarize_changes(files)}: if that is needed, put it into a plugin on the site's list; "
        f"the original is back after thems-jobs provision --replace {name}"
        for name, (of, files) in seen.items()
        if files and of == release
    )


def warn_slow_machines(facts: Facts) -> tuple[str, ...]:
    """Return a warning for each machine whose pages take longer than they could."""
    return tuple(
        f"{name}: {seen.slow}, so its pages take longer. There: sudo thems-release renew"
        for name, seen in get_all_installed(facts).items()
        if isinstance(seen, InstalledReleases) and seen.slow
    )


def list_completed_actions(facts: Facts, machine: Machine) -> tuple[Action, ...]:
    """Given a machine, return which steps to the platform's release it has behind it.

    One that serves and does not say what it has is left alone.
    """
    seen, release = get_installed(facts, machine.name), facts.known_record.delivered.release
    if seen is None:
        return STEPS if machine.phase is Phase.SERVING else ()
    if release not in seen.kept:
        return ()
    return STEPS if seen.current == release else (Action.INSTALL,)


def plan(platform: Platform, facts: Facts, release: str, why: str) -> Plan:
    """Given a release, return the remaining steps until it is the platform's and all serving machines have it."""
    machines = [m for m in facts.list_machines(platform.balancing.web_tier) if m.phase is Phase.SERVING]
    there = {machine.name: seen for machine in machines if (seen := get_installed(facts, machine.name))}
    if not there:
        return Plan(refusals=(_no_web_server_refusal(platform, facts, machines),))
    installing = [
        Step(Action.INSTALL, name, slot=INSTALL_SLOT, note=release)
        for name, seen in there.items()
        if release not in seen.kept
    ]
    steps, before = list(installing), frozenset(step.key for step in installing)
    if facts.known_record.delivered.release != release:
        steps.append(Step(Action.PUBLISH, DATABASE, before, note=release))
        before = frozenset({steps[-1].key})
    late = [name for name, seen in there.items() if seen.current != release]
    steps += [Step(Action.SWITCH, name, before | {f"{Action.INSTALL} {name}"}, note=release) for name in late]
    nodes = {machine.name: machine.node for machine in machines}
    return Plan(
        tuple(steps),
        changes=tuple(Change("release", name, nodes[name], why) for name in late),
        slots={INSTALL_SLOT: INSTALLS_AT_ONCE},
        warnings=tuple(
            f"{machine.name} does not answer, so it keeps its release: repair it with thems-jobs provision"
            for machine in machines if machine.name not in there
        ),
    )  # fmt: skip


def add_error_watch(facts: Facts, release: str, rest: Plan) -> Plan:
    """Given the steps that bring a new release to visitors, add that somebody watches what these get.

    With a shop's first release, there is none to go back to.
    """
    delivered = facts.known_record.delivered
    comes = bool(delivered.release) and any(step.action is Action.PUBLISH for step in rest.steps)
    came = delivered.release == release and bool(delivered.since) and facts.at < delivered.since + WATCH_WITHIN_S
    if not (comes or came) or rest.refusals:
        return rest
    # Not behind the switches: if one of them fails, visitors of the other machines have the release.
    after = frozenset(step.key for step in rest.steps if step.action is not Action.SWITCH)
    step = Step(Action.WATCH, VISITORS, after, note=release)
    return replace(rest, steps=(*rest.steps, step))


def _no_web_server_refusal(platform: Platform, facts: Facts, machines: list[Machine]) -> Refusal:
    reasons = {f"{name}: {seen.reason}" for name, seen in get_all_installed(facts).items() if isinstance(seen, Unknown)}
    return Refusal(
        "no-web-machine", f"tier {platform.balancing.web_tier}",
        "; ".join(sorted(reasons)) or f"{len(machines)} machines serve, and none was asked",
        "at least one web machine that serves and answers", "Repair them first: thems-jobs provision.",
    )  # fmt: skip


def predict(facts: Facts, step: Step) -> Facts:
    """Given a step that has succeeded, return the facts with its effect on releases."""
    delivered, name = facts.known_record.delivered, step.target
    release = step.note or delivered.release
    if step.action not in STEPS or not release:
        return facts
    seen = get_installed(facts, name) or InstalledReleases("", frozenset())
    seen = replace(seen, kept=seen.kept | {release}, current=release if step.action is Action.SWITCH else seen.current)
    return facts.updated(replace(facts.get(ReleaseFacts), installed={**get_all_installed(facts), name: seen}))


def predict_release_state(facts: Facts, step: Step) -> Facts:
    """Given that a release was tried, published or watched, return the facts with the new record."""
    record, delivered = facts.known_record, facts.known_record.delivered
    match step.action:
        case Action.TRY:
            delivered = mark_tested(delivered, step.note)
        case Action.PUBLISH:
            delivered = mark_published(delivered, step.note, facts.at)
        case Action.WATCH:
            delivered = replace(delivered, since=0.0)
    return replace(facts, record=replace(record, delivered=delivered))


def mark_tested(delivered: ReleaseState, release: str, locks_s: float = 0.0) -> ReleaseState:
    """Given the platform's releases, return them once this one went well on a spare machine."""
    return replace(delivered, tried=release, locks_s=locks_s)


def is_deployed(record: Record, release: str) -> bool:
    """True if this is the platform's release, and no run has left anything unfinished."""
    return record.delivered.release == release and not (record.lease or record.approved or record.intents)


def mark_published(delivered: ReleaseState, release: str, at: float = 0.0) -> ReleaseState:
    """Given the platform's releases, return them once it has this one, since a moment from which on it is watched."""
    if release == delivered.release:
        return delivered
    if release == delivered.before:  # somebody went back
        return ReleaseState(release, "", undone=delivered.release)
    return ReleaseState(release, delivered.release, since=at if delivered.release else 0.0)
