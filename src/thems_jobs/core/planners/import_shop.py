"""The plans of an import: copy and test, cut over, and roll back.

Until the cut-over, the web servers run a release that has only a maintenance page. So the cluster holds an exact copy
of the old database, and no plugin acts on it. The staging test uses a backup of that copy.
"""

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace

from thems_jobs.core.facts import Facts, Phase, Unknown
from thems_jobs.core.humanize import format_count
from thems_jobs.core.machines import gates
from thems_jobs.core.plan import Action, Plan, Refusal, Step, add_predecessors, chain
from thems_jobs.core.planners.temporary_vms import plan_temporary_vms
from thems_jobs.core.record import ImportPhase, ImportState
from thems_jobs.core.roles.database import backups
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.shop import deploy
from thems_jobs.core.shop.lockfile import Lock, summarize_changes
from thems_jobs.core.shop.manifest import Manifest
from thems_jobs.core.shop.versions import sort_key

OLD, NEW = "old-shop", "new-shop"  # targets of steps
NO_BACKUPS = "The copy is not tested on staging: that needs a backup, and backups are not configured."
CUT_OVER = "thems-jobs import cut-over"


@dataclass(frozen=True)
class Goal:
    """What a run works towards. `closed` and `release` are release IDs. `since` is its start, in Unix time.

    `url`, `server` and `dump` are as in ImportState. `refusals` are what speaks against the site manifest.
    `uncopied` is the old shop's code that the manifest lacks or has otherwise.
    """

    closed: str
    release: str = ""
    url: str = ""
    server: str = ""
    dump: str = ""
    since: float = 0.0
    skip_staging: bool = False
    refusals: tuple[Refusal, ...] = ()
    uncopied: tuple[str, ...] = ()

    @property
    def warnings(self) -> tuple[str, ...]:
        """They are no refusals, because the manifest may have been edited on purpose."""
        warning = (
            f"The old shop runs code that the site manifest lacks or has otherwise: {summarize_changes(self.uncopied)}."
            " Unless you intend that, run thems-jobs import convert again."
        )
        return (warning,) if self.uncopied else ()


@dataclass(frozen=True)
class ImportFacts:
    """`orders` are the new shop's: their number and the highest ID. The other two are about the old server."""

    orders: tuple[int, int] | Unknown = (0, 0)
    is_frozen: bool = False  # it is in our maintenance mode
    can_freeze: bool = True


def check_manifest(site: Manifest, lock: Lock, prefix: str, versions: Mapping[str, str]) -> tuple[Refusal, ...]:
    """Refuse a manifest that cannot run the old shop's database. `versions` are the old shop's, by component key."""
    remedy = "Run thems-jobs import convert, and name the new site manifest in shop.manifest."
    found = {"table_prefix": (site.table_prefix, prefix)} if site.table_prefix != prefix else {}
    found |= {
        key: (lock.parts[key].version, f"{version}, or newer") for key, version in versions.items()
        if key in lock.parts and sort_key(lock.parts[key].version) < sort_key(version)
    }  # fmt: skip
    return tuple(
        Refusal("import-manifest", key, f"the site manifest has {has}", f"as in the old shop: {wanted}", remedy)
        for key, (has, wanted) in found.items()
    )


def check_no_new_orders(state: ImportState | None, orders: tuple[int, int] | Unknown) -> tuple[Refusal, ...]:
    """Refuse if the new shop has orders that were not imported."""
    if state and state.is_copy:
        return ()
    if isinstance(orders, Unknown):
        return (Refusal("import-has-orders", NEW, orders.reason, "a count of its orders", "See: thems-jobs status"),)
    count, last = (state.orders, state.last_order) if state else (0, 0)
    if orders[0] <= count and orders[1] <= last:
        return ()
    found = f"{format_count(max(1, orders[0] - count), 'order')}{' of its own' * bool(count)}, up to #{orders[1]}"
    replacing = "Import into a new platform. To repeat an import, first run thems-jobs import rollback."
    remedy = f"Stay with the new shop. If it is closed, run {CUT_OVER}" if count else replacing
    return (Refusal("import-has-orders", NEW, f"it has {found}", "none, because they would be lost", remedy),)


def plan_copy(platform: Platform, goal: Goal, facts: Facts) -> Plan:
    """Return the remaining steps until the cluster holds a copy that has passed the staging test."""
    state, seen = facts.known_record.imported, facts.get(ImportFacts)
    state = None if state and state.phase is ImportPhase.OPEN else state
    if state and (seen.is_frozen or state.phase is ImportPhase.VERIFIED):
        return _refuse_order("a cut-over has begun", f"Run {CUT_OVER}, or thems-jobs import rollback.")
    if refusals := (*check_no_new_orders(state, seen.orders), *goal.refusals, *_check_web_servers(platform, facts)):
        return Plan(refusals=refusals)
    copied_at = _find_copy_time(goal, state)
    is_tested = bool(copied_at and state and state.tested == goal.release)
    sync = Step(Action.SYNC_SHOP, NEW, note=goal.server or f"the export {goal.dump}")
    parts = [_plan_close(platform, goal, facts), Plan(() if copied_at else (sync,))]
    cluster = get_cluster_config(platform)
    if cluster is None or cluster.backup is None:
        return _explain_copy(_join(parts), goal, state, () if copied_at else (NO_BACKUPS,))
    if state is None and facts.known_record.delivered.release:  # it may have products and pages
        parts.insert(0, backups.plan(platform, facts, goal.since))
    work = None if is_tested or goal.skip_staging else Step(Action.TEST_RELEASE, "", note=goal.release)
    if work and not any(step.action is Action.BACKUP for step in parts[0].steps):
        parts.append(backups.plan(platform, facts, copied_at or math.inf))
    first = _join(parts)
    test = plan_temporary_vms(platform, facts, (cluster.tier, platform.balancing.web_tier), work, "to test the copy")
    return _explain_copy(_join([first, test], Action.TEST_RELEASE), goal, state, ())


def _find_copy_time(goal: Goal, state: ImportState | None) -> float:
    """Return when the cluster got its copy of this source; 0 if it needs one. A new test gets a server's new data."""
    if state is None or state.phase is not ImportPhase.COPIED or not is_same_source(goal, state):
        return 0.0
    is_outdated = goal.server and state.tested != goal.release and state.synced_at < goal.since
    return 0.0 if is_outdated else state.synced_at


def is_same_source(goal: Goal, state: ImportState) -> bool:
    """Return whether the import in the record is from the goal's source."""
    return (state.url, state.server, state.dump) == (goal.url, goal.server, goal.dump)


def _explain_copy(plan: Plan, goal: Goal, state: ImportState | None, warnings: tuple[str, ...]) -> Plan:
    notes = (
        f"{goal.url} is copied from {goal.server or 'its files'}. The old shop is only read",
        *(() if state else ("The platform's present shop is closed, and all its tables are dropped",)),
    )
    is_copying = any(step.action is Action.SYNC_SHOP for step in plan.steps)
    finding = f"Nothing to do: the copy is ready. Next: {CUT_OVER}"
    warnings = (*plan.warnings, *warnings, *goal.warnings)
    return replace(plan, notes=notes if is_copying else (), finding=finding, warnings=warnings)


def plan_cut_over(platform: Platform, goal: Goal, facts: Facts) -> Plan:
    """Return the remaining steps until the new shop is open. The old one stays closed."""
    state, seen, cluster = facts.known_record.imported, facts.get(ImportFacts), get_cluster_config(platform)
    if state is None or state.phase in (ImportPhase.CLOSING, ImportPhase.COPYING):
        return _refuse_order("there is no complete copy", "Run thems-jobs import copy.")
    if state.phase is ImportPhase.OPEN:
        return Plan(finding=f"Nothing to do: {state.url} has been imported.")
    opening = deploy.plan(platform, facts, goal.release, "the imported shop opens")
    opening = _join([opening, Plan((Step(Action.FINISH_IMPORT, NEW),), warnings=goal.warnings)])
    if state.phase is ImportPhase.VERIFIED:
        if seen.is_frozen or not state.server or check_no_new_orders(state, seen.orders):
            return opening
        return _refuse_order("the old shop was reopened during the cut-over", "Run thems-jobs import rollback.")
    if cluster and cluster.backup and state.tested != goal.release and not goal.skip_staging:
        remedy = "Run thems-jobs import copy again, or add --skip-staging."
        return _refuse_order("the site manifest's release has not passed the staging test", remedy)
    if refusals := (*goal.refusals, *_check_web_servers(platform, facts), *_check_can_freeze(state, seen)):
        return Plan(refusals=refusals)
    steps = [Step(Action.SYNC_SHOP, NEW)] if state.synced_at < goal.since else []
    steps = [*steps, Step(Action.FREEZE_SHOP, OLD)] if state.server and not seen.is_frozen else []
    unpacking = Plan(tuple(step for step in opening.steps if step.action is Action.UNPACK_RELEASE))
    rest = replace(opening, steps=tuple(step for step in opening.steps if step not in unpacking.steps))
    plan = _join([unpacking, Plan(chain([*steps, Step(Action.VERIFY_SHOP, NEW)])), rest])
    note = (
        f"This changes the old server: a file .maintenance in {state.server} closes {state.url}, and stays"
        if state.server
        else f"Orders that {state.url} has taken since its export are not in the new shop. It must be closed"
    )
    return replace(plan, notes=(note, "Until the new shop's first order, thems-jobs import rollback goes back"))


def plan_rollback(platform: Platform, goal: Goal, facts: Facts) -> Plan:
    """Return the remaining steps until the new shop is closed and the old one is open."""
    state, seen = facts.known_record.imported, facts.get(ImportFacts)
    if state is None:
        return _refuse_order("no shop has been imported", "To undo an update, run thems-jobs wordpress-rollback.")
    if state.phase not in (ImportPhase.VERIFIED, ImportPhase.OPEN):
        steps = (Step(Action.THAW_SHOP, OLD),) if seen.is_frozen else ()
        return Plan(steps, finding="Nothing to do: the old shop has not been closed by a cut-over.")
    if refusals := check_no_new_orders(state, seen.orders):
        return Plan(refusals=refusals)
    plan = _join([_plan_close(platform, goal, facts), Plan((Step(Action.THAW_SHOP, OLD),))])
    return replace(plan, notes=("Changes in the new shop since the cut-over, such as an order's status, are lost",))


def _plan_close(platform: Platform, goal: Goal, facts: Facts) -> Plan:
    """Return the steps that deploy the release with the maintenance page."""
    plan, publish = (
        deploy.plan(platform, facts, goal.closed, "it shows a maintenance page"),
        Step(Action.PUBLISH, deploy.DATABASE),
    )
    close = Step(Action.CLOSE_SHOP, NEW)
    steps = (
        replace(close, after=step.after) if step.key == publish.key
        else add_predecessors(step, frozenset({close.key})) if publish.key in step.after else step
        for step in plan.steps
    )  # fmt: skip
    return replace(plan, steps=tuple(steps))


def _join(plans: Iterable[Plan], waiting: Action | None = None) -> Plan:
    """Return plans as one, in which each waits for those before it; with `waiting`, only such steps do."""
    joined = Plan()
    for plan in plans:
        before = frozenset(step.key for step in joined.steps)
        steps = (add_predecessors(step, before) if waiting in (None, step.action) else step for step in plan.steps)
        joined = Plan(
            (*joined.steps, *steps), tuple(dict.fromkeys((*joined.refusals, *plan.refusals))),
            (*joined.changes, *plan.changes), {**joined.slots, **plan.slots}, (*joined.warnings, *plan.warnings),
        )  # fmt: skip
    return joined


def _check_web_servers(platform: Platform, facts: Facts) -> list[Refusal]:
    """Refuse if a web server could go on running an earlier release, or could not run this one."""
    tier = platform.balancing.web_tier
    names = [
        machine.name for machine in facts.list_machines(tier)
        if machine.phase is Phase.SERVING
        and (not deploy.get_installed(facts, machine.name) or machine.converged != facts.configurations.get(tier))
    ]  # fmt: skip
    found = Refusal(
        "no-web-server", ", ".join(names), "unreachable or outdated", "neither", "Run thems-jobs provision."
    )
    return [*gates.check_record(platform, facts), *([found] if names else [])]


def _check_can_freeze(state: ImportState, seen: ImportFacts) -> tuple[Refusal, ...]:
    required, remedy = "write access, for the file .maintenance", "Log in as the directory's owner."
    return () if seen.can_freeze else (Refusal("import-source", state.server, "it is read-only", required, remedy),)


def _refuse_order(found: str, remedy: str) -> Plan:
    return Plan(refusals=(Refusal("import-order", "import", found, "convert, copy, cut-over, in this order", remedy),))
