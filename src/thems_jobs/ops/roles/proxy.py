"""Database proxies: Ansible variables, backend lists and the VIP."""

import json
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from thems_jobs.clients.ssh import Ssh
from thems_jobs.config.platform_file import list_required_files
from thems_jobs.core.checks import Check, Result
from thems_jobs.core.facts import Facts, Machine, Phase, Unknown
from thems_jobs.core.machines.identity import find_tier, get_address
from thems_jobs.core.plan import Step
from thems_jobs.core.roles.database.facts import DatabaseFacts, Proxy
from thems_jobs.core.roles.database.members import (
    choose_writer,
    find_writers,
    get_cluster_config,
    get_proxies,
    is_in_service,
    list_database_machines,
    member_status,
)
from thems_jobs.core.roles.database.proxysql_version import MINIMUM, describe_vulnerabilities
from thems_jobs.core.roles.database.rejoin import compute_gcache_mib
from thems_jobs.core.rules import FULL_WEIGHT
from thems_jobs.core.schema.platform import Platform, list_addresses
from thems_jobs.errors import ThemsError, Transient, Unreachable
from thems_jobs.ops.clients import Clients, DatabaseClients, require_database_clients
from thems_jobs.ops.effects import Effects
from thems_jobs.ops.roles import vrrp

SWITCHOVER_S = 15.0  # time for every proxy to switch to a new writer after the old one is drained
POLL_S = 0.2
SESSIONS_S = 110  # a page keeps its session for at most web_page_limit_s of the Ansible role `web`


def build_variables(platform: Platform, name: str) -> dict[str, Any]:
    """Return the variables for the Ansible role `proxy`."""
    tier, settings = platform.tiers[name], get_cluster_config(platform)
    if settings is None:
        return {}
    return {
        **build_database_variables(platform, name),
        "proxy_flavour": settings.proxy,
        "proxy_port": settings.port,
        "proxy_health_port": tier.health.port,
        "proxy_health_path": tier.health.path,
        "proxy_vrrp_address": settings.vip,
        **vrrp.build_variables(tier, settings.vip, settings.router_id),
    }


def build_database_variables(platform: Platform, _tier: str) -> dict[str, Any]:
    """Return the variables about the cluster for both Ansible roles, `database` and `proxy`."""
    database, settings = platform.database, get_cluster_config(platform)
    if database is None or settings is None:
        return {}
    members = platform.tiers[settings.tier]
    values = {
        "flavour": settings.flavour,
        "proxy": settings.proxy,
        "port": settings.port,
        "vip": settings.vip,
        "cluster_name": platform.name,
        "addresses": list(list_addresses(members.network)),
        "user": settings.user,
        "application_user": settings.application.user,
        "application_database": settings.application.database,
        "proxysql_user": settings.proxysql_user,
        "gcache_mib": settings.gcache_mib or compute_gcache_mib(members.memory_mib, members.disk_gib),
        "max_connections": database.max_connections,
        "memory_mib": members.memory_mib,
        "cores": members.cores,
    }
    return {"database_settings": values}


def list_secrets(platform: Platform, _tier: str) -> dict[str, Any]:
    """Return the control node's paths of the secrets for the `database` and `proxy` roles.

    They are separate from the variables, because their paths differ between checkouts and must not change the digest.
    """
    settings = get_cluster_config(platform)
    if settings is None:
        return {}
    return {
        "database_secrets": {
            **list_required_files(settings), "application_password_file": settings.application.password_file
        }
    }  # fmt: skip


def _own_secrets(platform: Platform, tier: str) -> dict[str, Any]:
    """Return the secrets for ProxySQL. HAProxy only forwards TCP and needs none."""
    settings = get_cluster_config(platform)
    return list_secrets(platform, tier) if settings and settings.proxy == "proxysql" else {}


def query_proxies(
    clients: Clients, databases: DatabaseClients, hosts: dict[str, str], members: dict[str, str]
) -> dict[str, Proxy | Unknown]:
    """Return the state of each proxy by name. `hosts` (proxies) and `members` map names to IP addresses."""
    proxysql = databases.proxysql
    if proxysql is None:
        return clients.balancers.fetch_proxy_states(hosts)
    views, held = clients.clock.map_parallel(
        lambda call: call(),
        (lambda: proxysql.fetch_states(hosts, members), lambda: _fetch_all_addresses(clients, hosts)),
    )
    return {name: _with_addresses(views[name], held[name]) for name in hosts}


def _fetch_all_addresses(clients: Clients, hosts: dict[str, str]) -> dict[str, tuple[str, ...] | Unknown]:
    """Return each VM's IP addresses, because ProxySQL does not know whether it holds the VIP."""

    def query(name: str) -> tuple[str, ...] | Unknown:
        try:
            return fetch_ip_addresses(clients.ssh, name, hosts[name])
        except ThemsError as error:
            return Unknown(error.detail)

    names = list(hosts)
    return dict(zip(names, clients.clock.map_parallel(query, names), strict=True))


def fetch_ip_addresses(ssh: Ssh, name: str, address: str) -> tuple[str, ...]:
    """Return a VM's current IPv4 addresses. Raise Unreachable if they cannot be read."""
    result = ssh.run(address, ["ip", "-json", "-4", "address", "show"])
    try:
        links: list[dict[str, Any]] = json.loads(result.output if result.code == 0 else "")
        return tuple(str(entry["local"]) for link in links for entry in link["addr_info"])
    except (ValueError, KeyError, TypeError) as error:
        raise Unreachable(name, f"cannot list its IP addresses: {result.error.strip()[:200]}") from error


def _with_addresses(view: Proxy | Unknown, held: tuple[str, ...] | Unknown) -> Proxy | Unknown:
    if isinstance(view, Unknown):
        return view
    return held if isinstance(held, Unknown) else replace(view, holds=held)


# Backend lists


def update_backends(
    platform: Platform, clients: Clients, facts: Facts, steps: Sequence[Step], weight: int | None
) -> float | None:
    """Add the steps' nodes to every proxy's backend list (any weight), drain them (0) or remove them (None).

    If the writer is drained, the next node in the list takes over, and every proxy must confirm the switchover. Return
    the maximum write interruption in seconds, or None if no writer was drained.
    """
    settings = get_cluster_config(platform)
    if settings is None or facts.get(DatabaseFacts).cluster is None:
        return None
    hosts = {name: facts.machines[name].address for name in get_proxies(facts) if name in facts.machines}
    names, began = [step.target for step in steps], clients.clock.now()
    if require_database_clients(clients).proxysql is not None:
        _change_proxysql(platform, clients, facts, hosts, names, weight)
    else:
        _change_haproxy(platform, clients, facts, hosts, names, weight)
    if weight != 0:
        return None
    _await_another_writer(platform, clients, hosts, facts, frozenset(names))
    return clients.clock.now() - began if find_writers(facts) & {*names} else None


def _change_haproxy(
    platform: Platform, clients: Clients, facts: Facts, hosts: Mapping[str, str], names: Sequence[str],
    weight: int | None,
) -> None:  # fmt: skip
    settings = get_cluster_config(platform)
    port = settings.port if settings else 0
    use = None if weight is None else FULL_WEIGHT if weight else 0
    known = {name: facts.machines[name].address for name in names if name in facts.machines}
    wanted = {name: (f"{known[name]}:{port}" if name in known else "", use) for name in names}
    order, least = _order(platform, facts, names, weight), 1 if weight == 0 else 0
    for name, address in known.items() if weight else ():  # its removal or parking may have been cancelled
        member = member_status(facts, name)
        in_transition = facts.machines[name].phase in (Phase.DRAINING, Phase.BUILDING)  # else an administrator set it
        if in_transition and member and not is_in_service(member):
            require_database_clients(clients).members.reject_queries(name, address, on=False)
    clients.balancers.set_backends(hosts, wanted, least_serving=least, generations=_generations(facts), order=order)


def _order(platform: Platform, facts: Facts, names: Sequence[str], weight: int | None) -> list[str]:
    """Return the backend order for all proxies: the current writer first unless it is drained; drained nodes last."""
    proxies = [proxy for proxy in get_proxies(facts).values() if isinstance(proxy, Proxy)]
    seen = dict.fromkeys(name for proxy in proxies for name in proxy.backends)
    first = choose_writer(platform, facts)
    writing = [name for name in sorted(find_writers(facts), key=lambda name: (name != first, name))
               if not (weight == 0 and name in names)]  # fmt: skip
    rest = [name for name in seen if name not in writing and name not in names]
    return [*dict.fromkeys([*writing, *rest, *names])]


def _change_proxysql(
    platform: Platform, clients: Clients, facts: Facts, hosts: Mapping[str, str], names: Sequence[str],
    weight: int | None,
) -> None:  # fmt: skip
    """Update ProxySQL. Its monitor decides which members are used, so a member is drained by a switch on the member.

    Changing the writer in the backend list cuts sessions. Percona's switch lets them finish, so the list is unchanged.
    """
    settings, databases = get_cluster_config(platform), require_database_clients(clients)
    proxysql = databases.proxysql
    known = {name: facts.machines[name].address for name in names if name in facts.machines}
    if weight:
        for name, address in known.items():
            databases.members.reject_queries(name, address, on=False)
    listed = [name for name in _order(platform, facts, names, weight) if weight is not None or name not in names]
    members = {name: facts.machines[name].address for name in listed if name in facts.machines}
    by_switch = weight == 0 and settings is not None and settings.flavour == "percona"
    if proxysql is not None and members and not by_switch:
        proxysql.set_backends(hosts, members, _generations(facts))
    if weight == 0:
        require_other_members(proxysql.fetch_states(hosts, members) if proxysql else {}, frozenset(names))
        for name, address in known.items():
            if member_status(facts, name):  # a dead member has no sessions, and the proxies already avoid it
                databases.members.reject_queries(name, address, on=True)


def restore_writer(platform: Platform, clients: Clients, facts: Facts, member: Machine) -> None:
    """Make a drained member the writer again, on every proxy."""
    settings, databases = get_cluster_config(platform), require_database_clients(clients)
    hosts = {name: facts.machines[name].address for name in _generations(facts)}
    order = [
        name for name in dict.fromkeys([member.name, *_order(platform, facts, (), None)]) if name in facts.machines
    ]
    databases.members.reject_queries(member.name, member.address, on=False)
    if databases.proxysql:
        databases.proxysql.set_backends(hosts, {name: facts.machines[name].address for name in order})
    elif settings:
        wanted = {member.name: (f"{member.address}:{settings.port}", FULL_WEIGHT)}
        clients.balancers.set_backends(hosts, wanted, order=order)


def require_other_members(views: Mapping[str, Proxy | Unknown], drained: frozenset[str]) -> None:
    """Raise Transient if draining would leave a proxy without a member, or Unreachable if a proxy is down."""
    for name, view in views.items():
        if isinstance(view, Unknown):
            raise Unreachable(name, view.reason)
        if not _used(view) - drained - {""}:
            raise Transient(name, f"without {' and '.join(sorted(drained))} it would have no member left.")


def _generations(facts: Facts) -> dict[str, str]:
    """Return the last known generation of every proxy's backend list."""
    return {name: proxy.generation for name, proxy in get_proxies(facts).items() if isinstance(proxy, Proxy)}


def _await_another_writer(
    platform: Platform, clients: Clients, hosts: Mapping[str, str], facts: Facts, drained: frozenset[str]
) -> None:
    """Wait until no proxy routes to a drained node. Raise Transient after SWITCHOVER_S."""
    addresses = {machine.name: machine.address for machine in list_database_machines(platform, facts) if machine.exists}
    deadline = clients.clock.now() + SWITCHOVER_S
    while True:
        views = query_proxies(clients, require_database_clients(clients), dict(hosts), addresses)
        still = sorted(name for name, view in views.items() if isinstance(view, Proxy) and _used(view) & drained)
        if not still:
            return
        if clients.clock.now() > deadline:
            raise Transient(still[0], f"it still sends sessions to {' or '.join(sorted(drained))}.")
        clients.clock.wait([], POLL_S)


def _used(proxy: Proxy) -> frozenset[str]:
    """Return the members that a proxy routes sessions to or could fail over to."""
    return frozenset({proxy.writer, *(name for name, backend in proxy.backends.items() if backend.status == "up")})


# Proxy VMs


def copy_backend_list(platform: Platform, clients: Clients, facts: Facts, proxies: Sequence[Machine]) -> None:
    """Give new proxies their peers' backend list. The first proxy gets the members that are already serving."""
    settings, proxysql = get_cluster_config(platform), require_database_clients(clients).proxysql
    if settings is None:
        return
    entries = {
        machine.name: (f"{machine.address}:{settings.port}", FULL_WEIGHT if machine.phase is Phase.SERVING else 0)
        for machine in list_database_machines(platform, facts)
        if machine.phase in (Phase.SERVING, Phase.DRAINING) and member_status(facts, machine.name)
    }
    order = [name for name in _order(platform, facts, (), None) if name in entries]
    for host in ({proxy.name: proxy.address} for proxy in proxies):
        if proxysql is None:
            clients.balancers.set_backends(host, entries, order=order)
        else:  # without a peer, all members that serve
            names = dict.fromkeys([*order, *sorted(entries, key=lambda name: not entries[name][1])])
            proxysql.set_backends(host, {name: facts.machines[name].address for name in names})


def check_proxy(_platform: Platform, clients: Clients, _facts: Facts, machine: Machine) -> None:
    """Raise Transient if a VM's ProxySQL rejects the login or has no hostgroups for the cluster."""
    proxysql = require_database_clients(clients).proxysql
    if proxysql is not None:
        proxysql.check(machine.name, machine.address)


def check_proxysql_versions(
    platform: Platform, ssh: Ssh, names: Sequence[str], serving: Collection[str]
) -> Iterator[Check]:
    """Yield `doctor`'s check of each ProxySQL among the VMs `names` whose IP address is in `serving`.

    It reads the installed version over SSH, so it needs no database password. A failure is only a warning.
    """
    settings = get_cluster_config(platform)
    if settings is None or settings.proxy != "proxysql":
        return
    for name in names:
        if find_tier(platform, name) == settings.proxy_tier and (address := get_address(platform, name)) in serving:
            try:
                result = ssh.run(address, ["proxysql", "--version"])
                version = (result.output + result.error).strip() if result.code == 0 else ""
            except ThemsError:  # the warning says that the version is unknown
                version = ""
            warning = describe_vulnerabilities(name, version)
            measured = f"It says: {version}." if version else "It does not report its version."
            otherwise = Result.FAILED if version else Result.UNKNOWN
            yield Check(f"ProxySQL {name}", not warning, measured, f"{MINIMUM} or newer", warning, False, otherwise)


def switch_over(platform: Platform, clients: Clients, facts: Facts, machine: Machine) -> None:
    """Move the VIP from a proxy to a peer. Wait for the proxy's sessions, and close those that outlast SESSIONS_S."""
    settings, cluster = get_cluster_config(platform), facts.get(DatabaseFacts).cluster
    if settings and cluster:
        views = {**cluster.proxies, **cluster.proxies_not_serving}
        vrrp.switch_over(platform, clients, facts, machine, settings.vip, views, SESSIONS_S)


def run_smoke_test(platform: Platform, clients: Clients, facts: Facts, machine: Machine) -> str:
    """Write to the shop's database through one proxy. Raise ThemsError if that fails."""
    if machine.phase is not Phase.SERVING:
        copy_backend_list(platform, clients, facts, [machine])
    require_database_clients(clients).members.write_test_row(machine.name, machine.address)
    return "it passed a write on to the database"


def ping_vip(platform: Platform, clients: Clients) -> None:
    """Raise Unreachable unless a write through the VIP succeeds."""
    if settings := get_cluster_config(platform):
        require_database_clients(clients).members.write_test_row("the database's VIP", settings.vip)


EFFECTS = Effects(
    variables=build_variables, secrets=_own_secrets, check=check_proxy, prepare=copy_backend_list,
    smoke_test=run_smoke_test, switch_over=switch_over, fail_back=vrrp.fail_back, ping_vip=ping_vip,
)  # fmt: skip
