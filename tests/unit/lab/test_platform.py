"""The lab's platform file declares a database, but works before that is provisioned."""

from tests.support.model_world import ModelWorld
from thems_jobs import resources
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core.machines.identity import find_tier
from thems_jobs.core.planners import predict
from thems_jobs.jobs import provision, scale


def test_web_and_load_balancer_tiers_are_created_and_scaled_without_a_database() -> None:
    platform = read_platform(resources.find_resource("platforms", "lab.yaml"), {})
    parameters = provision.Parameters(tiers=("balancer", "web"))
    facts = ModelWorld(platform, parameters).facts
    while steps := (plan := provision.plan(platform, parameters, facts)).steps:
        assert plan.refusals == ()
        there = {step.key for step in steps}
        facts = predict.predict_step(platform, facts, plan, next(step for step in steps if not step.after & there))
    event = scale.Parameters(tiers={"web": 4}, until=facts.at + 3600, event="show", by="anna", at=facts.at)
    plan = scale.plan(platform, event, facts)
    assert plan.refusals == ()
    assert {find_tier(platform, step.target) for step in plan.steps} - {None} == {"web"}
    assert {change.machine for change in plan.changes} == {"shop-web-3", "shop-web-4"}
