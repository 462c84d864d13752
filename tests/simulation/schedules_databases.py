"""Schedules with a database tier: initial state, faults and final checks."""

import random
from collections.abc import Callable
from dataclasses import replace

from tests.simulation.platforms import draft_for_schedules
from tests.simulation.world import Odds, Vm, World
from thems_jobs.core.machines.identity import find_tier, format_machine_name, get_address
from thems_jobs.core.schema.database import BackupConfig
from thems_jobs.core.schema.platform import Platform, list_addresses

PROXIES = 2


def with_databases(platform: Platform, chance: random.Random) -> Platform:
    """Return the platform with a database cluster of three or five members behind two proxies. It may grow to 7."""
    whole = draft_for_schedules(len(platform.proxmox.nodes))
    assert whole.database
    assert whole.database.cluster
    cluster = replace(whole.database.cluster, ca_file="ca.pem", backup=BackupConfig("/srv/backups", max_age_s=300.0))
    network = replace(whole.tiers["db"].network, addresses="192.0.2.201-192.0.2.208")  # `init` has room for five
    database = replace(whole.tiers["db"], baseline=chance.choice((3, 3, 3, 5)), maximum=7, network=network)
    tiers = {**platform.tiers, "db": database, "proxy": whole.tiers["proxy"]}
    return replace(platform, tiers=tiers, database=replace(whole.database, cluster=cluster))


def furnish_databases(world: World) -> None:
    """Form one cluster with data from the existing database nodes, and list them all on every proxy."""
    members = machines(world, "db")
    for vm in members:
        vm.database = replace(
            vm.database, uuid="made-long-ago", seqno=1000, enabled=True, running=True, state=4,
            peers=tuple(other.address for other in members if other is not vm),
        )  # fmt: skip
    galera = world.galera
    galera.uuid, galera.members, galera.primary, galera.seqno = "made-long-ago", members, bool(members), 1000
    galera.acknowledged, galera.view = (1000 if members else 0), len(members)
    for proxy in machines(world, "proxy"):
        proxy.table = {vm.name: (f"{vm.address}:3306", 100) for vm in members}


def machines(world: World, tier: str) -> list[Vm]:
    """Return the managed VMs of a tier, ordered by VMID."""
    pool = world.platform.proxmox.pool
    found = [vm for vm in world.vms.values() if vm.pool == pool and find_tier(world.platform, vm.name) == tier]
    return sorted((vm for vm in found if not vm.template), key=lambda vm: vm.vmid)


def database_odds(chance: random.Random, odds: Odds) -> Odds:
    """Give about a third of the clusters slow or failing SSTs."""
    if chance.random() < 0.65:
        return odds
    return replace(odds, copy_slow=chance.uniform(0, 0.4), copy_fails=chance.uniform(0, 0.3))


def keeps_majority(world: World, lost: list[Vm]) -> bool:
    """Return True if the cluster keeps its quorum without these VMs. No schedule removes more."""
    members = world.galera.members
    return not any(vm in members for vm in lost) or 2 * sum(vm not in lost for vm in members) > len(members)


def disturb(world: World, chance: random.Random, trace: Callable[[str], None]) -> float:
    """Schedule a temporary, non-fatal fault at a random time. Return when it ends."""
    what = chance.choice((_silence, _empty_a_place, _bring_back_a_place, _reorder, _lead_astray, _slow_down))
    seconds, lasts_s = chance.uniform(0, 200), chance.uniform(2, 300)

    def begin() -> None:
        trace(f"{world.now():.1f} {what(world, chance, world.now() + lasts_s) or 'nothing'} for {lasts_s:.0f} s")
        world.changed()

    world.clock.later(seconds, begin)
    return world.now() + seconds + lasts_s


def _silence(world: World, chance: random.Random, until: float) -> str:
    proxies = machines(world, "proxy")
    if not proxies:
        return ""
    proxy = chance.choice(proxies)
    world.proxies.silent[proxy.vmid] = until
    return f"{proxy.name} does not answer"


def _empty_a_place(world: World, chance: random.Random, _until: float) -> str:
    """Drain or remove a backend on one proxy, as a manual edit would. Never the last one."""
    tables = [vm for vm in machines(world, "proxy") if sum(weight > 0 for _, weight in vm.table.values()) > 2]
    if not tables:
        return ""
    proxy = chance.choice(tables)
    name = chance.choice([name for name, (_, weight) in proxy.table.items() if weight > 0])
    if chance.random() < 0.5:
        proxy.table[name] = (proxy.table[name][0], 0)
        return f"{proxy.name} drains {name}, by hand"
    del proxy.table[name]
    return f"{proxy.name} forgets {name}, by hand"


def _bring_back_a_place(world: World, chance: random.Random, _until: float) -> str:
    """Add a VM that no longer exists to one proxy's backend list, as restoring an old list would."""
    proxies = machines(world, "proxy")
    if not proxies:
        return ""
    last = len(list_addresses(world.platform.tiers["db"].network))
    proxy, name = chance.choice(proxies), format_machine_name(world.platform, "db", last)
    proxy.table = {name: (f"{get_address(world.platform, name)}:3306", 100), **proxy.table}
    return f"{proxy.name} lists {name}, by hand"


def _reorder(world: World, chance: random.Random, _until: float) -> str:
    tables = [vm for vm in machines(world, "proxy") if len(vm.table) > 1]
    if not tables:
        return ""
    proxy = chance.choice(tables)
    proxy.table = dict(reversed(proxy.table.items()))
    return f"{proxy.name} has another order, by hand"


def _lead_astray(world: World, chance: random.Random, until: float) -> str:
    if not world.galera.members:
        return ""
    vm = chance.choice(world.galera.members)
    vm.database.astray_until = until
    return f"{vm.name} reports a different view"


def _slow_down(world: World, chance: random.Random, until: float) -> str:
    if not world.galera.members:
        return ""
    vm = chance.choice(world.galera.members)
    vm.database.lags_until = until
    return f"{vm.name} cannot keep up"


def what_is_wrong(world: World, wanted: int) -> str:
    """Return how the cluster differs from a healthy one with `wanted` members, or "" if it does not."""
    members = [vm for vm in machines(world, "db") if "phase-ready" not in vm.tags]
    proxies = [vm for vm in machines(world, "proxy") if world.proxies.serves(vm)]
    if len(members) != wanted or not wanted % 2:
        return f"{len(members)} database nodes, {wanted} are wanted"
    apart = [vm.name for vm in members if vm not in world.galera.members or vm.database.state != 4]
    if apart or len(world.galera.members) != wanted or not world.galera.primary:
        return f"{', '.join(apart)} not Synced, {len(world.galera.members)} are members"
    if any(not vm.database.enabled for vm in members):
        return "a member would not start at boot"
    table = {vm.name: (f"{vm.address}:3306", 100) for vm in members}
    for proxy in proxies:
        if proxy.table != table:
            return f"the table of {proxy.name} is {proxy.table}, expected {table}"
    writers = {world.proxies.writer_of(proxy) for proxy in proxies}
    return "" if len(writers) == 1 and "" not in writers else f"the proxies' writers are {writers}"
