"""A canary without visitors of its own has to stay well for a minute; a moment without an answer does not fail it."""

from thems_jobs.core.facts import PASSED, Machine
from thems_jobs.core.planners.soak import MAX_UNHEALTHY_S, MIN_HEALTHY_S, update_stability
from thems_jobs.core.rules import MachineUsage, TierUsage

CANARY = Machine("shop-lb-3", "lb", 1203, "10.77.2.13")


def seen(health: str) -> TierUsage:
    return TierUsage({CANARY.name: MachineUsage(health=health)})


def test_it_passes_after_a_minute_in_which_it_was_well() -> None:
    first = update_stability(seen("ok"), CANARY, 100, None)
    assert not first.found
    assert not update_stability(seen("ok"), CANARY, 100 + MIN_HEALTHY_S - 1, first).found
    assert update_stability(seen("ok"), CANARY, 100 + MIN_HEALTHY_S, first).found == PASSED


def test_trouble_starts_the_minute_anew_and_fails_it_if_it_lasts() -> None:
    well = update_stability(seen("ok"), CANARY, 100, None)
    ill = update_stability(seen("it does not answer"), CANARY, 150, well)
    assert not ill.found
    assert not update_stability(seen("ok"), CANARY, 100 + MIN_HEALTHY_S, ill).found
    assert update_stability(seen("timeout"), CANARY, 150 + MAX_UNHEALTHY_S, ill).found == "timeout"


def test_a_member_must_have_joined_its_cluster_and_pass_the_checks_in_front() -> None:
    tier = TierUsage({CANARY.name: MachineUsage(health="ok")}, joins=True)
    assert "not a member" in update_stability(tier, CANARY, 0, None).wrong
    tier = TierUsage(
        {CANARY.name: MachineUsage(health="ok", member=True)}, joins=True, front="proxy", front_label="the proxies"
    )
    assert update_stability(tier, CANARY, 0, None).wrong == "the proxies report it down"
