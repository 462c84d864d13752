"""Load balancers: Ansible variables, backend lists, the public certificate and the VIP."""

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from thems_jobs.clients.certificates import fetch_pem as fetch_certificate
from thems_jobs.clients.certificates import inspect_certificate
from thems_jobs.clients.certificates import install as install_certificate
from thems_jobs.config.certificate_file import read_certificate
from thems_jobs.config.yaml_loader import read_text
from thems_jobs.core.certificate import Certificate, find_source
from thems_jobs.core.facts import BackendList, Facts, Machine, Phase
from thems_jobs.core.job import RefreshScope
from thems_jobs.core.machines.identity import find_tier, get_address
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.roles.balancer import BalancerFacts, get_rate_limits, list_certificate_domains
from thems_jobs.core.roles.monitor import list_watchdog_endpoints
from thems_jobs.core.roles.store import MINIO_TLS_NAME, get_s3_host, get_s3_proxy_port, is_minio, list_endpoints
from thems_jobs.core.roles.store.minio import list_old_cas
from thems_jobs.core.roles.web import STAGING_PORT, assign_web_servers
from thems_jobs.core.rules import FULL_WEIGHT
from thems_jobs.core.schema.edges import Edges
from thems_jobs.core.schema.platform import Platform, Tier, list_addresses, summarize_networks
from thems_jobs.core.schema.store import StoreCluster
from thems_jobs.errors import StepFailed, Transient, Unreachable
from thems_jobs.ops.clients import Clients, check_shop
from thems_jobs.ops.effects import Effects
from thems_jobs.ops.roles import vrrp
from thems_jobs.ops.roles.stopped_vms import split_stopped

LARGEST_CACHE_MIB = 4095  # the limit of HAProxy's `total-max-size`
RESERVED_MIB = 256  # for the system, the page cache's services, and Ansible, which reloads HAProxy
CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----")  # never a key in the same file


def build_variables(platform: Platform, name: str) -> dict[str, Any]:
    """Return the variables for the Ansible role `balancer`."""
    tier, balancing, edges = platform.tiers[name], platform.balancing, platform.edges or Edges({})
    web = platform.tiers[balancing.web_tier]
    return {
        "balancer_port": balancing.port,
        "balancer_health_port": tier.health.port,
        "balancer_health_path": tier.health.path,
        "balancer_server_health_path": web.health.path,
        "balancer_vrrp_address": balancing.vip,
        "balancer_rate_limits": _name_rate_limit_buckets(get_rate_limits(platform)),
        # The web servers are allowlisted, because the shop requests its own pages.
        "balancer_rate_limit_allowlist": [*balancing.rate_limit_allowlist, *summarize_networks(web.network)],
        "balancer_trusted_proxies": [*balancing.trusted_proxies, *(host.address for host in edges.hosts.values())],
        "balancer_edges": [host.address for host in edges.hosts.values()],
        "balancer_downloads": platform.shop is not None,
        "balancer_server_maxconn": web.php_workers,
        **_https(platform),
        **_page_cache(platform, tier),
        **_media_cache(platform, tier),
        **_uploads(platform),
        **_watchdog(platform),
        **_staging_sites(platform),
        **vrrp.build_variables(tier, balancing.vip, balancing.router_id),
    }


def _name_rate_limit_buckets(limits: dict[str, int]) -> dict[str, int]:
    """Key the limits by HAProxy's bucket names. `password` stays: deployed releases send it in X-Costly."""
    return {"password" if kind == "password_reset" else kind: limit for kind, limit in limits.items()}


def _https(platform: Platform) -> dict[str, Any]:
    """Return the TLS variables. TLS is terminated by the load balancers or by a proxy in front of them."""
    https = platform.balancing.https
    if https and https.acme:
        from thems_jobs.clients.acme import compute_thumbprint  # slow to import

        account = {"balancer_acme_thumbprint": compute_thumbprint(https.acme)}
        return {"balancer_https_port": https.port, "balancer_hsts_max_age_s": https.hsts_max_age_s, **account}
    if https:
        digest = read_certificate(Path(https.certificate_file)).digest
        settings = {"balancer_https_port": https.port, "balancer_hsts_max_age_s": https.hsts_max_age_s}
        return settings | {"balancer_certificate": digest}
    return {"balancer_client_scheme": platform.shop.url.partition(":")[0] if platform.shop else "http"}


def _page_cache(platform: Platform, tier: Tier) -> dict[str, Any]:
    """Return the page cache variables: TTL, cached hosts, and the peers that receive purges."""
    if platform.shop is None or not platform.balancing.page_cache_ttl_s:
        return {}
    return {
        "balancer_cache_ttl_s": platform.balancing.page_cache_ttl_s,
        "balancer_cache_host": urlsplit(platform.shop.url).netloc,
        "balancer_cache_names": list(platform.balancing.https.extra_domains) if platform.balancing.https else [],
        "balancer_peers": list(list_addresses(tier.network)),
    }


def _staging_sites(platform: Platform) -> dict[str, Any]:
    """Return each staging site's web server by host name, and the URL from which they show the shop's media."""
    if platform.shop is None or not (servers := assign_web_servers(platform)):
        return {}
    return {
        "balancer_staging_sites": {
            urlsplit(url).hostname: f"{get_address(platform, name)}:{STAGING_PORT}" for url, name in servers.items()
        },
        "balancer_staging_media_url": (platform.shop.uploads and platform.shop.uploads.url) or platform.shop.url,
    }


def list_secrets(platform: Platform, _tier: str) -> dict[str, Any]:
    """Return the control node's paths of the public certificate, the watchdog's SMTP password and the shop key."""
    https, found = platform.balancing.https, dict[str, Any]()
    if https and https.certificate_file:
        found["balancer_secrets"] = {"certificate_file": https.certificate_file}
    if platform.zabbix and platform.zabbix.watchdog_email and platform.shop and platform.shop.smtp_login:
        found["watchdog_secrets"] = {"password_file": platform.shop.smtp_login.password_file}
    if platform.shop and platform.shop.staging_urls:  # a VM gets only a digest of the password that is derived from it
        found["balancer_staging_secrets"] = {"key_file": platform.shop.key_file}
    return found


def _media_cache(platform: Platform, tier: Tier) -> dict[str, Any]:
    """Return the buckets that the load balancers serve, and the size of their media cache."""
    buckets = platform.store.buckets if platform.store else {}
    uploads = platform.shop.uploads if platform.shop else None
    served = {bucket.path: name for name, bucket in buckets.items() if bucket.path}
    return {
        "balancer_media": served,
        "balancer_media_host": urlsplit(uploads.url).netloc if uploads else "",
        "balancer_media_cache_mib": _size_media_cache_mib(tier.memory_mib),
        **(_store_servers(platform) if served else {}),
    }


def _size_media_cache_mib(memory_mib: int) -> int:
    """Return a quarter of the free RAM. HAProxy allocates all of it at each reload, and old workers keep theirs.

    One run may reload twice, for the configuration and the certificate. Then three caches exist.
    """
    return max(8, min((memory_mib - RESERVED_MIB) // 4, LARGEST_CACHE_MIB))


def _store_servers(platform: Platform) -> dict[str, Any]:
    """Return how HAProxy reaches object storage: the cluster's nodes, or an external endpoint."""
    store = platform.store
    if store is None or store.cluster:
        nodes = {"balancer_store_nodes": [urlsplit(url).netloc for url in list_endpoints(platform)]}
        return nodes | (_minio_tls(store.cluster) if store and store.cluster and is_minio(platform) else {})
    url = urlsplit(store.endpoint)
    is_tls, name = url.scheme == "https", url.hostname or ""
    return {
        "balancer_store_nodes": [f"{name}:{url.port or (443 if is_tls else 80)}"],
        "balancer_store_host": get_s3_host(store.endpoint),
        "balancer_store_resolve": not name.replace(".", "").isdigit(),
        "balancer_store_health_path": "",
        "balancer_store_tls_name": name if is_tls else "",
        "balancer_store_ca": _read_certificates(store.ca_file) if store.ca_file and is_tls else "",
    }


def _minio_tls(cluster: StoreCluster) -> dict[str, Any]:
    """Return how HAProxy verifies and checks MinIO nodes."""
    return {
        "balancer_store_health_path": "/minio/health/cluster",
        "balancer_store_tls_name": MINIO_TLS_NAME,
        "balancer_store_ca": _read_certificates(cluster.ca_file),
    }


def _read_certificates(ca_file: str) -> str:
    """Return only the certificates in a PEM file, never a key."""
    pem = read_text(Path(ca_file), "object storage CA certificate")
    return "".join(f"{certificate}\n" for certificate in CERTIFICATE.findall(pem))


def _uploads(platform: Platform) -> dict[str, Any]:
    """Return the port through which the web servers reach object storage, and the IP addresses allowed to use it."""
    if platform.shop is None or platform.shop.uploads is None:
        return {}
    web = platform.tiers[platform.balancing.web_tier]
    return {
        "balancer_uploads_port": get_s3_proxy_port(platform),
        "balancer_uploads_for": list(list_addresses(web.network)),
    }


def _watchdog(platform: Platform) -> dict[str, Any]:
    """Return the variables of the watchdog, which sends an email when the monitoring VM is down."""
    zabbix, logs, shop = platform.zabbix, platform.logs, platform.shop
    if zabbix is None or not zabbix.watchdog_email or logs is None or shop is None:
        return {}
    user = shop.smtp_login.user if shop.smtp_login else ""
    sender = user if "@" in user else f"thems-jobs@{urlsplit(shop.url).hostname}"
    return {
        "watchdog_monitor": f"{logs.vip}:{platform.tiers[logs.tier].health.port}",
        "watchdog_pages": list_watchdog_endpoints(platform),
        "watchdog_address": platform.balancing.vip,
        "watchdog_mail": {"relay": shop.smtp_relay, "user": user, "from": sender, "to": zabbix.watchdog_email},
    }


def observe_role(platform: Platform, clients: Clients, facts: Facts, scope: RefreshScope | None) -> Facts:
    """Query all load balancers that may be configured, in parallel.

    A load balancer left by an interrupted run may hold the VIP although it is not stamped as serving.
    """
    if scope is not None and not _is_affected(platform, facts, scope):
        return facts
    hosts = {
        machine.name: machine
        for machine in facts.list_machines(platform.balancing.balancer_tier)
        if machine.exists and (machine.converged or machine.ssh_open) and machine.host_key and not machine.power
    }
    running, stopped = split_stopped(clients, hosts.values())
    views = {**clients.balancers.fetch_states(running), **stopped}
    serving = {name: view for name, view in views.items() if hosts[name].phase is Phase.SERVING}
    not_serving = {name: view for name, view in views.items() if name not in serving}
    address = platform.balancing.vip
    holders = tuple(name for name, view in views.items() if isinstance(view, BackendList) and address in view.holds)
    facts = facts.updated(
        replace(facts.get(BalancerFacts), serving=serving, not_serving=not_serving, vip_holders=holders)
    )
    held = _observe_certificates(platform, clients, facts, scope)
    return facts.updated(replace(facts.get(BalancerFacts), certificates=held)) if held else facts


def _observe_certificates(
    platform: Platform, clients: Clients, facts: Facts, scope: RefreshScope | None
) -> dict[str, Certificate | None]:
    """Return the public certificate by load balancer, omitting unreachable ones. One from a file has the key ""."""
    https, known = platform.balancing.https, facts.get(BalancerFacts).certificates
    if https is None:
        return {}
    if not https.acme:
        return {**known} if known else {"": read_certificate(Path(https.certificate_file))}
    there = facts.get(BalancerFacts).reachable.keys()
    names = there if scope is None else {name for name in there if name in scope.touched or name not in known}
    held = {name: one for name, one in known.items() if name in there}
    for name in sorted(names):
        with suppress(Unreachable, StepFailed):
            held[name] = inspect_certificate(clients.ssh, name, facts.machines[name].address)
    return held


def _is_affected(platform: Platform, facts: Facts, scope: RefreshScope) -> bool:
    """Return whether a step may have changed the backend lists or backend health, or is waiting for them.

    A web server that is still being built is not in any backend list.
    """
    web = platform.balancing.web_tier
    building = {m.name for m in facts.list_machines(web) if m.phase in (None, Phase.BUILDING) and not m.run.warm}
    names = (scope.touched - building) | {step.target for step in scope.waits if step.action.about.polls_peers}
    return any(find_tier(platform, name) in (web, platform.balancing.balancer_tier) for name in names)


def copy_backend_list(platform: Platform, clients: Clients, facts: Facts, balancers: Sequence[Machine]) -> None:
    """Give new load balancers the current backend list and certificate. A woken VM has outdated ones."""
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
        _copy_current_certificate(platform, clients, facts, balancer)


def issue_certificate(platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Install the public certificate on a load balancer: a current one that exists, or a new one from the ACME CA."""
    https = platform.balancing.https
    acme = https.acme if https else None
    assert acme  # noqa: S101 - otherwise there is no such step
    if not _copy_current_certificate(platform, clients, facts, facts.machines[step.target]):
        from thems_jobs.clients.acme import request_certificate  # slow to import

        pem = request_certificate(acme, list_certificate_domains(platform))
        install_certificate(clients.ssh, step.target, facts.machines[step.target].address, pem)
    return {}


def _copy_current_certificate(platform: Platform, clients: Clients, facts: Facts, balancer: Machine) -> bool:
    """Install a current certificate that any load balancer has. Return whether there was one."""
    https, held = platform.balancing.https, facts.get(BalancerFacts).certificates
    if https is None or not https.acme:  # Ansible installs a certificate from a file
        return False
    if source := find_source(held, list_certificate_domains(platform), facts.at):
        pem = fetch_certificate(clients.ssh, source, facts.machines[source].address)
        install_certificate(clients.ssh, balancer.name, balancer.address, pem)
    return source is not None


def switch_over(platform: Platform, clients: Clients, facts: Facts, balancer: Machine) -> None:
    """Move the VIP from a load balancer to a peer. Its open requests finish afterwards."""
    seen = facts.get(BalancerFacts)
    vrrp.switch_over(platform, clients, facts, balancer, platform.balancing.vip, {**seen.serving, **seen.not_serving})


def run_smoke_test(platform: Platform, clients: Clients, facts: Facts, balancer: Machine) -> str:
    """Browse and store a cart through one load balancer, and use its page cache. Raise ThemsError if that fails."""
    if platform.shop is None:
        return ""
    if balancer.phase is not Phase.SERVING:
        copy_backend_list(platform, clients, facts, [balancer])
    problem, balancing = check_shop(platform, clients, facts, balancer.address), platform.balancing
    if problem is None:
        return ""
    if problem:
        raise Transient(balancer.name, f"through it, customers {problem}.")
    done = f"it served the shop over {'HTTPS' if balancing.https else 'HTTP'}"
    if not balancing.page_cache_ttl_s:
        return done
    site, port = platform.shop.url, _get_public_port(platform)
    if clients.pages.fetch_cache_status(balancer.name, balancer.address, port, site, bool(balancing.https)):
        return f"{done}, and through its page cache"
    if clients.pages.fetch_cache_status("VIP", balancing.vip, port, site, bool(balancing.https)):
        raise Transient(balancer.name, "the front page bypasses its page cache, but not the VIP holder's.")
    return f"{done}; the front page cannot be cached"


def _get_public_port(platform: Platform) -> int:
    return (platform.balancing.https or platform.balancing).port


def ping_vip(platform: Platform, clients: Clients) -> None:
    """Raise Transient unless the VIP accepts a connection."""
    clients.pages.connect("the shop's VIP", platform.balancing.vip, _get_public_port(platform))


EFFECTS = Effects(
    variables=build_variables,
    secrets=list_secrets,
    observe=observe_role,
    observed_variables=lambda facts: {"balancer_store_old_cas": list_old_cas(facts)},
    prepare=copy_backend_list,
    smoke_test=run_smoke_test,
    switch_over=switch_over,
    fail_back=vrrp.fail_back,
    ping_vip=ping_vip,
    steps={Action.ISSUE_CERTIFICATE: issue_certificate},
)
