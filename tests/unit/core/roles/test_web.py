"""Web servers, as the load balancers see them."""

from dataclasses import replace

import pytest

from tests.support.fact_builders import seeing, with_machine
from tests.support.sample_platforms import make_platform, sound_facts
from thems_jobs.core.facts import BackendList, BackendServer
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.roles.web import is_any_saturated, plan_additions
from thems_jobs.core.schema.database import Database


@pytest.mark.parametrize(("workers", "requests", "expected"), [(4, 3, False), (4, 4, True), (0, 0, False)])
def test_a_web_server_is_saturated_once_all_workers_have_a_request(workers: int, requests: int, expected: bool) -> None:
    platform = make_platform()
    platform = replace(platform, tiers={**platform.tiers, "web": replace(platform.tiers["web"], php_workers=workers)})
    view = BackendList({"shop-web-1": BackendServer("10.77.1.11", 100, True, requests)}, "1")
    assert is_any_saturated(platform, seeing(sound_facts(platform), serving={"shop-lb-1": view})) is expected


@pytest.mark.parametrize(("action", "references"), [(Action.SERVE, []), (Action.STOP, ["no-balancer"])])
def test_undraining_needs_a_load_balancer_that_will_serve(action: Action, references: list[str]) -> None:
    platform = make_platform()
    facts, own = sound_facts(platform, serving={}), Step(action, "shop-lb-1")
    added = plan_additions(platform, facts, [own, Step(Action.UNDRAIN, "shop-web-1")], {})
    assert [refusal.reference for refusal in added.refusals] == references
    assert added.redundant_steps == (("undrain shop-web-1",) if references else ())
    assert not plan_additions(platform, facts, [own], {}).refusals, "no web server is changed"


@pytest.mark.parametrize(("clone", "references"), [("cloning", ["database-connections"]), ("", [])])
def test_a_web_server_counts_towards_database_connections_once_its_clone_runs(
    clone: str, references: list[str]
) -> None:
    platform = make_platform(database=Database(max_connections=80))  # enough for six
    facts = with_machine(sound_facts(platform, web=7), "shop-web-7", exists=False, stamp=None, clone=clone)
    added = plan_additions(platform, facts, [Step(Action.REMOVE_BACKEND, "shop-web-7")], {})
    assert [refusal.reference for refusal in added.refusals] == references
