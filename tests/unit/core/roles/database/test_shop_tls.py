"""Which web servers are configured again after the database gets new certificates."""

from dataclasses import replace

import pytest

from tests.support.fact_builders import with_machine
from tests.support.sample_database_tier import PLATFORM, facts_with_databases
from thems_jobs.core.facts import Facts, Phase
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.roles.database.shop_tls import NO_TLS_WARNING, ShopTlsFacts, plan_ca_change

ROTATING = ShopTlsFacts("new CA", frozenset({"shop-db-1"}), {"shop-db-1": "old CA"})
FACTS = facts_with_databases(PLATFORM).updated(ROTATING)
DATABASE, WEB = (Step(Action.CONVERGE, f"shop-{tier}-1", batch=f"converge {tier}") for tier in ("db", "web"))


@pytest.mark.parametrize(
    ("facts", "steps", "targets", "added"),
    [
        (FACTS, [DATABASE], {"web": 2}, ["shop-web-1", "shop-web-2"]),
        (FACTS, [DATABASE], {"db": 3}, []),
        (FACTS, [DATABASE, Step(Action.DESTROY, "shop-web-2")], {"web": 1}, ["shop-web-1"]),
        (with_machine(FACTS, "shop-web-2", phase=Phase.BUILDING), [DATABASE], {"web": 2}, ["shop-web-1"]),
        (FACTS.updated(replace(ROTATING, presented={"shop-db-1": "new CA"})), [DATABASE], {"web": 2}, []),
        (FACTS.updated(replace(ROTATING, outdated=frozenset())), [], {"web": 2}, []),
    ],
    ids=["all", "another tier", "one is removed", "one is not in use", "the same CA", "no new certificate"],
)
def test_web_servers_in_use_drop_the_old_ca(
    facts: Facts, steps: list[Step], targets: dict[str, int], added: list[str]
) -> None:
    assert [step.target for step in plan_ca_change(PLATFORM, facts, steps, targets).steps] == added


@pytest.mark.parametrize(("ca", "steps", "warned"), [("", [WEB], True), ("", [], False), ("old CA", [WEB], False)])
def test_a_plan_warns_only_if_it_configures_a_web_server_without_tls(ca: str, steps: list[Step], warned: bool) -> None:
    facts = FACTS.updated(replace(ROTATING, presented={"shop-db-1": ca}))
    assert (NO_TLS_WARNING in plan_ca_change(PLATFORM, facts, steps, {}).warnings) is warned
