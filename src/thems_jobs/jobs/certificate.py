"""certificate: get the certificate that visitors' browsers check, renew it in time, and bring it to all balancers.

Machines that show one another certificates get new ones, too, long before theirs end.
"""

from dataclasses import replace
from functools import partial

from thems_jobs.core.certificate import EXPIRY_CRITICAL_S, certificates_due
from thems_jobs.core.config_digest import is_current
from thems_jobs.core.edges.edges import add_edge_steps
from thems_jobs.core.facts import BackendList, Facts, Phase
from thems_jobs.core.job import Job
from thems_jobs.core.machines.expiry import expiry_warnings
from thems_jobs.core.plan import Action, Change, Plan, Refusal, Step, chain
from thems_jobs.core.roles.balancer import BalancerFacts, list_certificate_domains, warn_certificate_expiry
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.times import format_time
from thems_jobs.ops import edges
from thems_jobs.ops.clients import Clients, build_job
from thems_jobs.ops.inventory.certificates import list_mtls_tiers
from thems_jobs.ops.inventory.observe import observe
from thems_jobs.ops.perform import perform


def validate(platform: Platform) -> list[str]:
    """Given a platform, return why it has no certificate."""
    if platform.balancing.https is None and not list_mtls_tiers(platform):
        return ["The platform file has no balancing.https and no authority: no machine needs a certificate."]
    return []


def plan(platform: Platform, facts: Facts) -> Plan:
    """Given the facts, return the remaining steps until all machines have certificates for some time to come.

    A machine that is out of date in other ways, too, waits for `provision`.
    """
    visitors = _plan_public_certificate(platform, facts) if platform.balancing.https else Plan(finding="Nothing to do.")
    ending = [m for m in facts.machines.values() if m.phase is Phase.SERVING and not m.converged]
    due = [machine for machine in ending if is_current(facts, machine)]
    left = ", ".join(machine.name for machine in ending if machine not in due)
    waiting = f"New certificates for {left} wait for thems-jobs provision: they are out of date in other ways, too."
    steps = tuple(Step(Action.CONVERGE, m.name, batch=f"{Action.CONVERGE} {m.tier}") for m in due if m.reachable)
    changes = tuple(Change("certify", m.name, m.node, "its certificate ends in some months") for m in due)
    if visitors.steps or not visitors.refusals:
        visitors = add_edge_steps(platform, facts, visitors, [Action.CERTIFY])
    return replace(
        visitors, steps=(*visitors.steps, *steps), changes=(*visitors.changes, *changes),
        warnings=(*visitors.warnings, *([waiting] if left else []), *expiry_warnings(platform, facts)),
    )  # fmt: skip


def _plan_public_certificate(platform: Platform, facts: Facts) -> Plan:
    """Return the remaining steps until all balancers have a certificate.

    One from a file cannot be renewed here: shortly before its end, that is refused.
    """
    held, https = facts.get(BalancerFacts).certificates, platform.balancing.https
    away = [
        f"{name} does not answer, and keeps its certificate."
        for name, view in facts.get(BalancerFacts).serving.items()
        if not isinstance(view, BackendList)
    ]
    warnings = (*warn_certificate_expiry(platform, facts, (), {}).warnings, *away)
    if https and not https.authority:
        return Plan(refusals=_expiry_refusals(platform, facts), warnings=warnings, finding=_until(platform, facts))
    if not held:
        refusal = Refusal(
            "no-balancer", "balancers", "none answers", "at least one", "Create them first: thems-jobs provision."
        )
        return Plan(refusals=(refusal,))
    reasons = certificates_due(held, list_certificate_domains(platform), facts.at)
    steps = chain(Step(Action.CERTIFY, name) for name in sorted(reasons))
    changes = tuple(Change("certify", name, facts.machines[name].node, why) for name, why in sorted(reasons.items()))
    return Plan(steps, changes=changes, warnings=warnings, finding="" if steps else _until(platform, facts))


def _expiry_refusals(platform: Platform, facts: Facts) -> tuple[Refusal, ...]:
    return tuple(
        Refusal(
            "certificate-ends", one.names[0], f"its certificate ends on {format_time(one.ends_at, platform.time_zone)}",
            "one that browsers accept for longer", "Put a new one into its file, then: thems-jobs provision",
        )
        for one in facts.get(BalancerFacts).certificates.values() if one and one.ends_at - facts.at < EXPIRY_CRITICAL_S
    )  # fmt: skip


def _until(platform: Platform, facts: Facts) -> str:
    end = format_time(
        min(one.ends_at for one in facts.get(BalancerFacts).certificates.values() if one), platform.time_zone
    )
    return f"Nothing to do: the certificate for {', '.join(list_certificate_domains(platform))} is good until {end}."


def job(platform: Platform, clients: Clients) -> Job:
    """Given a platform and its clients, return the job for the runner."""
    return build_job(
        "certificate",
        platform,
        clients,
        edges.with_edge_facts(observe),
        partial(plan, platform),
        edges.with_edge_steps(perform),
    )
