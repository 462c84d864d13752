"""Edge caches: their state and the steps they need. Edges are existing hosts, not VMs that thems-jobs creates."""

import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace

from thems_jobs.core import humanize
from thems_jobs.core.certificate import Certificate, find_latest_issued
from thems_jobs.core.edges.geodns import list_zones
from thems_jobs.core.facts import Facts, Unknown
from thems_jobs.core.machines.identity import find_tier
from thems_jobs.core.plan import Action, Change, Plan, Step, chain
from thems_jobs.core.roles.balancer import BalancerFacts
from thems_jobs.core.schema.edges import EDGE
from thems_jobs.core.schema.platform import ConfigError, Platform, is_address

MIN_DEBIAN_RELEASE = 12
COUNTRY = re.compile(r"[A-Z]{2}\Z")


@dataclass(frozen=True)
class Edge:
    """The state that one edge reports. A host that was never configured has the defaults."""

    role: str = ""  # the role it was configured with; "": none yet
    configured: str = ""  # digest of the applied configuration
    serves: bool = False
    home_s: float | None = None  # the origin's response time; None: the origin is unreachable
    known: bool = False  # the origin trusts the client IPs that it forwards
    certificate: Certificate | None = None
    others: tuple[str, ...] = ()  # addresses at which a service listens on the web ports
    system: str = ""  # "debian 13"
    updates: int = 0  # upgradable packages; 0 if not queried
    needs_reboot: bool = False  # to load upgraded packages


@dataclass(frozen=True)
class EdgeFacts:
    """The state of each edge by name, and the digest of the desired configuration."""

    wanted: str = ""
    machines: Mapping[str, Edge | Unknown] = field(default_factory=dict)


def describe_edge_problem(edge: Edge | Unknown) -> str:
    """Return why an edge must not be changed, as a phrase that follows its name, or ""."""
    if isinstance(edge, Unknown):
        return edge.reason.rstrip(".")
    name, _, version = edge.system.partition(" ")
    if edge.system and (name != "debian" or not version.isdigit() or int(version) < MIN_DEBIAN_RELEASE):
        return f"runs {edge.system} and was skipped: an edge needs Debian {MIN_DEBIAN_RELEASE} or newer"
    if edge.role not in ("", EDGE):
        return f"has the role {edge.role} and was skipped: correct its IP address in the platform file"
    if not edge.role and edge.others:
        return f"has a service listening on {', '.join(edge.others)} and was skipped: an edge needs a dedicated host"
    return ""


def describe_edge_state(edge: Edge | Unknown) -> tuple[str, bool]:
    """Return (an edge's state as a phrase that follows its name, whether it is healthy)."""
    if reasons := describe_edge_problem(edge):
        return reasons, False
    assert isinstance(edge, Edge)  # noqa: S101 - Unknown was handled above
    if not edge.role:
        return "is not configured yet: thems-jobs provision edge", False
    if not edge.serves:
        return "is not serving: thems-jobs provision edge", False
    if edge.home_s is None:
        return "cannot reach the origin and serves only cached content", False
    if not edge.known:
        return "reaches the origin from a different IP address: add that one to balancing.trusted_proxies", False
    return f"is serving; the origin responds within {edge.home_s:.2f} s", True


def add_edge_steps(
    platform: Platform, facts: Facts, plan: Plan, able: Collection[Action] = (Action.CONVERGE, Action.ISSUE_CERTIFICATE)
) -> Plan:
    """Return the plan with the steps that the edges need, one edge at a time. `able` limits the actions.

    The load balancers come first: they must trust the edges' X-Forwarded-For, and may be getting a new certificate.
    """
    seen, steps, changes = facts.get(EdgeFacts), list[Step](), list[Change]()
    renewed = any(step.action is Action.ISSUE_CERTIFICATE for step in plan.steps)
    for name, edge in seen.machines.items():
        if isinstance(edge, Unknown) or describe_edge_problem(edge) or not (edge.role or Action.CONVERGE in able):
            continue
        missing = _needed_actions(facts, seen.wanted, edge, renewed)
        if reasons := {action: reason for action, reason in missing.items() if action in able}:
            steps += [Step(action, name) for action in reasons]
            changes.append(Change(_kind(edge, reasons), name, "", "; ".join(reasons.values())))
    balancers = [s.key for s in plan.steps if find_tier(platform, s.target) == platform.balancing.balancer_tier]
    warnings = [f"{name} {text}." for name, edge in seen.machines.items() if (text := describe_edge_problem(edge))]
    return replace(
        plan, steps=(*plan.steps, *chain(steps, frozenset(balancers))), changes=(*plan.changes, *changes),
        warnings=(*plan.warnings, *warnings),
    )  # fmt: skip


def _kind(edge: Edge, reasons: Collection[Action]) -> str:
    return "create" if not edge.role else "upgrade" if Action.UPGRADE in reasons else "repair"


def _needed_actions(facts: Facts, wanted: str, edge: Edge, renewed: bool) -> dict[Action, str]:
    """Return {action: reason} for the steps that an edge needs."""
    found, origin = dict[Action, str](), find_latest_issued(facts.get(BalancerFacts).certificates)
    if edge.configured != wanted:
        found[Action.CONVERGE] = "its configuration is out of date" if edge.role else "it is new"
    elif not edge.serves:
        found[Action.CONVERGE] = "it is not serving"
    if edge.updates:
        found[Action.UPGRADE] = f"{humanize.format_count(edge.updates, 'package')} to upgrade"
    elif edge.needs_reboot:
        found[Action.UPGRADE] = "it was not rebooted after its last upgrade"
    if renewed or (origin and (edge.certificate is None or edge.certificate.digest != origin.digest)):
        found[Action.ISSUE_CERTIFICATE] = "it needs the load balancers' certificate"
    return found


def validate_tier_names(platform: Platform, names: Collection[str]) -> list[ConfigError]:
    """Return an error for each name that is not a tier of the platform. The edges count as a tier."""
    known = [*platform.tiers, *([EDGE] if platform.edges else [])]
    expected = f"one of the platform's tiers: {', '.join(known)}"
    return [ConfigError("TIERS", repr(name), expected) for name in names if name not in known]


def validate(platform: Platform) -> list[ConfigError]:
    """Return all validation errors in the platform's `edges` section."""
    edges, found = platform.edges, list[ConfigError]()
    if edges is None:
        return []
    if platform.balancing.https is None:
        found.append(
            ConfigError("edges", "no balancing.https", "HTTPS, because edges reach the origin over the internet")
        )
    if platform.shop is None:
        found.append(ConfigError("edges", "no shop", "a shop whose pages and media they cache"))
    if not edges.hosts:
        found.append(ConfigError("edges.hosts", "none", "at least one host"))
    for name, host in edges.hosts.items():
        if not is_address(host.address):
            found.append(ConfigError(f"edges.hosts.{name}.address", repr(host.address), "an IPv4 address"))
        if len(host.host_key.split()) < 2 or not host.host_key.startswith(("ssh-", "ecdsa-")):
            expected = "a public SSH host key, such as ssh-ed25519 AAAA…"
            found.append(ConfigError(f"edges.hosts.{name}.host_key", repr(host.host_key[:40]), expected))
        if wrong := [country for country in host.countries if not COUNTRY.match(country)]:
            expected = "two-letter country codes, such as US and CA"
            found.append(ConfigError(f"edges.hosts.{name}.countries", ", ".join(map(repr, wrong)), expected))
        if find_tier(platform, name):
            found.append(ConfigError(f"edges.hosts.{name}", repr(name), "a name that cannot be a tier's VM name"))
    if edges.origin and not is_address(edges.origin):
        found.append(ConfigError("edges.origin", repr(edges.origin), "an IPv4 address"))
    if edges.cache_gib < 2:
        found.append(ConfigError("edges.cache_gib", repr(edges.cache_gib), "at least 2"))
    if edges.dns and len(edges.hosts) < 2:
        expected = "at least two, because they are the shop's name servers; a small one at the origin is enough"
        found.append(ConfigError("edges.hosts", "one host", expected))
    if edges.dns and platform.shop and not list_zones(platform):
        expected = "a domain in which the shop has a subdomain, such as www: the zone apex cannot be delegated"
        found.append(ConfigError("edges.dns.domain", repr(edges.dns.domain), expected))
    return found
