"""The shop check after a planned failover, and the failback if customers can no longer buy."""

from collections.abc import Callable

from thems_jobs.core.facts import Facts, Machine
from thems_jobs.core.roles.registry import compute_tier_usages
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import FailedBack, StepFailed, ThemsError
from thems_jobs.ops.clients import Clients, check_shop
from thems_jobs.ops.roles.registry import get_effects

POLL_S = 0.5
FAILURES, MIN_OUTAGE_S = 2, 2.0  # in a row, and for this long: a failover can cost one request
RECOVERY_S = 20.0  # until the shop works again after a failback


def switch_over(platform: Platform, clients: Clients, facts: Facts, machine: Machine) -> None:
    """Move the VIP away from a VM, and check the shop meanwhile if it worked before.

    If it fails, move the VIP back and raise FailedBack; or StepFailed, if that does not help.
    """
    effects, usage = get_effects(platform, machine.tier), compute_tier_usages(platform, facts)[machine.tier]
    is_open = usage.get(machine.name).holds_vip and check_shop(platform, clients, facts) == ""
    if not is_open or _ping(platform, clients, machine.tier):
        effects.switch_over(platform, clients, facts, machine)
        return None
    moving = clients.clock.detach(lambda: effects.switch_over(platform, clients, facts, machine))
    while True:
        has_moved = moving.done()
        if outage := find_outage(platform, clients, facts, machine.tier):
            fail_back(platform, clients, facts, machine)
            moving.exception()  # wait for its end
            raise FailedBack(machine.tier, machine.name, outage)
        if has_moved:
            return moving.result()
        clients.clock.wait([moving], POLL_S)


def find_outage(platform: Platform, clients: Clients, facts: Facts, tier: str) -> str:
    """Return what customers cannot do ("cannot buy: REASON"), or "".

    A page may take ten seconds, so the tier's VIP is pinged while the synthetic check waits.
    """
    check = clients.clock.detach(lambda: _confirm(clients, lambda: check_shop(platform, clients, facts)))
    while not check.done():
        if problem := _confirm(clients, lambda: _ping(platform, clients, tier)):
            return f"cannot buy: {problem}"
        clients.clock.wait([check], POLL_S)
    return check.result()


def _confirm(clients: Clients, find_problem: Callable[[], str | None]) -> str:
    """Return a problem that lasts, or "" as soon as there is none."""
    until, failures = clients.clock.now() + MIN_OUTAGE_S, 0
    while problem := find_problem():
        failures += 1
        if failures >= FAILURES and clients.clock.now() >= until:
            return problem
        clients.clock.wait([], POLL_S)
    return ""


def _ping(platform: Platform, clients: Clients, tier: str) -> str:
    """Return why a tier's VIP does not work; "" if it does, or the tier has none."""
    try:
        if ping := get_effects(platform, tier).ping_vip:
            ping(platform, clients)
    except ThemsError as error:
        return f"{error.subject}: {error.detail.rstrip('.')}"
    return ""


def fail_back(platform: Platform, clients: Clients, facts: Facts, machine: Machine) -> None:
    """Give the VIP or the writes back to a VM. Raise StepFailed if the shop still fails: the cause is elsewhere."""
    if take_back := get_effects(platform, machine.tier).fail_back:
        take_back(platform, clients, facts, machine)
    until = clients.clock.now() + RECOVERY_S
    while problem := check_shop(platform, clients, facts):
        if clients.clock.now() > until:
            detail = f"customers {problem}, even after the failback to {machine.name}."
            raise StepFailed("shop", detail, "Find the cause: thems-jobs status", "shop-down")
        clients.clock.wait([], POLL_S)
