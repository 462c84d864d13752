"""The staging test: a release runs on a temporary web server, with a temporary database from the latest backup."""

import re
import secrets
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Any

from thems_jobs.clients import browser
from thems_jobs.clients.browser import BrowserSession, PageCapture
from thems_jobs.clients.mysql.shell import STAGING, SqlShell
from thems_jobs.core.anonymize.queries import DOMAIN
from thems_jobs.core.facts import Facts, Machine
from thems_jobs.core.job import StepResult
from thems_jobs.core.outcome import ScreenshotPair
from thems_jobs.core.planners.temporary_vms import find_temporary_vm
from thems_jobs.core.roles.database.facts import Backup, DatabaseFacts
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.roles.web import STAGING_PORT
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.shop import deploy
from thems_jobs.core.shop.inspection import Inspection, warn_bypass_cookies, warn_refused_writes, warn_uncached
from thems_jobs.core.shop.manifest import Manifest
from thems_jobs.errors import StepFailed, ThemsError, Transient
from thems_jobs.ops.clients import Clients, require_database_clients
from thems_jobs.ops.edges import load_cache_lists
from thems_jobs.ops.perform import guard_by_lease
from thems_jobs.ops.roles.web import deploy_release
from thems_jobs.ops.shop.anonymize import Anonymizer
from thems_jobs.ops.shop.known_plugins import read_known_plugins

ADMINISTRATOR = "staging"  # of a copy that has none, and of a staging site
MAX_DIFF_RATIO = 0.1  # of a page's pixels; WooCommerce updates without design changes altered up to 6 %
CHECKOUT = "an order"  # label of the test order among the captured pages
PAYMENT, PAYU = "a payment through PayU", "thems-payu"  # tested if the site manifest lists the plugin
NO_BROWSER = "Chromium is not installed on the control node: pages were requested, without screenshots or a test order."
UNTESTED = (
    "The staging test could not complete {}, with the current release either ({}). The checkout is untested: "
    "see the screenshots in the report, and place an order yourself."
)
OLD_TEMPLATE = (
    "Refused writes and the page cache were not checked. That needs a new template: thems-jobs template build"
)
NOTICED_S = 1.0  # longer migration locks are reported
LOCKS = "The database migrations block all orders for {:.0f} s."

Pages = Mapping[str, PageCapture]


@dataclass
class StagingCopy:
    """A copy of the shop on temporary VMs. It gets no live key, token or session, and masked customers."""

    platform: Platform
    clients: Clients
    facts: Facts
    web: Machine
    site: Manifest
    database: Mapping[str, str] = field(default_factory=dict)
    can_inspect: bool = False  # templates of earlier versions cannot

    def start_database(self) -> None:
        """Start a staging database from the latest backup, replacing any previous one."""
        databases, settings = require_database_clients(self.clients), get_cluster_config(self.platform)
        backup = self.facts.get(DatabaseFacts).backup
        temporary = find_temporary_vm(self.platform, self.facts, settings.tier) if settings else None
        if settings is None or temporary is None or databases.backups is None or not isinstance(backup, Backup):
            raise Transient(self.web.name, "the temporary database node or the backup no longer exists.")
        user = settings.application
        with databases.backups.open_backup(backup) as content:
            database = databases.machines.start_staging_database(temporary.name, temporary.address, user.user, content)
        shell = SqlShell(self.clients.ssh, temporary.name, temporary.address, user.database, STAGING)
        Anonymizer(shell, self.site).scrub()
        self.database = {**database, "name": user.database, "user": user.user}

    def serve(self, release: str, **more: Any) -> Mapping[str, Any]:
        """Serve a release with the staging database. `more` is for thems-release. Raise StepFailed on failure."""
        deploy_release(self.clients, self.facts, self.web, release, is_staging=True)
        person = {"name": ADMINISTRATOR, "email": f"{ADMINISTRATOR}@{DOMAIN}", "password": secrets.token_hex()}
        site = {"title": self.site.title, "language": self.site.language, "administrator": person}
        site |= {"database": self.database, **more}
        result = self.clients.releases.serve_staging(self.web.name, self.web.address, release, site)
        self.can_inspect = bool(result.get("can_inspect"))
        return result


@dataclass(kw_only=True)
class StagingEnvironment(StagingCopy):
    """The staging copy on which releases are tested."""

    before: Pages = field(default_factory=dict)  # captured with the current release
    bypass_cookies: tuple[str, ...] = ()  # that the last visitor had before the test order

    def report_progress(self, activity: str) -> None:
        """Show which part of the test is running."""
        self.clients.progress[self.web.name] = activity

    def inspect(self) -> Inspection:
        """Return the refused writes and uncached pages of the release that is being served."""
        releases = self.clients.releases
        return releases.inspect_staging(self.web.name, self.web.address) if self.can_inspect else Inspection()

    @contextmanager
    def open_browser(self) -> Iterator[BrowserSession | None]:
        """Yield a browser session for the staging web server, or None if Chromium is not installed."""
        if not browser.is_installed():
            yield None
            return
        balancing, shop = self.platform.balancing, self.platform.shop
        if shop is None:
            raise ValueError("staging test on a platform without a shop")
        secure, pictures = balancing.https, shop.uploads.url if shop.uploads else ""
        balancers = f"https://{balancing.vip}:{secure.port}" if secure else f"http://{balancing.vip}:{balancing.port}"
        with browser.open_browser(
            shop.url, f"http://{self.web.address}:{STAGING_PORT}", balancers, pictures
        ) as session:
            yield session

    def capture_pages(self, session: BrowserSession | None, is_baseline: bool = False) -> Pages:
        """Capture the smoke test pages and place a test order. Return {} without a browser.

        A baseline loads each page twice, to detect dynamic content. It retries a failed order, because that failure
        would excuse the new release's.
        """
        if session is None:
            return {}
        session.clear_cookies()
        pages = {page: session.capture(page, twice=is_baseline) for page in self.site.smoke_test_pages}
        self.bypass_cookies = tuple(filter(is_bypass_cookie, session.list_cookies()))
        for name in (CHECKOUT, PAYMENT) if PAYU in self.site.plugins else (CHECKOUT,):
            pages[name] = session.place_order(by_payu=name == PAYMENT, retries=is_baseline)
        return pages

    def compare(self, session: BrowserSession | None, after: Pages) -> tuple[ScreenshotPair, ...]:
        """Compare the pages with those of the current release, and save the screenshots with the report."""
        if session is None:
            return ()
        screenshots = []
        for number, page in enumerate(after):
            old, new = f"page-{number}-before.jpeg", f"page-{number}-after.jpeg"
            if folder := self.clients.report:
                (folder / old).write_bytes(self.before[page].picture)
                (folder / new).write_bytes(after[page].picture)
            screenshots.append(
                ScreenshotPair(page, old, new, round(session.compute_diff_ratio(self.before[page], after[page]), 3))
            )
        return tuple(screenshots)


def run_staging_test(staging: StagingEnvironment, current: str, new: str, accept_visual_changes: bool) -> StepResult:
    """Test the current and the new release on the same data. If the new one passes, store that in the record.

    Faults that the current release has too do not stop it. Refused writes, uncached pages and a failed order are
    warnings.
    """
    staging.report_progress("restoring the latest backup")
    staging.start_database()
    staging.report_progress("testing the current release")
    with staging.open_browser() as session:
        try:
            staging.serve(current)
        except StepFailed as error:
            raise StepFailed(
                error.subject, f"the current release does not work with the latest backup: {error.detail}",
                "Find the cause first. To verify the backup: thems-jobs restore-test", "staging-baseline-failed",
            ) from error  # fmt: skip
        staging.before = staging.capture_pages(session, is_baseline=True)
        old, cookies = staging.inspect(), staging.bypass_cookies
        staging.report_progress("testing the new release")
        try:
            locks_s = float(staging.serve(new)["locked_s"])
        except StepFailed as error:
            return StepResult(error)
        after = staging.capture_pages(session)
        screenshots = staging.compare(session, after)
    if failure := _find_failure(staging, after):
        return StepResult(failure, screenshots=screenshots)
    warnings = (*warn_failed_orders(after), *_warn_inspected(staging, old, cookies))
    if not accept_visual_changes and (regression := find_visual_regression(staging.before, screenshots)):
        return StepResult(regression, screenshots=screenshots, warnings=warnings)
    change = guard_by_lease(
        staging.facts, lambda r: replace(r, delivered=deploy.mark_tested(r.delivered, new, locks_s))
    )
    words = [NO_BROWSER if session is None else describe_accepted_changes(staging.before, screenshots)]
    words += [LOCKS.format(locks_s)] if locks_s > NOTICED_S else []
    words += [] if staging.can_inspect else [OLD_TEMPLATE]
    record = staging.clients.proxmox.change_record(change)
    return StepResult(record=record, message=" ".join(words).strip(), screenshots=screenshots, warnings=warnings)


def warn_failed_orders(pages: Pages) -> list[str]:
    """Return a warning for each test order that could not be placed."""
    return [
        UNTESTED.format(page, fault.removeprefix(f"{browser.NO_ORDER}: "))
        for page, capture in pages.items() for fault in capture.faults if fault.startswith(browser.NO_ORDER)
    ]  # fmt: skip


def is_bypass_cookie(name: str) -> bool:
    """Return whether requests with this cookie bypass the page cache."""
    return bool(re.match(build_bypass_pattern(), name, re.IGNORECASE))


def build_bypass_pattern() -> str:
    """Return a regular expression for the start of the names of cookies that bypass the page cache."""
    lists = load_cache_lists()
    ignored, bypass = ("|".join(lists[f"edge_cache_{kind}_cookies"]) for kind in ("ignored", "bypass"))
    return f"(?!{ignored})({bypass})"


def _warn_inspected(staging: StagingEnvironment, old: Inspection, old_cookies: Sequence[str]) -> list[str]:
    """Inspect the new release, and return the warnings about its writes and about the page cache."""
    new = staging.inspect()
    known = read_known_plugins().plugins  # a plugin that conflicts has its own warning: to remove it
    harmless = {f"plugins/{slug}": ("*",) if one.conflict else one.harmless_writes for slug, one in known.items()}
    warnings = warn_refused_writes(old, new, harmless)
    if staging.platform.balancing.page_cache_ttl_s:
        warnings += warn_uncached(old, new) or warn_bypass_cookies(old_cookies, staging.bypass_cookies)
    return warnings


def is_release_broken(staging: StagingEnvironment, release: str) -> bool:
    """Return whether a release fails the staging test, using a freshly restored database."""
    staging.start_database()
    with staging.open_browser() as session:
        try:
            staging.serve(release)
        except StepFailed:
            return True
        return bool(list_new_faults(staging.before, staging.capture_pages(session)))


def _find_failure(staging: StagingEnvironment, after: Pages) -> ThemsError | None:
    """Return the error for faults that only the new release has, or None."""
    if faults := list_new_faults(staging.before, after):
        remedy = "The live shop is unchanged. See the report's screenshots. Fix the cause, or undo the change."
        return StepFailed(
            staging.web.name, f"with the new release, {'; '.join(faults[:3]).rstrip('.')}.", remedy, "release-failed"
        )
    return None


def find_visual_regression(before: Pages, screenshots: Sequence[ScreenshotPair]) -> ThemsError | None:
    """Return the error for the pages that differ by more than the limit, or None."""
    if not (changed := _describe_changed_pages(before, screenshots)):
        return None
    return StepFailed(
        "the screenshots", f"too many pixels differ: {changed}.",
        "Compare the screenshots in the report. If they are right, add --accept-visual-changes.",
        "visual-regression",
    )  # fmt: skip


def describe_accepted_changes(before: Pages, screenshots: Sequence[ScreenshotPair]) -> str:
    """Return a sentence on the pages that pass only with --accept-visual-changes; "" if there are none."""
    changed = _describe_changed_pages(before, screenshots)
    return changed and f"Visual changes were accepted: {changed}."


def _describe_changed_pages(before: Pages, screenshots: Sequence[ScreenshotPair]) -> str:
    """Return the pages over the limit, the most changed first, as in "50 % of /, 20 % of /cart/"; "" if none is.

    A page or an order that failed with the current release is no baseline: an update that repairs it must pass.
    """
    changed = [
        one for one in screenshots if one.differs_ratio > MAX_DIFF_RATIO
        and not any(fault.startswith((browser.NO_ORDER, f"{one.page} returns")) for fault in before[one.page].faults)
    ]  # fmt: skip
    changed.sort(key=lambda one: -one.differs_ratio)
    return ", ".join(f"{one.differs_ratio * 100:.0f} % of {one.page}" for one in changed)


def list_new_faults(before: Pages, after: Pages) -> list[str]:
    """Return the faults that only the new release has. An order that fails with both is not one, wherever it stops.

    Nor is a missing upload: uploads come from the live shop, and are no part of a release.
    """
    found = [
        fault for page in after for fault in sorted(after[page].faults - before[page].faults)
        if not fault.startswith(browser.UPLOADS)
        and not (fault.startswith(browser.NO_ORDER) and warn_failed_orders({page: before[page]}))
    ]  # fmt: skip
    return [*dict.fromkeys(found)]
