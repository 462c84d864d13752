"""What jobs do with edges, the machines near visitors of other countries: they look at them and configure them.

A platform without edges passes through here unchanged. Home never waits for an edge that does not answer.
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
from thems_jobs.clients.certificates import fetch_pem as fetch_certificate
from thems_jobs.core.certificate import find_latest_issued
from thems_jobs.core.edges.edges import Edge, EdgeFacts
from thems_jobs.core.edges.geodns import list_name_servers, list_zones
from thems_jobs.core.facts import Facts, Unknown
from thems_jobs.core.job import RefreshScope, StepResult
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.roles.balancer import BalancerFacts, list_certificate_domains
from thems_jobs.core.schema.edges import EDGE, Host
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import StepFailed, ThemsError
from thems_jobs.ops.ansible_vars import compute_role_digest
from thems_jobs.ops.clients import Clients

PLAYBOOK = "edge.yml"
# The lists by which the balancers tell everybody's pages from those of one person, and which edges have from there.
LISTS = ("own_cookies", "script_cookies", "marks", "kinds")
SERVING_TIMEOUT_S, POLL_S = 20.0, 1.0  # for an edge that was just configured

Observe = Callable[[Platform, Clients, Facts | None, RefreshScope], Facts]
Perform = Callable[[Platform, Clients, Sequence[Step], Facts], Mapping[str, StepResult]]


@cache
def load_cache_lists() -> dict[str, Any]:
    """Return the balancers' lists, under the names that the role `edge` has for them."""
    text = resources.find_resource("ansible", "roles", "balancer", "defaults", "main.yml").read_text()
    known = yaml.safe_load(text)
    return {f"edge_{name}": known[f"balancer_{name}"] for name in LISTS}


def build_variables(platform: Platform) -> dict[str, Any]:
    """Return the variables for the Ansible role `edge`; {} if the platform has none."""
    edges, balancing, shop = platform.edges, platform.balancing, platform.shop
    if edges is None or balancing.https is None or shop is None:
        return {}
    (home, port), buckets = get_origin(platform), platform.store.buckets if platform.store else {}
    return {
        "thems_role": EDGE,
        "thems_platform": platform.name,
        "edge_names": list(list_certificate_domains(platform)),
        "edge_home": f"{home}:{port}",
        "edge_home_http": f"{home}:{balancing.port}",
        "edge_home_ca": Path(edges.ca_file).read_text() if edges.ca_file else "",
        "edge_disk_gib": edges.disk_gib,
        "edge_pages_hosts": [urlsplit(shop.address).netloc, *balancing.https.names] if balancing.page_memory_s else [],
        "edge_pages_s": balancing.page_memory_s,
        "edge_tells_home": platform.logs is not None,
        "edge_pictures": [bucket.path for bucket in buckets.values() if bucket.path],
        **load_cache_lists(),
        **_dns(platform),
    }


def _dns(platform: Platform) -> dict[str, Any]:
    """Return the variables for PowerDNS on edges; {} if others answer for the shop's names."""
    edges = platform.edges
    if edges is None or edges.dns is None:
        return {}
    countries = Path(edges.dns.countries_file)
    return {
        "edge_zones": list_zones(platform),
        "edge_servers": [*list_name_servers(platform).values()],
        "edge_near": {host.address: list(host.countries) for host in edges.hosts.values()},
        # Somebody may have deleted it since it was checked.
        "edge_countries_digest": sha256(countries.read_bytes()).hexdigest() if countries.is_file() else "",
    }


def get_origin(platform: Platform) -> tuple[str, int]:
    """Return address and port at which edges find the balancers."""
    edges, balancing = platform.edges, platform.balancing
    home = edges.home if edges and edges.home else balancing.address
    return home, balancing.https.port if balancing.https else balancing.port


def trust_edges(platform: Platform, clients: Clients) -> dict[str, str]:
    """Return the addresses of all edges by name, once their host keys are known."""
    hosts = platform.edges.hosts if platform.edges else {}
    clients.ssh.trust_host_keys({host.address: host.host_key for host in hosts.values()})
    return {name: host.address for name, host in hosts.items()}


def with_edge_facts(observe: Observe) -> Observe:
    """Given how a job looks at the platform, return how it looks at the edges, too."""

    def both(platform: Platform, clients: Clients, previous: Facts | None, again: RefreshScope) -> Facts:
        facts = observe(platform, clients, previous, again)
        return observe_edges(platform, clients, facts, again)

    return both


def with_edge_steps(perform: Perform) -> Perform:
    """Given how a job carries out steps, return how it carries out those on edges, too."""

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


def observe_edges(platform: Platform, clients: Clients, facts: Facts, again: RefreshScope) -> Facts:
    """Return the facts with what all edges say of themselves; if that is known, ask only those that were just touched.

    A look at everything forgets what was known.
    """
    if platform.edges is None:
        return facts
    hosts = trust_edges(platform, clients)
    if EdgeFacts in facts.seen:
        hosts = {name: address for name, address in hosts.items() if name in again.touched}
    if not hosts:
        return facts
    known = facts.get(EdgeFacts)

    def ask(name: str) -> Edge | Unknown:
        try:
            return edge_machines.fetch_state(clients.ssh, name, hosts[name])
        except ThemsError as error:
            return Unknown(f"cannot be asked: {error.detail}")

    seen = dict(zip(hosts, clients.clock.map_parallel(ask, [*hosts]), strict=True))
    wanted = known.wanted or compute_role_digest(EDGE, build_variables(platform))
    return facts.updated(replace(known, wanted=wanted, machines={**known.machines, **seen}))


def observe_updates(platform: Platform, clients: Clients, facts: Facts) -> Facts:
    """Have all edges ask their archives, and return the facts with how many packages are new for each."""
    if platform.edges is None:
        return facts
    known, seen = trust_edges(platform, clients), facts.get(EdgeFacts)
    asked = [name for name in known if isinstance(edge := seen.machines.get(name), Edge) and edge.role == EDGE]

    def ask(name: str) -> Edge | Unknown:
        try:
            count = len(clients.packages.refresh(name, known[name]).pending)
        except ThemsError as error:
            return Unknown(f"gets no updates: {error.detail}")
        edge = seen.machines[name]
        return replace(edge, updates=count) if isinstance(edge, Edge) else edge

    told = dict(zip(asked, clients.clock.map_parallel(ask, asked), strict=True))
    return facts.updated(replace(seen, machines={**seen.machines, **told}))


def _configure(platform: Platform, clients: Clients, facts: Facts, name: str, host: Host) -> None:
    """Make a machine an edge, or bring one up to date, and see whether it serves."""
    dns = platform.edges.dns if platform.edges else None
    given = {**build_variables(platform), "thems_roles_digest": facts.get(EdgeFacts).wanted}
    given |= {"edge_countries_file": dns.countries_file} if dns else {}  # which has another path for everybody
    errors = clients.ansible.play(PLAYBOOK, {name: (host.address, host.host_key)}, given)
    if error := errors.get(name):
        raise StepFailed(name, error, clients.ansible.log_hint, "converge-failed")
    _await_serving(clients, name, host)


def _await_serving(clients: Clients, name: str, host: Host) -> None:
    until = clients.clock.now() + SERVING_TIMEOUT_S
    while not edge_machines.fetch_state(clients.ssh, name, host.address).serves:
        if clients.clock.now() > until:
            raise StepFailed(name, "it does not answer there.", "Read its journal: journalctl -u nginx -u pdns")
        clients.clock.wait((), POLL_S)


def _upgrade(_platform: Platform, clients: Clients, _facts: Facts, name: str, host: Host) -> None:
    """Give an edge its new packages and restart it. Visitors meanwhile go on at the others, or at home."""
    edge_machines.upgrade(clients.ssh, name, host.address)
    if error := clients.ansible.restart({name: (host.address, host.host_key)}).get(name):
        raise StepFailed(name, f"it did not come back from its restart: {error}.")
    _await_serving(clients, name, host)


def _install_certificate(platform: Platform, clients: Clients, facts: Facts, name: str, host: Host) -> None:
    """Bring an edge the certificate that the balancers show visitors."""
    https, held = platform.balancing.https, facts.get(BalancerFacts).certificates
    if https and https.certificate_file:
        pem = Path(https.certificate_file).read_text()
    else:
        source = min(balancer for balancer, one in held.items() if one == find_latest_issued(held))
        pem = fetch_certificate(clients.ssh, source, facts.machines[source].address)
    edge_machines.install_certificate(clients.ssh, name, host.address, pem)


_EFFECTS = {Action.CONVERGE: _configure, Action.CERTIFY: _install_certificate, Action.UPGRADE: _upgrade}
