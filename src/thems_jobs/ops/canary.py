"""The judgement of upgraded VMs: the smoke test, the soak, the return to a cluster, and the shop after a failover."""

from collections.abc import Callable
from dataclasses import replace

from thems_jobs.core.facts import Facts, Machine, Phase, Promotion
from thems_jobs.core.job import RefreshScope, StepResult
from thems_jobs.core.machines.capacity import is_serving
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.planners.rolling_upgrade import is_stateful, list_fallbacks, list_outdated
from thems_jobs.core.planners.soak import Soak, update_stability
from thems_jobs.core.roles import registry
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import FailedBack, StepFailed, ThemsError, Transient
from thems_jobs.ops import failover, packages
from thems_jobs.ops.clients import Clients, check_shop
from thems_jobs.ops.roles.registry import get_effects

SMOKE_TEST_S, SMOKE_TEST_ATTEMPTS, POLL_S = 20.0, 2, 2.0  # a canary fails once it has used up both
MAX_STARTS = 3  # of a member with new packages, as for the next
MAX_FAILURES = {Action.CONVERGE: 2, Action.JOIN: 5, Action.CHECK: 5}  # the runner's backoff spreads five over 15 s
REJOIN_RATIO = 0.8  # share of a wait's deadline after which the new packages are blamed; then the run can still revert


# Observation


def observe_canary(platform: Platform, clients: Clients, facts: Facts, scope: RefreshScope) -> Facts:
    """Return the facts with the state of the canary, and of the shop while an old VM stands by after a failover."""
    is_first, standing_by = Soak not in facts.seen, _list_standing_by(platform, facts)
    if is_first:
        facts = facts.updated(Soak(is_shop_watched=bool(standing_by) or not check_shop(platform, clients, facts)))
    waits = {step.target: step for step in scope.waits if step.target in facts.machines}
    for machine in standing_by if facts.get(Soak).is_shop_watched else ():
        if is_first or machine.name in waits:
            facts = _update(facts, machine.updated(outage=failover.find_outage(platform, clients, facts, machine.tier)))
    for name, step in waits.items():
        if step.action is Action.AWAIT_SOAK and _is_due(facts, step):
            facts = _compare(platform, clients, facts, facts.machines[name])
        elif step.action in (Action.AWAIT_SYNC, Action.AWAIT_HEALTHY) and facts.machines[name].run.packages:
            facts = _limit_rejoin(facts, step)
    return facts


def _update(facts: Facts, machine: Machine) -> Facts:
    return replace(facts, machines={**facts.machines, machine.name: machine})


def _list_standing_by(platform: Platform, facts: Facts) -> list[Machine]:
    """Return the old VMs that have handed the VIP or the writes over, and could still take them back."""
    drained = [m for m in facts.machines.values() if m.phase is Phase.DRAINING and m.reachable and not m.run.outage]
    usages = registry.compute_tier_usages(platform, facts) if drained else {}
    return [
        machine for machine in drained
        if get_effects(platform, machine.tier).fail_back and machine in list_fallbacks(platform, facts, machine.tier)
        and (usages[machine.tier].get(machine.name).member or not usages[machine.tier].joins)
    ]  # fmt: skip


def _is_due(facts: Facts, step: Step) -> bool:
    """Return whether the next canary comparison is due. The load balancers' limited history must cover the soak."""
    before = facts.get(Soak).compared_at
    return before is None or step.wait is None or facts.at - before >= step.wait.poll_s


def _compare(platform: Platform, clients: Clients, facts: Facts, canary: Machine) -> Facts:
    compare, soak = get_effects(platform, canary.tier).compare, replace(facts.get(Soak), compared_at=facts.at)
    if compare is None:
        uses = registry.compute_tier_usages(platform, facts)
        stability = update_stability(uses[canary.tier], canary, facts.at, soak.stability)
        found, soak = stability.found, replace(soak, stability=stability)
    else:
        compared = compare(platform, clients, facts, canary)
        found, soak = compared.found, replace(soak, verdict=compared.verdict or soak.verdict)
    return _update(facts, canary.updated(soak=found)).updated(soak)


def _limit_rejoin(facts: Facts, step: Step) -> Facts:
    """Fail a member with new packages shortly before the wait for it times out, which would leave it out of service."""
    soak = facts.get(Soak)
    since = soak.waiting_since.get(step.key, facts.at)
    if step.wait and facts.at - since > REJOIN_RATIO * step.wait.deadline_s:
        reason = f"with the new packages, it is not back after {facts.at - since:.0f} s: {step.wait.reason}"
        return _update(facts, facts.machines[step.target].updated(soak=reason))
    return facts.updated(replace(soak, waiting_since={**soak.waiting_since, step.key: since}))


# Steps


def download_packages(platform: Platform, clients: Clients, facts: Facts, step: Step) -> StepResult:
    """Download the packages for an upgrade in place. Raise StepFailed if a canary fails its smoke test without them."""
    machine = facts.machines[step.target]
    is_canary = facts.templates[machine.tier][0].promotion is Promotion.PENDING
    error = repeat_smoke_test(platform, clients, facts, machine).error if is_canary else None
    if error and not packages.has_template_packages(clients, facts, machine):  # as after a run that was killed
        detail = f"its smoke test fails before the upgrade: {error.detail}"
        raise StepFailed(machine.name, detail, "It was not changed. See: thems-jobs status")
    return packages.download_packages(platform, clients, facts, step)


def repeat_smoke_test(
    platform: Platform, clients: Clients, facts: Facts, machine: Machine,
    on_first_failure: Callable[[], None] = lambda: None,
) -> StepResult:  # fmt: skip
    """Return the first success of a VM's smoke test, or else its last error."""
    test, until, failures = get_effects(platform, machine.tier).smoke_test, clients.clock.now() + SMOKE_TEST_S, 0
    while True:
        try:
            return StepResult(learned={"smoke_tested": True}, message=test(platform, clients, facts, machine))
        except ThemsError as error:
            failures += 1
            if failures == 1:
                on_first_failure()
            if failures >= SMOKE_TEST_ATTEMPTS and clients.clock.now() >= until:
                return StepResult(error)
        clients.clock.wait([], POLL_S)


def run_smoke_test(platform: Platform, clients: Clients, facts: Facts, step: Step) -> StepResult:
    """Make the canary do its tier's real work. It fails if it cannot, although a VM with the old packages can.

    Raise StepFailed if neither can.
    """
    canary = facts.machines[step.target]
    done = repeat_smoke_test(platform, clients, facts, canary)
    if done.error is None:
        return done
    # A faulty member can make its whole cluster fail, so `download_packages` has tested it beforehand.
    peers = [] if is_stateful(platform, canary.tier) else [*filter(is_serving, list_outdated(facts, canary.tier))]
    if peers and (error := repeat_smoke_test(platform, clients, facts, peers[0]).error):
        detail = f"its smoke test fails, but so does that of {peers[0].name}: {error.detail}"
        raise StepFailed(canary.name, detail, "So it is unknown whether the new packages work. See: thems-jobs status")
    reason = f"its smoke test failed: {done.error.detail}"
    return StepResult(StepFailed(canary.name, reason, reference="canary-failed"), {"soak": reason.rstrip(".")})


def fail_back(platform: Platform, clients: Clients, facts: Facts, step: Step) -> StepResult:
    """Give the VIP or the writes back to an old VM. Raise StepFailed if the shop still fails."""
    failover.fail_back(platform, clients, facts, facts.machines[step.target])
    return StepResult(learned={"failed_back": True})


def judge_step(platform: Platform, facts: Facts, step: Step, done: StepResult) -> StepResult:
    """Return a step's result, with a failure that new packages have caused turned into a fact for the planner.

    A member should need only one start. Repeated starts mean that it keeps crashing.
    """
    machine, error = facts.machines.get(step.target), done.error
    if isinstance(error, FailedBack):
        return StepResult(error, {"outage": error.outage, "failed_back": True})
    is_upgraded = machine is not None and machine.run.packages and not machine.is_failed_canary
    if machine is None or not is_upgraded or step.action not in MAX_FAILURES:
        return done
    if error:
        peers = {
            word for other in facts.machines.values() if other is not machine for word in (other.name, other.address)
        }
        if error.subject in peers:
            return done
        if machine.run.failures + 1 < MAX_FAILURES[step.action]:
            return StepResult(Transient(error.subject, error.detail), {"failures": machine.run.failures + 1})
        return StepResult(learned={"soak": error.detail.rstrip(".")}, message=f"giving up: {error.detail}")
    usage = registry.compute_tier_usages(platform, facts)[machine.tier].get(machine.name)
    if step.action is not Action.JOIN or usage.must_leave_cluster:
        return done
    if (starts := machine.run.returns + 1) >= MAX_STARTS:
        return StepResult(learned={"soak": "its service does not stay up with the new packages"})
    again = "it had dropped out of its cluster with the new packages; next time, they are rolled back"
    return replace(done, learned={**done.learned, "returns": starts}, message=again if starts > 1 else done.message)
