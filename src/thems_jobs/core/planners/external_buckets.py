"""The steps that create and configure the buckets at `store.endpoint`."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from thems_jobs.core.facts import Facts
from thems_jobs.core.plan import Action, Change, Plan, Step
from thems_jobs.core.schema.store import BucketConfig

SCHEME = "s3://"  # a step's target is the bucket's name with this prefix, so it is never a VM's name


@dataclass(frozen=True)
class BucketState:
    """The settings of an existing bucket."""

    is_versioned: bool = False
    is_lockable: bool = False  # Object Lock is enabled, so versioning cannot be suspended
    lock_days: int | None = None  # the default retention in compliance mode
    has_lifecycle: bool = False
    expiry_days: int | None = None  # of noncurrent versions, if that is the only lifecycle rule
    has_policy: bool = False
    is_public: bool = False  # the policy allows anonymous reads of objects, and nothing else


@dataclass(frozen=True)
class ExternalBuckets:
    """The declared buckets by name, None for a missing one; or the `problem` that kept them from being read."""

    states: Mapping[str, BucketState | None] = field(default_factory=dict)
    problem: str = ""


def add_bucket_steps(declared: Mapping[str, BucketConfig], facts: Facts, plan: Plan) -> Plan:
    """Return the plan with a step for each bucket that differs from its declaration.

    Problems are warnings and no step waits for these, so that the external service never stops the repair of a VM.
    """
    seen, steps, changes = facts.get(ExternalBuckets), list[Step](), list[Change]()
    warnings = [f"{seen.problem} Fix that, and run again: thems-jobs provision"] if seen.problem else []
    for name, state in seen.states.items():
        bucket, target = declared[name], SCHEME + name
        if state and state.lock_days and bucket.object_lock_days is None:
            warnings.append(
                f"{target} locks new objects for {state.lock_days} d, but has no object_lock_days. "
                "Set that key, or remove the bucket's default retention at the S3 service."
            )
        if state and bucket.object_lock_days is not None and not state.is_lockable:
            warnings.append(f"{target} was skipped: Object Lock cannot be added to it. Declare a new bucket.")
        elif reasons := "; ".join(list_differences(bucket, state or BucketState())) or ("" if state else "private"):
            steps.append(Step(Action.CONFIGURE_BUCKET, target, note=reasons))
            changes.append(Change("repair" if state else "create", target, "", reasons))
    return replace(
        plan, steps=(*steps, *plan.steps), changes=(*changes, *plan.changes), warnings=(*plan.warnings, *warnings)
    )


def predict_bucket(facts: Facts, step: Step) -> Facts:
    """Return the facts without the step's bucket, which needs nothing more."""
    states = facts.get(ExternalBuckets).states
    return facts.updated(ExternalBuckets({name: one for name, one in states.items() if SCHEME + name != step.target}))


def list_differences(bucket: BucketConfig, state: BucketState) -> list[str]:
    """Return what `Buckets.ensure` would change, as phrases for the approver."""
    found, days = list[str](), bucket.version_retention_days
    if bucket.object_lock_days is None and days is None:
        days = 1 if state.is_lockable else None
        found += ["versioning is suspended"] if state.is_versioned and not state.is_lockable else []
    elif not state.is_versioned:
        found.append("versioning is enabled")
    if bucket.object_lock_days not in (None, state.lock_days):
        found.append(f"new objects are locked for {bucket.object_lock_days} d, irrevocably")
    if days is None and state.has_lifecycle:
        found.append("its lifecycle rules are removed")
    elif days != state.expiry_days:
        before = f", not {state.expiry_days} d" if state.expiry_days else ", instead of its lifecycle rules"
        found.append(f"old versions expire after {days} d{before if state.has_lifecycle else ''}")
    if bucket.public and not state.is_public:
        found.append("anyone can read its objects" + (", instead of its bucket policy" if state.has_policy else ""))
    elif state.has_policy and not bucket.public:
        found.append("its bucket policy is removed")
    return found
