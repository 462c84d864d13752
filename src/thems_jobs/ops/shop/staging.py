"""Tries a release on a spare web machine, with a database that was started from the newest backup on another one."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Any

from thems_jobs.clients import browser
from thems_jobs.clients.browser import BrowserSession, PageCapture
from thems_jobs.core.facts import Facts, Machine
from thems_jobs.core.job import StepResult
from thems_jobs.core.outcome import ScreenshotPair
from thems_jobs.core.planners.temporary_vms import find_temporary_vm
from thems_jobs.core.roles.database.facts import Backup, DatabaseFacts
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.shop import deploy
from thems_jobs.core.shop.manifest import Manifest
from thems_jobs.errors import StepFailed, ThemsError, Transient
from thems_jobs.ops.clients import Clients, require_database_clients
from thems_jobs.ops.perform import guard_by_lease
from thems_jobs.ops.roles.web import deploy_release

PORT = 8098  # where a web machine serves a release on trial
MAX_DIFF_RATIO = 0.1  # of a page's pixels; updates of WooCommerce that kept their looks changed up to 6 %
CHECKOUT = "an order"  # the last of the pages that are looked at
PAYMENT, PAYU = "a payment through PayU", "thems-payu"  # if the plugin is on the site's list
NO_BROWSER = (
    "There is no Chromium on this machine: pages were asked for, but nobody looked at them, or ordered anything."
)
UNPAID = "No order could be paid through PayU on trial, with the present release neither."
NOTICED_S = 1.0
LOCKS = "Bringing the database up to date stops all orders for {:.0f} s."

Pages = Mapping[str, PageCapture]


@dataclass
class StagingEnvironment:
    """Where releases are tried. `about`: what a first installation would need."""

    platform: Platform
    clients: Clients
    facts: Facts
    web: Machine
    site: Manifest
    about: Mapping[str, Any]
    database: Mapping[str, str] = field(default_factory=dict)
    before: Pages = field(default_factory=dict)  # with the present release

    def start_database(self) -> None:
        """Start a database from the newest backup; it takes the place of the one that was tried with before."""
        databases, settings = require_database_clients(self.clients), get_cluster_config(self.platform)
        copy = self.facts.get(DatabaseFacts).backup
        spare = find_temporary_vm(self.platform, self.facts, settings.tier) if settings else None
        if settings is None or spare is None or databases.backups is None or not isinstance(copy, Backup):
            raise Transient(self.web.name, "the spare database machine, or the backup, is no longer there.")
        user = settings.application
        with databases.backups.open_backup(copy) as content:
            lent = databases.machines.start_staging_database(spare.name, spare.address, user.user, content)
        self.database = {**lent, "name": user.database, "user": user.user}

    def serve(self, release: str) -> Mapping[str, Any]:
        """Serve a release with the borrowed database. Raise EffectFailed if it does not work."""
        deploy_release(self.clients, self.facts, self.web, release)
        site = {**self.about, "database": self.database}
        return self.clients.releases.serve_staging(self.web.name, self.web.address, release, site)

    @contextmanager
    def open_browser(self) -> Iterator[BrowserSession | None]:
        """Give somebody who visits the spare machine with a real browser, or None if there is none."""
        if not browser.is_installed():
            yield None
            return
        balancing, shop = self.platform.balancing, self.platform.shop
        if shop is None:
            raise ValueError("a trial on a platform that has no shop")
        secure, pictures = balancing.https, shop.uploads.address if shop.uploads else ""
        balancers = (
            f"https://{balancing.address}:{secure.port}" if secure else f"http://{balancing.address}:{balancing.port}"
        )
        with browser.open_browser(shop.address, f"http://{self.web.address}:{PORT}", balancers, pictures) as visitor:
            yield visitor

    def capture_pages(self, visitor: BrowserSession | None, twice: bool = False) -> Pages:
        """Look at all pages of the site's list, perhaps `twice`, and order something."""
        if visitor is None:
            return {}
        pages = {**{page: visitor.capture(page, twice) for page in self.site.pages}, CHECKOUT: visitor.place_order()}
        return {**pages, PAYMENT: visitor.place_order(by_payu=True)} if PAYU in self.site.plugins else pages

    def compare(self, visitor: BrowserSession | None, after: Pages) -> tuple[ScreenshotPair, ...]:
        """Compare all pages with those of the present release, and put their pictures beside the report."""
        if visitor is None:
            return ()
        shown = []
        for number, page in enumerate(after):
            old, new = f"page-{number}-before.jpeg", f"page-{number}-after.jpeg"
            if folder := self.clients.report:
                (folder / old).write_bytes(self.before[page].picture)
                (folder / new).write_bytes(after[page].picture)
            shown.append(
                ScreenshotPair(page, old, new, round(visitor.compute_diff_ratio(self.before[page], after[page]), 3))
            )
        return tuple(shown)


def run_staging_test(ground: StagingEnvironment, present: str, new: str, looks_right: bool) -> StepResult:
    """Given the shop's release and a new one, try both with the same data; write down if the new one may be delivered.

    What the present one cannot do either, as an order in a shop that sells nothing, is not held against the new one.
    """
    ground.start_database()
    with ground.open_browser() as visitor:
        try:
            ground.serve(present)
        except StepFailed as error:
            raise StepFailed(
                error.subject, f"the present release does not work with the newest backup: {error.detail}",
                "Find out why, first: thems-jobs restore-test says whether the backup is sound.", "trial-impossible",
            ) from error  # fmt: skip
        ground.before = ground.capture_pages(visitor, twice=True)  # which shows what is never the same
        try:
            locks_s = float(ground.serve(new)["locked_s"])
        except StepFailed as error:
            return StepResult(error)
        after = ground.capture_pages(visitor)
        shown = ground.compare(visitor, after)
    if objection := _find_rejection(ground, after, () if looks_right else shown):
        return StepResult(objection, screenshots=shown)
    change = guard_by_lease(ground.facts, lambda r: replace(r, delivered=deploy.mark_tested(r.delivered, new, locks_s)))
    words = [NO_BROWSER] if visitor is None else []
    words += [LOCKS.format(locks_s)] if locks_s > NOTICED_S else []
    words += [UNPAID] if any(browser.NO_ORDER in fault for fault in after.get(PAYMENT, PageCapture(b"")).faults) else []
    return StepResult(record=ground.clients.proxmox.change_record(change), message=" ".join(words), screenshots=shown)


def is_release_broken(ground: StagingEnvironment, release: str) -> bool:
    """Return whether another release fails, too, with a fresh copy of the data."""
    ground.start_database()
    with ground.open_browser() as visitor:
        try:
            ground.serve(release)
        except StepFailed:
            return True
        return bool(_new_faults(ground.before, ground.capture_pages(visitor)))


def _find_rejection(ground: StagingEnvironment, after: Pages, shown: Sequence[ScreenshotPair]) -> ThemsError | None:
    """Return why a release must not be delivered after all, or None."""
    if faults := _new_faults(ground.before, after):
        remedy = "Visitors still have the release before. Mend it, or take its part off the site's list."
        return StepFailed(ground.web.name, f"with the new release, {'; '.join(faults[:3])}.", remedy, "release-failed")
    strangest = max(shown, key=lambda one: one.differs_ratio, default=None)
    if strangest is None or strangest.differs_ratio <= MAX_DIFF_RATIO:
        return None
    return StepFailed(
        f"page {strangest.page}", f"{100 * strangest.differs_ratio:.0f} % of it look different with the new release.",
        "Compare its pictures in the report. If they are right: thems-jobs wordpress-update --looks-right",
        "release-looks-different",
    )  # fmt: skip


def _new_faults(before: Pages, after: Pages) -> list[str]:
    found = [fault for page in after for fault in sorted(after[page].faults - before[page].faults)]
    return [*dict.fromkeys(found)]
