"""A canary without traffic of its own must stay healthy for a minute. A brief outage does not fail it."""

from thems_jobs.core.facts import PASSED, Machine
from thems_jobs.core.planners.soak import MAX_UNHEALTHY_S, MIN_HEALTHY_S, update_stability
from thems_jobs.core.rules import MachineUsage, TierUsage

CANARY = Machine("shop-lb-3", "lb", 1203, "10.77.2.13")


def seen(health: str) -> TierUsage:
    return TierUsage({CANARY.name: MachineUsage(health=health)})


def test_it_passes_after_a_healthy_minute() -> None:
    first = update_stability(seen("ok"), CANARY, 100, None)
    assert not first.found
    assert not update_stability(seen("ok"), CANARY, 100 + MIN_HEALTHY_S - 1, first).found
    assert update_stability(seen("ok"), CANARY, 100 + MIN_HEALTHY_S, first).found == PASSED


def test_a_failed_check_restarts_the_minute_and_a_lasting_one_fails_the_canary() -> None:
    healthy = update_stability(seen("ok"), CANARY, 100, None)
    unhealthy = update_stability(seen("it does not respond"), CANARY, 150, healthy)
    assert not unhealthy.found
    assert not update_stability(seen("ok"), CANARY, 100 + MIN_HEALTHY_S, unhealthy).found
    assert update_stability(seen("timeout"), CANARY, 150 + MAX_UNHEALTHY_S, unhealthy).found == "timeout"


def test_a_member_must_have_joined_its_cluster_and_pass_the_frontend_s_checks() -> None:
    tier = TierUsage({CANARY.name: MachineUsage(health="ok")}, joins=True)
    assert "not a synced member" in update_stability(tier, CANARY, 0, None).wrong
    tier = TierUsage(
        {CANARY.name: MachineUsage(health="ok", member=True)}, joins=True, front="proxy", front_label="the proxies"
    )
    assert update_stability(tier, CANARY, 0, None).wrong == "the proxies report it down"
