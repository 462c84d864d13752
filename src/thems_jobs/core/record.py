"""The platform's record: state that the cluster cannot express, stored in the description of a VM that never starts.

Proxmox checks the configuration's digest under its lock, so every change is a compare-and-swap across all control
nodes. A VM's description holds only 8192 characters, so the format is terse. Field names are stored: never rename them.
"""

import json
import math
import re
from collections.abc import Mapping
from dataclasses import asdict, astuple, dataclass, field, fields, replace
from enum import StrEnum
from typing import Any

from thems_jobs.core import notes
from thems_jobs.core.notes import LIMIT
from thems_jobs.core.renamed import STEPS
from thems_jobs.core.times import format_time

SPIKE_PREFIX = "autoscale-"  # of the names of the autoscaler's claims
AUTOSCALER = "autoscaler"  # `Claim.by` of the autoscaler's claim
HEADING = "Record of platform {name}, kept by thems-jobs. Do not edit: it holds the lease and the claims."
DAMAGED = "the record in its Notes is damaged"
_REQUIRED_LEASE_KEYS = ("token", "holder", "until")  # written even if empty
_OWNER = re.compile(HEADING.partition("{")[0] + "(?P<platform>[^,{]+), kept by")


@dataclass(frozen=True)
class Lease:
    """The run lock, or a queued request for it. It expires at `until` (Unix time) unless it is renewed.

    `work` is the job's name. `gives_way` is True for a scheduled run, which yields to manual runs.
    """

    token: str
    holder: str
    until: float
    since: float = 0.0
    work: str = ""
    gives_way: bool = False


@dataclass(frozen=True)
class Claim:
    """A capacity reservation: a number of VMs per tier until `until` (Unix time).

    `event` is a digest of the calendar entry as last seen, or "". Manual changes to the claim override that entry
    until `event_until`, the end of the event.
    """

    name: str
    tiers: Mapping[str, int]
    until: float
    by: str  # who last changed it
    reason: str = ""
    event: str = ""
    event_until: float = 0.0


@dataclass(frozen=True)
class Intent:
    """A VMID reservation, written before the clone is requested."""

    vmid: int
    attempt: int
    at: float


@dataclass(frozen=True)
class Approval:
    """An approved plan: its digest, and the VMs and claims that it may change, by kind of change."""

    digest: str
    by: str
    at: float
    changes: Mapping[str, tuple[str, ...]]


@dataclass(frozen=True)
class ReleaseState:
    """The shop's releases: the current one, the previous one, and the one that was rolled back (`undone`).

    `tried` has passed the staging test and may be deployed next.
    """

    release: str = ""
    before: str = ""
    undone: str = ""
    tried: str = ""
    locks_s: float = 0.0  # how long the migrations of `tried` will block all writes
    since: float = 0.0  # when the current release went live, while it is watched for errors; 0 afterwards


@dataclass(frozen=True)
class TierCapacity:
    """The concurrent shoppers that one VM of a tier handles, and the share of its work that more VMs do not divide."""

    shoppers: int
    serial_share: float
    size: str  # of the VM that was measured


@dataclass(frozen=True)
class Capacity:
    """The result of the load test that ended at `at` (Unix time). `orders` are per shopper and minute."""

    at: float
    orders: float
    tiers: Mapping[str, TierCapacity]


class ImportPhase(StrEnum):
    """How far an import is."""

    CLOSING = "closing"  # the platform's own shop
    COPYING = "copying"
    COPIED = "copied"
    VERIFIED = "verified"  # the old shop is closed, and the copy equals it
    OPEN = "open"


@dataclass(frozen=True)
class ImportState:
    """The import of the shop at `url`: from `server` (HOST:DIRECTORY), or from files with the digest `dump`.

    `tested` is the release that has passed the staging test. `synced_at` (Unix time) is the end of the last sync.
    `orders` and `last_order` are the number of imported orders and their highest ID.
    """

    phase: ImportPhase
    url: str
    server: str = ""
    dump: str = ""
    tested: str = ""
    synced_at: float = 0.0
    orders: int = 0
    last_order: int = 0

    @property
    def is_copy(self) -> bool:
        """True while the platform's data is only a copy, which has no orders of its own and may be replaced."""
        return self.phase in (ImportPhase.COPYING, ImportPhase.COPIED)


@dataclass(frozen=True)
class FailoverState:
    """A failover to this site. It restores the second `point` of `cluster`, which the replica had at `read_at`.

    Times are Unix time, and 0 until they are known.
    """

    is_drill: bool
    started_at: float
    cluster: str = ""
    point: float = 0.0
    read_at: float = 0.0
    ended_at: float = 0.0
    uploads_at: float = 0.0  # the replica had all uploads up to here


@dataclass(frozen=True)
class Record:
    """The complete record. An empty description is an empty record."""

    lease: Lease | None = None
    asks: tuple[Lease, ...] = ()  # the run queue: manual runs that wait for the lease, oldest first
    claims: tuple[Claim, ...] = ()
    intents: Mapping[str, Intent] = field(default_factory=dict)
    approved: Approval | None = None
    delivered: ReleaseState = field(default_factory=ReleaseState)
    seconds: Mapping[str, float] = field(default_factory=dict)  # measured duration of each action, smoothed
    capacity: Capacity | None = None
    imported: ImportState | None = None
    failover: FailoverState | None = None


def read(description: str, platform: str) -> Record:
    """Parse the record VM's description. Notes are ignored, and old step names are translated.

    Raise ValueError if it holds no valid record, or the record of another platform.
    """
    owners = _OWNER.findall(description)
    if owners and platform not in owners:
        raise ValueError(f"the record belongs to platform {owners[0]}, not to {platform}")
    if not description.strip():
        return Record()
    try:
        data = _read_data(description, platform)
        return Record(
            lease=_lease(**data["lease"]) if "lease" in data else None,
            asks=tuple(_lease(*ask[:5]) for ask in data.get("asks", [])),
            claims=tuple(_claim(**claim) for claim in data.get("claims", [])),
            intents={name: Intent(*map(_number, values)) for name, values in data.get("intents", {}).items()},
            approved=_approval(**data["approved"]) if "approved" in data else None,
            delivered=_release_state(*data.get("delivered", [])[:6]),
            seconds={STEPS.get(action, action): _number(value) for action, value in data.get("seconds", {}).items()},
            capacity=_capacity(*data["capacity"][:3]) if "capacity" in data else None,
            imported=_import_state(*data["imported"][:8]) if "imported" in data else None,
            failover=_failover_state(*data["failover"][:7]) if "failover" in data else None,
        )
    except (ValueError, TypeError, KeyError, AttributeError, RecursionError) as error:
        raise ValueError(f"{DAMAGED}: {error}") from error


def _read_data(description: str, platform: str) -> dict[str, Any]:
    """Return the record's JSON. A note alone is no empty record: it may have overwritten the claims."""
    data = notes.read_block(description, HEADING.format(name=platform), _is_record)
    if data is None:
        raise ValueError("the Notes have other text in its place")
    return data


def _is_record(data: Mapping[str, Any], is_alone: bool) -> bool:
    return data.keys() <= {one.name for one in fields(Record)} and (is_alone or bool(data))


def _number(value: Any) -> Any:
    """Return `value` if it is a finite number. Raise ValueError otherwise."""
    if type(value) not in (int, float) or not math.isfinite(value):
        raise ValueError(f"{value!r} is not a finite number")
    return value


def _lease(
    token: str, holder: str, until: float, since: float = 0.0, work: str = "", gives_way: bool = False, **_later: Any
) -> Lease:
    return Lease(str(token), str(holder), _number(until), _number(since), str(work), bool(gives_way))


def _claim(
    name: str, tiers: dict[str, int], until: float, by: str, reason: str = "", event: str = "", event_until: float = 0.0
) -> Claim:
    counts = {tier: _number(count) for tier, count in tiers.items()}
    return Claim(str(name), counts, _number(until), str(by), str(reason), str(event), _number(event_until))


def _release_state(
    release: str = "", before: str = "", undone: str = "", tried: str = "", locks_s: float = 0.0, since: float = 0.0
) -> ReleaseState:
    return ReleaseState(str(release), str(before), str(undone), str(tried), _number(locks_s), _number(since))


def _capacity(at: float, orders: float, tiers: dict[str, list[Any]]) -> Capacity:
    each = {name: TierCapacity(_number(own[0]), _number(own[1]), str(own[2])) for name, own in tiers.items()}
    return Capacity(_number(at), _number(orders), each)


def _import_state(phase: str, url: str, server: str, dump: str, tested: str, *numbers: Any) -> ImportState:
    return ImportState(ImportPhase(phase), str(url), str(server), str(dump), str(tested), *map(_number, numbers))


def _failover_state(is_drill: bool, started_at: float, cluster: str, *times: Any) -> FailoverState:
    return FailoverState(bool(is_drill), _number(started_at), str(cluster), *map(_number, times))


def _approval(digest: str, by: str, at: float, changes: dict[str, list[str]]) -> Approval:
    return Approval(str(digest), str(by), _number(at), {kind: tuple(names) for kind, names in changes.items()})


def write(record: Record, platform: str, description: str = "") -> str:
    """Return the record VM's `description` with this record. Raise ValueError if the record exceeds 8192 characters.

    Notes are kept as far as they fit.
    """
    data: dict[str, object] = {}
    if record.lease:
        data["lease"] = {
            key: value for key, value in asdict(record.lease).items() if value or key in _REQUIRED_LEASE_KEYS
        }
    if record.asks:
        data["asks"] = [[ask.token, ask.holder, int(ask.until), int(ask.since), ask.work] for ask in record.asks]
    if record.claims:
        data["claims"] = [
            {
                key: value
                for key, value in asdict(claim).items()
                if value or key not in ("reason", "event", "event_until")
            }
            for claim in record.claims
        ]
    if record.intents:
        data["intents"] = {name: [i.vmid, i.attempt, int(i.at)] for name, i in record.intents.items()}
    if record.approved:
        data["approved"] = asdict(record.approved)
    if record.delivered.release:
        data["delivered"] = [*asdict(record.delivered).values()]
    if record.seconds:
        data["seconds"] = {action: round(value, 1) for action, value in record.seconds.items()}
    if known := record.capacity:
        data["capacity"] = [known.at, known.orders, {name: astuple(own) for name, own in known.tiers.items()}]
    if record.imported:
        data["imported"] = astuple(record.imported)
    if record.failover:
        data["failover"] = astuple(record.failover)
    text = json.dumps(data, separators=(",", ":"), sort_keys=True, ensure_ascii=False)
    text = text.encode("utf-8", "replace").decode()  # arguments may contain lone surrogates, which UTF-8 cannot encode
    heading = HEADING.format(name=platform)
    if (size := len(heading) + 1 + len(text)) > LIMIT:
        raise ValueError(
            f"the record needs {size} characters, but holds only {LIMIT}: end claims that are no longer needed"
        )
    return notes.write_block(description, heading, _is_record, text)


def holds_lease(record: Record, token: str, now: float) -> bool:
    """Return whether the run with `token` holds an unexpired lease."""
    return record.lease is not None and record.lease.token == token and record.lease.until > now


def set_claim(record: Record, claim: Claim) -> Record:
    """Return the record with `claim`, which replaces any claim of the same name."""
    return replace(record, claims=(*(c for c in record.claims if c.name != claim.name), claim))


def remove_claims(record: Record, names: frozenset[str]) -> Record:
    """Return the record without the named claims."""
    return replace(record, claims=tuple(c for c in record.claims if c.name not in names))


def list_active_claims(record: Record, now: float) -> tuple[Claim, ...]:
    """Return the claims that have not expired at `now` (Unix time)."""
    return tuple(claim for claim in record.claims if claim.until > now)


def describe_current_event(record: Record, now: float, zone: str) -> str:
    """Describe the active claim that ends last, as in "gala, which lasts until 23:00"; "" if there is none.

    The autoscaler's claim is no event: it may last for days, and must not hold up security updates.
    """
    events = [claim for claim in list_active_claims(record, now) if claim.by != AUTOSCALER]
    last = max(events, key=lambda claim: claim.until, default=None)
    return f"{last.name}, which lasts until {format_time(last.until, zone)}" if last else ""


def smooth(old: float | None, new: float) -> float:
    """Return the mean of the stored duration, if any, and a new measurement."""
    return new if old is None else (old + new) / 2
