"""The `warm-pool` command: create the standby VMs that stay powered off until an event or a failure needs them."""

from collections.abc import Sequence
from functools import partial

from thems_jobs.core.job import Job
from thems_jobs.core.planners.warm_pool import plan_warm_pool
from thems_jobs.core.runs.events import Event
from thems_jobs.core.schema.platform import Platform
from thems_jobs.ops.clients import Clients, build_job
from thems_jobs.ops.inventory.observe import observe
from thems_jobs.ops.perform import perform


def job(platform: Platform, events: Sequence[Event], clients: Clients) -> Job:
    """Build the job for the runner. `events` are the calendar's events."""
    plan = partial(plan_warm_pool, platform, events=events, at=clients.clock.now())
    return build_job("warm-pool", platform, clients, observe, plan, perform)
