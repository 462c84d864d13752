"""What each kind of machine does in its own way: the counterpart of `core/rules.py`, with side effects.

The defaults are for a machine that stands alone, is configured by its Ansible role, and has an HTTP health check.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from thems_jobs.core.facts import Facts, Machine
from thems_jobs.core.job import RefreshScope
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.planners.rolling_upgrade import CanaryComparison
from thems_jobs.core.schema.platform import Platform
from thems_jobs.ops.clients import Clients

# Given one step, carry it out and return what was learned about its machine (see `Machine.learning`).
Effect = Callable[[Platform, Clients, Facts, Step], Mapping[str, Any]]


def _observe_nothing(_platform: Platform, _clients: Clients, facts: Facts, _again: RefreshScope | None) -> Facts:
    return facts


def _no_variables(_platform: Platform, _tier: str) -> dict[str, Any]:
    return {}


def _do_nothing(_platform: Platform, _clients: Clients, _facts: Facts, _machine: Machine) -> None:
    """Do nothing."""


def _no_final_entries(_platform: Platform, _clients: Clients, _facts: Facts, _machine: Machine) -> tuple[str, ...]:
    return ()


def _no_loss(_platform: Platform, _clients: Clients, _facts: Facts, _machine: Machine) -> str:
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
    """One role's own actions. Any of them may raise a ThemsError: then the step fails and the error is shown."""

    # Given the facts so far and what to look at again (None: everything), return the facts with what this role sees.
    look: Callable[[Platform, Clients, Facts, RefreshScope | None], Facts] = _observe_nothing
    # Given a tier, return the variables for its Ansible role. Secrets are paths on the machine that runs the jobs.
    variables: Callable[[Platform, str], dict[str, Any]] = _no_variables
    secrets: Callable[[Platform, str], dict[str, Any]] = _no_variables
    # The same for the Ansible roles of all tiers: what every machine must know of this one, such as where logs go.
    variables_for_all: Callable[[Platform, str], dict[str, Any]] = _no_variables
    secrets_for_all: Callable[[Platform, str], dict[str, Any]] = _no_variables
    # Check a machine before it serves. Its health check has passed.
    check: Callable[[Platform, Clients, Facts, Machine], None] = _do_nothing
    # A machine of any tier is about to leave for good: have it write its last log lines, and return what they say.
    sign_off: Callable[[Platform, Clients, Facts, Machine], tuple[str, ...]] = _no_final_entries
    # It is about to be stopped: return a sentence about what is lost with it, or "".
    lost_with: Callable[[Platform, Clients, Facts, Machine], str] = _no_loss
    # Set the weight of these steps' machines in the lists in front of them; None removes them. Return what people
    # should know about it, or "".
    share: Callable[[Platform, Clients, Facts, Sequence[Step], int | None], str] = _set_no_weight
    # Prepare machines just before they are marked as serving.
    begin: Callable[[Platform, Clients, Facts, Sequence[Machine]], None] = _prepare_nothing
    # Compare a canary with its peers. None: it only has to stay well for a while.
    compare: Callable[[Platform, Clients, Facts, Machine], CanaryComparison] | None = None
    # Hand the VRRP address of a machine to a peer.
    hand_over: Callable[[Platform, Clients, Facts, Machine], None] = _do_nothing
    # True if it is drained with a switch that anybody may set; then its phase is written down first, to show it was us.
    drained_by_switch: Callable[[Platform], bool] = _never
    # Steps that only this role has.
    steps: Mapping[Action, Effect] = field(default_factory=dict)
