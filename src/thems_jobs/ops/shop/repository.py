"""The site's list and its lock, in a folder or in a git repository. A new lock goes back to where it came from."""

import fcntl
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from thems_jobs.clients.git import Repository
from thems_jobs.config.site_file import get_lock_path, write_lock
from thems_jobs.core.schema.platform import ShopConfig
from thems_jobs.core.shop.lockfile import Lock, write


@dataclass(frozen=True)
class SiteFiles:
    """Both files of a shop. Their path is the list's; `site_file` reads them."""

    shop: ShopConfig

    def fetch_manifest(self) -> Path:
        """Return the list as it is now. Raise Unreachable if git cannot be asked."""
        repository = self._repository()
        return (repository.fetch() if repository else Path()) / self.shop.site

    def get_cached_manifest(self) -> Path:
        """Return the list as this computer had it last, without asking git."""
        repository = self._repository()
        return (repository.folder if repository else Path()) / self.shop.site

    @contextmanager
    def lock_folder(self, say: Callable[[str], None] = lambda _: None) -> Iterator[None]:
        """Keep other runs on this computer from working with the shop's folder at the same time."""
        folder = Path(self.shop.folder)
        folder.mkdir(parents=True, exist_ok=True)
        with (folder / "in-use").open("w") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                say("Waiting for another run that is making a release")
                fcntl.flock(file, fcntl.LOCK_EX)
            yield

    def write_lockfile(self, lock: Lock, message: str) -> None:
        """Write the lock. Raise Unreachable or EffectFailed if git does not take it."""
        path = get_lock_path(Path(self.shop.site))
        if repository := self._repository():
            repository.push(str(path), write(lock), message)
        else:
            write_lock(path, lock)

    def _repository(self) -> Repository | None:
        place = self.shop.repository
        return Repository(place.url, Path(self.shop.folder) / "site", place.key_file) if place else None
