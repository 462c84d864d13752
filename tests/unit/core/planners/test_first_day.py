"""What an approval of `up` covers."""

from thems_jobs.core.plan import Change, Plan
from thems_jobs.core.planners.first_day import is_covered


def plan_of(*rows: str) -> Plan:
    return Plan(changes=tuple(Change(*row.split(), "pve1", "") for row in rows))  # type: ignore[call-arg]


def test_a_stage_may_finish_the_approved_vms_but_remove_only_those_that_were_shown() -> None:
    approved = plan_of("create shop-web-1", "remove shop-web-9")
    assert is_covered(plan_of("release shop-web-1", "remove shop-web-9"), approved)
    assert not is_covered(plan_of("remove shop-web-1"), approved)
    assert not is_covered(plan_of("create shop-web-2"), approved)
