"""Observation and configuration of the buckets at `store.endpoint`. Other platforms are not affected."""

from collections.abc import Mapping, Sequence

from thems_jobs.clients.s3 import Buckets, find_reachable_endpoint
from thems_jobs.core.facts import Facts
from thems_jobs.core.job import RefreshScope, StepResult
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.planners.external_buckets import SCHEME, ExternalBuckets
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.schema.store import Store
from thems_jobs.errors import ThemsError
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.edges import Observe, Perform

OBSERVE_TIMEOUT_S = 5.0  # for each of three attempts; a hung service delays the repair of VMs by this much


def with_bucket_facts(observe: Observe) -> Observe:
    """Wrap a job's observe function so that it also reads the buckets: at first, and after a step on one."""

    def both(platform: Platform, clients: Clients, previous: Facts | None, scope: RefreshScope) -> Facts:
        facts, store = observe(platform, clients, previous, scope), platform.store
        if store is None or store.cluster:
            return facts
        if previous is None or any(target.startswith(SCHEME) for target in scope.touched):
            return facts.updated(observe_buckets(store))
        return facts.updated(previous.get(ExternalBuckets))

    return both


def with_bucket_steps(perform: Perform) -> Perform:
    """Wrap a job's perform function so that it also configures buckets."""

    def either(platform: Platform, clients: Clients, steps: Sequence[Step], facts: Facts) -> Mapping[str, StepResult]:
        if platform.store is None or steps[0].action is not Action.CONFIGURE_BUCKET:
            return perform(platform, clients, steps, facts)
        return {step.key: configure_bucket(platform.store, step) for step in steps}

    return either


def observe_buckets(store: Store) -> ExternalBuckets:
    """Return the state of the declared buckets, or why it cannot be read."""
    try:
        buckets = Buckets(store, find_reachable_endpoint([store.endpoint]), OBSERVE_TIMEOUT_S)
        return ExternalBuckets({name: buckets.fetch_state(name) for name in store.buckets})
    except ThemsError as error:
        return ExternalBuckets(problem=f"The buckets were not checked: {error.detail}")


def configure_bucket(store: Store, step: Step) -> StepResult:
    """Bring the step's bucket to its declared state."""
    name = step.target.removeprefix(SCHEME)
    try:
        Buckets(store, store.endpoint).ensure({name: store.buckets[name]})
    except ThemsError as error:
        return StepResult(error)
    return StepResult()
