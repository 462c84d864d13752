"""Observation and configuration of the edge caches.

These functions do nothing on a platform without edges. An unreachable edge never blocks work on the origin.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import cache
from hashlib import sha256
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import yaml

from thems_jobs import resources
from thems_jobs.clients import edge_machines
from thems_jobs.clients.ansible import translate_error
from thems_jobs.clients.certificates import fetch_pem as fetch_certificate
from thems_jobs.core.certificate import find_latest_issued
from thems_jobs.core.edges.edges import Edge, EdgeFacts
from thems_jobs.core.edges.geodns import list_name_servers, list_zones
from thems_jobs.core.facts import Facts, Unknown
from thems_jobs.core.job import RefreshScope, StepResult
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.roles.balancer import BalancerFacts, list_shop_domains
from thems_jobs.core.schema.edges import EDGE, Host
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import StepFailed, ThemsError
from thems_jobs.ops.ansible_vars import compute_role_digest
from thems_jobs.ops.clients import Clients

PLAYBOOK = "edge.yml"
# The load balancer role's lists that decide which requests are cacheable. Edges use the same values.
LISTS = ("cache_bypass_cookies", "cache_ignored_cookies", "tracking_params", "cache_key_maps")
SERVING_TIMEOUT_S, POLL_S = 20.0, 1.0  # for an edge that was just configured

Observe = Callable[[Platform, Clients, Facts | None, RefreshScope], Facts]
Perform = Callable[[Platform, Clients, Sequence[Step], Facts], Mapping[str, StepResult]]


@cache
def load_cache_lists() -> dict[str, Any]:
    """Return the load balancer role's caching lists under the `edge` role's variable names."""
    text = resources.find_resource("ansible", "roles", "balancer", "defaults", "main.yml").read_text()
    known = yaml.safe_load(text)
    return {f"edge_{name}": known[f"balancer_{name}"] for name in LISTS}


def build_variables(platform: Platform) -> dict[str, Any]:
    """Return the variables for the Ansible role `edge`; {} if the platform has no edges."""
    edges, balancing, shop = platform.edges, platform.balancing, platform.shop
    if edges is None or balancing.https is None or shop is None:
        return {}
    (origin, port), buckets = get_origin(platform), platform.store.buckets if platform.store else {}
    hosts = [urlsplit(shop.url).netloc, *balancing.https.extra_domains]
    return {
        "thems_role": EDGE,
        "thems_platform": platform.name,
        "edge_names": list(list_shop_domains(platform)),
        "edge_origin": f"{origin}:{port}",
        "edge_origin_http": f"{origin}:{balancing.port}",
        "edge_origin_ca": Path(edges.ca_file).read_text() if edges.ca_file else "",
        "edge_disk_gib": edges.cache_gib,
        "edge_pages_hosts": hosts if balancing.page_cache_ttl_s else [],
        "edge_pages_s": balancing.page_cache_ttl_s,
        "edge_reports_views": platform.logs is not None,
        "edge_media_paths": [bucket.path for bucket in buckets.values() if bucket.path],
        **load_cache_lists(),
        **_dns(platform),
    }


def _add_ssh_key(clients: Clients, variables: Mapping[str, Any]) -> dict[str, Any]:
    return {**variables, "thems_ssh_key": clients.ssh.public_key}


def _dns(platform: Platform) -> dict[str, Any]:
    """Return the variables for PowerDNS on the edges; {} if an external DNS provider is used."""
    edges = platform.edges
    if edges is None or edges.dns is None:
        return {}
    countries = Path(edges.dns.geoip_file)
    return {
        "edge_zones": list_zones(platform),
        "edge_servers": [*list_name_servers(platform).values()],
        "edge_countries": {host.address: list(host.countries) for host in edges.hosts.values()},
        # The file may have been deleted since it was validated.
        "edge_countries_digest": sha256(countries.read_bytes()).hexdigest() if countries.is_file() else "",
    }


def get_origin(platform: Platform) -> tuple[str, int]:
    """Return the host and port at which the edges reach the load balancers."""
    edges, balancing = platform.edges, platform.balancing
    origin = edges.origin if edges and edges.origin else balancing.vip
    return origin, balancing.https.port if balancing.https else balancing.port


def trust_edges(platform: Platform, clients: Clients) -> dict[str, str]:
    """Trust the edges' SSH host keys and return their addresses by name."""
    hosts = platform.edges.hosts if platform.edges else {}
    clients.ssh.trust_host_keys({host.address: host.host_key for host in hosts.values()})
    return {name: host.address for name, host in hosts.items()}


def with_edge_facts(observe: Observe) -> Observe:
    """Wrap a job's observe function so that it also observes the edges."""

    def both(platform: Platform, clients: Clients, previous: Facts | None, scope: RefreshScope) -> Facts:
        facts = observe(platform, clients, previous, scope)
        return observe_edges(platform, clients, facts, scope)

    return both


def with_edge_steps(perform: Perform) -> Perform:
    """Wrap a job's perform function so that it also performs steps on edges."""

    def either(platform: Platform, clients: Clients, steps: Sequence[Step], facts: Facts) -> Mapping[str, StepResult]:
        if platform.edges is None or steps[0].target not in platform.edges.hosts:
            return perform(platform, clients, steps, facts)
        try:
            for step in steps:
                _EFFECTS[step.action](platform, clients, facts, step.target, platform.edges.hosts[step.target])
        except ThemsError as error:
            return {step.key: StepResult(error) for step in steps}
        return {step.key: StepResult() for step in steps}

    return either


def observe_edges(platform: Platform, clients: Clients, facts: Facts, scope: RefreshScope) -> Facts:
    """Return the facts with the state of the edges.

    All edges are queried after a full refresh; otherwise only those that a step has just changed.
    """
    if platform.edges is None:
        return facts
    hosts = trust_edges(platform, clients)
    if EdgeFacts in facts.seen:
        hosts = {name: address for name, address in hosts.items() if name in scope.touched}
    if not hosts:
        return facts
    known = facts.get(EdgeFacts)

    def query(name: str) -> Edge | Unknown:
        try:
            return edge_machines.fetch_state(clients.ssh, name, hosts[name])
        except ThemsError as error:
            return Unknown(f"is unreachable: {error.detail}")

    seen = dict(zip(hosts, clients.clock.map_parallel(query, [*hosts]), strict=True))
    wanted = known.wanted or compute_role_digest(EDGE, _add_ssh_key(clients, build_variables(platform)))
    return facts.updated(replace(known, wanted=wanted, machines={**known.machines, **seen}))


def observe_updates(platform: Platform, clients: Clients, facts: Facts) -> Facts:
    """Refresh the edges' package indexes and return the facts with each edge's number of pending updates."""
    if platform.edges is None:
        return facts
    known, seen = trust_edges(platform, clients), facts.get(EdgeFacts)
    names = [name for name in known if isinstance(edge := seen.machines.get(name), Edge) and edge.role == EDGE]

    def query(name: str) -> Edge | Unknown:
        try:
            count = len(clients.packages.refresh(name, known[name]).pending)
        except ThemsError as error:
            return Unknown(f"cannot check for updates: {error.detail}")
        edge = seen.machines[name]
        return replace(edge, updates=count) if isinstance(edge, Edge) else edge

    results = dict(zip(names, clients.clock.map_parallel(query, names), strict=True))
    return facts.updated(replace(seen, machines={**seen.machines, **results}))


def _configure(platform: Platform, clients: Clients, facts: Facts, name: str, host: Host) -> None:
    """Configure an edge with Ansible and wait until it serves requests."""
    dns = platform.edges.dns if platform.edges else None
    given = {**_add_ssh_key(clients, build_variables(platform)), "thems_roles_digest": facts.get(EdgeFacts).wanted}
    given |= {"edge_countries_file": dns.geoip_file} if dns else {}  # the path varies, so it is not in the digest
    errors = clients.ansible.play(PLAYBOOK, {name: (host.address, host.host_key)}, given)
    if error := errors.get(name):
        raise translate_error(name, error, clients.ansible.log_hint, "converge-failed")
    _await_serving(clients, name, host)


def _await_serving(clients: Clients, name: str, host: Host) -> None:
    until = clients.clock.now() + SERVING_TIMEOUT_S
    while not edge_machines.fetch_state(clients.ssh, name, host.address).serves:
        if clients.clock.now() > until:
            raise StepFailed(name, "it does not serve requests.", "Read its journal: journalctl -u nginx -u pdns")
        clients.clock.wait((), POLL_S)


def _upgrade(_platform: Platform, clients: Clients, _facts: Facts, name: str, host: Host) -> None:
    """Upgrade an edge's packages and reboot it. Other edges or the origin serve its traffic meanwhile."""
    edge_machines.upgrade(clients.ssh, name, host.address)
    if error := clients.ansible.restart({name: (host.address, host.host_key)}).get(name):
        raise StepFailed(name, f"it did not come back after the reboot: {error}.")
    _await_serving(clients, name, host)


def _install_certificate(platform: Platform, clients: Clients, facts: Facts, name: str, host: Host) -> None:
    """Install the load balancers' public TLS certificate on an edge."""
    https, held = platform.balancing.https, facts.get(BalancerFacts).certificates
    if https and https.certificate_file:
        pem = Path(https.certificate_file).read_text()
    else:
        source = min(balancer for balancer, one in held.items() if one == find_latest_issued(held))
        pem = fetch_certificate(clients.ssh, source, facts.machines[source].address)
    edge_machines.install_certificate(clients.ssh, name, host.address, pem)


_EFFECTS = {Action.CONVERGE: _configure, Action.ISSUE_CERTIFICATE: _install_certificate, Action.UPGRADE: _upgrade}
