"""The `wordpress-update` command: test and deploy the site manifest's release. The first run installs the shop."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from thems_jobs.clients.advisories import VulnerabilityFeed
from thems_jobs.clients.haproxy_stats import fetch_errors
from thems_jobs.clients.releases import Archives
from thems_jobs.clients.shop_check import check_shop
from thems_jobs.clients.wordpress_org import WordPressOrg
from thems_jobs.config.site_file import get_lock_path, read_lock, read_manifest
from thems_jobs.core import times
from thems_jobs.core.facts import Facts
from thems_jobs.core.humanize import format_count
from thems_jobs.core.job import Job, RefreshScope, StepResult
from thems_jobs.core.monitoring.shop import build_check_settings
from thems_jobs.core.plan import Action, Plan, Refusal, Step
from thems_jobs.core.planners import staging
from thems_jobs.core.record import Record, ReleaseState, describe_current_event
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.schema.shop import ShopConfig
from thems_jobs.core.shop import deploy
from thems_jobs.core.shop.deploy import ReleaseFacts
from thems_jobs.core.shop.known_plugins import warn_known_plugins
from thems_jobs.core.shop.lockfile import (
    ROLLED_BACK_REASON,
    Lock,
    bisect,
    component_in_error,
    describe_changes,
    find_faulty_version,
    format_component,
    list_updated_components,
    roll_back_lock,
    select_updates,
    summarize_changes,
    unfixed_changes,
    warn_of_old_secrets,
)
from thems_jobs.core.shop.manifest import Manifest
from thems_jobs.core.shop.vulnerabilities import Vulnerability, list_fixes, vulnerable_components
from thems_jobs.errors import ThemsError, Transient, Unreachable
from thems_jobs.ops.clients import Clients, build_job
from thems_jobs.ops.connect import open_archives
from thems_jobs.ops.inventory.observe import observe
from thems_jobs.ops.perform import guard_by_lease, perform
from thems_jobs.ops.release_history import record_deployment
from thems_jobs.ops.roles.web import observe_modified_files, observe_releases, run_rollback_hooks
from thems_jobs.ops.shop.build_release import ReleaseBuilder
from thems_jobs.ops.shop.error_watch import BASELINE_S, Switches, find_new_errors, judge_suspicion, watch_fatal_errors
from thems_jobs.ops.shop.known_plugins import read_known_plugins
from thems_jobs.ops.shop.publish import Release, publish_release
from thems_jobs.ops.shop.repository import SiteFiles
from thems_jobs.ops.shop.staging import StagingEnvironment, is_release_broken, run_staging_test

STALE_S = 2 * 86400  # warn if the vulnerability feed is older
REASON_LIMIT = 200  # maximum length of the reason stored for a blocked version
LONG_S = 5.0  # migrations block all orders; longer ones wait for the maintenance window
NO_SHOP = "Nothing to do: the shop is not installed yet. Install it manually: thems-jobs wordpress-update"
NOTHING_NEW = "Nothing to do: no eligible updates."
WAITING_FOR_WINDOW = (
    "The new release waits for {}: its database migrations block all orders for {:.0f} s. Later updates wait with it. "
    "To deploy it at a quiet time, run: thems-jobs wordpress-update"
)


@dataclass(frozen=True)
class Parameters:
    """The manifest, the release to deploy and its changes, and the options of `wordpress-update`."""

    site: Manifest
    lock: Lock
    changed: tuple[str, ...] = ()
    force: bool = False
    waiting: tuple[str, ...] = ()  # newer versions that are deferred, with reasons
    scheduled: bool = False  # deploy nothing during an event; defer long migrations
    accept_visual_changes: bool = False  # the operator has reviewed the screenshots
    skip_staging: bool = False  # deploy without the staging test
    warnings: tuple[str, ...] = ()  # about the manifest and vulnerabilities
    conflicts: tuple[str, ...] = ()  # warnings about known plugins; scheduled runs show them only when they deploy
    builder: ReleaseBuilder | None = None  # built this release; builds others for bisection
    unfixed: tuple[str, ...] = ()  # rolled-back changes that this release still contains

    @property
    def old(self) -> Lock:
        """The lock file before this update."""
        return self.builder.old if self.builder else Lock()

    @property
    def built(self) -> Release:
        """The release to deploy."""
        return Release(self.site, self.old, self.lock, self.changed)


def validate(platform: Platform) -> list[str]:
    """Return an error message if the platform has no shop."""
    if platform.shop is None:
        return ["The platform file has no section `shop`: there is nothing to update."]
    return []


def prepare(platform: Platform, delivered: ReleaseState, force: bool, on_progress: Callable[[str], None]) -> Parameters:
    """Resolve the versions of all components, and build a release if anything changed.

    No VM is contacted. `on_progress` receives progress messages. Raise UsageError, Refused or Unreachable on failure.
    """
    shop = _shop_of(platform)
    files, archives = SiteFiles(shop), open_archives(platform) or Archives(Path(shop.cache_folder), None)
    with files.lock_folder(on_progress):
        path = files.fetch_manifest()
        site, last = read_manifest(path), read_lock(get_lock_path(path))
        old, undone = _before_update(last, delivered, force)
        missing = not shop.release_bucket and not archives.is_cached(old.release)
        vulnerabilities, stale = _find_vulnerabilities(shop, [*site.components, *old.parts, *old.before])
        builder = ReleaseBuilder(
            site, path.parent, archives, WordPressOrg(), old, on_progress, vulnerabilities, shop.key_file
        )
        new = builder.resolve(force or missing)
    still_vulnerable = vulnerable_components(new.parts, vulnerabilities).values()
    warnings = (
        *stale,
        *files.warn_unpushed(),
        *builder.warnings,
        *(f"Vulnerability without an available fix: {vulnerability}" for vulnerability in still_vulnerable),
    )
    return Parameters(
        site, new, describe_changes(old, new) if new.release != old.release else (), force, tuple(builder.waiting),
        warnings=warnings, builder=builder, unfixed=unfixed_changes(undone, new),
        conflicts=warn_known_plugins(site, read_known_plugins()),
    )  # fmt: skip


def _before_update(last: Lock, delivered: ReleaseState, force: bool) -> tuple[Lock, Lock]:
    """Return the lock of the deployed release, and that of a rolled-back release (empty if there is none)."""
    if force:
        kept = {name: reason for name, reason in last.left_out.items() if reason != ROLLED_BACK_REASON}
        return replace(last, left_out=kept), Lock()
    if last.before and last.release == delivered.undone:
        return roll_back_lock(last, delivered.release), last
    return last, Lock()


def _find_vulnerabilities(shop: ShopConfig, keys: list[str]) -> tuple[list[Vulnerability], tuple[str, ...]]:
    """Return the vulnerabilities of these components, and a warning if the feed is stale."""
    if shop.vulnerability_feed is None:
        return [], ()
    known, reason = VulnerabilityFeed(shop.vulnerability_feed, Path(shop.cache_folder)), ""
    try:
        known.refresh()
    except Unreachable as error:
        reason = str(error)
    stale = (f"The vulnerability feed is out of date. {reason}",) if known.get_age_s() > STALE_S else ()
    return known.find(keys), stale


def observe_job(
    parameters: Parameters, platform: Platform, clients: Clients, previous: Facts | None, scope: RefreshScope
) -> Facts:
    """Return the current facts, including the releases installed on the web servers.

    A scheduled run without changes reads only the record.
    """
    if previous is None and parameters.scheduled and not parameters.changed:
        clients.proxmox.fetch_resources()  # also finds the record
        record = clients.read_record()
        if isinstance(record, Record) and deploy.is_deployed(record, parameters.lock.release, clients.clock.now()):
            return Facts(clients.clock.now(), record)
    facts = observe(platform, clients, previous, scope)
    if previous is not None:
        facts = facts.updated(replace(facts.get(ReleaseFacts), altered=previous.get(ReleaseFacts).altered))
    if not facts.known_record.delivered.release:  # otherwise `observe` has already queried them
        facts = observe_releases(platform, clients, facts, None if previous is None or scope.full else scope)
    return facts if previous else observe_modified_files(clients, facts)


def plan(platform: Platform, parameters: Parameters, facts: Facts) -> Plan:
    """Plan the remaining steps until all web servers run the release."""
    delivered, release = facts.known_record.delivered, parameters.lock.release
    if waiting := deploy.wait_for_import(facts.known_record, parameters.scheduled):
        return waiting
    if not facts.machines and deploy.is_deployed(facts.known_record, release, facts.at):
        return Plan(finding=NOTHING_NEW, notes=parameters.waiting, warnings=parameters.warnings)
    if (release == delivered.undone or parameters.unfixed) and not parameters.force:
        rollback = deploy.plan(platform, facts, delivered.release, "the release was rolled back")
        return (
            rollback if rollback.steps else Plan(refusals=(_rolled_back_refusal(delivered.undone, parameters.unfixed),))
        )
    if parameters.scheduled and not delivered.release:
        return Plan(finding=NO_SHOP)
    event = describe_current_event(facts.known_record, facts.at, platform.time_zone)
    if parameters.scheduled and release != delivered.release and event:
        return _postpone(parameters, f"Nothing is updated during {event}.")
    hours = parameters.site.maintenance_window
    blocks_orders = release == delivered.tried and delivered.locks_s > LONG_S
    if parameters.scheduled and blocks_orders and not times.is_within(hours, facts.at, platform.time_zone):
        waits = _postpone(parameters, WAITING_FOR_WINDOW.format(hours or "a manual run", delivered.locks_s), not hours)
        return staging.prepend_staging_test(platform, facts, release, waits)
    summary = summarize_changes(parameters.changed)
    remaining = deploy.plan(platform, facts, release, summary or "it has an older release")
    remaining = deploy.add_error_watch(facts, release, remaining)
    remaining = staging.prepend_staging_test(platform, facts, release, remaining, parameters.skip_staging)
    changes = (f"Changes: {', '.join(parameters.changed)}",) if summary and remaining.steps else ()
    notes = (*changes, *parameters.waiting)
    warnings = (
        *parameters.warnings,
        *(parameters.conflicts if parameters.changed or not parameters.scheduled else ()),
        *remaining.warnings,
        *deploy.warn_modified_files(facts),
        *deploy.warn_slow_machines(facts),
    )
    return replace(remaining, notes=notes, warnings=warnings, done=f"release {release[:12]} is deployed")


def _postpone(parameters: Parameters, reason: str, is_indefinite: bool = False) -> Plan:
    """Return a plan that deploys nothing. It warns if only a person can end that, or a security fix waits."""
    feed = parameters.builder.vulnerabilities if parameters.builder else ()
    fixes = [
        f"A security fix waits too: {one}" for one in list_fixes(parameters.old.parts, parameters.lock.parts, feed)
    ]
    own = (reason, *fixes) if is_indefinite or fixes or parameters.warnings else ()
    return Plan(finding=reason, warnings=(*own, *parameters.warnings))


def _rolled_back_refusal(release: str, unfixed: Sequence[str]) -> Refusal:
    return Refusal(
        "release-rolled-back", f"release {release[:12]}",
        f"it was rolled back, and {summarize_changes(unfixed) or 'everything'} would be deployed again", "a change",
        "Fix the cause or pin another version in the site manifest. To deploy it anyway, use --force.",
        deploy.VISITORS,  # this gate cannot pass later in the run, so the runner does not wait for it
    )  # fmt: skip


def perform_steps(
    parameters: Parameters, switches: Switches, platform: Platform, clients: Clients, steps: Sequence[Step],
    facts: Facts,
) -> Mapping[str, StepResult]:  # fmt: skip
    """Perform a batch of steps, including this job's own: staging test, migration and error watch.

    If a new component version makes the release fail, that version is blocked.
    """
    done: Mapping[str, StepResult]
    performers: dict[Action, Callable[..., StepResult]] = {
        Action.TEST_RELEASE: _test_release,
        Action.PUBLISH: _publish,
        Action.WATCH_ERRORS: partial(_watch_errors, switches),
    }
    if (own := performers.get(steps[0].action)) is None:
        with switches.track([step.target for step in steps if step.action is Action.ACTIVATE_RELEASE]):
            done = perform(platform, clients, steps, facts)
    else:
        try:
            done = {step.key: own(platform, parameters, clients, facts, step) for step in steps}
        except ThemsError as error:
            done = {step.key: StepResult(error) for step in steps}
    for failed in [one.error for one in done.values() if one.error and one.error.reference == "release-failed"]:
        name = find_faulty_version(parameters.old, parameters.lock, failed.detail)
        try:
            _block_version(platform, clients, facts, name, failed)
        except ThemsError as error:
            failed.remedy += f" The version could not be blocked: {error}"
    return done


def _test_release(platform: Platform, parameters: Parameters, clients: Clients, facts: Facts, step: Step) -> StepResult:
    """Test the release on a temporary VM. If it fails and the PHP error names no component, bisect the updates."""
    site, web, shop = parameters.site, facts.machines[step.target], _shop_of(platform)
    environment = StagingEnvironment(platform, clients, facts, web, site)
    done = run_staging_test(
        environment, facts.known_record.delivered.release, step.note, parameters.accept_visual_changes
    )
    failed = done.error if done.error and done.error.reference == "release-failed" else None
    builder, old, new = parameters.builder, parameters.old, parameters.lock
    if failed is None or builder is None or find_faulty_version(old, new, failed.detail):
        return done

    def breaks(taken: Sequence[str]) -> bool:
        environment.report_progress(f"bisecting, with {len(taken)} of {format_count(len(suspects), 'update')}")
        with SiteFiles(shop).lock_folder():
            release = builder.build_release(select_updates(old, new, taken))
        return is_release_broken(environment, release)

    suspects = list_updated_components(old, new)
    if (culprit := bisect(suspects, breaks)) is None:
        return replace(done, error=Transient(failed.subject, f"{failed.detail} The failure was not reproducible."))
    if culprit:
        _block_version(platform, clients, facts, format_component(new, culprit), failed)
    return done


def _block_version(platform: Platform, clients: Clients, facts: Facts, name: str, error: ThemsError) -> None:
    """Block the faulty version, if known, in the lock file, and name it in the error's remedy.

    Raise LeaseLost if the run has yielded: its staging test may have failed only because its VMs were discarded.
    """
    if not name:
        return
    record = guard_by_lease(facts, lambda record: record)(clients.proxmox.read_record()[0])
    files, summary = SiteFiles(_shop_of(platform)), name.partition("/")[2] or name
    with files.lock_folder():
        old = read_lock(get_lock_path(files.fetch_manifest()))
        result = replace(old, left_out={**old.left_out, name: " ".join(error.detail.split())[:REASON_LIMIT]})
        files.write_lockfile(result, f"Block {summary}\n\n{error.detail}")
    record_deployment(platform, clients, record.delivered)  # if that fails, the next backup repeats it
    error.remedy = f"The cause is {summary}, which is now blocked. Run the same command again for the other updates."


def _publish(platform: Platform, parameters: Parameters, clients: Clients, facts: Facts, _step: Step) -> StepResult:
    return publish_release(platform, clients, facts, parameters.built)


def _watch_errors(
    switches: Switches, platform: Platform, parameters: Parameters, clients: Clients, facts: Facts, step: Step
) -> StepResult:
    """Watch for new fatal errors under live traffic, and roll back if the synthetic check confirms them."""
    machines = {
        machine.name: machine.address for machine in deploy.list_machines_with_release(platform, facts, step.note)
    }
    is_resumed = parameters.old.release == parameters.lock.release  # the lock file is written before the watch
    old = roll_back_lock(parameters.old, "") if is_resumed else parameters.old
    since = facts.known_record.delivered.since

    def fetch_suspects() -> list[str]:
        errors = find_new_errors(fetch_errors(clients.ssh, machines, since - BASELINE_S), since)
        return [error for error in errors if component_in_error(old, parameters.lock, error)]

    def is_run_queued() -> bool:
        return parameters.scheduled and isinstance(record := clients.read_record(), Record) and bool(record.asks)

    check = partial(check_shop, build_check_settings(platform))
    found = watch_fatal_errors(clients.clock, fetch_suspects, check, is_run_queued, switches)
    if found is None:
        return StepResult()
    feed = parameters.builder.vulnerabilities if parameters.builder else ()
    done = judge_suspicion(found, step.target, list_fixes(old.parts, parameters.lock.parts, feed), parameters.force)
    if done.error and done.error.reference == "release-failed":
        record, warnings = _roll_back(platform, clients, facts)
        done.error.remedy = " ".join([done.error.remedy, *warnings])
        return replace(done, record=record)
    change = guard_by_lease(facts, lambda r: replace(r, delivered=replace(r.delivered, since=0.0)))
    return replace(done, record=clients.proxmox.change_record(change))


def _roll_back(platform: Platform, clients: Clients, facts: Facts) -> tuple[Record, tuple[str, ...]]:
    """Activate the previous release; return the record and the hooks' warnings. The next plan retries failures."""
    undone = facts.known_record.delivered
    change = guard_by_lease(facts, lambda r: replace(r, delivered=deploy.mark_published(r.delivered, undone.before)))
    record = clients.proxmox.change_record(change)
    for machine in deploy.list_machines_with_release(platform, facts, undone.before):
        step = Step(Action.ACTIVATE_RELEASE, machine.name, note=undone.before)
        perform(platform, clients, [step], replace(facts, record=record))
    warnings = run_rollback_hooks(platform, clients, facts, undone.before, undone.release)
    warnings += warn_of_old_secrets(*SiteFiles(_shop_of(platform)).read_cached_secrets(), undone.release)
    return record, warnings + record_deployment(platform, clients, record.delivered)


def _shop_of(platform: Platform) -> ShopConfig:
    if platform.shop is None:
        raise ValueError("a release on a platform that has no shop")
    return platform.shop


def job(platform: Platform, parameters: Parameters, clients: Clients) -> Job:
    """Build the job for the runner."""
    return build_job(
        "wordpress-update",
        platform,
        clients,
        partial(observe_job, parameters),
        partial(plan, platform, parameters),
        partial(perform_steps, parameters, Switches(clients.clock)),
    )


def list_vulnerability_warnings(platform: Platform) -> tuple[str, ...]:
    """Return a warning for each vulnerable component, according to the control node's cached lock file and feed."""
    shop = platform.shop
    if shop is None or shop.vulnerability_feed is None:
        return ()
    parts = read_lock(get_lock_path(SiteFiles(shop).get_cached_manifest())).parts
    return tuple(
        vulnerable_components(
            parts, VulnerabilityFeed(shop.vulnerability_feed, Path(shop.cache_folder)).find([*parts])
        ).values()
    )


def find_vulnerabilities(platform: Platform) -> dict[str, str | None]:
    """Return {subject: warning} for each vulnerability; {"": None} without a cached lock file or feed."""
    shop = platform.shop
    if shop is None or shop.vulnerability_feed is None:
        return {}
    feed = VulnerabilityFeed(shop.vulnerability_feed, Path(shop.cache_folder))
    parts = read_lock(get_lock_path(SiteFiles(shop).get_cached_manifest())).parts
    if not parts or feed.get_age_s() == float("inf"):
        return {"": None}
    return {
        f"{key.rpartition('/')[2]} {entry.title}": text
        for entry in feed.find([*parts])
        for key, text in vulnerable_components(parts, [entry]).items()
    }
