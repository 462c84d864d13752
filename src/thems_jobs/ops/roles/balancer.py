"""Balancers: their lists of web machines, and the VRRP address that one of them has."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from thems_jobs.clients.certificates import fetch_pem as fetch_certificate
from thems_jobs.clients.certificates import inspect_certificate as look_at_certificate
from thems_jobs.clients.certificates import install as install_certificate
from thems_jobs.config.certificate_file import read_certificate
from thems_jobs.core.certificate import Certificate, certificates_due
from thems_jobs.core.facts import BackendList, Facts, Machine, Phase, Unknown
from thems_jobs.core.job import RefreshScope
from thems_jobs.core.machines.identity import find_tier
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.roles.balancer import BalancerFacts, get_rate_limits, list_certificate_domains
from thems_jobs.core.roles.monitor import list_watchdog_endpoints
from thems_jobs.core.roles.store import list_endpoints
from thems_jobs.core.rules import FULL_WEIGHT
from thems_jobs.core.schema.edges import Edges
from thems_jobs.core.schema.platform import Platform, Tier, list_addresses, summarize_networks
from thems_jobs.errors import StepFailed, Unreachable
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.effects import Effects
from thems_jobs.ops.roles import vrrp

LARGEST_CACHE_MIB = 4095  # haproxy's limit


def build_variables(platform: Platform, name: str) -> dict[str, Any]:
    """Return the variables for the Ansible role `balancer`."""
    tier, balancing, edges = platform.tiers[name], platform.balancing, platform.edges or Edges({})
    return {
        "balancer_port": balancing.port,
        "balancer_health_port": tier.health.port,
        "balancer_health_path": tier.health.path,
        "balancer_server_health_path": platform.tiers[balancing.web_tier].health.path,
        "balancer_vrrp_address": balancing.address,
        "balancer_limits": get_rate_limits(platform),
        # The shop asks for its own pages, too.
        "balancer_unlimited": [*balancing.unlimited, *summarize_networks(platform.tiers[balancing.web_tier].network)],
        "balancer_in_front": [*balancing.in_front, *(host.address for host in edges.hosts.values())],
        "balancer_server_pages": platform.tiers[balancing.web_tier].php_workers,
        **_https(platform),
        **_page_cache(platform, tier),
        **_media_cache(platform, tier),
        **_uploads(platform),
        **_watchdog(platform),
        **vrrp.build_variables(tier, balancing.address, balancing.router_id),
    }


def _https(platform: Platform) -> dict[str, Any]:
    """Return how visitors' connections are encrypted: by the balancers, or by somebody in front of them."""
    https = platform.balancing.https
    if https and https.authority:
        from thems_jobs.clients.acme import compute_thumbprint  # it takes a while to import

        account = {"balancer_authority_account": compute_thumbprint(https.authority)}
        return {"balancer_https_port": https.port, "balancer_https_only_s": https.only_s, **account}
    if https:
        digest = read_certificate(Path(https.certificate_file)).digest
        settings = {"balancer_https_port": https.port, "balancer_https_only_s": https.only_s}
        return settings | {"balancer_certificate": digest}
    return {"balancer_visitors_speak": platform.shop.address.partition(":")[0] if platform.shop else "http"}


def _page_cache(platform: Platform, tier: Tier) -> dict[str, Any]:
    """Return whose pages the balancers keep in memory, and which of them tell each other of new ones."""
    if platform.shop is None or not platform.balancing.page_memory_s:
        return {}
    return {
        "balancer_pages_s": platform.balancing.page_memory_s,
        "balancer_pages_host": urlsplit(platform.shop.address).netloc,
        "balancer_pages_names": list(platform.balancing.https.names) if platform.balancing.https else [],
        "balancer_peers": list(list_addresses(tier.network)),
    }


def list_secrets(platform: Platform, _tier: str) -> dict[str, Any]:
    """Return the paths of visitors' certificate and the mail account's password, on the machine that runs the jobs."""
    https, found = platform.balancing.https, dict[str, Any]()
    if https and https.certificate_file:
        found["balancer_secrets"] = {"certificate_file": https.certificate_file}
    if platform.zabbix and platform.zabbix.mail_to and platform.shop and platform.shop.mail_login:
        found["watch_secrets"] = {"password_file": platform.shop.mail_login.password_file}
    return found


def _media_cache(platform: Platform, tier: Tier) -> dict[str, Any]:
    """Return which buckets of the object store the balancers serve, and how much of them they keep in memory."""
    buckets = platform.store.buckets if platform.store else {}
    uploads = platform.shop.uploads if platform.shop else None
    served = {bucket.path: name for name, bucket in buckets.items() if bucket.path}
    return {
        "balancer_pictures": served,
        "balancer_pictures_host": urlsplit(uploads.address).netloc if uploads else "",
        "balancer_pictures_from": [url.removeprefix("http://") for url in list_endpoints(platform)] if served else [],
        "balancer_pictures_mib": min(tier.memory_mib // 4, LARGEST_CACHE_MIB),
    }


def _uploads(platform: Platform) -> dict[str, Any]:
    """Return where web machines reach the store, and which addresses may do so."""
    cluster = platform.store.cluster if platform.store else None
    if cluster is None or platform.shop is None or platform.shop.uploads is None:
        return {}
    web = platform.tiers[platform.balancing.web_tier]
    return {
        "balancer_uploads_port": platform.tiers[cluster.tier].health.port,
        "balancer_uploads_for": list(list_addresses(web.network)),
    }


def _watchdog(platform: Platform) -> dict[str, Any]:
    """Return whom a balancer writes to when the monitoring machine is dead, and how."""
    zabbix, logs, shop = platform.zabbix, platform.logs, platform.shop
    if zabbix is None or not zabbix.mail_to or logs is None or shop is None:
        return {}
    user = shop.mail_login.user if shop.mail_login else ""
    sender = user if "@" in user else f"thems-jobs@{urlsplit(shop.address).hostname}"
    return {
        "watch_monitor": f"{logs.address}:{platform.tiers[logs.tier].health.port}",
        "watch_pages": list_watchdog_endpoints(platform),
        "watch_address": platform.balancing.address,
        "watch_mail": {"relay": shop.mail_relay, "user": user, "from": sender, "to": zabbix.mail_to},
    }


def observe_role(platform: Platform, clients: Clients, facts: Facts, again: RefreshScope | None) -> Facts:
    """Ask all balancers that may be configured, in parallel.

    If a run died while creating one, it may have the VRRP address although its stamp does not say that it serves.
    """
    if again is not None and not _is_affected(platform, facts, again):
        return facts
    hosts = {
        machine.name: machine
        for machine in facts.list_machines(platform.balancing.balancer_tier)
        if machine.exists and (machine.converged or machine.ssh_open) and machine.host_key and not machine.power
    }
    views = clients.balancers.fetch_states({name: machine.address for name, machine in hosts.items()})
    serving = {name: view for name, view in views.items() if hosts[name].phase is Phase.SERVING}
    aside = {name: view for name, view in views.items() if name not in serving}
    address = platform.balancing.address
    holders = tuple(name for name, view in views.items() if isinstance(view, BackendList) and address in view.holds)
    facts = facts.updated(replace(facts.get(BalancerFacts), serving=serving, not_serving=aside, vip_holders=holders))
    held = _observe_certificates(platform, clients, facts, again)
    return facts.updated(replace(facts.get(BalancerFacts), certificates=held)) if held else facts


def _observe_certificates(
    platform: Platform, clients: Clients, facts: Facts, again: RefreshScope | None
) -> dict[str, Certificate | None]:
    """Return visitors' certificate by balancer. A balancer that does not answer is left out."""
    https, known = platform.balancing.https, facts.get(BalancerFacts).certificates
    if https is None:
        return {}
    if not https.authority:
        return {**known} if known else {"": read_certificate(Path(https.certificate_file))}
    there = facts.get(BalancerFacts).reachable.keys()
    asked = there if again is None else {name for name in there if name in again.touched or name not in known}
    held = {name: one for name, one in known.items() if name in there}
    for name in sorted(asked):
        with suppress(Unreachable, StepFailed):
            held[name] = look_at_certificate(clients.ssh, name, facts.machines[name].address)
    return held


def _is_affected(platform: Platform, facts: Facts, again: RefreshScope) -> bool:
    """True if a step may have changed the balancers' lists or what they see, or if we are waiting for them.

    A web machine that is still being created is not in any list.
    """
    web = platform.balancing.web_tier
    making = {m.name for m in facts.list_machines(web) if m.phase in (None, Phase.BUILDING) and not m.run.warm}
    names = (again.touched - making) | {step.target for step in again.waits if step.action.about.polls_peers}
    return any(find_tier(platform, name) in (web, platform.balancing.balancer_tier) for name in names)


def copy_backend_list(platform: Platform, clients: Clients, facts: Facts, balancers: Sequence[Machine]) -> None:
    """Give new balancers the same list and certificate as their peers. One that was switched off has old ones."""
    port = platform.tiers[platform.balancing.web_tier].health.port
    weights = {Phase.SERVING: FULL_WEIGHT, Phase.DRAINING: 0}
    table: dict[str, tuple[str, int | None]] = {
        machine.name: (f"{machine.address}:{port}", weights[machine.phase])
        for machine in facts.list_machines(platform.balancing.web_tier)
        if machine.phase in weights
    }
    for balancer in balancers:
        view = facts.get(BalancerFacts).not_serving.get(balancer.name)
        gone = {name: ("", None) for name in view.servers if name not in table} if isinstance(view, BackendList) else {}
        clients.balancers.set_backends({balancer.name: balancer.address}, {**gone, **table}, least_serving=0)
        _copy_peer_certificate(platform, clients, facts, balancer)


def issue_certificate(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Give a balancer visitors' certificate: the one that another has, or a new one from the authority."""
    https = platform.balancing.https
    authority = https.authority if https else None
    assert authority  # noqa: S101 - otherwise there is no such step
    if not _copy_peer_certificate(platform, clients, facts, facts.machines[step.target]):
        from thems_jobs.clients.acme import request_certificate  # it takes a while to import

        pem = request_certificate(authority, list_certificate_domains(platform))
        install_certificate(clients.ssh, step.target, facts.machines[step.target].address, pem)
    return {}


def _copy_peer_certificate(platform: Platform, clients: Clients, facts: Facts, balancer: Machine) -> bool:
    """Copy the certificate of another balancer, if one has what visitors need; return whether that is so."""
    https, held = platform.balancing.https, facts.get(BalancerFacts).certificates
    if https is None or not https.authority:  # then Ansible has brought it from its file
        return False
    others = held.keys() - certificates_due(held, list_certificate_domains(platform), facts.at).keys() - {balancer.name}
    for name in sorted(others):
        pem = fetch_certificate(clients.ssh, name, facts.machines[name].address)
        install_certificate(clients.ssh, balancer.name, balancer.address, pem)
        return True
    return False


def switch_over(_platform: Platform, clients: Clients, facts: Facts, balancer: Machine) -> None:
    """Make a balancer hand its VRRP address to a peer. One that does not answer has none to hand over."""
    if not isinstance(facts.get(BalancerFacts).serving.get(balancer.name), Unknown):
        clients.balancers.switch_over(balancer.name, balancer.address)


EFFECTS = Effects(
    variables=build_variables,
    secrets=list_secrets,
    look=observe_role,
    begin=copy_backend_list,
    hand_over=switch_over,
    steps={Action.CERTIFY: issue_certificate},
)
