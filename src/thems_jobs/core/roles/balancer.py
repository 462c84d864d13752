"""Balancers: one of them has the public VRRP address; all have the same list of web machines."""

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace

from thems_jobs.core.certificate import Certificate, find_first_expiring, format_expiry_warning
from thems_jobs.core.facts import BackendList, Facts, Machine, Unknown
from thems_jobs.core.machines.identity import find_tier, list_unreachable_vms
from thems_jobs.core.plan import Action, PlanFragment, Refusal, Step
from thems_jobs.core.rules import TRAFFIC_ACTIONS, MachineUsage, RoleRules, TierUsage
from thems_jobs.core.schema.platform import ConfigError, Platform, is_address, is_network

HOST = re.compile(r"^\w+://|[:/].*")  # in an address, everything but the host
NO_CERTIFICATE = "No balancer has a certificate, so nobody can visit the shop by HTTPS. Get one: thems-jobs certificate"
MAX_PAGE_CACHE_TTL_S = 600  # prices and stock on pages from memory are as old
# What costs much or is guessed at, and how often one address may do it in ten minutes. The platform file may differ.
DEFAULT_RATE_LIMITS = {
    "password": 10,
    "login": 20,
    "xmlrpc": 20,
    "checkout": 20,
    "cart": 60,
    "search": 60,
    "page": 3000,
}


@dataclass(frozen=True)
class BalancerFacts:
    """What was seen of the balancers, by machine name. `certificates` are visitors', or one under "" if all balancers
    have that of a file."""

    serving: Mapping[str, BackendList | Unknown] = field(default_factory=dict)
    not_serving: Mapping[str, BackendList | Unknown] = field(default_factory=dict)  # those that do not serve
    vip_holders: tuple[str, ...] = ()  # machines that have the VRRP address, whatever their phase
    certificates: Mapping[str, Certificate | None] = field(default_factory=dict)  # as far as they were asked

    @property
    def reachable(self) -> dict[str, BackendList]:
        """Those that serve and answered."""
        return {name: view for name, view in self.serving.items() if isinstance(view, BackendList)}


def compute_usage(_platform: Platform, facts: Facts, tier: str) -> TierUsage:
    """Given the facts, return how visitors use the balancers."""
    return TierUsage(
        machines={machine.name: _machine_usage(facts, machine.name) for machine in facts.list_machines(tier)}
    )


def _machine_usage(facts: Facts, name: str) -> MachineUsage:
    seen = facts.get(BalancerFacts)
    view = seen.serving.get(name, seen.not_serving.get(name))
    quiet = isinstance(view, BackendList) and view.connections == 0 and not view.holds
    health = "ok" if isinstance(view, BackendList) else view.reason if view else ""
    return MachineUsage(holds_vip=name in seen.vip_holders, quiet=quiet, health=health)


# Visitors who ask for too much


def get_rate_limits(platform: Platform) -> dict[str, int]:
    """Return how often one address may do what costs much; {} if someone in front of the balancers hides visitors'."""
    balancing, shop = platform.balancing, platform.shop
    if shop and shop.address.startswith("https:") and not (balancing.https or balancing.in_front):
        return {}
    return DEFAULT_RATE_LIMITS | balancing.limits


# Gates


def check_any_reachable(facts: Facts, coming: Collection[str]) -> list[Refusal]:
    """Web machines need a balancer that answers, or one that the same plan creates first (`coming`)."""
    if coming or facts.get(BalancerFacts).reachable:
        return []
    return [
        Refusal(
            "no-balancer", "balancers", "none answers", "at least one, or one that this plan creates first",
            "Create or repair the balancers first: thems-jobs provision.",
        )
    ]  # fmt: skip


def check_balancers(platform: Platform, facts: Facts, touched: Collection[str]) -> list[Refusal]:
    """Every balancer must answer and list only our machines, and exactly one serving balancer must have the address.

    A balancer that the same plan creates or removes (`touched`) need not answer, and may hold the address, because the
    lists are changed only afterwards. If no balancer answers, none need hold the address either.
    """
    refusals, seen = [], facts.get(BalancerFacts)
    for name, view in seen.serving.items():
        if isinstance(view, Unknown):
            if name in touched:
                continue
            refusals.append(
                Refusal(
                    "balancer-unreachable", name, view.reason, "an answer from every balancer",
                    f"Check it (thems-jobs status), or replace it: thems-jobs provision --replace {name}",
                )
            )  # fmt: skip
            continue
        unknown = sorted(
            server for server in view.servers if find_tier(platform, server) != platform.balancing.web_tier
        )
        if unknown:
            refusals.append(
                Refusal(
                    "unknown-server", name, f"its list has {', '.join(unknown)}", "only machines of this platform",
                    "Somebody added it by hand: remove it, or rename it to a machine of this platform.",
                )
            )  # fmt: skip
    unseen = any(
        vm.runs for vm in list_unreachable_vms(platform, facts, platform.balancing.balancer_tier)
    )  # may hold it
    if len(seen.vip_holders) > 1 or (seen.reachable and not seen.vip_holders and not unseen):
        refusals.append(
            Refusal(
                "vrrp-holder", platform.balancing.address,
                f"held by {' and '.join(seen.vip_holders) or 'nobody'}", "exactly one holder",
                "Check keepalived on the balancers (journalctl -u keepalived) and the network between them.",
            )
        )  # fmt: skip
    return refusals + [
        Refusal(
            "vrrp-holder", platform.balancing.address, f"held by {name}, which does not serve",
            "a holder that serves, so that its list is updated and its visitors can finish",
            "Finish the work on the balancers: thems-jobs provision.",
        )
        for name in seen.vip_holders
        if name not in seen.serving and name not in touched
    ]  # fmt: skip


def warn_certificate_expiry(
    platform: Platform, facts: Facts, _steps: Sequence[Step], _targets: Mapping[str, int]
) -> PlanFragment:
    """Say when visitors' certificate ends soon."""
    https, held = platform.balancing.https, facts.get(BalancerFacts).certificates
    if https is None or not held:
        return PlanFragment()
    automatic = "Find out why it was not renewed: thems-jobs certificate"
    remedy = automatic if https.authority else "Put a new one into its file, then: thems-jobs provision"
    first = find_first_expiring(held)
    said = format_expiry_warning(first, facts.at, platform.time_zone, remedy) if first else NO_CERTIFICATE
    return PlanFragment(warnings=(said,) if said else ())


def list_certificate_domains(platform: Platform) -> tuple[str, ...]:
    """Return all names of the shop that a certificate must have."""
    shop, https = platform.shop, platform.balancing.https
    addresses = [shop.address, shop.uploads.address if shop.uploads else ""] if shop else []
    names = [HOST.sub("", address) for address in addresses] + [*(https.names if https else ())]
    return tuple(dict.fromkeys(filter(None, names)))


# Their part of the platform file


def validate(platform: Platform) -> list[ConfigError]:
    """Given a platform, return all mistakes in its `balancing` section."""
    balancing, found = platform.balancing, []
    for key, role in (("balancer_tier", "balancer"), ("web_tier", "web")):
        name = getattr(balancing, key)
        if name not in platform.tiers:
            found.append(ConfigError(f"balancing.{key}", repr(name), f"one of the tiers {', '.join(platform.tiers)}"))
        elif platform.tiers[name].role != role:
            found.append(ConfigError(f"balancing.{key}", repr(name), f"a tier with role {role}"))
    if not is_address(balancing.address):
        found.append(ConfigError("balancing.address", repr(balancing.address), "an IPv4 address"))
    if not 1 <= balancing.port <= 65535:
        found.append(ConfigError("balancing.port", repr(balancing.port), "a port from 1 to 65535"))
    if balancing.https and not 1 <= balancing.https.port <= 65535:
        found.append(ConfigError("balancing.https.port", repr(balancing.https.port), "a port from 1 to 65535"))
    if balancing.https and balancing.https.only_s < 0:
        found.append(ConfigError("balancing.https.only_s", repr(balancing.https.only_s), "seconds, 0 or more"))
    if balancing.https and bool(balancing.https.certificate_file) == bool(balancing.https.authority):
        found.append(ConfigError("balancing.https", "both or neither", "either certificate_file or authority"))
    if balancing.https and balancing.https.authority:
        if not balancing.https.authority.url.startswith("https://"):
            found.append(ConfigError("balancing.https.authority.url", repr(balancing.https.authority.url), "https://…"))
        if not list_certificate_domains(platform):
            found.append(ConfigError("balancing.https.names", "nothing", "the names that visitors use"))
    if not 0 <= balancing.page_memory_s <= MAX_PAGE_CACHE_TTL_S:
        expected = f"0 to {MAX_PAGE_CACHE_TTL_S} seconds"
        found.append(ConfigError("balancing.page_memory_s", repr(balancing.page_memory_s), expected))
    if unknown := sorted(balancing.limits.keys() - DEFAULT_RATE_LIMITS.keys()):
        found.append(ConfigError("balancing.limits", ", ".join(unknown), f"only {', '.join(DEFAULT_RATE_LIMITS)}"))
    found += [
        ConfigError(f"balancing.limits.{kind}", repr(limit), "0 or more")
        for kind, limit in balancing.limits.items() if limit < 0
    ]  # fmt: skip
    found += [
        ConfigError(f"balancing.{key}", repr(network), "a network, as 203.0.113.0/24")
        for key in ("unlimited", "in_front") for network in getattr(balancing, key) if not is_network(network)
    ]  # fmt: skip
    if balancing.https and platform.shop and not platform.shop.address.startswith("https://"):
        found.append(ConfigError("shop.address", repr(platform.shop.address), "https://…, as balancing.https is set"))
    if not 1 <= balancing.router_id <= 255:
        found.append(ConfigError("balancing.router_id", repr(balancing.router_id), "a VRRP router id from 1 to 255"))
    if not 1 <= balancing.admit_weight <= 100:
        found.append(ConfigError("balancing.admit_weight", repr(balancing.admit_weight), "a weight from 1 to 100"))
    return found


# What steps change


def predict(_platform: Platform, facts: Facts, step: Step, _before: Machine | None) -> Facts:
    """Given a step that succeeded on a balancer, return the facts with its effect on the others."""
    if step.action in (Action.SERVE, Action.RESTORE):
        return _predict_join(facts, step.target)
    return _predict_leave(facts, step.target) if step.action in (Action.WITHDRAW, Action.AWAIT_DESTROY) else facts


def _predict_leave(facts: Facts, name: str) -> Facts:
    """Given a balancer that leaves, return the facts without it; a peer takes over the VRRP address."""
    seen = facts.get(BalancerFacts)
    seen = replace(seen, serving={other: view for other, view in seen.serving.items() if other != name})
    others = tuple(holder for holder in seen.vip_holders if holder != name)
    return facts.updated(replace(seen, vip_holders=others or tuple(seen.reachable)[:1]))


def _predict_join(facts: Facts, name: str) -> Facts:
    """Given a balancer that serves now, return the facts with its list, a copy of its peers'."""
    seen = facts.get(BalancerFacts)
    if name in seen.reachable:
        return facts
    peers = list(seen.reachable.values())
    table = BackendList(dict(peers[0].servers) if peers else {}, "")
    return facts.updated(replace(seen, serving={**seen.serving, name: table}, vip_holders=seen.vip_holders or (name,)))


RULES = RoleRules(
    compute_usage=compute_usage, plan_additions=warn_certificate_expiry, predict=predict, validate=validate,
    gates={
        "no-balancer": ("a balancer answers", TRAFFIC_ACTIONS | {Action.RESTORE}),
        "balancer-unreachable": ("every balancer answers", TRAFFIC_ACTIONS),
        "unknown-server": ("balancers know only our machines", TRAFFIC_ACTIONS),
        "vrrp-holder": ("one balancer holds the address", TRAFFIC_ACTIONS),
    },
)  # fmt: skip
