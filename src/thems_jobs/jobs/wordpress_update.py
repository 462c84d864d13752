"""wordpress-update: bring the shop to what its list in git says; the first run installs it."""

import os
import secrets
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from thems_jobs.clients.advisories import VulnerabilityFeed
from thems_jobs.clients.releases import Archives
from thems_jobs.clients.wordpress_org import WordPressOrg
from thems_jobs.config.site_file import get_lock_path, read_lock, read_manifest
from thems_jobs.core import times
from thems_jobs.core.facts import Facts
from thems_jobs.core.job import Job, RefreshScope, StepResult
from thems_jobs.core.plan import Action, Plan, Refusal, Step
from thems_jobs.core.planners import staging
from thems_jobs.core.record import Record, ReleaseState, describe_current_event
from thems_jobs.core.schema.platform import Platform, ShopConfig
from thems_jobs.core.shop import deploy
from thems_jobs.core.shop.deploy import ReleaseFacts
from thems_jobs.core.shop.lockfile import (
    ROLLED_BACK_REASON,
    Lock,
    bisect,
    component_in_error,
    describe_changes,
    find_faulty_version,
    format_component,
    list_updated_components,
    record_previous_versions,
    roll_back_lock,
    select_updates,
    summarize_changes,
    unfixed_changes,
)
from thems_jobs.core.shop.manifest import Manifest
from thems_jobs.core.shop.vulnerabilities import Vulnerability, vulnerable_components
from thems_jobs.errors import StepFailed, ThemsError, Transient, Unreachable, UsageError
from thems_jobs.ops.clients import Clients, build_job
from thems_jobs.ops.connect import open_archives
from thems_jobs.ops.inventory.observe import observe
from thems_jobs.ops.perform import guard_by_lease, perform
from thems_jobs.ops.roles.web import observe_modified_files, observe_releases, restore_cron_events
from thems_jobs.ops.shop.build_release import ReleaseBuilder
from thems_jobs.ops.shop.error_watch import watch_fatal_errors
from thems_jobs.ops.shop.repository import SiteFiles
from thems_jobs.ops.shop.staging import StagingEnvironment, is_release_broken, run_staging_test

STALE_S = 2 * 86400  # a list of known holes that is older is of little use
REASON_LIMIT = 200  # characters of why a version is left out
LONG_S = 5.0  # all orders wait while tables are changed
NO_SHOP = "Nothing to do: there is no shop yet. A person installs it: thems-jobs wordpress-update"
NOTHING_NEW = "Nothing to do: there is no newer version that the shop could take now."
WAITING_FOR_WINDOW = (
    "The new release waits for {}: bringing the database up to date stops all orders for {:.0f} s. "
    "When few people buy: thems-jobs wordpress-update"
)


@dataclass(frozen=True)
class Parameters:
    """The release that the shop is to have, what changes with it, and the site. `anew`: even if it was taken back."""

    site: Manifest
    lock: Lock
    changed: tuple[str, ...] = ()
    anew: bool = False
    waiting: tuple[str, ...] = ()  # newer versions that are not taken yet, and why
    hourly: bool = False  # then nothing new begins during an event, or holds up all orders for long
    looks_right: bool = False  # somebody has compared the pictures of the new release
    untried: bool = False  # it must be quick: visitors are the first to see the new release
    warnings: tuple[str, ...] = ()  # about known holes
    workshop: ReleaseBuilder | None = None  # which made the release, and can make others
    unmended: tuple[str, ...] = ()  # changes that somebody went back from, and that are still there

    @property
    def old(self) -> Lock:
        """The lock before this update."""
        return self.workshop.old if self.workshop else Lock()


def validate(platform: Platform) -> list[str]:
    """Given a platform, return why it has no shop to update."""
    if platform.shop is None:
        return ["The platform file has no section `shop`: there is nothing to update."]
    return []


def prepare(platform: Platform, delivered: ReleaseState, anew: bool, say: Callable[[str], None]) -> Parameters:
    """Given a shop's platform and releases, choose the versions of all parts, and make a release if anything is new.

    No machine is asked or changed; `say` tells a person what goes on. Raise UsageError, Refused or Unreachable if that
    is impossible.
    """
    shop = _shop_of(platform)
    files, archives = SiteFiles(shop), open_archives(platform) or Archives(Path(shop.folder), None)
    with files.lock_folder(say):
        path = files.fetch_manifest()
        site, last = read_manifest(path), read_lock(get_lock_path(path))
        old, undone = _before_update(last, delivered, anew)
        missing = not shop.bucket and not archives.is_cached(old.release)
        holes, stale = _find_vulnerabilities(shop, [*site.components])
        workshop = ReleaseBuilder(site, path.parent, archives, WordPressOrg(), old, say, holes)
        new = workshop.resolve(anew or missing)
    open_still = vulnerable_components(new.parts, holes).values()
    warnings = (
        *stale,
        *workshop.warnings,
        *(f"A known hole stays open, as no newer version closes it: {hole}" for hole in open_still),
    )
    return Parameters(
        site, new, describe_changes(old, new) if new.release != old.release else (), anew, tuple(workshop.waiting),
        warnings=warnings, workshop=workshop, unmended=unfixed_changes(undone, new),
    )  # fmt: skip


def _before_update(last: Lock, delivered: ReleaseState, anew: bool) -> tuple[Lock, Lock]:
    """Given the lock, return that of the shop's present release, and that of one which somebody went back from."""
    if anew:
        kept = {name: why for name, why in last.left_out.items() if why != ROLLED_BACK_REASON}
        return replace(last, left_out=kept), Lock()
    if last.before and last.release == delivered.undone:
        return roll_back_lock(last, delivered.release), last
    return last, Lock()


def _find_vulnerabilities(shop: ShopConfig, keys: list[str]) -> tuple[list[Vulnerability], tuple[str, ...]]:
    """Return the known holes of these parts, and a warning if the list of them is old."""
    if shop.advisories is None:
        return [], ()
    known, why = VulnerabilityFeed(shop.advisories, Path(shop.folder)), ""
    try:
        known.refresh()
    except Unreachable as error:
        why = str(error)
    stale = (f"The list of known holes is out of date. {why}",) if known.get_age_s() > STALE_S else ()
    return known.find(keys), stale


def observe_job(
    parameters: Parameters, platform: Platform, clients: Clients, previous: Facts | None, asked: RefreshScope
) -> Facts:
    """Given the previous facts, return the current ones, with the releases that web machines have.

    If there is nothing new in this hour, the platform's record is enough.
    """
    if previous is None and parameters.hourly and not parameters.changed:
        clients.proxmox.fetch_resources()  # also finds the record
        record = clients.read_record()
        if isinstance(record, Record) and deploy.is_deployed(record, parameters.lock.release):
            return Facts(clients.clock.now(), record)
    facts = observe(platform, clients, previous, asked)
    if previous is not None:
        facts = facts.updated(replace(facts.get(ReleaseFacts), altered=previous.get(ReleaseFacts).altered))
    if not facts.known_record.delivered.release:  # otherwise they have been asked
        facts = observe_releases(platform, clients, facts, None if previous is None or asked.full else asked)
    return facts if previous else observe_modified_files(clients, facts)


def plan(platform: Platform, parameters: Parameters, facts: Facts) -> Plan:
    """Given the facts, return the remaining steps until all web machines have the release."""
    delivered, release = facts.known_record.delivered, parameters.lock.release
    if not facts.machines and deploy.is_deployed(facts.known_record, release):
        return Plan(finding=NOTHING_NEW, notes=parameters.waiting, warnings=parameters.warnings)
    if (release == delivered.undone or parameters.unmended) and not parameters.anew:
        back = deploy.plan(platform, facts, delivered.release, "it was taken back")
        return back if back.steps else Plan(refusals=(_rolled_back_refusal(delivered.undone, parameters.unmended),))
    if parameters.hourly and not delivered.release:
        return Plan(finding=NO_SHOP)
    event = describe_current_event(facts.known_record, facts.at, platform.time_zone)
    if parameters.hourly and release != delivered.release and event:
        return Plan(finding=f"Nothing is updated during {event}.")
    hours = parameters.site.quiet_hours
    holds_up = release == delivered.tried and delivered.locks_s > LONG_S
    if parameters.hourly and holds_up and not times.is_within(hours, facts.at, platform.time_zone):
        waits = Plan(finding=WAITING_FOR_WINDOW.format(hours or "a person", delivered.locks_s))
        return staging.prepend_staging_test(platform, facts, release, waits)
    words = summarize_changes(parameters.changed)
    remaining = deploy.plan(platform, facts, release, words or "it has an older release")
    remaining = deploy.add_error_watch(facts, release, remaining)
    if not parameters.untried:
        remaining = staging.prepend_staging_test(platform, facts, release, remaining)
    notes = (*((f"New: {words}",) if words and remaining.steps else ()), *parameters.waiting)
    warnings = (
        *parameters.warnings,
        *remaining.warnings,
        *deploy.warn_modified_files(facts),
        *deploy.warn_slow_machines(facts),
    )
    return replace(remaining, notes=notes, warnings=warnings)


def _rolled_back_refusal(release: str, unmended: Sequence[str]) -> Refusal:
    return Refusal(
        "release-taken-back", f"release {release[:12]}",
        f"it was taken back, and {summarize_changes(unmended) or 'all'} would be the same again", "a change",
        "Mend what was wrong, or name another version in the site's list; or insist with --anew.",
        deploy.VISITORS,  # nothing that happens during a run can open this gate, so none waits for it
    )  # fmt: skip


def perform_steps(
    parameters: Parameters, platform: Platform, clients: Clients, steps: Sequence[Step], facts: Facts
) -> Mapping[str, StepResult]:
    """Carry out steps; three of them only this job has: to try the release, to bring the database to it, to watch it.

    If a new version is the reason why the release fails, it is left out from now on.
    """
    done: Mapping[str, StepResult]
    own = {Action.TRY: _test_release, Action.PUBLISH: _publish, Action.WATCH: _watch_errors}.get(steps[0].action)
    if own is None:
        done = perform(platform, clients, steps, facts)
    else:
        try:
            done = {step.key: own(platform, parameters, clients, facts, step) for step in steps}
        except ThemsError as error:
            done = {step.key: StepResult(error) for step in steps}
    for failed in [one.error for one in done.values() if one.error and one.error.reference == "release-failed"]:
        try:
            _block_version(
                _shop_of(platform), find_faulty_version(parameters.old, parameters.lock, failed.detail), failed
            )
        except ThemsError as error:
            failed.remedy += f" That could not be written down: {error}"
    return done


def _test_release(platform: Platform, parameters: Parameters, clients: Clients, facts: Facts, step: Step) -> StepResult:
    """Try the release on a spare machine. If it fails and PHP names no part, find out which one it is."""
    site, web, shop = parameters.site, facts.machines[step.target], _shop_of(platform)
    ground = StagingEnvironment(platform, clients, facts, web, site, _install_settings(shop, site))
    done = run_staging_test(ground, facts.known_record.delivered.release, step.note, parameters.looks_right)
    failed = done.error if done.error and done.error.reference == "release-failed" else None
    workshop, old, new = parameters.workshop, parameters.old, parameters.lock
    if failed is None or workshop is None or find_faulty_version(old, new, failed.detail):
        return done

    def breaks(taken: Sequence[str]) -> bool:
        with SiteFiles(shop).lock_folder():
            release = workshop.build_release(select_updates(old, new, taken))
        return is_release_broken(ground, release)

    suspects = list_updated_components(old, new)
    if not breaks(suspects):
        return replace(done, error=Transient(failed.subject, f"{failed.detail} It did not happen again."))
    if suspects and not breaks(()):
        _block_version(shop, format_component(new, bisect(suspects, breaks)), failed)
    return done


def _block_version(shop: ShopConfig, name: str, error: ThemsError) -> None:
    """Write down which new version broke a release, if any, and tell so: the next update goes on without it."""
    if not name:
        return
    files, words = SiteFiles(shop), name.partition("/")[2] or name
    with files.lock_folder():
        old = read_lock(get_lock_path(files.fetch_manifest()))
        told = replace(old, left_out={**old.left_out, name: " ".join(error.detail.split())[:REASON_LIMIT]})
        files.write_lockfile(told, f"Leave out {words}\n\n{error.detail}")
    error.remedy = f"It is {words}, which is left out from now on. Run the same command again for all the others."


def _publish(platform: Platform, parameters: Parameters, clients: Clients, facts: Facts, step: Step) -> StepResult:
    shop = _shop_of(platform)
    release = step.note
    machine = deploy.list_machines_with_release(platform, facts, release)[0]
    told = clients.releases.migrate(machine.name, machine.address, release, _install_settings(shop, parameters.site))
    _write_lockfile(shop, parameters, str(told["php"]))
    had = facts.known_record.delivered
    if clients.archives:
        clients.archives.upload(release, (had.release, had.before, had.undone, had.tried))
    now = clients.clock.now()
    change = guard_by_lease(facts, lambda r: replace(r, delivered=deploy.mark_published(r.delivered, release, now)))
    record = clients.proxmox.change_record(change)
    person = shop.administrator
    where = f"log in at {shop.address}/wp-admin/ as {person.name}; the password is in {person.password_file}"
    return StepResult(record=record, message=where if told["installed"] else "")


def _watch_errors(platform: Platform, parameters: Parameters, clients: Clients, facts: Facts, step: Step) -> StepResult:
    """See whether pages stop now that visitors use the release. If so, they get the one before again."""
    machines = {
        machine.name: machine.address for machine in deploy.list_machines_with_release(platform, facts, step.note)
    }

    def is_new(error: str) -> bool:
        return bool(component_in_error(parameters.old, parameters.lock, error))

    def somebody_waits() -> bool:
        return parameters.hourly and isinstance(record := clients.read_record(), Record) and bool(record.asks)

    since = facts.known_record.delivered.since
    error = watch_fatal_errors(clients, machines, since, is_new, somebody_waits)
    if error is None:
        return StepResult()
    if not error:
        change = guard_by_lease(facts, lambda r: replace(r, delivered=replace(r.delivered, since=0.0)))
        return StepResult(record=clients.proxmox.change_record(change))
    if parameters.anew:  # somebody insists on it
        remedy, record = "To go back: thems-jobs wordpress-rollback", None
    else:
        remedy, record = "They get the release before again. Mend what is wrong.", _roll_back(platform, clients, facts)
    return StepResult(StepFailed(step.target, f"pages stop: {error}.", remedy, "release-failed"), record=record)


def _roll_back(platform: Platform, clients: Clients, facts: Facts) -> Record:
    """Give visitors the release before; return the record. Where that fails now, the plan has it done again."""
    undone = facts.known_record.delivered
    change = guard_by_lease(facts, lambda r: replace(r, delivered=deploy.mark_published(r.delivered, undone.before)))
    record = clients.proxmox.change_record(change)
    for machine in deploy.list_machines_with_release(platform, facts, undone.before):
        step = Step(Action.SWITCH, machine.name, note=undone.before)
        perform(platform, clients, [step], replace(facts, record=record))
    restore_cron_events(platform, clients, facts, undone.before, undone.release)
    return record


def _write_lockfile(shop: ShopConfig, parameters: Parameters, php: str) -> None:
    """Write down what the shop has now, beside its list."""
    first = "Update the shop" if len(parameters.changed) != 1 else f"Update {parameters.changed[0]}"
    files, new = SiteFiles(shop), replace(record_previous_versions(parameters.old, parameters.lock), php=php)
    with files.lock_folder():
        files.write_lockfile(new, "\n".join([first, "", *parameters.changed]))


def _shop_of(platform: Platform) -> ShopConfig:
    if platform.shop is None:
        raise ValueError("a release on a platform that has no shop")
    return platform.shop


def _install_settings(shop: ShopConfig, site: Manifest) -> dict[str, object]:
    """Return what a first installation needs. The administrator's password is made if there is none."""
    person = {"name": shop.administrator.name, "email": shop.administrator.email, "password": _password(shop)}
    return {"title": site.title, "language": site.language, "administrator": person}


def _password(shop: ShopConfig) -> str:
    path = Path(shop.administrator.password_file)
    try:
        with open(path, "x", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
            file.write(secrets.token_urlsafe(18) + "\n")
    except FileExistsError:
        pass
    except OSError as error:
        raise UsageError(
            "unreadable-file", str(path), [f"the password cannot be written there ({error.strerror})."]
        ) from error
    if not (password := path.read_text().strip()):
        raise UsageError("unreadable-file", str(path), ["this is to have the administrator's password, and is empty."])
    return password


def job(platform: Platform, parameters: Parameters, clients: Clients) -> Job:
    """Given a platform and its clients, return the job for the runner."""
    return build_job(
        "wordpress-update",
        platform,
        clients,
        partial(observe_job, parameters),
        partial(plan, platform, parameters),
        partial(perform_steps, parameters),
    )


def list_vulnerability_warnings(platform: Platform) -> tuple[str, ...]:
    """Return a sentence for each part of the shop with a known hole, as far as the machine that runs the jobs knows."""
    shop = platform.shop
    if shop is None or shop.advisories is None:
        return ()
    parts = read_lock(get_lock_path(SiteFiles(shop).get_cached_manifest())).parts
    return tuple(
        vulnerable_components(parts, VulnerabilityFeed(shop.advisories, Path(shop.folder)).find([*parts])).values()
    )
