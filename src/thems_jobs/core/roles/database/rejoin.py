"""How a member of the database cluster comes back: with what it missed (IST), or with a copy of everything (SST)."""

import math
from collections.abc import Sequence
from dataclasses import dataclass

from thems_jobs.core.plan import Rejoin
from thems_jobs.core.roles.database.facts import Cluster, Member

# Assumed rates: how fast a member applies writes, and how fast a donor copies data over a 1 Gbit/s network.
IST_BYTES_S = 20 << 20
SST_BYTES_S = 50 << 20
START_S = 10.0  # from starting the database until it requests what it missed
USABLE_RATIO = 0.8  # share of a gcache, which is a ring buffer: whatever crosses its end is lost
MIB = 1 << 20


def predict_rejoin(cluster: Cluster, name: str, outage_s: float) -> Rejoin:
    """Given a member that will be away for `outage_s`, or one that is to be added, return how it will join.

    If something is unknown, assume the worst.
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
        return _predict_sst(others, "the rate of writes is unknown")
    written = int(max(rate for rate in rates if rate is not None) * outage_s)
    room = {other: _gcache_capacity_bytes(donor, member.seqno) for other, donor in others.items()}
    donor = max(room, key=lambda other: room[other])
    if written > room[donor]:
        return _predict_sst(others, f"{_mib(written)} written in {outage_s:g} s, {_mib(room[donor])} kept by {donor}")
    seconds = START_S + written / IST_BYTES_S
    return Rejoin(
        "IST",
        seconds,
        written,
        f"{_mib(written)} written in {outage_s:g} s fit in the {_mib(room[donor])} kept by {donor}",
    )


@dataclass(frozen=True)
class GcacheWindow:
    """How far back the members' gcache reaches at the current write rate, and how large it must be for an outage."""

    seconds: float
    needed_mib: int


def compute_gcache_window(cluster: Cluster, outage_s: float) -> GcacheWindow | None:
    """Given how long a member may be away, return what the smallest gcache keeps, or None if nothing is being written
    or the size is unknown."""
    members = [member for member in cluster.members.values() if isinstance(member, Member)]
    sizes = [member.gcache_bytes for member in members if member.gcache_bytes is not None]
    rate = max((member.write_bytes_s for member in members if member.write_bytes_s is not None), default=0.0)
    if not sizes or len(sizes) < len(members) or rate <= 0:
        return None
    return GcacheWindow(min(sizes) * USABLE_RATIO / rate, math.ceil(rate * outage_s / USABLE_RATIO / MIB))


def format_position(uuid: str | None, seqno: int | None) -> str:
    """Given the last transaction of a member that has left, return it as it stands in its machine's stamp."""
    return f"{uuid}:{seqno}"


def parse_position(text: str) -> tuple[str, int]:
    """Given a position from a stamp, return uuid and seqno; "" and -1 if there is none."""
    uuid, _, seqno = text.partition(":")
    return (uuid, int(seqno)) if seqno.isdigit() else ("", -1)


def compute_ist_window_s(members: Sequence[Member], left_at: str) -> float:
    """Given the members with all data, and the position of one that is switched off, return for how many seconds more
    one of them keeps all that it misses.

    0: it needs a full copy. Below 0: it has what they lack, so it must not come back.
    """
    uuid, seqno = parse_position(left_at)
    alike = [member for member in members if member.uuid == uuid and member.seqno is not None]
    if not alike:
        return 0.0
    if seqno > max(member.seqno or 0 for member in alike):
        return -1.0
    return max(_gcache_retention_s(member, seqno) for member in alike)


def _gcache_retention_s(member: Member, seqno: int) -> float:
    """Return for how long a member keeps what came after this transaction; longer if its gcache is not full yet."""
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
    """Given a donor, return how many bytes it can keep for a member that leaves at `seqno`; 0 if it is too late."""
    if donor.gcache_bytes is None:
        return 0
    if donor.gcache_downto is not None and donor.gcache_downto > seqno + 1:
        return 0
    return int(donor.gcache_bytes * USABLE_RATIO)


def _predict_sst(donors: dict[str, Member], why: str) -> Rejoin:
    sizes = [donor.data_bytes for donor in donors.values() if donor.data_bytes is not None]
    if not sizes:
        return Rejoin("SST", None, None, f"{why}; the size of a full copy is unknown")
    return Rejoin("SST", START_S + max(sizes) / SST_BYTES_S, max(sizes), f"{why}; a copy of {_mib(max(sizes))}")


def _mib(size: int) -> str:
    return f"{size / MIB:.1f} MiB" if size < 100 * MIB else f"{size / MIB:,.0f} MiB"
