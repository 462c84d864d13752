"""What an approval covers, and when it is fulfilled."""

from dataclasses import replace

import pytest

from tests.support.sample_platforms import AT, make_platform, serving, sound_facts
from thems_jobs.core.facts import Machine, Phase
from thems_jobs.core.planners.fleet import plan_tiers
from thems_jobs.core.record import Approval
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
