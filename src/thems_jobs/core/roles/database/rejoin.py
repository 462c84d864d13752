"""How a Galera member rejoins: by incremental state transfer (IST) or by state snapshot transfer (SST)."""

import math
from collections.abc import Sequence
from dataclasses import dataclass

from thems_jobs.core.plan import Rejoin
from thems_jobs.core.roles.database.facts import Cluster, Member

# Assumed rates: how fast a member applies writes, and how fast a donor copies data over a 1 Gbit/s network.
IST_BYTES_S = 20 << 20
SST_BYTES_S = 50 << 20
START_S = 10.0  # from starting the database until it requests a state transfer
USABLE_RATIO = 0.8  # usable share of the gcache, a ring buffer that loses space where it wraps
MIB = 1 << 20


def predict_rejoin(cluster: Cluster, name: str, outage_s: float) -> Rejoin:
    """Return how a member will rejoin after an outage of `outage_s` seconds, or how a new member will join.

    Missing values mean SST.
    """
    others = {
        other: member for other, member in cluster.members.items() if other != name and isinstance(member, Member)
    }
    member = cluster.members.get(name)
    if not isinstance(member, Member):
        return _predict_sst(others, "it has none of this cluster's data yet")
    if member.seqno is None:
        return _predict_sst(others, "its last transaction is unknown")
    rates = [m.write_bytes_s for m in (member, *others.values())]
    if not others or any(rate is None for rate in rates):
        return _predict_sst(others, "the write rate is unknown")
    written = int(max(rate for rate in rates if rate is not None) * outage_s)
    capacity = {other: _gcache_capacity_bytes(donor, member.seqno) for other, donor in others.items()}
    donor = max(capacity, key=lambda other: capacity[other])
    if written > capacity[donor]:
        return _predict_sst(
            others, f"{_mib(written)} written in {outage_s:g} s, {_mib(capacity[donor])} kept by {donor}"
        )
    seconds = START_S + written / IST_BYTES_S
    return Rejoin(
        "IST",
        seconds,
        written,
        f"{_mib(written)} written in {outage_s:g} s fit in the {_mib(capacity[donor])} kept by {donor}",
    )


@dataclass(frozen=True)
class GcacheWindow:
    """How far back the members' gcache reaches at the current write rate, and how large it must be for an outage."""

    seconds: float
    needed_mib: int


def compute_gcache_mib(memory_mib: int, disk_gib: int) -> int:
    """Return the default gcache size for a node. Larger nodes take more writes; 128 MiB is Galera's default."""
    return max(128, min(memory_mib // 8, disk_gib * 1024 // 20))


def compute_gcache_window(cluster: Cluster, outage_s: float) -> GcacheWindow | None:
    """Return the smallest gcache's window for an outage of `outage_s`, or None without writes or known sizes."""
    members = [member for member in cluster.members.values() if isinstance(member, Member)]
    sizes = [member.gcache_bytes for member in members if member.gcache_bytes is not None]
    rate = max((member.write_bytes_s for member in members if member.write_bytes_s is not None), default=0.0)
    if not sizes or len(sizes) < len(members) or rate <= 0:
        return None
    return GcacheWindow(min(sizes) * USABLE_RATIO / rate, math.ceil(rate * outage_s / USABLE_RATIO / MIB))


def format_position(uuid: str | None, seqno: int | None) -> str:
    """Return a position as `uuid:seqno`, the format stored in a VM's stamp."""
    return f"{uuid}:{seqno}"


def parse_position(text: str) -> tuple[str, int]:
    """Parse a stamp's position into (uuid, seqno). Return ("", -1) if there is none."""
    uuid, _, seqno = text.partition(":")
    return (uuid, int(seqno)) if seqno.isdigit() else ("", -1)


def compute_ist_window_s(members: Sequence[Member], left_at: str) -> float:
    """Return the seconds left in which some member can serve an IST to a stopped node at the position `left_at`.

    0 means that it needs an SST. A negative value means that it is ahead of the members and must not rejoin.
    """
    uuid, seqno = parse_position(left_at)
    alike = [member for member in members if member.uuid == uuid and member.seqno is not None]
    if not alike:
        return 0.0
    if seqno > max(member.seqno or 0 for member in alike):
        return -1.0
    return max(_gcache_retention_s(member, seqno) for member in alike)


def _gcache_retention_s(member: Member, seqno: int) -> float:
    """Return the seconds for which a member keeps all write sets after `seqno`; longer if its gcache is not full."""
    newest, size, rate = member.seqno, member.gcache_bytes, member.write_bytes_s
    if newest is None or size is None or rate is None:
        return 0.0
    missed, oldest = max(0, newest - seqno), member.gcache_downto
    kept = 0 if oldest is None else newest + 1 - oldest
    if missed > kept:
        return 0.0
    left = 1 - missed / kept if missed else 1.0
    return left * size * USABLE_RATIO / rate if rate > 0 else math.inf


def _gcache_capacity_bytes(donor: Member, seqno: int) -> int:
    """Return how many bytes a donor can keep for a member that leaves at `seqno`; 0 if that is already purged."""
    if donor.gcache_bytes is None:
        return 0
    if donor.gcache_downto is not None and donor.gcache_downto > seqno + 1:
        return 0
    return int(donor.gcache_bytes * USABLE_RATIO)


def _predict_sst(donors: dict[str, Member], reason: str) -> Rejoin:
    sizes = [donor.data_bytes for donor in donors.values() if donor.data_bytes is not None]
    if not sizes:
        return Rejoin("SST", None, None, f"{reason}; the size of an SST is unknown")
    return Rejoin("SST", START_S + max(sizes) / SST_BYTES_S, max(sizes), f"{reason}; an SST of {_mib(max(sizes))}")


def _mib(size: int) -> str:
    return f"{size / MIB:.1f} MiB" if size < 100 * MIB else f"{size / MIB:,.0f} MiB"
