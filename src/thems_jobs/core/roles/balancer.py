"""Rules for load balancers: one holds the public VIP, and all have the same backend list."""

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace

from thems_jobs.core.certificate import Certificate, find_first_expiring, format_expiry_warning
from thems_jobs.core.facts import BackendList, Facts, Machine, Unknown
from thems_jobs.core.machines.identity import find_tier, list_unreachable_vms
from thems_jobs.core.plan import Action, PlanFragment, Refusal, Step
from thems_jobs.core.roles.store import get_s3_proxy_port
from thems_jobs.core.rules import TRAFFIC_ACTIONS, MachineUsage, Opening, RoleRules, Source, TierUsage, open_vrrp
from thems_jobs.core.schema.platform import ConfigError, Platform, Tier, is_address, is_network

HOST = re.compile(r"^\w+://|[:/].*")  # the parts of a URL around its host name
NO_CERTIFICATE = "No load balancer has a TLS certificate, so HTTPS does not work. Issue one: thems-jobs certificate"
PEERS_PORT = 8085  # balancer_for_peers_port of the Ansible role
MAX_PAGE_CACHE_TTL_S = 21600  # an edge may serve a page at twice this age, and its nonces last 12 hours
MIN_PAGE_VIEWS = 30  # in ten minutes; fewer may all be monitors or visits to an empty cart
MIN_CACHEABLE_SHARE = 0.25
# Requests per client IP in ten minutes for expensive endpoints and brute-force targets; see `balancing.rate_limits`.
DEFAULT_RATE_LIMITS = {
    "password_reset": 10,
    "login": 20,
    "xmlrpc": 20,
    "checkout": 20,
    "cart": 60,
    "search": 60,
    "product_query": 300,
    "page": 3000,
}


@dataclass(frozen=True)
class BalancerFacts:
    """The load balancers' state, by VM name.

    `certificates` are the public TLS certificates. If all use the one from `certificate_file`, its key is "".
    """

    serving: Mapping[str, BackendList | Unknown] = field(default_factory=dict)
    not_serving: Mapping[str, BackendList | Unknown] = field(default_factory=dict)
    vip_holders: tuple[str, ...] = ()  # VMs that hold the VIP, in any phase
    certificates: Mapping[str, Certificate | None] = field(default_factory=dict)  # only those queried

    @property
    def reachable(self) -> dict[str, BackendList]:
        """The backend lists of the serving load balancers that responded."""
        return {name: view for name, view in self.serving.items() if isinstance(view, BackendList)}


def compute_usage(_platform: Platform, facts: Facts, tier: str) -> TierUsage:
    """Return each load balancer's usage: VIP, connections and health."""
    return TierUsage(
        machines={machine.name: _machine_usage(facts, machine.name) for machine in facts.list_machines(tier)}
    )


def _machine_usage(facts: Facts, name: str) -> MachineUsage:
    seen = facts.get(BalancerFacts)
    view = seen.serving.get(name, seen.not_serving.get(name))
    quiet = isinstance(view, BackendList) and view.connections == 0 and not view.holds
    health = "ok" if isinstance(view, BackendList) else view.reason if view else ""
    return MachineUsage(holds_vip=name in seen.vip_holders, quiet=quiet, health=health)


# Rate limits


def get_rate_limits(platform: Platform) -> dict[str, int]:
    """Return {bucket: requests per IP in ten minutes}, or {} if an untrusted TLS proxy hides the client IPs."""
    balancing, shop = platform.balancing, platform.shop
    if shop and shop.url.startswith("https:") and not (balancing.https or balancing.trusted_proxies):
        return {}
    return DEFAULT_RATE_LIMITS | balancing.rate_limits


# Gates


def check_any_reachable(facts: Facts, coming: Collection[str]) -> list[Refusal]:
    """Refuse unless a load balancer is reachable, or the same plan creates one first (`coming`)."""
    if coming or facts.get(BalancerFacts).reachable:
        return []
    return [
        Refusal(
            "no-balancer", "load balancers", "none is reachable", "at least one, or one that this plan creates first",
            "Create or repair the load balancers first: thems-jobs provision.",
        )
    ]  # fmt: skip


def check_balancers(platform: Platform, facts: Facts, touched: Collection[str]) -> list[Refusal]:
    """Refuse unless all load balancers are reachable, list only this platform's VMs, and one serving one holds the VIP.

    One that the same plan creates or removes (`touched`) may be unreachable or hold the VIP, because the backend lists
    are changed only afterwards. If none is reachable, a missing VIP holder is not reported.
    """
    refusals, seen = [], facts.get(BalancerFacts)
    for name, view in seen.serving.items():
        if isinstance(view, Unknown):
            if name in touched:
                continue
            refusals.append(
                Refusal(
                    "balancer-unreachable", name, view.reason, "every load balancer is reachable",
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
                    "unknown-backend", name, f"it has the backends {', '.join(unknown)}", "only VMs of this platform",
                    "The backend was added by hand: remove it, or rename it to a VM of this platform.",
                )
            )  # fmt: skip
    # A running but unreachable VM may hold the VIP.
    unseen = any(vm.runs for vm in list_unreachable_vms(platform, facts, platform.balancing.balancer_tier))
    if len(seen.vip_holders) > 1 or (seen.reachable and not seen.vip_holders and not unseen):
        refusals.append(
            Refusal(
                "vip-holder", platform.balancing.vip,
                f"held by {' and '.join(seen.vip_holders) or 'no VM'}", "exactly one holder",
                "Check keepalived on the load balancers (journalctl -u keepalived) and the network between them.",
            )
        )  # fmt: skip
    return refusals + [
        Refusal(
            "vip-holder", platform.balancing.vip, f"held by {name}, which is not serving",
            "a serving holder, so that its backend list is updated and its requests can finish",
            "Finish the work on the load balancers: thems-jobs provision.",
        )
        for name in seen.vip_holders
        if name not in seen.serving and name not in touched
    ]  # fmt: skip


def warn_certificate_expiry(
    platform: Platform, facts: Facts, _steps: Sequence[Step], _targets: Mapping[str, int]
) -> PlanFragment:
    """Return a fragment with a warning if the public TLS certificate is missing or expires soon."""
    https, held = platform.balancing.https, facts.get(BalancerFacts).certificates
    if https is None or not held:
        return PlanFragment()
    automatic = "To see why renewal fails, run thems-jobs certificate"
    remedy = automatic if https.acme else "Replace the certificate file, then run thems-jobs provision"
    first = find_first_expiring(held)
    text = format_expiry_warning(first, facts.at, platform.time_zone, remedy) if first else NO_CERTIFICATE
    return PlanFragment(warnings=(text,) if text else ())


def check_page_cache(facts: Facts) -> list[Refusal]:
    """Return a refusal if the page cache may keep almost none of the pages that anonymous visitors open.

    Misses do not count against it: in a quiet shop, most pages expire before their next visitor comes.
    """
    counts = [view.page_views for view in facts.get(BalancerFacts).reachable.values()]
    cacheable, views = sum(one.get("cacheable", 0) for one in counts), sum(sum(one.values()) for one in counts)
    if views < MIN_PAGE_VIEWS or cacheable >= MIN_CACHEABLE_SHARE * views:
        return []
    return [
        Refusal(
            "page-cache-bypassed", "page cache",
            f"only {cacheable} of {views} pages of anonymous visitors could be cached in the last ten minutes",
            "most of them", "Find the plugin that sets a cookie or forbids caching.",
        )
    ]  # fmt: skip


def list_page_cache_warnings(facts: Facts) -> list[str]:
    """Return a warning if the page cache's hit ratio has collapsed."""
    return [
        f"The page cache's hit ratio has collapsed: {one.measured}. Runbook: thems-jobs explain {one.reference}"
        for one in check_page_cache(facts)
    ]


def list_certificate_domains(platform: Platform) -> tuple[str, ...]:
    """Return all host names that the public TLS certificate must cover."""
    staging = platform.shop.staging_urls if platform.shop else ()
    return (*list_shop_domains(platform), *(HOST.sub("", url) for url in staging))


def list_shop_domains(platform: Platform) -> tuple[str, ...]:
    """Return the host names of the shop and its media, which edges serve too."""
    shop, https = platform.shop, platform.balancing.https
    addresses = [shop.url, shop.uploads.url if shop.uploads else ""] if shop else []
    names = [HOST.sub("", address) for address in addresses] + [*(https.extra_domains if https else ())]
    return tuple(dict.fromkeys(filter(None, names)))


# Validation


def validate(platform: Platform) -> list[ConfigError]:
    """Return all validation errors in the platform's `balancing` section."""
    balancing, found = platform.balancing, []
    for key, role in (("balancer_tier", "balancer"), ("web_tier", "web")):
        name = getattr(balancing, key)
        if name not in platform.tiers:
            found.append(ConfigError(f"balancing.{key}", repr(name), f"one of the tiers {', '.join(platform.tiers)}"))
        elif platform.tiers[name].role != role:
            found.append(ConfigError(f"balancing.{key}", repr(name), f"a tier with role {role}"))
    if not is_address(balancing.vip):
        found.append(ConfigError("balancing.vip", repr(balancing.vip), "an IPv4 address"))
    if not 1 <= balancing.port <= 65535:
        found.append(ConfigError("balancing.port", repr(balancing.port), "a port from 1 to 65535"))
    if balancing.https and not 1 <= balancing.https.port <= 65535:
        found.append(ConfigError("balancing.https.port", repr(balancing.https.port), "a port from 1 to 65535"))
    if balancing.https and balancing.https.hsts_max_age_s < 0:
        found.append(
            ConfigError("balancing.https.hsts_max_age_s", repr(balancing.https.hsts_max_age_s), "seconds, 0 or more")
        )
    if balancing.https and bool(balancing.https.certificate_file) == bool(balancing.https.acme):
        found.append(ConfigError("balancing.https", "both or neither", "either certificate_file or acme"))
    if balancing.https and balancing.https.acme:
        if not balancing.https.acme.directory_url.startswith("https://"):
            found.append(
                ConfigError("balancing.https.acme.directory_url", repr(balancing.https.acme.directory_url), "https://…")
            )
        if not list_certificate_domains(platform):
            found.append(ConfigError("balancing.https.extra_domains", "nothing", "the shop's host names"))
    if not 0 <= balancing.page_cache_ttl_s <= MAX_PAGE_CACHE_TTL_S:
        expected = f"0 to {MAX_PAGE_CACHE_TTL_S} seconds"
        found.append(ConfigError("balancing.page_cache_ttl_s", repr(balancing.page_cache_ttl_s), expected))
    if unknown := sorted(balancing.rate_limits.keys() - DEFAULT_RATE_LIMITS.keys()):
        found.append(ConfigError("balancing.rate_limits", ", ".join(unknown), f"only {', '.join(DEFAULT_RATE_LIMITS)}"))
    found += [
        ConfigError(f"balancing.rate_limits.{kind}", repr(limit), "0 or more")
        for kind, limit in balancing.rate_limits.items() if limit < 0
    ]  # fmt: skip
    found += [
        ConfigError(f"balancing.{key}", repr(network), "a CIDR range, such as 203.0.113.0/24")
        for key in ("rate_limit_allowlist", "trusted_proxies")
        for network in getattr(balancing, key) if not is_network(network)
    ]  # fmt: skip
    if balancing.https and platform.shop and not platform.shop.url.startswith("https://"):
        found.append(ConfigError("shop.url", repr(platform.shop.url), "https://…, because balancing.https is set"))
    if not 1 <= balancing.router_id <= 255:
        found.append(ConfigError("balancing.router_id", repr(balancing.router_id), "a VRRP router id from 1 to 255"))
    if not 1 <= balancing.initial_weight <= 100:
        found.append(ConfigError("balancing.initial_weight", repr(balancing.initial_weight), "a weight from 1 to 100"))
    return found


# Prediction


def predict(_platform: Platform, facts: Facts, step: Step, _before: Machine | None) -> Facts:
    """Return the facts as they will be after a step on a load balancer succeeds."""
    if step.action in (Action.SERVE, Action.UNDRAIN):
        return _predict_join(facts, step.target)
    return _predict_leave(facts, step.target) if step.action in (Action.DRAIN, Action.AWAIT_DESTROY) else facts


def _predict_leave(facts: Facts, name: str) -> Facts:
    """Return the facts without this load balancer. A peer takes over the VIP."""
    seen = facts.get(BalancerFacts)
    seen = replace(seen, serving={other: view for other, view in seen.serving.items() if other != name})
    others = tuple(holder for holder in seen.vip_holders if holder != name)
    return facts.updated(replace(seen, vip_holders=others or tuple(seen.reachable)[:1]))


def _predict_join(facts: Facts, name: str) -> Facts:
    """Return the facts with this load balancer serving, with a copy of its peers' backend list."""
    seen = facts.get(BalancerFacts)
    if name in seen.reachable:
        return facts
    peers = list(seen.reachable.values())
    table = BackendList(dict(peers[0].servers) if peers else {}, "")
    return facts.updated(replace(seen, serving={**seen.serving, name: table}, vip_holders=seen.vip_holders or (name,)))


def list_openings(platform: Platform, tier: Tier) -> list[Opening]:
    """Return the ports of a load balancer."""
    balancing = platform.balancing
    public = (balancing.port, balancing.https.port) if balancing.https else (balancing.port,)
    found = [
        Opening(public, (Source.ANY,), "the shop; ACME HTTP-01"),
        Opening((PEERS_PORT,), ("balancer",), "page cache peers"),
        Opening((tier.health.port,), (Source.CONTROL,), "health check, HAProxy stats, `/metrics`; no authentication"),
        open_vrrp("balancer"),
    ]
    if platform.store:
        found.append(Opening((get_s3_proxy_port(platform),), ("web",), "S3 proxy for uploads"))
    return found


RULES = RoleRules(
    compute_usage=compute_usage, plan_additions=warn_certificate_expiry, predict=predict, validate=validate,
    list_openings=list_openings,
    gates={
        "no-balancer": ("a load balancer is reachable", TRAFFIC_ACTIONS | {Action.UNDRAIN}),
        "balancer-unreachable": ("all load balancers are reachable", TRAFFIC_ACTIONS),
        "unknown-backend": ("no unknown backends", TRAFFIC_ACTIONS),
        "vip-holder": ("exactly one load balancer holds the VIP", TRAFFIC_ACTIONS),
    },
)  # fmt: skip
