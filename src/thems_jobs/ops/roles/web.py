"""Web servers: Ansible variables, releases, backend weights and canary analysis."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import IO, Any
from urllib.parse import urlsplit

from thems_jobs.clients import local_uploads
from thems_jobs.clients.certificates import fetch_shop_ca
from thems_jobs.clients.haproxy_stats import fetch_response_stats
from thems_jobs.clients.releases.archives import read_release_settings
from thems_jobs.config.platform_file import SECRET_LIMIT
from thems_jobs.config.site_file import locate_secret, read_secret
from thems_jobs.config.yaml_loader import read_text
from thems_jobs.core.canary import CanaryResult, evaluate_canary, plan_synthetic_requests
from thems_jobs.core.config_digest import set_trusted_cas
from thems_jobs.core.facts import PASSED, SERVED, SOAK_OK_SO_FAR, Facts, Machine, Phase, Unknown
from thems_jobs.core.humanize import format_count
from thems_jobs.core.job import RefreshScope
from thems_jobs.core.machines.identity import find_tier
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.planners.rolling_upgrade import CanaryComparison
from thems_jobs.core.roles.balancer import BalancerFacts
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.roles.database.reads import is_splitting
from thems_jobs.core.roles.database.shop_tls import IN_USE, ShopTlsFacts, compute_ca_digest, list_tls_tiers
from thems_jobs.core.roles.store import get_s3_host, get_s3_proxy_port
from thems_jobs.core.roles.web import is_any_saturated
from thems_jobs.core.schema.platform import Platform, is_address, list_addresses
from thems_jobs.core.schema.shop import ShopConfig
from thems_jobs.core.shop.backlog import Backlog
from thems_jobs.core.shop.deploy import (
    InstalledReleases,
    ReleaseFacts,
    get_all_installed,
    get_installed,
    list_machines_with_release,
)
from thems_jobs.errors import StepFailed, ThemsError, Transient
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.effects import Effects
from thems_jobs.ops.monitoring.logs import fetch_page_latencies

READERS_ENDPOINT = "127.0.0.1:3307"  # each web server's own HAProxy, which balances reads over the database nodes
DATABASE_CA_FILE = "/etc/thems-site/database-ca.pem"
FIRST_SAMPLE_REQUESTS = 250  # responses needed to spot a clearly bad canary; until then its weight is low
SYNTHETIC_TRAFFIC_S = 10.0  # for each poll; the run cannot yield meanwhile


def build_variables(platform: Platform, name: str) -> dict[str, Any]:
    """Return the variables for the Ansible role `web`."""
    tier, balancers = platform.tiers[name], platform.tiers[platform.balancing.balancer_tier]
    return {
        "web_port": tier.health.port,
        "web_php_workers": tier.php_workers,
        "web_php_more": list(tier.php_extensions),
        "web_demo_pages": tier.demo_pages,
        "web_trusted_proxies": list(list_addresses(balancers.network)),
        "web_site": _site(platform),
        "web_own_address": _own_address(platform),
    } | _build_reader_variables(platform)


def _build_reader_variables(platform: Platform) -> dict[str, Any]:
    """Return `web_readers`, or {} without read/write splitting.

    It lists every IP address that a database node can have, so that scaling changes nothing on the web servers.
    """
    settings = get_cluster_config(platform)
    if settings is None or not is_splitting(platform):
        return {}
    addresses = list(list_addresses(platform.tiers[settings.tier].network))
    return {"web_readers": {"addresses": addresses, "port": settings.port}}


def _own_address(platform: Platform) -> dict[str, Any]:
    """Return how the web servers reach the shop's public URL, which plugins use for loopback requests.

    DNS or NAT may not work from inside. Return {} (use DNS) if the load balancers do not serve the URL's scheme.
    """
    shop, balancing = platform.shop, platform.balancing
    url = urlsplit(shop.url if shop else "")
    listen_port = balancing.https.port if balancing.https else balancing.port
    host, port = url.hostname or "", url.port or {"http": 80, "https": 443}.get(url.scheme, 0)
    if not host or is_address(host) or (url.scheme == "https") != bool(balancing.https):
        return {}
    if port == listen_port:
        return {"host": host, "address": balancing.vip}
    if url.scheme == "https":
        return {}
    here = {"host": host, "address": "127.0.0.1"}  # Apache proxies it, or serves it if that is its own port
    if port == platform.tiers[balancing.web_tier].health.port:
        return here
    return here | {"port": port, "balancers": f"{balancing.vip}:{listen_port}"}


def _site(platform: Platform) -> dict[str, Any]:
    """Return the shop's URL and its database, email and upload settings; {} if the platform has no shop."""
    settings, shop = get_cluster_config(platform), platform.shop
    if shop is None or settings is None:
        return {}
    application = settings.application
    database = {
        "address": f"{settings.vip}:{settings.port}",
        "name": application.database,
        "user": application.user,
        "ca_file": DATABASE_CA_FILE,
    } | ({"readers": READERS_ENDPOINT} if settings.read_write_splitting else {})
    site = {"address": shop.url, "database": database, "mail_relay": shop.smtp_relay}
    login = {"mail_login": {"user": shop.smtp_login.user}} if shop.smtp_login else {}
    ttl_s = platform.balancing.page_cache_ttl_s
    page_cache = {"page_cache": True, "page_cache_ttl_s": ttl_s} if ttl_s else {}
    return site | login | page_cache | _uploads(platform, shop)


def _uploads(platform: Platform, shop: ShopConfig) -> dict[str, Any]:
    """Return the upload settings. Uploads go to object storage through the load balancers."""
    store, uploads = platform.store, shop.uploads
    if store is None or uploads is None:
        return {}
    endpoint = f"http://{platform.balancing.vip}:{get_s3_proxy_port(platform)}"
    # The signature covers the Host header, so the web servers send the one that the external service expects.
    external = {"host": get_s3_host(store.endpoint), "region": store.region} if store.endpoint else {}
    return {
        "uploads": {
            "endpoint": endpoint, "user": uploads.user, "pictures": uploads.public_bucket,
            "others": uploads.private_bucket, "address": uploads.url, **external,
        }
    }  # fmt: skip


def list_secrets(platform: Platform, _tier: str) -> dict[str, Any]:
    """Return the control node's paths of the shop's secrets."""
    settings, shop = get_cluster_config(platform), platform.shop
    if shop is None or settings is None:
        return {}
    files = {"key_file": shop.key_file, "database_password_file": settings.application.password_file}
    store = {"uploads_key_file": shop.uploads.key_file} if shop.uploads and shop.uploads.key_file else {}
    if shop.uploads and platform.store and platform.store.cluster:
        store = {"store_key_file": platform.store.key_file}  # the role derives the shop's key from it
    mails = {"mail_password_file": shop.smtp_login.password_file} if shop.smtp_login else {}
    return {"web_secrets": files | store | mails}


def observe_role(platform: Platform, clients: Clients, facts: Facts, scope: RefreshScope | None) -> Facts:
    """Query which CAs the web servers must trust, and their installed releases if a release has been deployed."""
    facts = observe_database_cas(platform, clients, facts)
    if not facts.known_record.delivered.release:
        return facts
    return observe_releases(platform, clients, facts, scope)


def observe_database_cas(platform: Platform, clients: Clients, facts: Facts) -> Facts:
    """Add the CAs of the database's certificates to the facts, and to the web tier's configuration digest.

    Only outdated VMs are queried, once: all others present a certificate from the configured CA. The answers are kept
    until no VM is outdated, because an unreachable one may come back with a certificate like theirs.
    """
    settings, tiers, before = get_cluster_config(platform), list_tls_tiers(platform), facts.get(ShopTlsFacts)
    if settings is None or not tiers:
        return facts

    def query(machine: Machine) -> str | None:
        try:
            return fetch_shop_ca(clients.ssh, machine.address)
        except ThemsError:  # reported by the steps that need this VM
            return None

    in_use = [machine for tier in tiers for machine in facts.list_machines(tier) if machine.phase in IN_USE]
    outdated = [machine for machine in in_use if machine.converged != facts.configurations.get(machine.tier)]
    pending = [machine for machine in outdated if machine.reachable and machine.name not in before.presented]
    answers = zip(pending, clients.clock.map_parallel(query, pending), strict=True)
    presented = {**before.presented, **{machine.name: ca for machine, ca in answers if ca is not None}}
    configured = before.configured or read_text(Path(settings.ca_file), "CA certificate", SECRET_LIMIT).strip()
    now = ShopTlsFacts(configured, frozenset(machine.name for machine in outdated), presented if outdated else {})
    if now == before:
        return facts
    web = platform.balancing.web_tier
    digest = set_trusted_cas(facts.configurations.get(web, ""), map(compute_ca_digest, now.cas))
    return replace(facts, configurations={**facts.configurations, web: digest}).updated(now)


def build_ca_variables(facts: Facts) -> dict[str, Any]:
    """Return `web_database_cas`: the CAs (PEM) with which the shop verifies the database; "" for no TLS."""
    return {"web_database_cas": "".join(f"{pem}\n" for pem in facts.get(ShopTlsFacts).cas)}


def observe_releases(platform: Platform, clients: Clients, facts: Facts, scope: RefreshScope | None) -> Facts:
    """Add the web servers' installed releases to the facts. A partial refresh queries only changed or new ones."""
    web, before = platform.balancing.web_tier, {} if scope is None else dict(get_all_installed(facts))
    machines = [
        machine for machine in facts.list_machines(web)
        if machine.reachable and machine.converged
        and (scope is None or machine.name in scope.touched - scope.unmodified or machine.name not in before)
    ]  # fmt: skip
    results = clients.clock.map_parallel(lambda machine: _fetch_state(clients, machine), machines)
    gone = {name for name in before if find_tier(platform, name) == web and name not in facts.machines}
    seen = {name: response for name, response in before.items() if name not in gone}
    held_now = {**seen, **dict(zip([machine.name for machine in machines], results, strict=True))}
    return facts.updated(replace(facts.get(ReleaseFacts), installed=held_now))


def observe_modified_files(clients: Clients, facts: Facts) -> Facts:
    """Add to the facts the files of the active release that were modified manually on each web server."""

    def query(name: str) -> tuple[str, tuple[str, ...]]:
        release = facts.known_record.delivered.release
        try:
            return release, clients.releases.list_modified_files(name, facts.machines[name].address)
        except ThemsError:
            return release, ()  # no release yet, or unreachable: reported elsewhere

    names = [name for name in get_all_installed(facts) if get_installed(facts, name)]
    results = clients.clock.map_parallel(query, names)
    return facts.updated(replace(facts.get(ReleaseFacts), altered=dict(zip(names, results, strict=True))))


def fetch_backlog(clients: Clients, facts: Facts) -> Backlog | None:
    """Return the shop's queued email and stuck payments from the first web server that responds; None if none does."""
    for name in [name for name in get_all_installed(facts) if get_installed(facts, name)]:
        address = facts.machines[name].address
        with suppress(ThemsError):
            mails = clients.releases.fetch_mail_queue(name, address)
            payments = clients.releases.fetch_stuck_payments(name, address)
            return Backlog(mails if mails.waiting else None, payments if payments.hanging else None)
    return None


def _fetch_state(clients: Clients, machine: Machine) -> InstalledReleases | Unknown:
    try:
        return clients.releases.fetch_state(machine.name, machine.address)
    except ThemsError as error:
        return Unknown(error.detail)


def unpack_release(_platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Unpack the step's release, or else the deployed one, on a web server."""
    deploy_release(clients, facts, facts.machines[step.target], step.note or facts.known_record.delivered.release)
    return {}


def deploy_release(clients: Clients, facts: Facts, machine: Machine, release: str, is_staging: bool = False) -> None:
    """Upload and unpack a release on a web server without activating it. Staging gets no secret constants."""
    known = release == facts.known_record.delivered.release
    with open_release_archive(clients, facts, release) as archive:
        needs_secrets = clients.releases.install(machine.name, machine.address, release, archive, known)
    if needs_secrets is False or (needs_secrets and is_staging):
        return
    with open_release_archive(clients, facts, release) as archive:
        settings = read_release_settings(release, archive)  # never let a VM choose which files are read
    if needs_secrets:
        files = {name: secret["file"] for name, secret in settings.get("secrets", {}).items()}
        values = {name: read_secret(locate_secret(path, clients.shop_key_file)) for name, path in files.items()}
        clients.releases.store_secrets(machine.name, machine.address, release, values)
    elif settings.keys() & {"secrets", "packages"}:
        detail = "its thems-release is too old for secret constants and packages."
        raise StepFailed(machine.name, detail, f"Replace it: thems-jobs provision --replace {machine.name}")


def open_release_archive(clients: Clients, facts: Facts, release: str) -> IO[bytes]:
    """Open a release's archive from the release storage, or else from a web server.

    Raise Transient if the web servers that have it do not send all of it, and StepFailed if it is lost.
    """
    if clients.archives is None:
        raise ValueError("release on a platform without a shop")
    if archive := clients.archives.open(release):
        return archive
    installed = get_all_installed(facts)
    sources = [name for name in installed if (seen := get_installed(facts, name)) and release in seen.kept]
    for name in sources:
        with clients.releases.start_export(facts.machines[name].address, release) as export:
            if export.stdout:
                clients.archives.cache_archive(release, export.stdout)
        if archive := clients.archives.open(release):
            return archive
    if sources:
        raise Transient(f"release {release[:12]}", f"its archive did not arrive intact from {' or '.join(sources)}.")
    raise StepFailed(
        f"release {release[:12]}", "it is neither in the release storage nor on a web server.",
        "Rebuild it: thems-jobs wordpress-update.", "release-failed",
    )  # fmt: skip


def activate_release(_platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Activate a release on a web server, after a local smoke test of its pages."""
    machine, delivered = facts.machines[step.target], facts.known_record.delivered
    release = step.note or delivered.release
    known = bool(delivered.undone) and release == delivered.release  # a rollback target has worked before
    clients.releases.activate(machine.name, machine.address, release, known)
    return {"warm": False}


def run_rollback_hooks(
    platform: Platform, clients: Clients, facts: Facts, release: str, undone: str
) -> tuple[str, ...]:
    """Run the plugins' hooks and restore the WP-Cron events for a rollback to `release`. Return the warnings."""
    for machine in list_machines_with_release(platform, facts, release)[:1]:
        try:
            return tuple(clients.releases.run_rollback_hooks(machine.name, machine.address, release, undone))
        except ThemsError as error:
            return (f"Plugins' hooks may not have run, and WP-Cron events may be missing: {error.detail}",)
    return ()


def warm(platform: Platform, clients: Clients, _facts: Facts, machine: Machine) -> None:
    """Warm up OPcache by requesting pages before the web server gets traffic."""
    site = platform.shop.url if platform.shop else ""
    clients.pages.warm(machine.name, machine.address, platform.tiers[machine.tier].health.port, site)


def set_weight(platform: Platform, clients: Clients, facts: Facts, steps: Sequence[Step], weight: int | None) -> str:
    """Set the web servers' weight on every load balancer.

    Undraining skips unreachable load balancers. They get the full backend list when they return to service, or the
    new weight when they respond again.
    """
    tier = platform.tiers[platform.balancing.web_tier]
    seen = {name: view.generation for name, view in facts.get(BalancerFacts).reachable.items()}
    balancers = seen if seen and steps[0].action is Action.UNDRAIN else facts.get(BalancerFacts).serving
    known = [facts.machines.get(step.target) for step in steps]
    wanted = {
        step.target: (f"{machine.address}:{tier.health.port}" if machine else "", weight)
        for step, machine in zip(steps, known, strict=True)
    }
    hosts = {name: facts.machines[name].address for name in balancers}
    least = 1 if steps[0].action is Action.CONVERGE else tier.minimum  # converge drains only a VM that does not work
    clients.balancers.set_backends(hosts, wanted, least_serving=least if weight == 0 else 0, generations=seen)
    return ""


def check_through_vip(platform: Platform, clients: Clients, facts: Facts, _machines: Sequence[Machine]) -> None:
    """Request the health check page through the load balancers' VIP, as a client would.

    Not while a web server is saturated: that shows that the VIP works, and the request would wait in HAProxy's queue.
    """
    balancing = platform.balancing
    health = platform.tiers[balancing.web_tier].health
    if not is_any_saturated(platform, facts):
        clients.pages.check("VIP", balancing.vip, balancing.port, health.path, health.status)


def run_smoke_test(platform: Platform, clients: Clients, facts: Facts, machine: Machine) -> str:
    """Store a cart on one web server, which synthetic traffic never does. Raise Transient if that fails."""
    if platform.shop is None or clients.shop_check is None or not facts.known_record.delivered.release:
        return ""
    clients.pages.store_cart(machine.name, machine.address, platform.tiers[machine.tier].health.port, platform.shop.url)
    return "it stored a cart"


def compare_canary(platform: Platform, clients: Clients, facts: Facts, canary: Machine) -> CanaryComparison:
    """Compare a canary's responses and logged errors with its peers' since its creation.

    Synthetic requests are added while there is too little traffic.
    """
    balancers = {name: facts.machines[name].address for name in facts.get(BalancerFacts).reachable}
    machines = {machine.name: machine.address for machine in facts.list_machines(canary.tier) if machine.ssh_open}
    try:
        windows = fetch_response_stats(clients.ssh, balancers, machines, canary.stamp.since if canary.stamp else 0.0)
    except ThemsError:
        return CanaryComparison()  # unknown for now; the wait has a timeout
    verdict = evaluate_canary(canary.name, windows)
    if verdict.finding is CanaryResult.INCONCLUSIVE and (visits := plan_synthetic_requests(windows, len(machines))):
        balancing, site = platform.balancing, platform.shop.url if platform.shop else ""
        https = balancing.https if site else None
        browse = partial(clients.pages.browse, "VIP", balancing.vip, (https or balancing).port)
        clients.clock.map_parallel(lambda count: browse(count, SYNTHETIC_TRAFFIC_S, site, bool(https)), visits)
    elif verdict.finding is not CanaryResult.INCONCLUSIVE:
        since = canary.stamp.since if canary.stamp else facts.at
        verdict = replace(verdict, by_machine=fetch_page_latencies(platform, clients, sorted(machines), since))
    worse = "; ".join(condition.measured for condition in verdict.conditions if condition.ok is False)
    found = {CanaryResult.PASSED: PASSED, CanaryResult.FAILED: worse}.get(verdict.finding, "")
    if not found and verdict.canary.count >= FIRST_SAMPLE_REQUESTS:
        found = SOAK_OK_SO_FAR
    return CanaryComparison(found, verdict)


def save_uploads(platform: Platform, clients: Clients, facts: Facts, machine: Machine) -> str:
    """Copy the uploads on a web server's own disk to all that keep serving. Return what was copied or is lost, or "".

    Raise StepFailed if it responds but that fails, so that it is not stopped. A shop that has got object storage
    may still have older files there.
    """
    if platform.shop is None or platform.reach.simulated or machine.temporary or not machine.converged:
        return ""
    may_hold = not platform.shop.uploads and machine.phase in SERVED
    lost = f"{machine.name} is unreachable: uploads that only it holds are lost." if may_hold else ""
    if not machine.reachable or machine.hung:
        return lost
    try:
        files = local_uploads.list_files(clients.ssh, machine.name, machine.address)
    except ThemsError:
        if may_hold and clients.ssh.is_reachable(machine.address):
            raise
        return lost
    if not files:
        return ""
    others = [one for one in facts.list_machines(machine.tier) if one.name != machine.name]
    peers = {one.name: one.address for one in others if one.phase is Phase.SERVING and one.reachable and not one.hung}
    copied = local_uploads.copy_to_peers(clients.ssh, machine.name, machine.address, files, peers)
    return f"{format_count(copied, 'upload')} copied from {machine.name} to the other web servers." if copied else ""


EFFECTS = Effects(
    observe=observe_role, variables=build_variables, secrets=list_secrets, check=warm, set_weight=set_weight,
    observed_variables=build_ca_variables, prepare=check_through_vip, compare=compare_canary, save_data=save_uploads,
    smoke_test=run_smoke_test, steps={Action.UNPACK_RELEASE: unpack_release, Action.ACTIVATE_RELEASE: activate_release},
)  # fmt: skip
