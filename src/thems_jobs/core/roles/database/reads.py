"""Read/write splitting: each database node's share of the reads, and what resizing the tier changes."""

from collections.abc import Mapping

from thems_jobs.core.facts import Facts, Phase, parse_machine_number
from thems_jobs.core.roles.database.facts import DatabaseFacts, Member
from thems_jobs.core.roles.database.members import find_writers, get_cluster_config
from thems_jobs.core.schema.platform import Platform

MONITORING_READS_S = 6.0  # allowance per node for the SELECTs of other runs, Zabbix and ProxySQL's monitor
MIN_READS_S = 20.0  # with fewer in the whole cluster, a single page view would decide the shares


def is_splitting(platform: Platform) -> bool:
    """Return whether the platform has a shop that reads from all database nodes."""
    settings = get_cluster_config(platform)
    return platform.shop is not None and settings is not None and settings.read_write_splitting


def compute_read_rates(facts: Facts) -> dict[str, float]:
    """Return the shop's SELECTs per second by serving node, without the nodes that do not report them."""
    cluster = facts.get(DatabaseFacts).cluster
    members = cluster.members if cluster else {}
    return {
        name: max(0.0, member.selects_s - MONITORING_READS_S)
        for name in sorted(members, key=parse_machine_number)
        if isinstance(member := members[name], Member) and member.selects_s is not None
    }


def compute_read_shares(facts: Facts) -> dict[str, float]:
    """Return each serving node's share of the reads, from 0 to 1; {} if the shop is idle."""
    rates = compute_read_rates(facts)
    total = sum(rates.values())
    return {name: rate / total for name, rate in rates.items()} if total >= MIN_READS_S else {}


def describe_reads(facts: Facts) -> str:
    """Return a line with each node's share of the reads; "" if no node reports them."""
    rates, shares, writers = compute_read_rates(facts), compute_read_shares(facts), find_writers(facts)
    if not shares:
        return "database reads: too few to show each node's share" if rates else ""
    each = [f"{name}{' (writer)' if name in writers else ''} {100 * share:.0f} %" for name, share in shares.items()]
    return f"database reads, {sum(rates.values()):,.0f} a second: {', '.join(each)}"


def describe_read_problems(facts: Facts) -> list[str]:
    """Return a line for each serving node that takes no reads, with the reason."""
    return [f"{name} takes no reads: {reason}" for name, reason in facts.get(DatabaseFacts).read_problems.items()]


def describe_resize(platform: Platform, facts: Facts, targets: Mapping[str, int]) -> tuple[str, ...]:
    """Return a note on what the database tier's new size means for capacity; () if the size stays."""
    settings = get_cluster_config(platform)
    if settings is None:
        return ()
    now = sum(machine.phase is Phase.SERVING for machine in facts.list_machines(settings.tier))
    then = targets.get(settings.tier, now)
    if not now or now == then:
        return ()
    if is_splitting(platform):
        return (f"Reads spread over {then} database nodes instead of {now}. Checkouts still have one writer",)
    reason = "read_write_splitting is off" if platform.shop else "the platform has no shop that splits reads"
    return (f"More database nodes add redundancy but no capacity: {reason}",) if then > now else ()
