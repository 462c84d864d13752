"""The plans of an import never let WordPress run on the copy, and never lose an order."""

from dataclasses import replace

import pytest

from tests.support.fact_builders import seeing
from tests.support.sample_database_tier import PLATFORM, facts_with_databases, saved
from tests.support.sample_platforms import AT
from thems_jobs.core import record
from thems_jobs.core.facts import Facts, Unknown
from thems_jobs.core.plan import Action, Plan
from thems_jobs.core.planners import import_shop as planner
from thems_jobs.core.planners.import_shop import Goal, ImportFacts
from thems_jobs.core.record import ImportPhase, ImportState, Record, ReleaseState
from thems_jobs.core.shop import deploy
from thems_jobs.core.shop.deploy import InstalledReleases, ReleaseFacts
from thems_jobs.core.shop.lockfile import Lock, Locked
from thems_jobs.core.shop.manifest import Manifest

OWN, CLOSED, NEW = "a" * 64, "c" * 64, "b" * 64
GOAL = Goal(CLOSED, NEW, "https://old.example", "old:/www", since=AT - 10)
COPIED = ImportState(ImportPhase.COPIED, GOAL.url, GOAL.server, "", NEW, AT - 900)
VERIFIED = replace(COPIED, phase=ImportPhase.VERIFIED, orders=7, last_order=70)
OPEN = replace(VERIFIED, phase=ImportPhase.OPEN)


def observe(state: ImportState | None, live: str, seen: ImportFacts | None = None) -> Facts:
    facts = seeing(facts_with_databases(PLATFORM), backup=saved(3000))
    installed = {one.name: InstalledReleases(live, frozenset({live})) for one in facts.list_machines("web")}
    known = Record(delivered=ReleaseState(live), imported=state)
    return replace(facts, record=known).updated(ReleaseFacts(installed), seen or ImportFacts())


def expect_order(plan: Plan, *actions: Action) -> None:
    """Assert that each step of these actions waits for all steps of the previous one."""
    assert not plan.refusals
    for first, later in zip(actions, actions[1:], strict=False):  # noqa: RUF007
        keys = {step.key for step in plan.steps if step.action is first}
        waiting = [step for step in plan.steps if step.action is later]
        assert keys and waiting and all(keys <= step.after for step in waiting), (first, later)  # noqa: PT018


def list_references(plan: Plan) -> set[str]:
    assert not (plan.steps and plan.refusals)
    return {one.reference for one in plan.refusals}


def test_the_own_shop_is_backed_up_and_closed_before_its_tables_are_replaced() -> None:
    plan = planner.plan_copy(PLATFORM, GOAL, observe(None, OWN))
    expect_order(plan, Action.BACKUP, Action.CLOSE_SHOP, Action.ACTIVATE_RELEASE, Action.SYNC_SHOP, Action.TEST_RELEASE)
    assert {step.note for step in plan.steps if step.action is Action.ACTIVATE_RELEASE} == {CLOSED}


def test_the_test_uses_a_backup_of_a_fresh_copy_and_is_not_repeated() -> None:
    plan = planner.plan_copy(PLATFORM, GOAL, observe(replace(COPIED, tested=""), CLOSED))
    expect_order(plan, Action.SYNC_SHOP, Action.BACKUP, Action.TEST_RELEASE)
    assert not planner.plan_copy(PLATFORM, GOAL, observe(COPIED, CLOSED)).steps
    other = planner.plan_copy(PLATFORM, replace(GOAL, server="", dump="d"), observe(COPIED, CLOSED))
    expect_order(other, Action.SYNC_SHOP, Action.TEST_RELEASE)


@pytest.mark.parametrize("orders", [(1, 12), Unknown("no writer")])
@pytest.mark.parametrize("state", [None, OPEN, replace(COPIED, phase=ImportPhase.CLOSING)])
def test_a_shop_that_may_have_orders_is_not_overwritten(state: ImportState | None, orders: tuple[int, int]) -> None:
    plan = planner.plan_copy(PLATFORM, GOAL, observe(state, OWN, ImportFacts(orders)))
    assert list_references(plan) == {"import-has-orders"}


def test_the_new_shop_opens_only_after_the_closed_old_one_was_compared() -> None:
    expect_order(
        planner.plan_cut_over(PLATFORM, GOAL, observe(COPIED, CLOSED)), Action.UNPACK_RELEASE, Action.SYNC_SHOP,
        Action.FREEZE_SHOP, Action.VERIFY_SHOP, Action.PUBLISH, Action.ACTIVATE_RELEASE, Action.FINISH_IMPORT,
    )  # fmt: skip


@pytest.mark.parametrize("seen", [ImportFacts((7, 70), is_frozen=True), ImportFacts((8, 73))])
def test_nothing_is_copied_once_the_data_is_the_new_shops(seen: ImportFacts) -> None:
    plan = planner.plan_cut_over(PLATFORM, GOAL, observe(VERIFIED, NEW, seen))
    assert [step.action for step in plan.steps] == [Action.FINISH_IMPORT]
    assert list_references(planner.plan_copy(PLATFORM, GOAL, observe(VERIFIED, NEW, seen))) == {"import-order"}


@pytest.mark.parametrize("state", [
    None, replace(COPIED, phase=ImportPhase.COPYING), replace(COPIED, tested=OWN),
    VERIFIED,  # the old shop was reopened by hand
])  # fmt: skip
def test_a_cut_over_needs_a_complete_and_tested_copy(state: ImportState | None) -> None:
    assert list_references(planner.plan_cut_over(PLATFORM, GOAL, observe(state, CLOSED))) == {"import-order"}


def test_code_that_the_manifest_lacks_is_a_warning_of_copy_and_cut_over() -> None:
    for plan in (planner.plan_copy, planner.plan_cut_over):
        found = plan(PLATFORM, replace(GOAL, uncopied=("plugins/belts",)), observe(COPIED, CLOSED))
        assert ["plugins/belts" in one for one in found.warnings] == [True]


def test_a_rollback_closes_the_new_shop_first_and_ends_with_its_first_order() -> None:
    plan = planner.plan_rollback(PLATFORM, GOAL, observe(OPEN, NEW, ImportFacts((7, 70), is_frozen=True)))
    expect_order(plan, Action.CLOSE_SHOP, Action.ACTIVATE_RELEASE, Action.THAW_SHOP)
    for orders in ((8, 70), (7, 73)):  # a draft was paid; an old order was deleted, and a new one placed
        plan = planner.plan_rollback(PLATFORM, GOAL, observe(OPEN, NEW, ImportFacts(orders, is_frozen=True)))
        assert list_references(plan) == {"import-has-orders"}


def test_no_update_is_deployed_during_an_import() -> None:
    for state in (COPIED, VERIFIED):
        known = record.read(record.write(Record(imported=state), "shop"), "shop")
        manual, hourly = (deploy.wait_for_import(known, is_scheduled) for is_scheduled in (False, True))
        assert manual and hourly  # noqa: PT018
        assert (known.imported, list_references(manual), hourly.steps) == (state, {"import-order"}, ())
    assert deploy.wait_for_import(Record(imported=OPEN), is_scheduled=True) is None


def test_the_manifest_must_have_the_old_prefix_and_no_older_code() -> None:
    lock = Lock({"plugins/a": Locked("1.9", "", ""), "plugins/b": Locked("2.0", "", "")})
    versions = {"plugins/a": "1.10", "plugins/b": "1.0", "plugins/left-out": "1"}
    found = planner.check_manifest(Manifest("Shop", "silk"), lock, "shp7_", versions)
    assert [one.subject for one in found] == ["table_prefix", "plugins/a"]
