"""Web machines: they are behind the balancers, whose lists give each its share of the visitors."""

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from thems_jobs.core.facts import BackendList, BackendServer, Facts, Machine, Phase, Unknown
from thems_jobs.core.machines.identity import find_tier, get_address, group_by_tier
from thems_jobs.core.plan import Action, PlanFragment, Refusal, Step
from thems_jobs.core.roles import balancer
from thems_jobs.core.roles.balancer import BalancerFacts
from thems_jobs.core.rules import (
    FULL_WEIGHT,
    TRAFFIC_ACTIONS,
    MachineUsage,
    RoleRules,
    TierUsage,
    compute_backend_usage,
)
from thems_jobs.core.schema.platform import ConfigError, Platform, Store, Uploads
from thems_jobs.core.shop import deploy
from thems_jobs.core.shop.manifest import URL, URL_FORM

# For this long after a machine or balancer starts to serve, the balancers' own checks may not have finished.
HEALTH_CHECK_GRACE_S = 15.0
# Measured with WooCommerce 11: Debian, Apache and two memories for compiled code; what runs every minute.
MACHINE_MIB = 360 + 110
WORKER_MIB = 48  # a page of the shop or its administration takes 10 to 28 MiB, and PHP itself 13
UPLOADS_PATH = "/wp-content/uploads/"  # where WordPress looks for them
RELAY = re.compile(r"|[A-Za-z0-9.-]+:[0-9]{1,5}")
ADDRESS = re.compile(r"https?://[a-z0-9.-]+(:[0-9]{1,5})?")


def compute_usage(platform: Platform, facts: Facts, tier: str) -> TierUsage:
    """Given the facts, return how the balancers use the web machines."""
    balancing, cluster = platform.balancing, platform.database.cluster if platform.database else None
    if tier != balancing.web_tier:
        return TierUsage()
    return TierUsage(
        machines={machine.name: _machine_usage(facts, machine) for machine in facts.list_machines(tier)},
        front=balancing.balancer_tier,
        front_label="the balancers",
        backend_lists=facts.get(BalancerFacts).serving,
        first_weight=balancing.admit_weight,
        needs=cluster.tier if cluster else "",
        setup_actions=deploy.STEPS if facts.known_record.delivered.release else (),
    )


def _machine_usage(facts: Facts, machine: Machine) -> MachineUsage:
    """If a balancer does not answer, assume that it has visitors on the machine.

    Besides the serving balancers, one that has the VRRP address counts too, whatever its phase, because it gets
    visitors.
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
    health = "" if not checks else "ok" if any(checks) else "the balancers report it down"
    use = compute_backend_usage(seen.serving, name, machine.address)
    return replace(use, quiet=quiet, health=health, completed_setup=deploy.list_completed_actions(facts, machine))


# Gates


def plan_additions(
    platform: Platform, facts: Facts, steps: Sequence[Step], _targets: Mapping[str, int]
) -> PlanFragment:
    """Given a plan's steps, return why its steps on web machines must not be taken now, if there is a reason.

    Their capacity can be restored if any balancer answers. Everything else waits until all balancers are healthy.
    """
    balancing, steps_of = platform.balancing, group_by_tier(platform, steps)
    mine, of_balancers = (steps_of.get(tier, []) for tier in (balancing.web_tier, balancing.balancer_tier))
    if not mine:
        return PlanFragment()
    refusals = balancer.check_any_reachable(
        facts, [step.target for step in of_balancers if step.action is Action.SERVE]
    )
    in_vain = tuple(step.key for step in steps if step.action is Action.RESTORE) if refusals else ()
    if any(step.action is not Action.RESTORE for step in mine):
        refusals += balancer.check_balancers(platform, facts, {step.target for step in of_balancers})
        refusals += _check_backend_consistency(facts, balancing.web_tier, {step.target for step in steps})
        made = {step.target for step in mine if step.action is Action.CLONE}
        refusals += _too_many_connections(platform, facts, made)
    return PlanFragment(refusals=tuple(refusals), redundant_steps=in_vain, warnings=warn_low_memory(platform))


def warn_low_memory(platform: Platform) -> tuple[str, ...]:
    """Return a warning if the kernel would end pages of a WooCommerce shop on machines of this size."""
    name = platform.balancing.web_tier
    tier = platform.tiers[name]
    needed = MACHINE_MIB + tier.php_workers * WORKER_MIB
    if tier.memory_mib >= needed:
        return ()
    told = (
        f"tier {name}: {tier.memory_mib} MiB are too little for {tier.php_workers} PHP workers: with WooCommerce, "
        f"pages would end half-way. Give the machines {needed} MiB (memory_mib), or fewer php_workers"
    )
    return (told,)


def _check_backend_consistency(facts: Facts, tier: str, touched: Collection[str]) -> list[Refusal]:
    """All balancers must see the same machines up; otherwise the one with the address may have fewer than it seems.

    Machines that the plan changes (`touched`) are left out: the plan itself corrects names, weights and addresses that
    differ between the lists, and a leaving machine need not be healthy. So are machines that have only just started to
    serve.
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
                    "all balancers see it up, or all see it down",
                    "Check the network between them, or replace the wrong one: thems-jobs provision --replace NAME.",
                )
            )  # fmt: skip
    return refusals


def _too_many_connections(platform: Platform, facts: Facts, made: Collection[str]) -> list[Refusal]:
    """All PHP workers together must fit the database's connections, even while old and new machines overlap."""
    tier, database = platform.balancing.web_tier, platform.database
    if not database:
        return []
    there = {machine.name for machine in facts.list_machines(tier) if machine.exists or machine.clone == "cloning"}
    count, workers = len(there | {*made}), platform.tiers[tier].php_workers
    room = database.max_connections - database.reserved_connections
    if count * workers <= room:
        return []
    return [
        Refusal(
            "database-connections", f"tier {tier}", f"{count} machines × {workers} PHP workers = {count * workers}",
            f"at most {room} ({database.max_connections} connections less "
            f"{database.reserved_connections} kept free)",
            "Lower php_workers, ask for fewer machines, or raise the database's max_connections.",
        )
    ]  # fmt: skip


# What steps change


def predict(platform: Platform, facts: Facts, step: Step, before: Machine | None) -> Facts:
    """Given a step that succeeded on a web machine, return the facts with the balancers' lists as they are then."""
    facts = deploy.predict(facts, step)
    full = dict.fromkeys((Action.WIDEN, Action.SERVE, Action.RESTORE), FULL_WEIGHT)
    weights = {**full, Action.ADMIT: platform.balancing.admit_weight, Action.WITHDRAW: 0, Action.RETIRE: None}
    if step.action is Action.AWAIT_UP:
        return _predict_healthy(facts, step.target)
    if step.action not in weights or find_tier(platform, step.target) != platform.balancing.web_tier:
        return facts
    facts = _with_weight(platform, facts, step.target, weights[step.action])
    return _predict_consistent_health(facts, before) if before and step.action is Action.RESTORE else facts


def _with_weight(platform: Platform, facts: Facts, name: str, weight: int | None) -> Facts:
    """Return the facts with the machine at this weight in every balancer's list, or removed from it (None)."""
    views, balancers = dict[str, BackendList | Unknown](), facts.get(BalancerFacts)
    for key, view in balancers.serving.items():
        if isinstance(view, BackendList):
            old = view.servers.get(name)
            servers = {server: state for server, state in view.servers.items() if server != name}
            if weight or (weight == 0 and old):  # a machine that is to get no visitors need not be added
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
    """Given a machine that was put back into all lists, return the facts with it up everywhere if it was up anywhere.

    Not if it is then configured again, because the plan waits for the checks after that.
    """
    views = [view for view in facts.get(BalancerFacts).reachable.values() if machine.name in view.servers]
    outdated = machine.converged != facts.configurations.get(machine.tier, machine.converged)
    well = any(view.servers[machine.name].up for view in views)
    return _predict_healthy(facts, machine.name) if well and not outdated else facts


# The platform file


def validate(platform: Platform) -> list[ConfigError]:
    """Given a platform, return the mistakes in its `shop` section."""
    shop, found = platform.shop, list[ConfigError]()
    if shop is None:
        return []
    if platform.database is None or platform.database.cluster is None:
        found.append(ConfigError("shop", "no database.cluster", "one: WordPress keeps everything there"))
    if not ADDRESS.fullmatch(shop.address):
        found.append(
            ConfigError("shop.address", repr(shop.address), "https://HOST, with a port if it needs one, no path")
        )
    if shop.repository and not URL.fullmatch(shop.repository.url):
        found.append(ConfigError("shop.repository.url", repr(shop.repository.url), URL_FORM))
    if shop.advisories and not shop.advisories.url.startswith("https://"):
        found.append(ConfigError("shop.advisories.url", repr(shop.advisories.url), "https://…"))
    if not RELAY.fullmatch(shop.mail_relay):
        found.append(
            ConfigError("shop.mail_relay", repr(shop.mail_relay), "HOST:PORT, for example mail.example.com:25")
        )
    if shop.mail_login and not shop.mail_relay:
        found.append(ConfigError("shop.mail_login", "no shop.mail_relay", "one: that is where WordPress logs in"))
    if "@" not in shop.administrator.email:
        found.append(ConfigError("shop.administrator.email", repr(shop.administrator.email), "an e-mail address"))
    bucket = platform.store.buckets.get(shop.bucket) if platform.store else None
    if shop.bucket and (bucket is None or bucket.public):
        found.append(ConfigError("shop.bucket", repr(shop.bucket), "one of store.buckets that is not public"))
    return found + (_validate_uploads(platform.store, shop.uploads) if shop.uploads else [])


def _validate_uploads(store: Store | None, uploads: Uploads) -> list[ConfigError]:
    if store is None or store.cluster is None:
        return [ConfigError("shop.uploads", "no store.cluster", "one: the balancers pass uploads on to it")]
    found, buckets = list[ConfigError](), store.buckets
    if uploads.address and not ADDRESS.fullmatch(uploads.address):
        found.append(
            ConfigError("shop.uploads.address", repr(uploads.address), "https://HOST, which leads to the balancers")
        )
    if uploads.pictures not in buckets or buckets[uploads.pictures].path != UPLOADS_PATH:
        expected = f"one of store.buckets that is served, with path: {UPLOADS_PATH}"
        found.append(ConfigError("shop.uploads.pictures", repr(uploads.pictures), expected))
    if uploads.others not in buckets or buckets[uploads.others].public:
        expected = "one of store.buckets that is not public"
        found.append(ConfigError("shop.uploads.others", repr(uploads.others), expected))
    if not {uploads.pictures, uploads.others} <= {*store.cluster.users.get(uploads.user, ())}:
        expected = "one of store.cluster.users who may use both buckets"
        found.append(ConfigError("shop.uploads.user", repr(uploads.user), expected))
    return found


RULES = RoleRules(
    compute_usage=compute_usage, plan_additions=plan_additions, predict=predict, validate=validate,
    conditions={
        "canary-visits": "enough visitors to compare",
        "canary-failures": "fails as rarely as the others",
        "canary-refusals": "refuses as few pages as the others",
        "canary-slow": "as fast as the others",
        "canary-errors": "logs no errors of its own",
    },
    gates={
        "balancers-disagree": ("the balancers agree", TRAFFIC_ACTIONS),
        "database-connections": ("the PHP workers fit the database", TRAFFIC_ACTIONS),
    },
    capacity=frozenset({"database-connections"}),
)  # fmt: skip
