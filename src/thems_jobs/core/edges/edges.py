"""Edges: what they say of themselves, and what they need. They are no VMs of ours: somebody made them."""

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

MIN_DEBIAN_RELEASE = 12  # release of Debian
COUNTRY = re.compile(r"[A-Z]{2}\Z")


@dataclass(frozen=True)
class Edge:
    """What one of them says. A machine that was never configured says nothing."""

    role: str = ""  # what the jobs have made of it; "": nothing yet
    configured: str = ""  # digest of what it was configured from
    serves: bool = False
    home_s: float | None = None  # how long home takes to answer it; None: it does not
    known: bool = False  # home believes it visitors' addresses
    certificate: Certificate | None = None
    others: tuple[str, ...] = ()  # where some program listens for visitors
    system: str = ""  # "debian 13"
    updates: int = 0  # packages of which its archive has newer ones, if somebody has asked


@dataclass(frozen=True)
class EdgeFacts:
    """What was seen of all of them, by name, and the digest of what they should be configured from."""

    wanted: str = ""
    machines: Mapping[str, Edge | Unknown] = field(default_factory=dict)


def describe_edge_problem(edge: Edge | Unknown) -> str:
    """Return why nothing can be done to an edge, as the end of a sentence, or ""."""
    if isinstance(edge, Unknown):
        return edge.reason.rstrip(".")
    name, _, version = edge.system.partition(" ")
    if edge.system and (name != "debian" or not version.isdigit() or int(version) < MIN_DEBIAN_RELEASE):
        return f"has {edge.system}, and was left alone: an edge needs Debian {MIN_DEBIAN_RELEASE} or newer"
    if edge.role not in ("", EDGE):
        return f"is a machine with role {edge.role}, and was left alone: correct its address in the platform file"
    if not edge.role and edge.others:
        return f"has a program at {', '.join(edge.others)}, and was left alone: an edge needs a machine for itself"
    return ""


def describe_edge_state(edge: Edge | Unknown) -> tuple[str, bool]:
    """Return what an edge does now, as the end of a sentence, and whether all is well."""
    if why := describe_edge_problem(edge):
        return why, False
    assert isinstance(edge, Edge)  # noqa: S101 - otherwise there was trouble
    if not edge.role:
        return "is no edge yet: thems-jobs provision edge", False
    if not edge.serves:
        return "does not serve: thems-jobs provision edge", False
    if edge.home_s is None:
        return "does not reach home, and shows visitors only what it has", False
    if not edge.known:
        return "reaches home from another address than this: add that one to balancing.in_front", False
    return f"serves, and home answers it within {edge.home_s:.2f} s", True


def add_edge_steps(
    platform: Platform, facts: Facts, plan: Plan, able: Collection[Action] = (Action.CONVERGE, Action.CERTIFY)
) -> Plan:
    """Given a plan, return it with what the edges need and the job is `able` to do, one after the other.

    The balancers come first: they must know whom to believe a visitor's address, and may be about to get a certificate.
    """
    seen, steps, changes = facts.get(EdgeFacts), list[Step](), list[Change]()
    renewed = any(step.action is Action.CERTIFY for step in plan.steps)
    for name, edge in seen.machines.items():
        if isinstance(edge, Unknown) or describe_edge_problem(edge) or not (edge.role or Action.CONVERGE in able):
            continue
        missing = _needed_actions(facts, seen.wanted, edge, renewed)
        if why := {action: reason for action, reason in missing.items() if action in able}:
            steps += [Step(action, name) for action in why]
            changes.append(Change(_kind(edge, why), name, "", "; ".join(why.values())))
    balancers = [s.key for s in plan.steps if find_tier(platform, s.target) == platform.balancing.balancer_tier]
    warnings = [f"{name} {said}." for name, edge in seen.machines.items() if (said := describe_edge_problem(edge))]
    return replace(
        plan, steps=(*plan.steps, *chain(steps, frozenset(balancers))), changes=(*plan.changes, *changes),
        warnings=(*plan.warnings, *warnings),
    )  # fmt: skip


def _kind(edge: Edge, why: Collection[Action]) -> str:
    return "make" if not edge.role else "upgrade" if Action.UPGRADE in why else "repair"


def _needed_actions(facts: Facts, wanted: str, edge: Edge, renewed: bool) -> dict[Action, str]:
    """Return the steps that an edge needs, each with the reason."""
    found, home = dict[Action, str](), find_latest_issued(facts.get(BalancerFacts).certificates)
    if edge.configured != wanted:
        found[Action.CONVERGE] = "its configuration is out of date" if edge.role else "it is new"
    elif not edge.serves:
        found[Action.CONVERGE] = "it does not serve"
    if edge.updates:
        found[Action.UPGRADE] = f"{humanize.format_count(edge.updates, 'package')} to upgrade"
    if renewed or (home and (edge.certificate is None or edge.certificate.digest != home.digest)):
        found[Action.CERTIFY] = "it needs the balancers' certificate"
    return found


def validate_tier_names(platform: Platform, names: Collection[str]) -> list[ConfigError]:
    """Given what people named as tiers, return a mistake for each that the platform lacks. Edges count as one."""
    known = [*platform.tiers, *([EDGE] if platform.edges else [])]
    expected = f"a tier that the platform has: {', '.join(known)}"
    return [ConfigError("TIERS", repr(name), expected) for name in names if name not in known]


def validate(platform: Platform) -> list[ConfigError]:
    """Given a platform, return all mistakes in its `edges` section."""
    edges, found = platform.edges, list[ConfigError]()
    if edges is None:
        return []
    if platform.balancing.https is None:
        found.append(
            ConfigError("edges", "no balancing.https", "HTTPS at the balancers: edges reach them by the internet")
        )
    if platform.shop is None:
        found.append(ConfigError("edges", "no shop", "a shop whose pages and pictures they have"))
    if not edges.hosts:
        found.append(ConfigError("edges.hosts", "none", "at least one machine"))
    for name, host in edges.hosts.items():
        if not is_address(host.address):
            found.append(ConfigError(f"edges.hosts.{name}.address", repr(host.address), "an IPv4 address"))
        if len(host.host_key.split()) < 2 or not host.host_key.startswith(("ssh-", "ecdsa-")):
            expected = "a public SSH host key, as ssh-ed25519 AAAA…"
            found.append(ConfigError(f"edges.hosts.{name}.host_key", repr(host.host_key[:40]), expected))
        if wrong := [country for country in host.countries if not COUNTRY.match(country)]:
            expected = "codes of two letters, as US and CA"
            found.append(ConfigError(f"edges.hosts.{name}.countries", ", ".join(map(repr, wrong)), expected))
        if find_tier(platform, name):
            found.append(ConfigError(f"edges.hosts.{name}", repr(name), "a name that no machine of a tier can have"))
    if edges.home and not is_address(edges.home):
        found.append(ConfigError("edges.home", repr(edges.home), "an IPv4 address"))
    if edges.disk_gib < 2:
        found.append(ConfigError("edges.disk_gib", repr(edges.disk_gib), "at least 2"))
    if edges.dns and len(edges.hosts) < 2:
        expected = "two at least, as any may die, and they answer for the shop's names; a small one at home will do"
        found.append(ConfigError("edges.hosts", "one machine", expected))
    if edges.dns and platform.shop and not list_zones(platform):
        expected = "a domain in which the shop has a name, as www: a whole domain cannot be given to other servers"
        found.append(ConfigError("edges.dns.domain", repr(edges.dns.domain), expected))
    return found
