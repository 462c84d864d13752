"""The table of inbound ports in docs/reference/ports.md, generated from the openings of the roles."""

from dataclasses import replace

from tests.support.sample_database_tier import platform_with_databases
from tests.support.sample_platforms import MONITOR, with_logs
from thems_jobs.core.firewall import list_common_openings
from thems_jobs.core.roles.registry import RULES
from thems_jobs.core.roles.store import minio
from thems_jobs.core.rules import Opening
from thems_jobs.core.schema.platform import Health, Https, Network, Platform
from thems_jobs.core.schema.store import Store, StoreCluster
from thems_jobs.core.schema.zabbix import ZabbixConfig

HEALTH_PORTS = {"balancer": 8404, "web": 80, "proxy": 8404, "database": 9200, "store": 8333, "monitor": 8404}


def make_full_platform() -> Platform:
    """Return a platform with every role and every feature that opens a port, on the usual ports."""
    platform = with_logs(platform_with_databases())
    assert platform.database
    assert platform.database.cluster
    store = replace(MONITOR, role="store", network=Network("vmbr0", "10.77.5.11-10.77.5.16", 16))
    tiers = {**platform.tiers, "store": store}
    return replace(
        platform,
        tiers={name: replace(tier, health=Health(HEALTH_PORTS[tier.role])) for name, tier in tiers.items()},
        balancing=replace(platform.balancing, https=Https("certificate.pem")),
        database=replace(platform.database, cluster=replace(platform.database.cluster, proxy="proxysql")),
        store=Store("key", cluster=StoreCluster("store", "ca.pem", "ca.key")),
        zabbix=ZabbixConfig("key"),
    )


def list_inbound_rows() -> list[tuple[str, ...]]:
    """Return (role, ports, sources, purpose) for each opening."""
    platform = make_full_platform()
    tiers = {tier.role: tier for tier in platform.tiers.values()}
    rows = [_describe("every VM", opening) for opening in list_common_openings(platform)]
    for role, rules in RULES.items():
        openings = rules.list_openings(platform, tiers[role])
        if role == "store":
            openings += minio.list_openings(platform, replace(tiers[role], health=Health(8404)))
        rows += [_describe(f"`{role}`", opening) for opening in openings]
    return rows


def _describe(on: str, opening: Opening) -> tuple[str, ...]:
    sources = (f"`{source}`" if source in RULES else source for source in opening.sources)
    return on, ", ".join(map(str, opening.ports)) or "VRRP (IP protocol 112)", ", ".join(sources), opening.purpose
