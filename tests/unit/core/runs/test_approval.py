"""What an approval covers, and when it is fulfilled."""

from dataclasses import replace

import pytest

from tests.support.sample_platforms import AT, make_platform, serving, sound_facts
from thems_jobs.core.facts import Machine, Phase
from thems_jobs.core.plan import Action, Plan, Step
from thems_jobs.core.planners.fleet import plan_tiers
from thems_jobs.core.record import Approval, Lease, Record
from thems_jobs.core.runs import approval

PLATFORM = make_platform()


def approved(up: tuple[str, ...] = (), down: tuple[str, ...] = ()) -> Approval:
    return Approval("0" * 12, "anna", AT, {"up": up, "down": down})


@pytest.mark.parametrize(
    ("given", "done"),
    [
        (approved(up=("record",)), True),
        (approved(up=("shop-web-1", "shop-web-2", "gala", "record")), True),
        (approved(up=("shop-web-1", "shop-web-3")), False),
        (approved(down=("shop-web-2",)), False),
        (approved(down=("shop-web-4",)), True),
    ],
)
def test_it_is_fulfilled_when_all_added_vms_serve_and_all_removed_vms_are_gone(given: Approval, done: bool) -> None:
    facts = sound_facts(PLATFORM)
    half_made: Machine = serving(PLATFORM, "web", 3, phase=Phase.BUILDING)
    facts = replace(facts, machines={**facts.machines, half_made.name: half_made})
    assert approval.is_fulfilled(given, facts) is done


def test_what_remains_of_an_approved_plan_is_covered_and_nothing_else_is() -> None:
    facts = sound_facts(PLATFORM, web=2)
    three = plan_tiers(PLATFORM, facts, {"web": 3})
    given = approval.approve(three, "anna", AT, three.digest)
    assert approval.covers(given, three)
    assert approval.check_approval(three, three.digest, None) == []
    four = plan_tiers(PLATFORM, facts, {"web": 4})
    assert not approval.covers(given, four)
    assert [refusal.reference for refusal in approval.check_approval(four, three.digest, given)] == ["plan-changed"]


def test_the_approval_of_another_plan_does_not_count() -> None:
    four = plan_tiers(PLATFORM, sound_facts(PLATFORM, web=2), {"web": 4})
    rest = plan_tiers(PLATFORM, sound_facts(PLATFORM, web=3), {"web": 4})
    given = approval.approve(four, "anna", AT, four.digest)
    assert approval.check_approval(rest, four.digest, given) == []
    assert [refusal.reference for refusal in approval.check_approval(rest, "f" * 12, given)] == ["plan-changed"]


def test_a_refusal_names_what_was_not_approved() -> None:
    plan = plan_tiers(PLATFORM, sound_facts(PLATFORM, web=2), {"web": 4})
    (refusal,) = approval.check_approval(plan, "0" * 12, approved(up=("record", "shop-web-3")))
    assert refusal.measured.startswith("new in this plan: shop-web-4 is added or changed; ")


def test_only_a_vm_that_was_to_be_created_and_removed_is_abandoned() -> None:
    """Abandoned VMs are destroyed without another approval."""
    killed = approved(up=("shop-web-3", "shop-web-4"), down=("shop-web-1", "shop-web-4"))
    assert approval.list_abandoned_vms(killed) == {"shop-web-4"}
    assert approval.list_abandoned_vms(approval.inherit_leftovers(approved(), killed)) == {"shop-web-4"}
    assert approval.list_abandoned_vms(approval.inherit_leftovers(approved(up=("shop-web-4",)), killed)) == set()


def test_an_approval_covers_vms_only_while_its_run_holds_the_lease() -> None:
    given, lease = approved(up=("shop-web-3",), down=("shop-web-1",)), Lease("token", "anna", AT + 60)
    records = (Record(approved=given, lease=lease), Record(approved=given), Record(lease=lease))
    found = [approval.get_approved_machines(sound_facts(PLATFORM, record=record)) for record in records]
    assert found == [{"shop-web-1", "shop-web-3"}, None, None]


def test_a_run_ends_only_its_own_approval_and_not_during_another_run() -> None:
    idle = Record(approved=approved())
    busy = replace(idle, lease=Lease("token", "ben", AT + 60))
    assert approval.end_approval("0" * 12, idle) == Record()
    assert approval.end_approval("f" * 12, idle) == idle
    assert approval.end_approval("0" * 12, busy) == busy
    assert approval.end_approval("0" * 12, Record()) == Record()


@pytest.mark.parametrize(
    ("first", "later"),
    [
        (Plan((Step(Action.CONVERGE, "shop-web-3"),)), Plan((Step(Action.PARK, "shop-web-3"),))),
        (Plan((Step(Action.CLAIM, "gala", note="web=4"),)), Plan((Step(Action.CLAIM, "gala", note="web=8"),))),
        (Plan(customizations=("web.yml 1111",)), Plan(customizations=("web.yml 2222",))),
    ],
    ids=["a VM is parked", "a claim has grown", "a customization was edited"],
)
def test_another_change_to_the_same_target_needs_a_new_approval(first: Plan, later: Plan) -> None:
    given = approval.approve(first, "anna", AT, "0" * 12)
    assert approval.check_approval(first, given.digest, given) == []
    assert [refusal.reference for refusal in approval.check_approval(later, given.digest, given)] == ["plan-changed"]
    assert approval.check_approval(later, "", given) == [], "no particular plan is expected"
