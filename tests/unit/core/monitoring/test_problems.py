"""What the jobs tell Zabbix: nothing while all is well, and otherwise what is wrong and what to do."""

from dataclasses import replace

import pytest

from tests.support.sample_platforms import AT, make_platform, serving, sound_facts
from thems_jobs.core.edges.edges import Edge, EdgeFacts
from thems_jobs.core.facts import Facts, Unknown
from thems_jobs.core.monitoring.problems import PROBLEMS, ExtraStatus, describe_problems
from thems_jobs.core.monitoring.templates import build_export
from thems_jobs.core.record import Lease
from thems_jobs.core.shop.backlog import Backlog, QueuedEmails, StuckPayments

PLATFORM, NOTHING = make_platform(), ExtraStatus()


def wrong(facts: Facts, known: ExtraStatus = NOTHING) -> dict[str, str]:
    return {key: text for key, text in describe_problems(PLATFORM, facts, known).items() if text}


def test_nothing_is_said_while_all_is_well() -> None:
    assert describe_problems(PLATFORM, sound_facts(PLATFORM), ExtraStatus()).keys() == PROBLEMS.keys()
    assert not wrong(sound_facts(PLATFORM))


@pytest.mark.parametrize(
    ("holders", "said"),
    [
        ((), "lb: no machine has its address"),
        (("shop-lb-1", "shop-lb-2"), "lb: shop-lb-1 and shop-lb-2 have its address"),
    ],
)
def test_exactly_one_machine_has_the_shared_address(holders: tuple[str, ...], said: str) -> None:
    assert wrong(sound_facts(PLATFORM, vip_holders=holders)) == {"addresses": said}


def test_missing_and_ill_machines_are_named_but_not_while_a_run_is_at_work() -> None:
    facts = sound_facts(PLATFORM)
    ill = serving(PLATFORM, "web", 2, health="503 from the health check")
    facts = replace(facts, machines={**facts.machines, ill.name: ill})
    told = wrong(facts)["machines"]
    assert "web: 1 of 2 serve: thems-jobs provision web" in told
    assert "shop-web-2: 503 from the health check" in told

    record = replace(facts.known_record, lease=Lease("token", "anna", AT + 60))
    assert "machines" not in describe_problems(PLATFORM, replace(facts, record=record), ExtraStatus())


def test_an_edge_that_is_not_well_is_named() -> None:
    well = Edge("edge", "", serves=True, home_s=0.08, known=True, system="debian 13")
    seen = EdgeFacts("", {"edge-us": well, "edge-br": replace(well, serves=False), "edge-in": Unknown("no answer")})
    told = wrong(sound_facts(PLATFORM).updated(seen))
    assert told == {"machines": "edge-br does not serve: thems-jobs provision edge · edge-in no answer"}


def test_what_waits_in_the_shop_is_told_with_what_to_do() -> None:
    known = ExtraStatus(
        vulnerabilities=["form 1.2: anybody can log in"], backlog=Backlog(QueuedEmails(2, AT, "no route"), StuckPayments(1, AT)),
        late_actions=3, late_since=AT, orders="Nobody has ordered for 3 h.",
    )  # fmt: skip
    told = wrong(sound_facts(PLATFORM), known)
    assert told.keys() == {"holes", "mails", "payments", "actions", "orders"}
    assert told["mails"].startswith("2 mails since ")
    assert "3 actions are late" in told["actions"]


def test_each_concern_has_its_item_and_its_trigger() -> None:
    templates = build_export()["zabbix_export"]["templates"]
    platform = templates[-1]
    items = {item["key"]: item for item in platform["items"]}
    assert {f"thems[{key}]" for key in PROBLEMS} < items.keys()
    ids = [part["uuid"] for template in templates for item in template["items"]
           for part in (template, item, *item["triggers"])]  # fmt: skip
    assert len({*ids}) == sum(1 + 2 * len(template["items"]) for template in templates)
    assert all(len(one) == 32 and one[12] == "4" and one[16] in "89ab" for one in ids), (
        "Zabbix takes UUIDs of version 4"
    )
