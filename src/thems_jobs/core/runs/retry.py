"""The retry policy of runs: which failed steps are retried, and which halted runs are resumed."""

from thems_jobs.core.outcome import Outcome
from thems_jobs.core.plan import Action
from thems_jobs.errors import ThemsError, Transient, VmNotFound

# A second call has the same effect as one, even if the first has landed or is still running.
IDEMPOTENT = frozenset({
    Action.SET_HARDWARE, Action.CONVERGE, Action.CHECK, Action.SMOKE_TEST, Action.ADD_PASSWORD, Action.REVOKE_PASSWORD,
    Action.CONFIGURE_BUCKET, Action.UNPACK_RELEASE, Action.ACTIVATE_RELEASE, Action.DOWNLOAD_PACKAGES, Action.UPGRADE,
    Action.REVERT_PACKAGES, Action.JOIN, Action.LEAVE, Action.ADD_BACKEND, Action.RAISE_WEIGHT, Action.SERVE,
    Action.UNDRAIN, Action.DRAIN, Action.FAIL_BACK, Action.REMOVE_BACKEND, Action.PROMOTE, Action.REJECT,
    Action.REVERT_TEMPLATE, Action.STOP, Action.SWITCH_OFF, Action.RETAIN, Action.PARK, Action.WAKE, Action.BAKE,
})  # fmt: skip
# Causes that often pass by themselves. A new run checks all gates again. Any other cause needs a person.
TEMPORARY_CAUSES = frozenset({
    "transient", "unreachable", "unexpected-response", "step-failed", "task-failed", "converge-failed", "seal-failed",
    "backup-failed", "proxmox-task-timeout", "health-check-timeout", "drain-timeout", "failover-timeout",
    "log-shipping-timeout", "balancer-unreachable", "proxy-unreachable", "database-unreachable", "proxies-disagree",
    "galera-lagging", "galera-busy", "galera-not-synced", "galera-size", "galera-outage-needs-sst", "store-node-down",
    "store-under-replicated",
})  # fmt: skip


def can_retry_step(action: Action, error: ThemsError) -> bool:
    """Return whether a failed step is retried: its error is transient, or an idempotent step got no response."""
    return isinstance(error, Transient | VmNotFound) or (error.reference == "unreachable" and action in IDEMPOTENT)


def has_temporary_cause(outcome: Outcome, any_plan: bool) -> bool:
    """Return whether a halted or refused run may succeed in a minute. With `any_plan`, a changed plan may too."""
    causes = TEMPORARY_CAUSES | ({"plan-changed"} if any_plan else set())
    return bool(outcome.refusals) and all(refusal.reference in causes for refusal in outcome.refusals)
