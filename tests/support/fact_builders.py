"""Helpers that change facts by field name, whichever role's facts the field belongs to."""

from collections.abc import Collection
from dataclasses import fields, replace
from typing import Any

from thems_jobs.core.facts import Facts
from thems_jobs.core.roles.balancer import BalancerFacts
from thems_jobs.core.roles.database.facts import Cluster, DatabaseFacts
from thems_jobs.core.roles.store import StoreFacts
from thems_jobs.core.shop.deploy import ReleaseFacts

FORM_OF = {
    field.name: form for form in (BalancerFacts, DatabaseFacts, StoreFacts, ReleaseFacts) for field in fields(form)
}


def seeing(facts: Facts, **changes: Any) -> Facts:
    """Return the facts with new values for their own fields or for fields of a role's facts."""
    for name in [name for name in changes if name in FORM_OF]:
        facts = facts.updated(replace(facts.get(FORM_OF[name]), **{name: changes.pop(name)}))
    return replace(facts, **changes)


def with_machine(facts: Facts, name: str, **changes: Any) -> Facts:
    """Return the facts with new values for one VM: its own fields, those of its `run`, or its `phase`."""
    machine = facts.machines[name]
    if "phase" in changes:
        assert machine.stamp
        changes["stamp"] = replace(machine.stamp, phase=changes.pop("phase"))
    return replace(facts, machines={**facts.machines, name: machine.updated(**changes)})


def with_new_secrets(facts: Facts, tiers: Collection[str]) -> Facts:
    """Return the facts after these tiers' secrets have changed. No VM has the new ones yet."""
    for machine in facts.machines.values():
        assert machine.stamp
        stamp = replace(machine.stamp, converged="roles+old")
        facts = with_machine(facts, machine.name, converged=stamp.converged, stamp=stamp)
    wanted = {
        machine.tier: "roles+new" if machine.tier in tiers else "roles+old" for machine in facts.machines.values()
    }
    return replace(facts, configurations=wanted)


def cluster_in(facts: Facts) -> Cluster:
    """Return the database cluster, which must have been observed."""
    cluster = facts.get(DatabaseFacts).cluster
    assert cluster is not None
    return cluster
