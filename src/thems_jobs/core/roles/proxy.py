"""Rules for database proxies: one holds the VIP that the shop connects to, and all have the same backend list."""

from collections.abc import Mapping

from thems_jobs.core.facts import BackendList, BackendServer, Facts, Phase, Unknown
from thems_jobs.core.roles.database import galera, predict
from thems_jobs.core.roles.database.facts import Backend, DatabaseFacts, Proxy
from thems_jobs.core.roles.database.members import get_cluster_config, get_proxies, member_status
from thems_jobs.core.rules import FULL_WEIGHT, MachineUsage, Opening, RoleRules, Source, TierUsage, open_vrrp
from thems_jobs.core.schema.platform import Platform, Tier


def compute_usage(_platform: Platform, facts: Facts, tier: str) -> TierUsage:
    """Return each database proxy's usage: VIP, sessions and health."""
    return TierUsage(
        machines={machine.name: _machine_usage(facts, machine.name) for machine in facts.list_machines(tier)}
    )


def _machine_usage(facts: Facts, name: str) -> MachineUsage:
    """Return a proxy's usage. One without the VIP has no sessions, because a switchover outlasts them."""
    cluster = facts.get(DatabaseFacts).cluster
    if cluster is None:
        return MachineUsage()
    holds = name in cluster.vip_holders
    proxy = cluster.proxies.get(name, cluster.proxies_not_serving.get(name))
    health = "" if proxy is None else proxy.reason if isinstance(proxy, Unknown) else proxy.wrong or "ok"
    return MachineUsage(holds_vip=holds, quiet=not holds, health=health)


BackendLists = Mapping[str, BackendList | Unknown]


def get_backend_lists(facts: Facts) -> BackendLists:
    """Return the proxies' backend lists by VM name, in the same form as the load balancers'."""
    return {
        name: BackendList(
            {server: _as_server(facts, server, backend) for server, backend in proxy.backends.items()},
            proxy.generation, proxy.holds, sum(backend.connections for backend in proxy.backends.values()),
        ) if isinstance(proxy, Proxy) else proxy
        for name, proxy in get_proxies(facts).items()
    }  # fmt: skip


def _as_server(facts: Facts, name: str, backend: Backend) -> BackendServer:
    weight = 0 if backend.status == "drained" or _is_drained(facts, name, backend) else FULL_WEIGHT
    return BackendServer(backend.address, weight, backend.status == "up", backend.connections)


def _is_drained(facts: Facts, name: str, backend: Backend) -> bool:
    """Return whether a draining member is down on a proxy because it is in maintenance mode or unreachable.

    That is the only way to drain a member behind ProxySQL. On a serving member, maintenance mode was set by hand.
    """
    machine, member = facts.machines.get(name), member_status(facts, name)
    if backend.status != "down" or machine is None or machine.phase is not Phase.DRAINING:
        return False
    return member is None or any(member.switches.get(key, value) != value for key, value in galera.NOT_DRAINED.items())


def is_up(views: BackendLists, name: str) -> bool:
    """Return whether a member passes the health check of any proxy."""
    seen = [view.servers[name] for view in views.values() if isinstance(view, BackendList) and name in view.servers]
    return any(server.up for server in seen)


def list_openings(platform: Platform, tier: Tier) -> list[Opening]:
    """Return the ports of a database proxy."""
    cluster = get_cluster_config(platform)
    found = [
        Opening((tier.health.port,), ("database", Source.CONTROL), "health check, HAProxy stats; no authentication"),
        open_vrrp("proxy"),
    ]
    if cluster:
        found.append(Opening((cluster.port,), ("web", Source.CONTROL), "MySQL, on the VIP"))
    if cluster and cluster.proxy == "proxysql":
        found.append(Opening((6032,), (Source.CONTROL,), "ProxySQL admin interface (TLS)"))
    return found


RULES = RoleRules(compute_usage=compute_usage, predict=predict.predict, list_openings=list_openings)
