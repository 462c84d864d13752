"""`import copy`, `import cut-over` and `import rollback`. core/planners/import_shop.py has their plans."""

import threading
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import IO, Any
from urllib.parse import urlsplit

from thems_jobs import resources
from thems_jobs.clients.mysql.shop_database import ShopDatabase
from thems_jobs.clients.old_shop.server import Server
from thems_jobs.core.facts import Facts, Unknown
from thems_jobs.core.humanize import format_count, format_seconds
from thems_jobs.core.job import Job, RefreshScope, StepResult
from thems_jobs.core.outcome import ExitCode, Outcome, StepRun
from thems_jobs.core.plan import Action, Plan, Step
from thems_jobs.core.planners import import_shop as planner
from thems_jobs.core.planners.import_shop import Goal, ImportFacts
from thems_jobs.core.record import ImportPhase, ImportState, Record, ReleaseState
from thems_jobs.core.roles.database.facts import Backup
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.shop import deploy
from thems_jobs.errors import StepFailed, ThemsError, Unreachable
from thems_jobs.jobs.purge import clear_caches
from thems_jobs.ops.clients import Clients, build_job, require_database_clients
from thems_jobs.ops.importing import uploads
from thems_jobs.ops.importing.checkpoints import Checkpoints
from thems_jobs.ops.importing.code import fetch_versions, has_other_salts, list_uncopied_code
from thems_jobs.ops.importing.load import load_dump
from thems_jobs.ops.importing.source import Source, survey_server
from thems_jobs.ops.importing.staging import compare_shops
from thems_jobs.ops.importing.sync import DatabaseSync, await_requests
from thems_jobs.ops.inventory.disk_usage import list_full_disks
from thems_jobs.ops.inventory.observe import observe
from thems_jobs.ops.perform import guard_by_lease, perform
from thems_jobs.ops.roles.web import observe_releases
from thems_jobs.ops.shop.database import connect_as_shop
from thems_jobs.ops.shop.publish import Release, publish_release
from thems_jobs.ops.shop.staging import StagingEnvironment

OLD_REQUESTS_S, NEW_REQUESTS_S = 120.0, 10.0  # for requests in flight; ProxySQL's pooled sessions never end
UPLOAD_S = 1800.0
DISK_CHECK_S = 10.0  # a disk that counts as full has 5 % left, which must last until the next check
PLANS = {"copy": planner.plan_copy, "cut-over": planner.plan_cut_over, "rollback": planner.plan_rollback}
STILL_CLOSED = "The old shop is closed: run this again, or reopen it with thems-jobs import rollback."
LATE_WRITES = (
    "The old database has changed after the last sync, in {}. Something writes to it without WordPress, or a request "
    "took very long. Those changes are not in the new shop. To get them, do not change DNS yet: run thems-jobs import "
    "rollback, and cut over again."
)


@dataclass(frozen=True)
class Parameters:
    """`command` is a key of PLANS. A rollback has no `release`. `source` is None without a server, after `copy`."""

    command: str
    since: float
    on_progress: Callable[[str], None]
    release: Release | None = None
    source: Source | None = None
    server: Server | None = None
    skip_staging: bool = False
    accept_visual_changes: bool = False


def validate(platform: Platform) -> list[str]:
    """Return a message for each reason why no shop can be imported into this platform."""
    if platform.shop is None or get_cluster_config(platform) is None:
        return ["An import needs the sections shop and database.cluster in the platform file."]
    return []


def validate_copy(platform: Platform, source: Source) -> list[str]:
    """Return a message for each reason why the platform cannot hold this shop."""
    if platform.reach.simulated:
        return ["Simulated VMs have no database, so nothing can be imported."]
    if platform.shop and not platform.shop.uploads and uploads.has_uploads(source.files):
        return ["The old shop has uploads: the platform file needs shop.uploads (docs/how-to/object-store.md)."]
    return []


@dataclass
class _Import:
    """Observes both shops, and performs the steps of an import."""

    platform: Platform
    parameters: Parameters
    clients: Clients
    goal: Goal
    cancelled: threading.Event = field(default_factory=threading.Event)
    disks_checked_at: float = 0.0

    def observe(self, platform: Platform, clients: Clients, previous: Facts | None, scope: RefreshScope) -> Facts:
        facts, is_full = observe(platform, clients, previous, scope), previous is None or scope.full
        if not facts.known_record.delivered.release:  # otherwise `observe` has already queried them
            facts = observe_releases(platform, clients, facts, None if is_full else scope)
        seen = previous.get(ImportFacts) if previous else ImportFacts()
        if is_full or planner.NEW in scope.touched:
            seen = replace(seen, orders=self._count_orders(facts))
        if self.parameters.server and (is_full or planner.OLD in scope.touched):
            seen = ImportFacts(seen.orders, *self.parameters.server.set_maintenance(None))
        return facts.updated(seen)

    def _count_orders(self, facts: Facts) -> tuple[int, int] | Unknown:
        if (state := facts.known_record.imported) and state.is_copy:
            return 0, 0  # they are all the old shop's
        try:
            with connect_as_shop(self.platform) as database:
                return database.count_orders()
        except ThemsError as error:
            return Unknown(error.detail.rstrip("."))

    def perform(
        self, platform: Platform, clients: Clients, steps: Sequence[Step], facts: Facts
    ) -> Mapping[str, StepResult]:
        performers: dict[Action, Callable[[Facts, Step], StepResult]] = {
            Action.CLOSE_SHOP: self._close, Action.SYNC_SHOP: self._sync, Action.TEST_RELEASE: self._test,
            Action.FREEZE_SHOP: self._freeze, Action.VERIFY_SHOP: self._verify, Action.PUBLISH: self._publish,
            Action.FINISH_IMPORT: self._finish, Action.THAW_SHOP: self._thaw,
        }  # fmt: skip
        if (own := performers.get(steps[0].action)) is None:
            results = perform(platform, clients, steps, facts)
        else:
            try:
                results = {steps[0].key: own(facts, steps[0])}
            except ThemsError as error:
                results = {steps[0].key: StepResult(error)}
        for result in results.values():
            if result.error and facts.get(ImportFacts).is_frozen and self.parameters.command == "cut-over":
                result.error.remedy = f"{STILL_CLOSED} {result.error.remedy}".strip()
        return results

    def _close(self, facts: Facts, _step: Step) -> StepResult:
        """Make the maintenance page the platform's release, so that new web servers get it too."""
        assert self.clients.archives  # noqa: S101 - validated
        had, state = facts.known_record.delivered, facts.known_record.imported
        if had.release and self.parameters.command == "copy" and (state is None or state.phase is ImportPhase.OPEN):
            self._expect_intact_backup()
        self.clients.archives.upload(self.goal.closed, needed=None)
        if self.parameters.command == "rollback" and state:
            state = replace(state, phase=ImportPhase.VERIFIED)
        elif state is None or state.phase is ImportPhase.OPEN:
            state = ImportState(ImportPhase.CLOSING, self.goal.url, self.goal.server)
        change = partial(replace, delivered=ReleaseState(self.goal.closed), imported=state)
        return StepResult(record=self.clients.proxmox.change_record(guard_by_lease(facts, change)))

    def _expect_intact_backup(self) -> None:
        """Read the backup that was just taken of the platform's own shop. Raise StepFailed if it is unusable."""
        if backups := require_database_clients(self.clients).backups:
            latest = backups.find_latest()
            if damage := backups.find_damage(latest) if isinstance(latest, Backup) else "it cannot be found":
                remedy = "The shop is still open. Run the same command again: it takes a new backup."
                raise StepFailed("the backup of the present shop", f"{damage}.", remedy, "backup-unreadable")

    def _sync(self, facts: Facts, _step: Step) -> StepResult:
        goal, state = self.goal, facts.known_record.imported
        with connect_as_shop(self.platform) as database:
            self._expect_no_new_orders(facts, database)
            if state is None or state.phase is not ImportPhase.COPIED or not planner.is_same_source(goal, state):
                self._save(
                    facts, phase=ImportPhase.COPYING, tested="", url=goal.url, server=goal.server, dump=goal.dump
                )
            message, warnings = self._copy(facts, database, is_final=False)
        record = self._save(facts, phase=ImportPhase.COPIED, synced_at=self.clients.clock.now())
        return StepResult(record=record, message=message, warnings=warnings)

    def _copy(self, facts: Facts, database: ShopDatabase, is_final: bool) -> tuple[str, tuple[str, ...]]:
        """Bring the tables and uploads up to date. Return what was done, and warnings."""
        source, shop = self.parameters.source, self.platform.shop
        assert source and shop  # noqa: S101, PT018 - only a server is synchronized after `copy`

        def on_progress(text: str) -> None:
            self._report(text)
            self._expect_free_space(facts)

        if source.dump:
            warnings = load_dump(database, source.dump, source.old, shop.url, on_progress)
            done = f"{format_count(len(source.old.schema.tables), 'table')} loaded"
        else:
            sync = self._create_sync(database, on_progress)
            sync.run(is_final)
            done, warnings = f"{sync.copied:,} rows copied, {sync.verified:,} equal by checksum", sync.warnings
        web = deploy.list_machines_with_release(self.platform, facts, self.goal.closed)[0]
        write = partial(self._write_uploads, web.name, web.address)
        count = uploads.sync_uploads(source.files, Checkpoints(database), write, on_progress)
        warnings += [] if is_final else uploads.check_media_library(database, source.old.prefix)
        return f"{done}; {format_count(count, 'upload')} copied", tuple(dict.fromkeys(warnings))

    def _expect_free_space(self, facts: Facts) -> None:
        """Raise StepFailed before a disk is full. Each Galera member gets every row, so all would stop together."""
        if self.clients.clock.now() < self.disks_checked_at + DISK_CHECK_S:
            return
        tiers = [name for name, tier in self.platform.tiers.items() if tier.role in ("database", "store")]
        if full := list_full_disks(self.clients, [vm for tier in tiers for vm in facts.list_machines(tier)]):
            remedy = "Raise the tier's disk_gib, and replace its VMs. Then run the same command again."
            raise StepFailed("the copy", f"{'. '.join(full)}.", remedy, "disk-full")
        self.disks_checked_at = self.clients.clock.now()

    def _create_sync(self, database: ShopDatabase, on_progress: Callable[[str], None]) -> DatabaseSync:
        server, shop = self.parameters.server, self.platform.shop
        assert server and shop  # noqa: S101, PT018 - see the callers
        return DatabaseSync(server, database, survey_server(server), shop.url, on_progress)

    def _write_uploads(self, name: str, address: str, command: str, given: str | IO[bytes]) -> None:
        script = f"mountpoint {uploads.STORE} >&2 && cd {uploads.STORE} && {command}"
        done = self.clients.ssh.run(address, ["sudo", "-u", "shop", "sh", "-c", script], given, UPLOAD_S)
        if done.code:
            detail = f"uploads cannot be stored: {' '.join(done.error.replace('is a mountpoint', '').split())[-300:]}"
            raise StepFailed(
                name, detail, "Check the object storage and its free space: thems-jobs status", "import-failed"
            )

    def _test(self, facts: Facts, step: Step) -> StepResult:
        release = self.parameters.release
        assert release  # noqa: S101 - it is not a rollback
        staging = StagingEnvironment(self.platform, self.clients, facts, facts.machines[step.target], release.site)
        result = compare_shops(staging, step.note, self.goal.url, self.parameters.accept_visual_changes)
        return result if result.error else replace(result, record=self._save(facts, tested=step.note))

    def _freeze(self, _facts: Facts, _step: Step) -> StepResult:
        assert self.parameters.server  # noqa: S101 - see the plan
        self.parameters.server.set_maintenance(True)
        return StepResult()

    def _verify(self, facts: Facts, _step: Step) -> StepResult:
        """Copy the last changes. From here on, the cluster's data is the new shop's."""
        server, message, warnings = self.parameters.server, "", tuple[str, ...]()
        with connect_as_shop(self.platform) as database:
            if server:
                self._report("Waiting for the old shop's requests in flight")
                if busy := await_requests(server.query, OLD_REQUESTS_S):
                    detail = f"its database still has {format_count(busy, 'busy session')}, which may write an order."
                    remedy = "To find them, run SHOW PROCESSLIST there."
                    raise StepFailed(server.address, detail, remedy, "import-failed")
                message, warnings = self._copy(facts, database, is_final=True)
            count, last = database.count_orders()
        record = self._save(facts, phase=ImportPhase.VERIFIED, orders=count, last_order=last)
        return StepResult(
            record=record, message=f"{format_count(count, 'order')}; {message}".strip("; "), warnings=warnings
        )

    def _publish(self, facts: Facts, _step: Step) -> StepResult:
        assert self.parameters.release  # noqa: S101 - it is not a rollback
        return publish_release(self.platform, self.clients, facts, self.parameters.release)

    def _finish(self, facts: Facts, _step: Step) -> StepResult:
        """Check that the old database has stayed as it was, and hand the shop over to the other jobs."""
        warnings = clear_caches(self.platform, self.clients, media=True)
        with connect_as_shop(self.platform) as database:
            try:
                if self.parameters.server and Checkpoints(database).exists():
                    changed = self._create_sync(database, self._report).list_changed_tables()
                    warnings += [LATE_WRITES.format(", ".join(changed))] if changed else []
            except Unreachable as error:
                warnings.append(f"The old database was not checked for late writes: {error.detail}")
            Checkpoints(database).end()
        record = self._save(facts, ReleaseState(self.goal.release), phase=ImportPhase.OPEN)
        return StepResult(record=record, warnings=tuple(warnings))

    def _thaw(self, facts: Facts, _step: Step) -> StepResult:
        server, state, record = self.parameters.server, facts.known_record.imported, None
        if state and state.phase is ImportPhase.VERIFIED:
            with connect_as_shop(self.platform) as database:
                self._expect_no_new_orders(facts, database)
                if not server:  # WordPress has changed the copy, and only a server can tell where
                    Checkpoints(database).end()
            record = self._save(facts, phase=ImportPhase.COPIED if server else ImportPhase.COPYING)
        if server:
            server.set_maintenance(False)
        return StepResult(record=record, warnings=tuple(clear_caches(self.platform, self.clients, media=False)))

    def _expect_no_new_orders(self, facts: Facts, database: ShopDatabase) -> None:
        """Count the new shop's orders again, now that it is closed. Raise StepFailed if one has just arrived."""
        state = facts.known_record.imported
        if state and state.phase in (ImportPhase.CLOSING, ImportPhase.VERIFIED):
            await_requests(database.query, NEW_REQUESTS_S)
            for one in planner.check_no_new_orders(state, database.count_orders()):
                command = "import cut-over" if state.phase is ImportPhase.VERIFIED else "wordpress-update"
                raise StepFailed(
                    one.subject, f"{one.measured}.", f"Open it again: thems-jobs {command}", "import-has-orders"
                )

    def _save(self, facts: Facts, delivered: ReleaseState | None = None, **values: Any) -> Record:
        def change(record: Record) -> Record:
            assert record.imported  # noqa: S101 - `_close` comes first
            return replace(record, imported=replace(record.imported, **values), delivered=delivered or record.delivered)

        return self.clients.proxmox.change_record(guard_by_lease(facts, change))

    def _report(self, text: str) -> None:
        if self.cancelled.is_set():
            raise StepFailed("import", "it was cancelled.", "Run the same command again.", "import-failed")
        self.parameters.on_progress(text)


def _build_goal(platform: Platform, parameters: Parameters, clients: Clients) -> Goal:
    assert clients.archives and platform.shop  # noqa: S101, PT018 - validated
    closed = clients.archives.build([("index.php", resources.find_resource("import", "closed.php").read_bytes())])
    release, source = parameters.release, parameters.source
    goal = Goal(
        closed, release.new.release if release else "", since=parameters.since, skip_staging=parameters.skip_staging
    )
    if release is None or source is None:
        return goal
    old, versions = source.old, fetch_versions(source.files, source.old)
    refusals = planner.check_manifest(release.site, release.new, old.prefix, versions)
    uncopied = list_uncopied_code(source.files, old, versions, release.site, Path(platform.shop.manifest).parent)
    if has_other_salts(old, release.site, platform.shop.key_file):
        uncopied.insert(0, "the salts in wp-config.php")
    goal = replace(goal, url=old.urls[0], refusals=refusals, uncopied=tuple(uncopied))
    return replace(goal, server=source.server.address) if source.server else replace(goal, dump=source.compute_digest())


def add_result(platform: Platform, command: str, clients: Clients, outcome: Outcome) -> Outcome:
    """Add to the outcome of a successful run what it means, and what to do next."""
    outcome = replace(outcome, served=None)  # the load balancers count each maintenance page as a failed request
    if outcome.exit not in (ExitCode.OK, ExitCode.DEGRADED) or not outcome.steps:
        return outcome
    record = clients.read_record()
    if not isinstance(record, Record) or (state := record.imported) is None:
        return outcome
    advice: tuple[str, ...]
    if command == "copy":
        tested = " and has passed the staging test" if state.tested else ""
        message = f"{state.url} is copied{tested}. The new shop is still closed."
        advice = ("To close the old shop and open the new one:", f"  {planner.CUT_OVER}")
    elif command == "rollback":
        opened = f"{state.url} is open again." if state.server else f"Reopen {state.url} yourself."
        message, advice = f"The new shop is closed. {opened}", ("If you have changed DNS, change it back.",)
    else:
        message, advice = _describe_cut_over(platform, state, outcome.steps)
    first = ("Read the warnings before you go on.",) if outcome.warnings else ()
    return replace(outcome, message=message, advice=(*first, *advice))


def _describe_cut_over(platform: Platform, state: ImportState, steps: Sequence[StepRun]) -> tuple[str, tuple[str, ...]]:
    url = platform.shop.url if platform.shop else ""
    closed = [one.started_at for one in steps if one.action is Action.FREEZE_SHOP]
    opened = [one.ended_at for one in steps if one.action is Action.ACTIVATE_RELEASE and one.ended_at]
    stopped = f" Writes were stopped for {format_seconds(max(opened) - closed[0])}." if closed and opened else ""
    address = f"{platform.balancing.vip}, or at the public IP address that leads there"
    advice = (
        f"Now change DNS: point the A record of {urlsplit(url).hostname} at {address}. Delete an old AAAA record.",
        *([f"Redirect {state.url} to {url}."] if state.url != url else []),
        'Then change the pinned versions in the site manifest to "*". Until the first order, this goes back:',
        "  thems-jobs import rollback",
    )
    return f"{url} is open, with {format_count(state.orders, 'order')}.{stopped}", advice


def job(platform: Platform, parameters: Parameters, clients: Clients) -> Job:
    """Build the job for the runner."""
    work = _Import(platform, parameters, clients, _build_goal(platform, parameters, clients))
    plan: Callable[[Facts], Plan] = partial(PLANS[parameters.command], platform, work.goal)

    def cancel() -> None:
        work.cancelled.set()
        clients.cancel()

    built = build_job("import", platform, clients, work.observe, plan, work.perform)
    return replace(built, cancel=cancel, check_shop=lambda _facts: None)  # an import closes the shop on purpose
