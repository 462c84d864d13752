"""TLS from the shop to the database: which CAs the web servers trust, and in which order that changes.

Web servers trust the configured CA, and every other CA whose certificates a database node or ProxySQL still presents.
While any of those has a certificate that is not valid for the VIP, as earlier versions issued them, web servers are
configured without TLS. So a new web server can always connect, and scaling it never has to change the database tier.
"""

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from thems_jobs.core.config_digest import get_applied_digest, list_trusted_cas
from thems_jobs.core.facts import Facts, Machine, Phase
from thems_jobs.core.plan import Action, Change, Dependency, PlanFragment, Refusal, Step
from thems_jobs.core.roles.database.facts import DatabaseFacts, PasswordState
from thems_jobs.core.roles.database.members import get_cluster_config, uses_proxysql
from thems_jobs.core.schema.platform import Platform

IN_USE = (Phase.SERVING, Phase.DRAINING)
NO_TLS_WARNING = (
    "The web servers connect to the database without TLS, because its certificates are not valid for its VIP yet. "
    "To enable TLS: thems-jobs provision"
)


@dataclass(frozen=True)
class ShopTlsFacts:
    """The CAs, as PEM, with which the shop can verify the database."""

    configured: str = ""  # database.cluster.ca_file; "": the platform has no shop
    outdated: frozenset[str] = frozenset()  # the database nodes and ProxySQL VMs whose configuration is out of date
    presented: Mapping[str, str] = field(default_factory=dict)  # by such a VM; "": the shop cannot verify it

    @property
    def cas(self) -> tuple[str, ...]:
        """The CAs that a web server must trust now, the configured one first; () if it cannot use TLS yet."""
        found = dict.fromkeys([self.configured, *sorted(self.presented.values())])
        return () if "" in found else tuple(found)


def compute_ca_digest(pem: str) -> str:
    """Return a CA's name in a web server's configuration digest: 8 hex digits."""
    return hashlib.sha256(pem.encode()).hexdigest()[:8]


def list_tls_tiers(platform: Platform) -> list[str]:
    """Return the tiers whose VMs terminate the shop's TLS connections. HAProxy only passes them through."""
    settings = get_cluster_config(platform)
    if settings is None or platform.shop is None:
        return []
    return [settings.tier, settings.proxy_tier] if uses_proxysql(platform) else [settings.tier]


def plan_ca_change(platform: Platform, facts: Facts, steps: Sequence[Step], targets: Mapping[str, int]) -> PlanFragment:
    """Return what a plan needs so that no web server rejects the database's certificate at any time."""
    tls, web = facts.get(ShopTlsFacts), platform.balancing.web_tier
    if not tls.configured:
        return PlanFragment()
    configuring = {step.target: step for step in steps if step.action is Action.CONVERGE}
    batches = {f"{Action.CONVERGE} {tier}" for tier in list_tls_tiers(platform)}
    servers = frozenset(step.key for step in configuring.values() if step.batch in batches)
    clients = frozenset(step.key for step in configuring.values() if step.batch == f"{Action.CONVERGE} {web}")
    if servers and (distrusting := [m.name for m in facts.list_machines(web) if _rejects_new_ca(facts, m)]):
        first = frozenset(configuring[name].key for name in distrusting if name in configuring)
        left = [name for name in distrusting if name not in configuring]
        return PlanFragment(
            dependencies=(Dependency(servers, first, "web servers trust the new CA first"),),
            refusals=(_refuse_untrusted_ca(web, left),) if left else (),
        )
    if tls.cas == (tls.configured,):
        return PlanFragment()
    if not tls.outdated or not tls.outdated <= configuring.keys():
        return PlanFragment(warnings=(NO_TLS_WARNING,) if clients and not tls.cas else ())
    # Once these VMs are configured, the web servers are out of date. The approval must cover that now.
    renewals, planned = frozenset(configuring[name].key for name in tls.outdated), {step.target for step in steps}
    later = [m for m in facts.list_machines(web) if web in targets and m.phase in IN_USE and m.name not in planned]
    reason = "it drops the database's old CA" if tls.cas else "it starts to use TLS for the database"
    # Waiting only saves a second Ansible run. A password rotation may need the opposite order.
    waiting = clients if facts.get(DatabaseFacts).passwords == PasswordState() else frozenset[str]()
    return PlanFragment(
        tuple(Step(Action.CONVERGE, m.name, renewals, batch=f"{Action.CONVERGE} {web}") for m in later),
        (Dependency(waiting, renewals, "the database gets new certificates first"),),
        tuple(Change("repair", m.name, m.node, reason) for m in later),
    )


def _rejects_new_ca(facts: Facts, machine: Machine) -> bool:
    """Return whether a web server in use verifies the database, but not with the configured CA."""
    trusted = list_trusted_cas(get_applied_digest(machine))
    configured = compute_ca_digest(facts.get(ShopTlsFacts).configured)
    return machine.phase in IN_USE and machine.running and bool(trusted) and configured not in trusted


def _refuse_untrusted_ca(tier: str, names: Sequence[str]) -> Refusal:
    return Refusal(
        "database-ca-untrusted", f"tier {tier}", f"database.cluster.ca_file is new to {', '.join(names)}",
        "every web server trusts the CA before the database presents a certificate from it",
        f"Configure the web servers first: thems-jobs provision {tier}",
    )  # fmt: skip
