"""The release history: which release was live at any recovery point. It is stored with the backups."""

import json
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field, replace

from thems_jobs.core.shop import lockfile
from thems_jobs.core.shop.lockfile import Lock

Releases = Sequence[tuple[float, str]]  # (Unix time from which it was live, release), oldest first


@dataclass(frozen=True)
class Deployment:
    """A live release. After a rollback, `lock` is that of the release `undone`, as in the lock file."""

    release: str
    undone: str = ""
    lock: Lock = field(default_factory=Lock)
    before: str = ""  # what a rollback returns to

    @property
    def live_lock(self) -> Lock:
        """The lock of `release`, also after a rollback."""
        is_undone = self.lock.before and self.lock.release == self.undone
        return lockfile.roll_back_lock(self.lock, self.release) if is_undone else self.lock

    @property
    def blocked(self) -> dict[str, str]:
        """The blocked versions with their reasons, including those that the rollback implies."""
        return dict(self.live_lock.left_out)


@dataclass(frozen=True)
class RecoveryFacts:
    """The release of the recovery point; None if the history lacks it, or if its archive `is_lost`."""

    deployment: Deployment | None = None
    is_lost: bool = False
    warnings: tuple[str, ...] = ()  # about returning to it


def warn_of_return(current: Deployment, older: Deployment, secrets: Collection[str]) -> tuple[str, ...]:
    """Return a warning if a return to `older` brings back a value of these secret constants."""
    now = current.live_lock.parts
    returning = {key: part for key, part in older.live_lock.parts.items() if part != now.get(key)}
    return lockfile.warn_of_returning_secrets(returning, secrets) if current.lock.release else ()


def format_deployment(deployment: Deployment) -> str:
    """Return a deployment as JSON."""
    lock = json.loads(lockfile.write(deployment.lock))
    releases = {"release": deployment.release, "undone": deployment.undone, "before": deployment.before}
    return json.dumps({**releases, "lock": lock}, indent=1)


def parse_deployment(text: str) -> Deployment:
    """Parse the result of `format_deployment`. Raise ValueError if it is something else."""
    try:
        data = json.loads(text)
        lock = lockfile.read(json.dumps(data["lock"]))
        return Deployment(str(data["release"]), str(data["undone"]), lock, str(data.get("before", "")))
    except (KeyError, TypeError) as error:
        raise ValueError(f"it is no deployment: {error!r}") from error


def find_live(releases: Releases, at: float) -> int | None:
    """Return the index of the release that was live in the second `at`; None if the history starts later."""
    return max((index for index, (since, _) in enumerate(releases) if int(since) <= at), default=None)


def list_needed_releases(releases: Releases, backups_at: Iterable[float], binlogs_from: float) -> set[str]:
    """Return the releases that some recovery point needs: a backup, or any second from `binlogs_from` on."""
    moments = [*backups_at, binlogs_from]
    indexes = {index for at in moments if (index := find_live(releases, at)) is not None}
    return {release for index, (since, release) in enumerate(releases) if index in indexes or since >= binlogs_from}


def keep_blocked(restored: Deployment, current: Deployment) -> Deployment:
    """Return the restored deployment with all blocked versions: what was found faulty since is still faulty."""
    return replace(restored, lock=replace(restored.lock, left_out={**current.blocked, **restored.lock.left_out}))
