"""Role-specific side effects: the counterpart of `core/rules.py`.

The defaults suit a standalone VM that is configured by its Ansible role and has an HTTP health check.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from thems_jobs.core.binaries import Binary
from thems_jobs.core.facts import Facts, Machine
from thems_jobs.core.job import RefreshScope
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.planners.rolling_upgrade import CanaryComparison
from thems_jobs.core.schema.platform import Platform
from thems_jobs.ops.clients import Clients

# Performs one step and returns the changes to its VM's facts (see `Machine.updated`).
Effect = Callable[[Platform, Clients, Facts, Step], Mapping[str, Any]]


def _observe_nothing(_platform: Platform, _clients: Clients, facts: Facts, _scope: RefreshScope | None) -> Facts:
    return facts


def _no_variables(_platform: Platform, _tier: str) -> dict[str, Any]:
    return {}


def _no_binaries(_platform: Platform) -> dict[str, Binary]:
    return {}


def _no_observed_variables(_facts: Facts) -> dict[str, Any]:
    return {}


def _do_nothing(_platform: Platform, _clients: Clients, _facts: Facts, _machine: Machine) -> None:
    """Do nothing."""


def _no_final_entries(_platform: Platform, _clients: Clients, _facts: Facts, _machine: Machine) -> tuple[str, ...]:
    return ()


def _say_nothing(_platform: Platform, _clients: Clients, _facts: Facts, _machine: Machine) -> str:
    return ""


def _prepare_nothing(_platform: Platform, _clients: Clients, _facts: Facts, _machines: Sequence[Machine]) -> None:
    """Do nothing."""


def _set_no_weight(
    _platform: Platform, _clients: Clients, _facts: Facts, _steps: Sequence[Step], _weight: int | None
) -> str:
    return ""


def _never(_platform: Platform) -> bool:
    return False


@dataclass(frozen=True)
class Effects:
    """The side effects of one role. If any of them raises ThemsError, the step fails with that error."""

    # Add this role's observations to the facts. A scope of None means a full refresh.
    # Roles are observed in parallel, so none sees what another finds; see inventory/roles.py.
    observe: Callable[[Platform, Clients, Facts, RefreshScope | None], Facts] = _observe_nothing
    # Return the variables for a tier's Ansible role. Secrets are paths on the control node.
    variables: Callable[[Platform, str], dict[str, Any]] = _no_variables
    secrets: Callable[[Platform, str], dict[str, Any]] = _no_variables
    # Variables that depend on other VMs. `observe` must add them to the tier's configuration digest.
    observed_variables: Callable[[Facts], dict[str, Any]] = _no_observed_variables
    # Variables that this role contributes to all tiers, such as the log server's address.
    variables_for_all: Callable[[Platform, str], dict[str, Any]] = _no_variables
    secrets_for_all: Callable[[Platform, str], dict[str, Any]] = _no_variables
    # Upstream binaries for this role and for all tiers, by the variable that gets their directory on the control node.
    # Their pins belong in the variables, so that a new one marks the VMs as outdated.
    binaries: Callable[[Platform], dict[str, Binary]] = _no_binaries
    binaries_for_all: Callable[[Platform], dict[str, Binary]] = _no_binaries
    # Verify a VM after its health check has passed and before it gets traffic.
    check: Callable[[Platform, Clients, Facts, Machine], None] = _do_nothing
    # Make a VM of any tier write final log entries before its removal. Return their markers.
    flush_logs: Callable[[Platform, Clients, Facts, Machine], tuple[str, ...]] = _no_final_entries
    # Copy the data that only this VM holds to its peers, before it is stopped. Return a message for the user, or "".
    save_data: Callable[[Platform, Clients, Facts, Machine], str] = _say_nothing
    # Describe the data that will be lost by stopping a VM, or return "".
    describe_loss: Callable[[Platform, Clients, Facts, Machine], str] = _say_nothing
    # Set the backend weight of the steps' VMs; None removes them. Return a message for the user, or "".
    set_weight: Callable[[Platform, Clients, Facts, Sequence[Step], int | None], str] = _set_no_weight
    # Prepare VMs just before they are marked as serving.
    prepare: Callable[[Platform, Clients, Facts, Sequence[Machine]], None] = _prepare_nothing
    # Make a VM do its tier's real work once, directly. Return what it did, or "" if the platform has no such work.
    smoke_test: Callable[[Platform, Clients, Facts, Machine], str] = _say_nothing
    # Compare a canary with its peers. None: it only has to stay healthy for a while.
    compare: Callable[[Platform, Clients, Facts, Machine], CanaryComparison] | None = None
    # Move the VIP from a VM to a peer.
    switch_over: Callable[[Platform, Clients, Facts, Machine], None] = _do_nothing
    # Give the VIP or the writes back to a VM that has just handed them over. None: the tier has no failover.
    fail_back: Callable[[Platform, Clients, Facts, Machine], None] | None = None
    # Use the tier's VIP once, with a timeout of a few seconds whatever the web servers' load.
    ping_vip: Callable[[Platform, Clients], None] | None = None
    # True if draining uses a switch that an administrator can also set. The phase is then stamped first, as proof.
    drained_by_switch: Callable[[Platform], bool] = _never
    # Steps that only this role has.
    steps: Mapping[Action, Effect] = field(default_factory=dict)
