"""galera-recover: its parameters, and its output before a bootstrap node is chosen."""

import pytest
from rich.console import Console

from tests.support.sample_database_tier import BARE as PLATFORM
from tests.support.sample_database_tier import crashed, stopped
from tests.support.sample_platforms import make_platform
from thems_jobs.core.planners.gate_registry import OPTIONAL_GATES, list_gate_states
from thems_jobs.jobs.galera_recover import Parameters, plan, validate
from thems_jobs.output import terminal


@pytest.mark.parametrize("name", ["shop-web-1", "db-1", "shop-db-x", "other-db-1"])
def test_only_a_database_node_can_be_bootstrapped(name: str) -> None:
    (sentence,) = validate(PLATFORM, Parameters(name))
    assert sentence == f"--bootstrap: found {name!r}, expected a database node's name, shop-db-NUMBER."


def test_a_platform_without_a_cluster_has_nothing_to_recover() -> None:
    assert "nothing to recover" in validate(make_platform(), Parameters("shop-db-1"))[0]
    assert validate(PLATFORM, Parameters("shop-db-1")) == validate(PLATFORM, Parameters()) == []


def test_members_are_listed_newest_first_with_the_node_to_bootstrap() -> None:
    found = plan(PLATFORM, Parameters(), crashed(stopped(7), stopped(9), stopped(8)))
    console = Console(width=160, record=True)
    console.print(terminal.render_plan(found, {}, found.refusals))
    text = console.export_text()
    places = [text.index(f":{seqno}, {how}") for seqno, how in ((9, "newest"), (8, "1 behind"), (7, "2 behind"))]
    assert places == sorted(places), text
    assert "--bootstrap shop-db-2" in text
    assert "✗ the bootstrap node is confirmed" in text


def test_recovery_gates_are_listed_only_during_a_recovery() -> None:
    found = plan(PLATFORM, Parameters("shop-db-2"), crashed(stopped(7), stopped(9), stopped(8)))
    states = {gate.reference: gate for gate in list_gate_states(found, found.refusals)}
    assert states.keys() >= OPTIONAL_GATES.keys()
    assert all(states[reference].checked for reference in OPTIONAL_GATES)
    sound = plan(PLATFORM, Parameters(), crashed())
    assert not {gate.reference for gate in list_gate_states(sound, ())} & OPTIONAL_GATES.keys()
