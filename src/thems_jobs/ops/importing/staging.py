"""The staging test of an imported shop: the same pages on the old shop and on the copy, and an order on the copy."""

from thems_jobs.clients import browser
from thems_jobs.core.job import StepResult
from thems_jobs.core.outcome import ScreenshotPair
from thems_jobs.errors import StepFailed
from thems_jobs.ops.shop import staging as release_test
from thems_jobs.ops.shop.staging import Pages, StagingEnvironment

NO_OLD_PAGES = "{} did not serve its pages, so the copy's were not compared with them. See the report's screenshots."
NO_ORDER = "The copy did not complete {}: {}. See the report's screenshots, and place an order after the cut-over."


def compare_shops(staging: StagingEnvironment, release: str, old_url: str, accept_visual_changes: bool) -> StepResult:
    """Serve a release with the latest backup, and compare it with the old shop. Raise StepFailed if it cannot start."""
    staging.report_progress("restoring the copy's backup")
    staging.start_database()
    try:
        staging.serve(release)
    except StepFailed as error:
        error.remedy = "Correct the site manifest or the old shop, and run the same command again."
        raise
    if not browser.is_installed():
        return StepResult(warnings=(release_test.NO_BROWSER,))
    staging.report_progress("loading the old shop's pages")
    before = _capture_old_pages(staging, old_url)
    staging.report_progress("testing the copy")
    with staging.open_browser() as session:
        assert session  # noqa: S101 - Chromium is installed
        after = staging.capture_pages(session)
        staging.before = after | before  # type: ignore[operator]
        pairs = staging.compare(session, after)
    screenshots = tuple(one if one.page in before else ScreenshotPair(one.page, "", one.after, 0.0) for one in pairs)
    warnings = (*([] if before else [NO_OLD_PAGES.format(old_url)]), *_warn_faults(before, after))
    if accept_visual_changes:
        accepted = release_test.describe_accepted_changes(staging.before, screenshots)
        return StepResult(message=accepted, screenshots=screenshots, warnings=warnings)
    regression = release_test.find_visual_regression(staging.before, screenshots)
    return StepResult(regression, screenshots=screenshots, warnings=warnings)


def _capture_old_pages(staging: StagingEnvironment, url: str) -> Pages:
    """Return the smoke test pages that the old shop serves. It gets no order."""
    with browser.open_browser(url, url, url) as session:
        pages = {page: session.capture(url + page, twice=True) for page in staging.site.smoke_test_pages}
    failures = ("does not respond", "returns 503")
    return {page: one for page, one in pages.items() if not any(fault.endswith(failures) for fault in one.faults)}


def _warn_faults(before: Pages, after: Pages) -> list[str]:
    """Return a warning for a failed order, and for what fails only on the copy."""
    known = {fault.rpartition(": ")[2] for page in before.values() for fault in page.faults}
    return [
        NO_ORDER.format(name, fault.partition(": ")[2]) if fault.startswith(browser.NO_ORDER)
        else f"On the copy, {fault}."
        for name, page in after.items() for fault in sorted(page.faults) if fault.rpartition(": ")[2] not in known
    ]  # fmt: skip
