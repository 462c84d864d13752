"""The plans of an import never let WordPress run on the copy, and never lose an order."""

from dataclasses import replace

import pytest

from tests.support.fact_builders import seeing, with_machine
from tests.support.sample_database_tier import BARE, PLATFORM, facts_with_databases, saved
from tests.support.sample_platforms import AT, make_platform
from thems_jobs.core import record
from thems_jobs.core.facts import Facts, Phase, Unknown
from thems_jobs.core.plan import Action, Plan, Refusal
from thems_jobs.core.planners import import_shop as planner
from thems_jobs.core.planners.import_shop import Goal, ImportFacts
from thems_jobs.core.record import ImportPhase, ImportState, Record, ReleaseState
from thems_jobs.core.schema.platform import Platform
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
    assert not planner.check_manifest(Manifest("Shop", "silk"), lock, "wp_", {"plugins/a": "1.9"})


READY = observe(COPIED, CLOSED)


def list_actions(plan: Plan, *wanted: Action) -> list[Action]:
    assert not plan.refusals
    return [step.action for step in plan.steps if step.action in wanted]


@pytest.mark.parametrize(
    ("goal", "facts", "references"),
    [
        (GOAL, seeing(READY, installed={"shop-web-1": InstalledReleases(CLOSED, frozenset())}), {"no-web-server"}),
        (GOAL, with_machine(READY, "shop-web-2", converged="outdated"), {"no-web-server"}),
        (GOAL, with_machine(READY, "shop-web-2", converged="", phase=Phase.BUILDING), set()),
        (replace(GOAL, refusals=(Refusal("import-manifest", "", "", "", ""),)), READY, {"import-manifest"}),
    ],
)
def test_the_manifest_and_all_serving_web_servers_must_fit(goal: Goal, facts: Facts, references: set[str]) -> None:
    for plan in (planner.plan_copy, planner.plan_cut_over):
        assert list_references(plan(PLATFORM, goal, facts)) == references


@pytest.mark.parametrize(
    ("facts", "references"),
    [
        (replace(READY, record=Unknown("gone")), {"record-unreadable"}),
        (READY.updated(ImportFacts(is_frozen=True)), {"import-order"}),
        (READY.updated(ImportFacts((7, 70))), set()),  # these orders are the old shop's
    ],
)
def test_a_copy_can_be_repeated_unless_a_cut_over_may_have_begun(facts: Facts, references: set[str]) -> None:
    assert list_references(planner.plan_copy(PLATFORM, GOAL, facts)) == references


@pytest.mark.parametrize(
    ("facts", "actions"),
    [
        (observe(None, OWN), [Action.BACKUP, Action.SYNC_SHOP]),
        (observe(None, ""), [Action.SYNC_SHOP, Action.BACKUP]),
        (observe(replace(COPIED, tested=OWN, synced_at=AT - 5), CLOSED), [Action.BACKUP]),
        (seeing(observe(replace(COPIED, tested=OWN, synced_at=AT - 5), CLOSED), backup=saved(1)), []),
    ],
    ids=["an own shop", "no shop", "copied", "copied and backed up"],
)
def test_a_copy_continues_until_this_release_is_tested(facts: Facts, actions: list[Action]) -> None:
    plan = planner.plan_copy(PLATFORM, GOAL, facts)
    assert list_actions(plan, Action.BACKUP, Action.SYNC_SHOP, Action.TEST_RELEASE) == [*actions, Action.TEST_RELEASE]


@pytest.mark.parametrize(("platform", "skip"), [(PLATFORM, True), (BARE, False), (make_platform(), False)])
def test_staging_is_skipped_on_request_or_without_backups(platform: Platform, skip: bool) -> None:
    goal, facts = replace(GOAL, skip_staging=skip), observe(replace(COPIED, tested=""), CLOSED)
    copy = planner.plan_copy(platform, goal, facts)
    assert list_actions(copy, Action.SYNC_SHOP, Action.TEST_RELEASE) == [Action.SYNC_SHOP]
    assert (planner.NO_BACKUPS in copy.warnings) is not skip
    assert not planner.plan_cut_over(platform, goal, facts).refusals


def test_a_cut_over_needs_write_access_to_the_old_server() -> None:
    plan = planner.plan_cut_over(PLATFORM, GOAL, READY.updated(ImportFacts(can_freeze=False)))
    assert list_references(plan) == {"import-source"}


@pytest.mark.parametrize(
    ("state", "is_frozen", "actions"),
    [
        (replace(COPIED, synced_at=AT), False, [Action.FREEZE_SHOP, Action.VERIFY_SHOP]),
        (COPIED, True, [Action.VERIFY_SHOP]),
        (replace(COPIED, server=""), False, [Action.VERIFY_SHOP]),
        (replace(VERIFIED, server=""), False, []),
        (OPEN, True, []),
    ],
)
def test_a_cut_over_repeats_no_step_and_freezes_only_a_server(
    state: ImportState, is_frozen: bool, actions: list[Action]
) -> None:
    plan = planner.plan_cut_over(PLATFORM, GOAL, observe(state, CLOSED, ImportFacts(is_frozen=is_frozen)))
    assert list_actions(plan, Action.SYNC_SHOP, Action.FREEZE_SHOP, Action.VERIFY_SHOP) == actions
    assert len({step.key for step in plan.steps}) == len(plan.steps)


def test_a_rollback_before_the_comparison_only_reopens_the_old_shop() -> None:
    assert list_references(planner.plan_rollback(PLATFORM, GOAL, observe(None, OWN))) == {"import-order"}
    assert not planner.plan_rollback(PLATFORM, GOAL, READY).steps
    (step,) = planner.plan_rollback(PLATFORM, GOAL, READY.updated(ImportFacts(is_frozen=True))).steps
    assert step.action is Action.THAW_SHOP


def test_before_any_table_is_replaced_only_a_manual_update_is_deployed() -> None:
    known = Record(imported=replace(COPIED, phase=ImportPhase.CLOSING))
    assert deploy.wait_for_import(known, is_scheduled=False) is None
    hourly = deploy.wait_for_import(known, is_scheduled=True)
    assert hourly
    assert (hourly.steps, hourly.refusals) == ((), ())
