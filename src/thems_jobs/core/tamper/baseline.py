"""The baseline of the tamper check, and what differs from it.

A snapshot lists traits by subject, such as the roles of a user. Only a new trait is a change: what is taken away
leaves the baseline, so that its return is a change again.
"""

import hashlib
import json
import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import asdict, dataclass, field, replace

from thems_jobs.core.times import format_time

Snapshot = Mapping[str, frozenset[str]]

SCRIPT, ROLE = "checkout script ", "privileged role "  # begin the subjects that a deployment may add
HIDDEN = "\t"  # in a trait, it precedes a digest that is not shown
MAX_SHOWN = 4  # traits of one change
CHANGE_ID = re.compile(r"[0-9a-f]{8}")


@dataclass(frozen=True)
class Change:
    """A subject's new traits. They were absent at `after`, and present at `before` (Unix time)."""

    subject: str
    traits: tuple[str, ...]
    is_new: bool  # the baseline lacks the subject
    after: float
    before: float

    @property
    def id(self) -> str:
        """A digest of what has changed, so that accepting it accepts nothing else."""
        return compute_digest(self.subject, *self.traits)[:8]

    def describe(self, zone: str) -> str:
        """Return what has changed and when, as one line."""
        shown = [*dict.fromkeys(filter(None, (trait.partition(HIDDEN)[0] for trait in self.traits)))]
        what = ", ".join(shown[:MAX_SHOWN]) + (f" and {len(shown) - MAX_SHOWN} more" if shown[MAX_SHOWN:] else "")
        subject = f"{'new' if self.is_new else 'changed'} {self.subject}{f' ({what})' if what else ''}"
        after, before = format_time(self.after, zone), format_time(self.before, zone)
        return f"{subject}, {f'at {after}' if after == before else f'between {after} and {before}'}"


@dataclass(frozen=True)
class Baseline:
    """What is known to be right, and the open changes. It is stored, so never rename a field.

    `shop` changes when an import replaces the shop. `release` is the one whose additions are accepted.
    `checked_at` is the Unix time of a check that has read everything.
    """

    shop: str
    prefix: str  # of the tables. It is fixed here, so that decoy tables cannot redirect the check
    release: str
    accepted: Snapshot
    has_scripts: bool  # the checkout page has been read
    changes: tuple[Change, ...] = ()
    checked_at: float = field(default=0.0, compare=False)


def compute_digest(*texts: object) -> str:
    """Return 16 hexadecimal digits that stand for values which must not be shown."""
    return hashlib.sha256(json.dumps(texts, sort_keys=True).encode()).hexdigest()[:16]


def compare(
    baseline: Baseline,
    settings: Snapshot,
    scripts: Snapshot | None,
    release: str | None,
    now: float,
    stored: Collection[str] = (),
) -> Baseline:
    """Return the baseline with the changes in a new observation.

    `scripts` is None if the checkout page was not read. Its first reading with a new `release` accepts new scripts
    and roles, unless they were reported before or are `stored` in the database. Scripts stay accepted until then,
    because some come and go. `release` is None during a deployment: then only `stored` scripts are compared.
    """
    is_settled = scripts is not None and release is not None
    is_deployed = is_settled and release != baseline.release
    early = stored if baseline.has_scripts else ()
    seen = {**settings, **{name: traits for name, traits in (scripts or {}).items() if is_settled or name in early}}
    known, accepted, changes = {one.subject: one for one in baseline.changes}, dict[str, frozenset[str]](), []
    if not is_deployed:
        accepted |= {subject: traits for subject, traits in baseline.accepted.items() if subject.startswith(SCRIPT)}
    if not is_settled:
        changes += [one for one in baseline.changes if one.subject.startswith(SCRIPT) and one.subject not in seen]
    for subject, traits in seen.items():
        old, is_script = baseline.accepted.get(subject), subject.startswith(SCRIPT)
        may_be_deployed = subject not in known and (is_script or (subject.startswith(ROLE) and old is None))
        if may_be_deployed and not is_settled and not is_script:  # perhaps a deployment is under way
            continue
        if may_be_deployed and ((is_deployed and subject not in stored) or not baseline.has_scripts):
            accepted[subject] = traits
        elif new := tuple(sorted(traits - (old or frozenset()))):
            accepted |= {} if old is None else {subject: old}
            first = known.get(subject) or Change(subject, new, old is None, baseline.checked_at, now)
            changes.append(first if first.traits == new else replace(first, traits=new, before=now))
        else:
            accepted.setdefault(subject, traits)
    changes.sort(key=lambda change: (change.after, change.subject))
    read = replace(baseline, release=release or "", has_scripts=True, checked_at=now) if is_settled else baseline
    return replace(read, accepted=accepted, changes=tuple(changes))


def accept(baseline: Baseline, ids: Collection[str]) -> Baseline:
    """Return the baseline with these open changes accepted. The next comparison drops the traits that they replace."""
    chosen, accepted = [change for change in baseline.changes if change.id in ids], baseline.accepted
    added = {change.subject: accepted.get(change.subject, frozenset()) | {*change.traits} for change in chosen}
    rest = tuple(change for change in baseline.changes if change not in chosen)
    return replace(baseline, accepted={**accepted, **added}, changes=rest)


def find_last_clean(changes: Iterable[Change]) -> float | None:
    """Return the Unix time of the last check before the first of these changes; None if there are none."""
    return min((change.after for change in changes), default=None)


def format_baseline(baseline: Baseline) -> str:
    """Return a baseline as JSON."""
    return json.dumps(asdict(baseline), default=sorted, indent=1, sort_keys=True)


def parse_baseline(text: str) -> Baseline:
    """Return the baseline that `format_baseline` wrote. Raise ValueError."""
    try:
        data = json.loads(text)
        accepted = {subject: frozenset(traits) for subject, traits in data["accepted"].items()}
        changes = tuple(Change(**one | {"traits": tuple(one["traits"])}) for one in data["changes"])
        return Baseline(**data | {"accepted": accepted, "changes": changes})
    except (KeyError, TypeError, AttributeError) as error:
        raise ValueError(f"it is no baseline ({error!r})") from error
