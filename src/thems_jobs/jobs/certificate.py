"""The `certificate` command: issue and renew the public TLS certificate and install it on all load balancers.

It also renews the VMs' mTLS certificates well before they expire.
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
    """Return an error message if the platform uses no certificates."""
    if platform.balancing.https is None and not list_mtls_tiers(platform):
        return ["The platform file has no balancing.https and no CA: no VM needs a certificate."]
    return []


def plan(platform: Platform, facts: Facts) -> Plan:
    """Plan the remaining steps to renew all certificates that are due.

    A VM with other configuration drift is left to `provision`.
    """
    public = _plan_public_certificate(platform, facts) if platform.balancing.https else Plan(finding="Nothing to do.")
    expiring = [m for m in facts.machines.values() if m.phase is Phase.SERVING and not m.converged]
    due = [machine for machine in expiring if is_current(facts, machine)]
    left = ", ".join(machine.name for machine in expiring if machine not in due)
    waiting = f"Certificate renewal for {left} needs thems-jobs provision: other configuration is out of date too."
    steps = tuple(Step(Action.CONVERGE, m.name, batch=f"{Action.CONVERGE} {m.tier}") for m in due if m.reachable)
    changes = tuple(Change("certify", m.name, m.node, "certificate expires within months") for m in due)
    if public.steps or not public.refusals:
        public = add_edge_steps(platform, facts, public, [Action.ISSUE_CERTIFICATE])
    return replace(
        public, steps=(*public.steps, *steps), changes=(*public.changes, *changes),
        warnings=(*public.warnings, *([waiting] if left else []), *expiry_warnings(platform, facts)),
    )  # fmt: skip


def _plan_public_certificate(platform: Platform, facts: Facts) -> Plan:
    """Plan the remaining steps to install the public certificate on all load balancers.

    A certificate from a file cannot be renewed here, so the plan is refused shortly before it expires.
    """
    installed, https = facts.get(BalancerFacts).certificates, platform.balancing.https
    unreachable = [
        f"{name} is unreachable and keeps its current certificate."
        for name, view in facts.get(BalancerFacts).serving.items()
        if not isinstance(view, BackendList)
    ]
    warnings = (*warn_certificate_expiry(platform, facts, (), {}).warnings, *unreachable)
    if https and not https.acme:
        return Plan(
            refusals=_expiry_refusals(platform, facts), warnings=warnings, finding=_describe_validity(platform, facts)
        )
    if not installed:
        refusal = Refusal(
            "no-balancer", "load balancers", "none reachable", "at least one", "Create them: thems-jobs provision."
        )
        return Plan(refusals=(refusal,))
    reasons = certificates_due(installed, list_certificate_domains(platform), facts.at)
    steps = chain(Step(Action.ISSUE_CERTIFICATE, name) for name in sorted(reasons))
    changes = tuple(
        Change("certify", name, facts.machines[name].node, reason) for name, reason in sorted(reasons.items())
    )
    return Plan(steps, changes=changes, warnings=warnings, finding="" if steps else _describe_validity(platform, facts))


def _expiry_refusals(platform: Platform, facts: Facts) -> tuple[Refusal, ...]:
    return tuple(
        Refusal(
            "certificate-expiring", one.names[0],
            f"its certificate expires on {format_time(one.ends_at, platform.time_zone)}",
            "a certificate with a later expiry", "Replace the certificate file, then run: thems-jobs provision",
        )
        for one in facts.get(BalancerFacts).certificates.values() if one and one.ends_at - facts.at < EXPIRY_CRITICAL_S
    )  # fmt: skip


def _describe_validity(platform: Platform, facts: Facts) -> str:
    if not (ends := [one.ends_at for one in facts.get(BalancerFacts).certificates.values() if one]):
        return "No load balancer shows its certificate, so the expiry is unknown."
    end = format_time(min(ends), platform.time_zone)
    return f"Nothing to do: the certificate for {', '.join(list_certificate_domains(platform))} is valid until {end}."


def job(platform: Platform, clients: Clients) -> Job:
    """Build the job for the runner."""
    observe_job, perform_steps = edges.with_edge_facts(observe), edges.with_edge_steps(perform)
    return build_job("certificate", platform, clients, observe_job, partial(plan, platform), perform_steps)
