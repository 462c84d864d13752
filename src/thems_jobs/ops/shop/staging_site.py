"""The parts of a staging site: its release, its password and its database."""

import hashlib
import secrets
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

from thems_jobs.clients.git import query_checkout
from thems_jobs.clients.mysql.shell import SqlShell
from thems_jobs.clients.releases import Archives
from thems_jobs.clients.wordpress_org import WordPressOrg
from thems_jobs.config.site_file import check_folders, get_lock_path, read_lock, read_manifest
from thems_jobs.config.yaml_loader import read_text
from thems_jobs.core.importing.sql import quote_name
from thems_jobs.core.schema.shop import ShopConfig
from thems_jobs.core.shop.lockfile import describe_changes
from thems_jobs.core.shop.manifest import Component, Manifest
from thems_jobs.errors import StepFailed, UsageError
from thems_jobs.ops.shop.build_release import ReleaseBuilder
from thems_jobs.ops.shop.repository import SiteFiles

HEAD = "HEAD"  # as a branch: the manifest that `wordpress-update` would deploy


@dataclass(frozen=True)
class Branch:
    """A branch's release. `live` is the reviewed manifest, whose rules of anonymization apply."""

    commit: str
    site: Manifest
    live: Manifest
    release: str
    changes: tuple[str, ...]  # from the live release
    warnings: tuple[str, ...]


def build_branch(shop: ShopConfig, archives: Archives, name: str, on_progress: Callable[[str], None]) -> Branch:
    """Fetch a branch and build its release. No lock file is changed. Raise UsageError, Refused or Unreachable."""
    files = SiteFiles(shop)
    with files.lock_folder(on_progress):
        path = files.fetch_manifest()
        site = live = read_manifest(path)
        old, commit = read_lock(get_lock_path(path)), ""
        if name != HEAD:
            tree, path = files.fetch_branch(name)
            site, commit = read_manifest(path), query_checkout(tree, "rev-parse", "--short=8", "HEAD")
            if problems := [*_check_sources(site, live, tree, path.parent)]:
                raise UsageError("config-invalid", f"{path.name} of {name}", problems, "Nothing was changed.")
        check_folders(path)
        builder = ReleaseBuilder(
            site, path.parent, archives, WordPressOrg(), old, on_progress, key_file=shop.key_file,
            last_build_file="staging.json",
        )  # fmt: skip
        new = builder.resolve(not shop.release_bucket and not archives.is_cached(old.release))
    ignored = ["The branch's `anonymize` is ignored until it is merged."] if site.anonymize != live.anonymize else []
    return Branch(commit, site, live, new.release, describe_changes(old, new), (*builder.warnings, *ignored))


def _check_sources(site: Manifest, live: Manifest, tree: Path, home: Path) -> Iterator[str]:
    """Yield a sentence for each component that would read files of the control node, unless `live` reads them too."""

    def describe(part: Component) -> tuple[str, ...]:
        return part.key_file, part.folder, part.git, urlsplit(part.zip).netloc

    reviewed = {describe(part) for part in live.components.values()}
    for key, part in site.components.items():
        is_outside = not (home / part.folder).resolve().is_relative_to(tree.resolve())
        if (part.key_file or is_outside or part.git.startswith("file:")) and describe(part) not in reviewed:
            yield f"{key}: found a key or a source outside the branch, expected one that the live manifest has too."


def derive_password(shop: ShopConfig) -> str:
    """Return the staging sites' password, as the role `balancer` derives it. It changes with the shop key."""
    key = read_text(Path(shop.key_file), "shop key").strip()
    return hashlib.sha256(f"staging {key}".encode()).hexdigest()[:32]


def create_account(shell: SqlShell, user: str) -> None:
    """Create the site's account, without a usable password. It marks the data as complete, so it comes last."""
    grant = f"GRANT ALL ON {quote_name(shell.database)}.* TO '{user}'@'%'"
    shell.run(f"CREATE USER '{user}'@'%' IDENTIFIED BY '{secrets.token_hex(24)}'; {grant};")


def has_account(shell: SqlShell, user: str) -> bool:
    """Return whether the staging database runs, and has all its data."""
    try:
        return bool(shell.run(f"SHOW GRANTS FOR '{user}'@'%';")[1:])  # the first line only allows the login
    except StepFailed:
        return False


def reset_password(shell: SqlShell, user: str) -> str:
    """Give the site's account a new password, and return it. Raise StepFailed."""
    password = secrets.token_hex(24)
    shell.run(f"ALTER USER '{user}'@'%' IDENTIFIED BY '{password}';")
    return password
