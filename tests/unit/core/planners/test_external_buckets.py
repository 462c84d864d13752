"""The plan for the buckets of an external S3 service."""

import pytest

from tests.support.sample_platforms import AT
from thems_jobs.core.facts import Facts
from thems_jobs.core.plan import Plan
from thems_jobs.core.planners.external_buckets import BucketState, ExternalBuckets, add_bucket_steps
from thems_jobs.core.record import Record
from thems_jobs.core.schema.store import BucketConfig


@pytest.mark.parametrize(("declared", "found", "warns"), [(None, 14, True), (14, 14, False), (None, None, False)])
def test_a_retention_that_is_not_declared_is_a_warning(declared: int | None, found: int | None, warns: bool) -> None:
    state = BucketState(is_versioned=True, is_lockable=True, lock_days=found)
    facts = Facts(AT, Record()).updated(ExternalBuckets({"backups": state}))
    plan = add_bucket_steps({"backups": BucketConfig(object_lock_days=declared)}, facts, Plan())
    assert ["s3://backups locks new objects for 14 d" in one for one in plan.warnings] == [True] * warns
