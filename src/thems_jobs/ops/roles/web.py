"""Web machines: the balancers' lists set their share of the visitors."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import IO, Any
from urllib.parse import urlsplit

from thems_jobs.clients.haproxy_stats import fetch_response_stats
from thems_jobs.core.canary import CanaryResult, count_synthetic_requests, evaluate_canary
from thems_jobs.core.facts import PASSED, SOAK_OK_SO_FAR, Facts, Machine, Unknown
from thems_jobs.core.job import RefreshScope
from thems_jobs.core.machines.identity import find_tier
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.planners.rolling_upgrade import CanaryComparison
from thems_jobs.core.roles.balancer import BalancerFacts
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.schema.platform import Platform, ShopConfig, is_address, list_addresses
from thems_jobs.core.shop.backlog import EMPTY_BACKLOG, Backlog
from thems_jobs.core.shop.deploy import (
    InstalledReleases,
    ReleaseFacts,
    get_all_installed,
    get_installed,
    list_machines_with_release,
)
from thems_jobs.errors import StepFailed, ThemsError
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.effects import Effects
from thems_jobs.ops.monitoring.logs import fetch_page_latencies

FIRST_SAMPLE_REQUESTS = 250  # answers needed to recognise a plainly bad machine; until then it gets few visitors
VISITS_S = 10.0  # how long to visit the shop ourselves between two looks; one page at a time, so no machine notices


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
    }


def _own_address(platform: Platform) -> dict[str, Any]:
    """Return how web machines reach the shop as visitors do: plugins ask for its pages and pictures by their addresses.

    DNS or NAT may not lead there from inside. {} if the balancers do not speak what the address says: then DNS must.
    """
    shop, balancing = platform.shop, platform.balancing
    url = urlsplit(shop.address if shop else "")
    spoken = balancing.https.port if balancing.https else balancing.port
    host, port = url.hostname or "", url.port or {"http": 80, "https": 443}.get(url.scheme, 0)
    if not host or is_address(host) or (url.scheme == "https") != bool(balancing.https):
        return {}
    if port == spoken:
        return {"host": host, "address": balancing.address}
    if url.scheme == "https":
        return {}
    here = {"host": host, "address": "127.0.0.1"}  # Apache passes it on, or answers itself if that is its own port
    if port == platform.tiers[balancing.web_tier].health.port:
        return here
    return here | {"port": port, "balancers": f"{balancing.address}:{spoken}"}


def _site(platform: Platform) -> dict[str, Any]:
    """Return where WordPress is and where its database is, or {} if the platform has no shop yet."""
    settings, shop = get_cluster_config(platform), platform.shop
    if shop is None or settings is None:
        return {}
    application = settings.application
    database = {
        "address": f"{settings.address}:{settings.port}",
        "name": application.database,
        "user": application.user,
    }
    site = {"address": shop.address, "database": database, "mail_relay": shop.mail_relay}
    login = {"mail_login": {"user": shop.mail_login.user}} if shop.mail_login else {}
    return site | login | _uploads(platform, shop)


def _uploads(platform: Platform, shop: ShopConfig) -> dict[str, Any]:
    """Return where uploads go: to the store, through the balancers."""
    cluster, uploads = platform.store.cluster if platform.store else None, shop.uploads
    if cluster is None or uploads is None:
        return {}
    endpoint = f"http://{platform.balancing.address}:{platform.tiers[cluster.tier].health.port}"
    return {
        "uploads": {
            "endpoint": endpoint, "user": uploads.user, "pictures": uploads.pictures, "others": uploads.others,
            "address": uploads.address,
        }
    }  # fmt: skip


def list_secrets(platform: Platform, _tier: str) -> dict[str, Any]:
    """Return the paths of the shop's secrets, on the machine that runs the jobs."""
    settings, shop = get_cluster_config(platform), platform.shop
    if shop is None or settings is None:
        return {}
    files = {"key_file": shop.key_file, "database_password_file": settings.application.password_file}
    store = {"store_key_file": platform.store.key_file} if platform.store and shop.uploads else {}
    mails = {"mail_password_file": shop.mail_login.password_file} if shop.mail_login else {}
    return {"web_secrets": files | store | mails}


def observe_role(platform: Platform, clients: Clients, facts: Facts, again: RefreshScope | None) -> Facts:
    """Ask web machines which releases they have, if the platform has one; afterwards, only those that were touched."""
    if not facts.known_record.delivered.release:
        return facts
    return observe_releases(platform, clients, facts, again)


def observe_releases(platform: Platform, clients: Clients, facts: Facts, again: RefreshScope | None) -> Facts:
    """Add to the facts which releases web machines have. One that was ready for an event has its release already."""
    web, before = platform.balancing.web_tier, {} if again is None else dict(get_all_installed(facts))
    asked = [
        machine for machine in facts.list_machines(web)
        if machine.reachable and machine.converged
        and (again is None or machine.name in again.touched or machine.name not in before)
    ]  # fmt: skip
    told = clients.clock.map_parallel(lambda machine: _fetch_state(clients, machine), asked)
    gone = {name for name in before if find_tier(platform, name) == web and name not in facts.machines}
    seen = {name: answer for name, answer in before.items() if name not in gone}
    held_now = {**seen, **dict(zip([machine.name for machine in asked], told, strict=True))}
    return facts.updated(replace(facts.get(ReleaseFacts), installed=held_now))


def observe_modified_files(clients: Clients, facts: Facts) -> Facts:
    """Add to the facts which files of the release in use somebody has changed by hand, on each web machine."""

    def ask(name: str) -> tuple[str, tuple[str, ...]]:
        release = facts.known_record.delivered.release
        try:
            return release, clients.releases.list_modified_files(name, facts.machines[name].address)
        except ThemsError:
            return release, ()  # it has no release yet, or does not answer: others say so

    names = [name for name in get_all_installed(facts) if get_installed(facts, name)]
    told = clients.clock.map_parallel(ask, names)
    return facts.updated(replace(facts.get(ReleaseFacts), altered=dict(zip(names, told, strict=True))))


def fetch_backlog(clients: Clients, facts: Facts) -> Backlog:
    """Return what waits in the shop, as any one web machine tells."""
    for name in [name for name in get_all_installed(facts) if get_installed(facts, name)]:
        address = facts.machines[name].address
        with suppress(ThemsError):
            mails, payments = (
                clients.releases.fetch_mail_queue(name, address),
                clients.releases.fetch_stuck_payments(name, address),
            )
            return Backlog(mails if mails.waiting else None, payments if payments.hanging else None)
    return EMPTY_BACKLOG


def _fetch_state(clients: Clients, machine: Machine) -> InstalledReleases | Unknown:
    try:
        return clients.releases.fetch_state(machine.name, machine.address)
    except ThemsError as error:
        return Unknown(error.detail)


def unpack_release(_platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Unpack a release on a machine."""
    deploy_release(clients, facts, facts.machines[step.target], step.note or facts.known_record.delivered.release)
    return {}


def deploy_release(clients: Clients, facts: Facts, machine: Machine, release: str) -> None:
    """Unpack a release on a machine, from where it is kept, or from another web machine if that is out of reach."""
    known = release == facts.known_record.delivered.release
    with open_release_archive(clients, facts, release) as archive:
        clients.releases.install(machine.name, machine.address, release, archive, known)


def open_release_archive(clients: Clients, facts: Facts, release: str) -> IO[bytes]:
    """Return a release's archive, from where releases are kept, or from a web machine."""
    if clients.archives is None:
        raise ValueError("a release on a platform whose file names no shop")
    if archive := clients.archives.open(release):
        return archive
    for name in [
        name for name in get_all_installed(facts) if (seen := get_installed(facts, name)) and release in seen.kept
    ]:
        with clients.releases.start_export(facts.machines[name].address, release) as giving:
            if giving.stdout:
                return clients.archives.cache_archive(release, giving.stdout)
    raise StepFailed(
        f"release {release[:12]}", "neither the place for releases nor a web machine has it.",
        "Make it again: thems-jobs wordpress-update.", "release-failed",
    )  # fmt: skip


def activate_release(_platform: Platform, clients: Clients, facts: Facts, step: Step) -> Mapping[str, Any]:
    """Give a machine's visitors another release, once its pages have been tried there."""
    machine, delivered = facts.machines[step.target], facts.known_record.delivered
    release = step.note or delivered.release
    known = bool(delivered.undone) and release == delivered.release  # somebody goes back: it has worked before
    clients.releases.activate(machine.name, machine.address, release, known)
    return {"warm": False}


def restore_cron_events(platform: Platform, clients: Clients, facts: Facts, release: str, undone: str) -> str:
    """Bring back what a newer release has taken off WordPress' schedule. If that fails, visitors do not wait."""
    for machine in list_machines_with_release(platform, facts, release)[:1]:
        try:
            clients.releases.restore_cron_events(machine.name, machine.address, release, undone)
        except ThemsError as error:
            return f"What WordPress had scheduled may be incomplete: {error.detail}"
    return ""


def warm(platform: Platform, clients: Clients, _facts: Facts, machine: Machine) -> None:
    """Request pages before the first visitor does, so that PHP has them in memory."""
    site = platform.shop.address if platform.shop else ""
    clients.pages.warm(machine.name, machine.address, platform.tiers[machine.tier].health.port, site)


def set_weight(platform: Platform, clients: Clients, facts: Facts, steps: Sequence[Step], weight: int | None) -> str:
    """Set the web machines' weight on every balancer.

    Capacity is restored on the balancers that answer, without waiting for a silent one: that gets the whole list once
    it serves again, or the new weight once it answers.
    """
    tier = platform.tiers[platform.balancing.web_tier]
    seen = {name: view.generation for name, view in facts.get(BalancerFacts).reachable.items()}
    balancers = seen if seen and steps[0].action is Action.RESTORE else facts.get(BalancerFacts).serving
    known = [facts.machines.get(step.target) for step in steps]
    wanted = {
        step.target: (f"{machine.address}:{tier.health.port}" if machine else "", weight)
        for step, machine in zip(steps, known, strict=True)
    }
    hosts = {name: facts.machines[name].address for name in balancers}
    clients.balancers.set_backends(hosts, wanted, least_serving=tier.minimum if weight == 0 else 0, generations=seen)
    return ""


def check_through_vip(platform: Platform, clients: Clients, _facts: Facts, _machines: Sequence[Machine]) -> None:
    """Request a page as visitors do, through the balancers' address."""
    balancing = platform.balancing
    health = platform.tiers[balancing.web_tier].health
    clients.pages.check("VRRP address", balancing.address, balancing.port, health.path, health.status)


def compare_canary(platform: Platform, clients: Clients, facts: Facts, canary: Machine) -> CanaryComparison:
    """Compare the answers visitors got from a canary and the others since it was created, as balancers count them, and
    the errors in their logs. While there are few visitors, visit the shop as well."""
    balancers = {name: facts.machines[name].address for name in facts.get(BalancerFacts).reachable}
    machines = {machine.name: machine.address for machine in facts.list_machines(canary.tier) if machine.ssh_open}
    try:
        windows = fetch_response_stats(clients.ssh, balancers, machines, canary.stamp.since if canary.stamp else 0.0)
    except ThemsError:
        return CanaryComparison()  # unknown at the moment; the wait has a deadline
    verdict = evaluate_canary(canary.name, windows)
    if verdict.finding is CanaryResult.INCONCLUSIVE and (visits := count_synthetic_requests(windows)):
        balancing = platform.balancing
        https_port = balancing.https.port if balancing.https else None
        clients.pages.browse("VRRP address", balancing.address, balancing.port, visits, VISITS_S, https_port)
    elif verdict.finding is not CanaryResult.INCONCLUSIVE:
        since = canary.stamp.since if canary.stamp else facts.at
        verdict = replace(verdict, by_machine=fetch_page_latencies(platform, clients, sorted(machines), since))
    worse = "; ".join(condition.measured for condition in verdict.conditions if condition.ok is False)
    found = {CanaryResult.PASSED: PASSED, CanaryResult.FAILED: worse}.get(verdict.finding, "")
    if not found and verdict.canary.count >= FIRST_SAMPLE_REQUESTS:
        found = SOAK_OK_SO_FAR
    return CanaryComparison(found, verdict)


EFFECTS = Effects(
    look=observe_role, variables=build_variables, secrets=list_secrets, check=warm, share=set_weight, begin=check_through_vip, compare=compare_canary,
    steps={Action.INSTALL: unpack_release, Action.SWITCH: activate_release},
)  # fmt: skip
