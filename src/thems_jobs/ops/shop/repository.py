"""Access to the site manifest and its lock file, in a local directory or a git repository."""

import fcntl
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from thems_jobs.clients.git import Repository, is_unpushed, query_checkout
from thems_jobs.config.site_file import get_lock_path, read_lock, read_manifest, write_lock
from thems_jobs.core.schema.shop import ShopConfig
from thems_jobs.core.shop.extras import KEYS, list_secret_files
from thems_jobs.core.shop.lockfile import Lock, write
from thems_jobs.core.shop.manifest import Manifest
from thems_jobs.errors import UsageError

NO_BRANCH = "Push the branch, or name none. In Jenkins, a branch needs shop.repository. Nothing was changed."


@dataclass(frozen=True)
class SiteFiles:
    """The location of a shop's manifest and lock file. `config.site_file` parses them."""

    shop: ShopConfig

    def fetch_manifest(self) -> Path:
        """Fetch the repository, if any, and return the manifest's path. Raise Unreachable if git fails."""
        repository = self._repository()
        return (repository.fetch() if repository else Path()) / self.shop.manifest

    def load_manifest(self) -> Manifest:
        """Fetch and read the manifest. Raise Unreachable or UsageError."""
        with self.lock_folder():
            return read_manifest(self.fetch_manifest())

    def warn_unpushed(self) -> list[str]:
        """Return a warning if the manifest is a local file that Jenkins does not have in this version."""
        path = Path(self.shop.manifest)
        if self.shop.repository or not is_unpushed(path):
            return []
        return [f"{path} is not pushed. Commit and push it, or Jenkins' hourly update deploys the previous manifest"]

    def read_cached_secrets(self) -> tuple[Lock, list[str]]:
        """Return the last fetched lock file, and the constants that may be secret. Unreadable files count as empty."""
        manifest, lock, names = self.get_cached_manifest(), Lock(), [*KEYS]
        with suppress(UsageError):  # they must not hold up a rollback
            lock = read_lock(get_lock_path(manifest))
            names += sorted(list_secret_files(read_manifest(manifest).constants).keys() - KEYS)
        return lock, names

    def fetch_branch(self, branch: str) -> tuple[Path, Path]:
        """Check a branch out; return the working tree and its manifest. Raise UsageError if there is no such branch.

        Without `shop.repository`, it comes from the origin of the manifest's checkout, or else from that checkout.
        """
        place, manifest = self.shop.repository, Path(self.shop.manifest)
        top = "" if place else query_checkout(manifest.parent, "rev-parse", "--show-toplevel")
        url = place.url if place else top and (query_checkout(Path(top), "remote", "get-url", "origin") or top)
        if not url:
            raise UsageError("usage", "", [f"BRANCH: found {branch!r}, but {manifest} is not in git."], NO_BRANCH)
        repository = Repository(url, Path(self.shop.cache_folder) / "staging", place.key_file if place else "")
        if branch not in (known := repository.list_branches()):
            expected = f"a branch of {re.sub('//[^/]*@', '//', url)}: {', '.join(sorted(known)[:20]) or 'it has none'}"
            raise UsageError("usage", "", [f"BRANCH: found {branch!r}, expected {expected}."], NO_BRANCH)
        tree = repository.fetch(f"refs/heads/{branch}")
        return tree, tree / (manifest if place else manifest.resolve().relative_to(top))

    def get_cached_manifest(self) -> Path:
        """Return the path of the last fetched manifest, without contacting git."""
        repository = self._repository()
        return (repository.folder if repository else Path()) / self.shop.manifest

    @contextmanager
    def lock_folder(self, on_progress: Callable[[str], None] = lambda _: None) -> Iterator[None]:
        """Lock the shop's cache directory against other runs on this control node."""
        folder = Path(self.shop.cache_folder)
        folder.mkdir(parents=True, exist_ok=True)
        with (folder / "in-use").open("w") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                on_progress("Waiting for another run that is building a release")
                fcntl.flock(file, fcntl.LOCK_EX)
            yield

    def write_lockfile(self, lock: Lock, message: str) -> None:
        """Write the lock file, and push it if it is in git. Raise Unreachable or StepFailed if the push fails."""
        path = get_lock_path(Path(self.shop.manifest))
        if repository := self._repository():
            repository.push(str(path), write(lock), message)
        else:
            write_lock(path, lock)

    def _repository(self) -> Repository | None:
        place = self.shop.repository
        return Repository(place.url, Path(self.shop.cache_folder) / "site", place.key_file) if place else None
