"""Rules for web servers: they are the load balancers' backends, and their weights set their share of the traffic."""

import math
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace

from thems_jobs.core.facts import BackendList, BackendServer, Facts, Machine, Phase, Unknown
from thems_jobs.core.machines.identity import find_tier, format_machine_name, get_address, group_by_tier
from thems_jobs.core.plan import Action, PlanFragment, Refusal, Step
from thems_jobs.core.roles import balancer
from thems_jobs.core.roles.balancer import HOST, BalancerFacts, list_shop_domains
from thems_jobs.core.roles.database.reads import is_splitting
from thems_jobs.core.rules import (
    FULL_WEIGHT,
    TRAFFIC_ACTIONS,
    MachineUsage,
    Opening,
    RoleRules,
    Source,
    TierUsage,
    compute_backend_usage,
)
from thems_jobs.core.schema.platform import ConfigError, Platform, Tier, list_addresses
from thems_jobs.core.schema.shop import ShopConfig, Uploads
from thems_jobs.core.schema.store import Store
from thems_jobs.core.shop import deploy
from thems_jobs.core.shop.manifest import URL, URL_FORM

STAGING_PORT = 8098  # where a web server serves the release under test
MAX_STAGING_SITES = 3  # each takes one of the web tier's last IP addresses
# For this long after a web server or load balancer starts serving, HAProxy's health checks may not have finished.
HEALTH_CHECK_GRACE_S = 15.0
# Measured with WooCommerce 11: Debian, Apache and two OPcaches, plus the tasks that run every minute.
MACHINE_MIB = 360 + 110
WORKER_MIB = 48  # a shop or wp-admin request takes 10 to 28 MiB, and PHP itself 13
ACCESS_KEY_ID = re.compile(r"[\w.:@+-]+", re.ASCII)
UPLOADS_PATH = "/wp-content/uploads/"  # WordPress' default URL path for uploads
RELAY = re.compile(r"|[A-Za-z0-9.-]+:[0-9]{1,5}")
ADDRESS = re.compile(r"https?://[a-z0-9.-]+(:[0-9]{1,5})?")


def compute_usage(platform: Platform, facts: Facts, tier: str) -> TierUsage:
    """Return how the load balancers use the web servers."""
    balancing, cluster = platform.balancing, platform.database.cluster if platform.database else None
    if tier != balancing.web_tier:
        return TierUsage()
    return TierUsage(
        machines={machine.name: _machine_usage(facts, machine) for machine in facts.list_machines(tier)},
        front=balancing.balancer_tier,
        front_label="the load balancers",
        backend_lists=facts.get(BalancerFacts).serving,
        first_weight=balancing.initial_weight,
        needs=cluster.tier if cluster else "",
        setup_actions=deploy.STEPS if facts.known_record.delivered.release else (),
    )


def _machine_usage(facts: Facts, machine: Machine) -> MachineUsage:
    """Return a web server's usage. An unreachable load balancer is assumed to have connections to it.

    A load balancer that is not serving also counts if it holds the VIP, because it then receives traffic.
    """
    name, seen = machine.name, facts.get(BalancerFacts)
    counting = [
        *seen.serving.values(),
        *(v for v in seen.not_serving.values() if isinstance(v, BackendList) and v.holds),
    ]
    quiet = all(
        isinstance(view, BackendList) and (name not in view.servers or view.servers[name].connections == 0)
        for view in counting
    )
    views = [view for view in (*seen.serving.values(), *seen.not_serving.values()) if isinstance(view, BackendList)]
    checks = [view.servers[name].up for view in views if name in view.servers]
    health = "" if not checks else "ok" if any(checks) else "the load balancers report it down"
    usage = compute_backend_usage(seen.serving, name, machine.address)
    return replace(usage, quiet=quiet, health=health, completed_setup=deploy.list_completed_actions(facts, machine))


def is_any_saturated(platform: Platform, facts: Facts) -> bool:
    """Return whether a load balancer has as many requests on a web server as that has PHP workers."""
    workers, views = platform.tiers[platform.balancing.web_tier].php_workers, facts.get(BalancerFacts).reachable
    return any(0 < workers <= server.connections for view in views.values() for server in view.servers.values())


# Gates


def plan_additions(
    platform: Platform, facts: Facts, steps: Sequence[Step], _targets: Mapping[str, int]
) -> PlanFragment:
    """Return the refusals and warnings for a plan's steps on web servers.

    Undraining needs only one reachable load balancer. All other steps need all load balancers to be healthy.
    """
    balancing, steps_of = platform.balancing, group_by_tier(platform, steps)
    own, of_balancers = (steps_of.get(tier, []) for tier in (balancing.web_tier, balancing.balancer_tier))
    if not own:
        return PlanFragment()
    refusals = balancer.check_any_reachable(
        facts, [step.target for step in of_balancers if step.action is Action.SERVE]
    )
    redundant = tuple(step.key for step in steps if step.action is Action.UNDRAIN) if refusals else ()
    made = {step.target for step in own if step.action is Action.CLONE}
    count = len(made | {m.name for m in facts.list_machines(balancing.web_tier) if m.begun})
    if any(step.action is not Action.UNDRAIN for step in own):
        refusals += balancer.check_balancers(platform, facts, {step.target for step in of_balancers})
        if any(step.action not in (Action.UNDRAIN, Action.REMOVE_BACKEND) for step in own):  # not just stale backends
            refusals += _check_backend_consistency(facts, balancing.web_tier, {step.target for step in steps})
        refusals += _too_many_connections(platform, count)
    warnings = warn_low_memory(platform) + (_warn_few_connections(platform, count) if made and not refusals else ())
    warnings += _warn_lost_uploads(platform, facts, own)
    return PlanFragment(refusals=tuple(refusals), redundant_steps=redundant, warnings=warnings)


def warn_local_uploads(platform: Platform) -> tuple[str, ...]:
    """Return a warning if the shop's uploads are not in object storage. Its last sentence is the remedy."""
    warning = (
        "Without object storage, an upload is on one web server only and in no backup: other web servers return 404 "
        "for it, and it is lost if that VM dies. Before the shop gets media, set shop.uploads or add the part `store`."
    )
    return (warning,) if platform.shop and not platform.shop.uploads else ()


def _warn_lost_uploads(platform: Platform, facts: Facts, steps: Sequence[Step]) -> tuple[str, ...]:
    """Return a warning for each web server that is removed while its uploads cannot be copied from it."""
    if platform.shop is None or platform.shop.uploads:
        return ()
    removed = {step.target for step in steps if step.action in (Action.DESTROY, Action.RETAIN)}
    return tuple(
        f"{machine.name} is unreachable, so uploads that only it holds will be lost. To keep them, start it first"
        for machine in facts.list_machines(platform.balancing.web_tier)
        if machine.name in removed and machine.phase is Phase.SERVING and not machine.reachable
    )


def warn_low_memory(platform: Platform) -> tuple[str, ...]:
    """Return a warning if the web servers have so little memory that the OOM killer would end PHP workers."""
    name = platform.balancing.web_tier
    tier = platform.tiers[name]
    needed = MACHINE_MIB + tier.php_workers * WORKER_MIB
    if tier.memory_mib >= needed:
        return ()
    warning = (
        f"tier {name}: {tier.memory_mib} MiB is too little for {tier.php_workers} PHP workers: with WooCommerce, "
        f"requests would run out of memory. Raise memory_mib to {needed}, or lower php_workers"
    )
    return (warning,)


def _check_backend_consistency(facts: Facts, tier: str, touched: Collection[str]) -> list[Refusal]:
    """Refuse if the load balancers disagree on a backend's health: the VIP holder may have fewer than it seems.

    VMs that the plan changes (`touched`) are skipped: the plan corrects their names, weights and addresses, and a VM
    that is being removed need not be healthy. VMs that have only just started serving are skipped too.
    """
    settled = {
        machine.name
        for machine in facts.machines.values()
        if machine.stamp and machine.phase is Phase.SERVING and machine.name not in touched
        and facts.at - machine.stamp.since >= HEALTH_CHECK_GRACE_S
    }  # fmt: skip
    views = {name: view for name, view in facts.get(BalancerFacts).reachable.items() if name in settled}
    refusals = []
    for machine in facts.list_machines(tier):
        seen = {name: view.servers.get(machine.name) for name, view in views.items()}
        down = [name for name, server in seen.items() if server is None or not server.up]
        if machine.name in settled and 0 < len(down) < len(seen):
            refusals.append(
                Refusal(
                    "balancers-disagree", machine.name,
                    f"down for {' and '.join(down)}, up for {' and '.join(sorted(seen.keys() - set(down)))}",
                    "all load balancers see it up, or all see it down",
                    "Check the network between them, or replace the faulty one: thems-jobs provision --replace NAME.",
                )
            )  # fmt: skip
    return refusals


def _warn_few_connections(platform: Platform, count: int) -> tuple[str, ...]:
    """Return a warning if `count` web servers may exceed the writer's connection limit with read/write splitting.

    Each PHP worker may hold a connection for writes, and the writer takes at most an equal share of those for reads.
    That only matters if all workers are busy and write, so it is no gate.
    """
    if platform.database is None or platform.database.cluster is None or not is_splitting(platform):
        return ()
    database, workers = platform.database, count * platform.tiers[platform.balancing.web_tier].php_workers
    nodes = platform.tiers[platform.database.cluster.tier].minimum - 1  # one may be down, or being backed up
    needed = workers + math.ceil(workers / nodes) + database.reserved_connections
    if needed <= database.max_connections:
        return ()
    warning = (
        f"At full load with one database node out, {workers} PHP workers may need {needed} connections on the writer, "
        f"which then serves reads too. Raise database.max_connections from {database.max_connections} to {needed}"
    )
    return (warning,)


def _too_many_connections(platform: Platform, count: int) -> list[Refusal]:
    """Refuse if the PHP workers of `count` web servers, old and new together, exceed the database's connections."""
    tier, database = platform.balancing.web_tier, platform.database
    if not database:
        return []
    workers, capacity = platform.tiers[tier].php_workers, database.max_connections - database.reserved_connections
    if count * workers <= capacity:
        return []
    return [
        Refusal(
            "database-connections", f"tier {tier}", f"{count} VMs × {workers} PHP workers = {count * workers}",
            f"at most {capacity} ({database.max_connections} connections less "
            f"{database.reserved_connections} reserved)",
            "Lower php_workers, use fewer web servers, or raise the database's max_connections.",
        )
    ]  # fmt: skip


# Prediction


def predict(platform: Platform, facts: Facts, step: Step, before: Machine | None) -> Facts:
    """Return the facts with releases and backend lists as they will be after a step on a web server succeeds."""
    facts = deploy.predict(facts, step)
    full = dict.fromkeys((Action.RAISE_WEIGHT, Action.SERVE, Action.UNDRAIN), FULL_WEIGHT)
    weights = {
        **full,
        Action.ADD_BACKEND: platform.balancing.initial_weight,
        Action.DRAIN: 0,
        Action.REMOVE_BACKEND: None,
    }
    if step.action is Action.AWAIT_HEALTHY:
        return _predict_healthy(facts, step.target)
    if step.action not in weights or find_tier(platform, step.target) != platform.balancing.web_tier:
        return facts
    facts = _with_weight(platform, facts, step.target, weights[step.action])
    return _predict_consistent_health(facts, before) if before and step.action is Action.UNDRAIN else facts


def _with_weight(platform: Platform, facts: Facts, name: str, weight: int | None) -> Facts:
    """Return the facts with the VM at this weight in every backend list. None removes it."""
    views, balancers = dict[str, BackendList | Unknown](), facts.get(BalancerFacts)
    for key, view in balancers.serving.items():
        if isinstance(view, BackendList):
            old = view.servers.get(name)
            servers = {server: state for server, state in view.servers.items() if server != name}
            if weight or (weight == 0 and old):  # draining does not add a missing backend
                address = get_address(platform, name)
                checked = old is not None and old.address == address and old.up
                servers[name] = BackendServer(address, weight, checked, 0)
            view = replace(view, servers=servers)
        views[key] = view
    return facts.updated(replace(balancers, serving=views))


def _predict_healthy(facts: Facts, name: str) -> Facts:
    views, balancers = dict[str, BackendList | Unknown](), facts.get(BalancerFacts)
    for key, view in balancers.serving.items():
        if isinstance(view, BackendList) and name in view.servers:
            view = replace(view, servers={**view.servers, name: replace(view.servers[name], up=True)})
        views[key] = view
    return facts.updated(replace(balancers, serving=views))


def _predict_consistent_health(facts: Facts, machine: Machine) -> Facts:
    """Return the facts with an undrained VM up on every load balancer if it was up on any.

    This does not apply if it will be reconfigured, because the plan then waits for the health checks.
    """
    views = [view for view in facts.get(BalancerFacts).reachable.values() if machine.name in view.servers]
    outdated = machine.converged != facts.configurations.get(machine.tier, machine.converged)
    healthy = any(view.servers[machine.name].up for view in views)
    return _predict_healthy(facts, machine.name) if healthy and not outdated else facts


# Validation


def validate(platform: Platform) -> list[ConfigError]:
    """Return the validation errors of the web tiers and the `shop` section."""
    found = [
        ConfigError(f"tiers.{name}.php_workers", repr(tier.php_workers), "at least 1 for the role web")
        for name, tier in platform.tiers.items()
        if tier.role == "web" and tier.php_workers < 1 and not platform.reach.simulated
    ]
    if (shop := platform.shop) is None:
        return found
    if platform.database is None or platform.database.cluster is None:
        found.append(ConfigError("shop", "no database.cluster", "a database cluster for WordPress"))
    if not ADDRESS.fullmatch(shop.url):
        found.append(ConfigError("shop.url", repr(shop.url), "https://HOST, with a port if it needs one, no path"))
    if shop.repository and not URL.fullmatch(shop.repository.url):
        found.append(ConfigError("shop.repository.url", repr(shop.repository.url), URL_FORM))
    if shop.vulnerability_feed and not shop.vulnerability_feed.url.startswith("https://"):
        found.append(ConfigError("shop.vulnerability_feed.url", repr(shop.vulnerability_feed.url), "https://…"))
    if not RELAY.fullmatch(shop.smtp_relay):
        found.append(
            ConfigError("shop.smtp_relay", repr(shop.smtp_relay), "HOST:PORT, for example mail.example.com:25")
        )
    if shop.smtp_login and not shop.smtp_relay:
        found.append(ConfigError("shop.smtp_login", "no shop.smtp_relay", "an SMTP relay to log in to"))
    if "@" not in shop.administrator.email:
        found.append(ConfigError("shop.administrator.email", repr(shop.administrator.email), "an email address"))
    bucket = platform.store.buckets.get(shop.release_bucket) if platform.store else None
    if shop.release_bucket and (bucket is None or bucket.public):
        found.append(
            ConfigError("shop.release_bucket", repr(shop.release_bucket), "one of store.buckets that is not public")
        )
    found += _validate_staging(platform, shop)
    return found + (_validate_uploads(platform.store, shop.uploads) if shop.uploads else [])


def assign_web_servers(platform: Platform) -> dict[str, str]:
    """Return the web server for each of `shop.staging_urls`: the tier's last, so its route is static."""
    tier, urls = platform.balancing.web_tier, platform.shop.staging_urls if platform.shop else ()
    last = len(list_addresses(platform.tiers[tier].network))
    return {url: format_machine_name(platform, tier, last - number) for number, url in enumerate(urls)}


def _validate_staging(platform: Platform, shop: ShopConfig) -> Iterator[ConfigError]:
    """Yield the errors in `shop.staging_urls`. Browsers would send the shop's cookies to another port of its host."""
    hosts, scheme = {*list_shop_domains(platform)}, shop.url.partition(":")[0]
    for url in shop.staging_urls:
        if not ADDRESS.fullmatch(url) or not url.startswith(f"{scheme}:"):
            yield ConfigError("shop.staging_urls", repr(url), f"{scheme}://HOST, with a port if it needs one, no path")
        elif HOST.sub("", url) in hosts:
            yield ConfigError("shop.staging_urls", repr(url), "a host name that nothing else uses")
        hosts.add(HOST.sub("", url))
    if len(shop.staging_urls) > MAX_STAGING_SITES:
        yield ConfigError("shop.staging_urls", f"{len(shop.staging_urls)} URLs", f"at most {MAX_STAGING_SITES}")


def _validate_uploads(store: Store | None, uploads: Uploads) -> list[ConfigError]:
    if store is None:
        return [ConfigError("shop.uploads", "no store", "object storage that the load balancers serve uploads from")]
    found, buckets = list[ConfigError](), store.buckets
    if uploads.url and not ADDRESS.fullmatch(uploads.url):
        found.append(
            ConfigError("shop.uploads.url", repr(uploads.url), "https://HOST, resolving to the load balancers")
        )
    if uploads.public_bucket not in buckets or buckets[uploads.public_bucket].path != UPLOADS_PATH:
        expected = f"one of store.buckets that is served, with path: {UPLOADS_PATH}"
        found.append(ConfigError("shop.uploads.public_bucket", repr(uploads.public_bucket), expected))
    if uploads.private_bucket not in buckets or buckets[uploads.private_bucket].public:
        expected = "one of store.buckets that is not public"
        found.append(ConfigError("shop.uploads.private_bucket", repr(uploads.private_bucket), expected))
    return found + _validate_uploads_key(store, uploads)


def _validate_uploads_key(store: Store, uploads: Uploads) -> list[ConfigError]:
    """Check that the shop has an S3 key of its own. Web servers must never get the jobs' key."""
    if store.cluster:
        is_user = {uploads.public_bucket, uploads.private_bucket} <= {*store.cluster.users.get(uploads.user, ())}
        user = "one of store.cluster.users with access to both buckets"
        is_key, key = not uploads.key_file, "no key_file, because store.cluster derives its users' keys"
    else:
        is_user = uploads.user != store.user and bool(ACCESS_KEY_ID.fullmatch(uploads.user))
        user = "the shop's own access key ID, not store.user"
        is_key = uploads.key_file not in ("", store.key_file)
        key = "a file with the shop's own secret key, not store.key_file"
    found = [] if is_user else [ConfigError("shop.uploads.user", repr(uploads.user), user)]
    found += [] if is_key else [ConfigError("shop.uploads.key_file", repr(uploads.key_file), key)]
    return found


def list_openings(platform: Platform, tier: Tier) -> list[Opening]:
    """Return the ports of a web server."""
    sites = [Opening((STAGING_PORT,), ("balancer",), "a staging site")]
    return [
        Opening((tier.health.port,), ("balancer", Source.CONTROL), "Apache, health check"),
        Opening((STAGING_PORT,), (Source.CONTROL,), "the release under test, on a staging VM"),
        *(sites if platform.shop and platform.shop.staging_urls else []),
    ]


RULES = RoleRules(
    has_canary_analysis=True,
    compute_usage=compute_usage, plan_additions=plan_additions, predict=predict, validate=validate,
    list_openings=list_openings,
    conditions={
        "canary-low-traffic": "enough traffic to compare",
        "canary-5xx-rate": "5xx rate no higher than the others'",
        "canary-4xx-rate": "4xx rate no higher than the others'",
        "canary-slow": "as fast as the others",
        "canary-log-errors": "no newly failed unit",
    },
    gates={
        "balancers-disagree": ("backend health is consistent", TRAFFIC_ACTIONS),
        "database-connections": ("PHP workers ≤ max_connections", TRAFFIC_ACTIONS),
    },
    capacity=frozenset({"database-connections"}),
)  # fmt: skip
