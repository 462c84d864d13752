"""Observers that run in parallel lose none of each other's findings."""

from dataclasses import replace
from itertools import permutations

from tests.unit.core.roles.test_minio import make_facts
from thems_jobs.core.machines.failover import FailoverFacts
from thems_jobs.ops.inventory.roles import merge_facts


def test_a_result_that_only_copies_an_entry_does_not_undo_its_change() -> None:
    before = make_facts().updated(FailoverFacts({"a": "keepalived is masked"}))
    name, machine = next(iter(before.machines.items()))
    joining = {**before.machines, name: replace(machine, joining=True)}
    results = (
        replace(before, machines=joining),
        replace(before, machines={name: replace(machine)}, configurations={"web": "new"}),
        before.updated(FailoverFacts({})),
    )
    expected = replace(results[2], machines=joining, configurations={**before.configurations, "web": "new"})
    assert [merge_facts(before, order) for order in permutations(results)] == [expected] * 6
