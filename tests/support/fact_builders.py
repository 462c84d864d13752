"""What roles saw, as tests change it: by the name of the field, whichever role it is of."""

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
    """Given facts and new values for fields of theirs, or of what a role saw, return the facts with these."""
    for name in [name for name in changes if name in FORM_OF]:
        facts = facts.updated(replace(facts.get(FORM_OF[name]), **{name: changes.pop(name)}))
    return replace(facts, **changes)


def cluster_in(facts: Facts) -> Cluster:
    """Given facts of a platform whose databases were asked, return their cluster."""
    cluster = facts.get(DatabaseFacts).cluster
    assert cluster is not None
    return cluster
