"""Publishing of a release: its database migrations, its lock file, and its entry in the record."""

import os
import secrets
from dataclasses import dataclass, replace
from pathlib import Path

from thems_jobs.core.facts import Facts
from thems_jobs.core.job import StepResult
from thems_jobs.core.record import ImportPhase, Record
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.schema.shop import ShopConfig
from thems_jobs.core.shop import deploy
from thems_jobs.core.shop.lockfile import Lock, record_previous_versions
from thems_jobs.core.shop.manifest import Manifest
from thems_jobs.errors import UsageError
from thems_jobs.ops.binlog_archive import get_backups
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.perform import guard_by_lease
from thems_jobs.ops.release_history import list_needed_releases, record_deployment
from thems_jobs.ops.shop.repository import SiteFiles


@dataclass(frozen=True)
class Release:
    """A built release: its manifest, the locks before and after it, and a line for each change."""

    site: Manifest
    old: Lock
    new: Lock
    changed: tuple[str, ...] = ()


def publish_release(platform: Platform, clients: Clients, facts: Facts, built: Release) -> StepResult:
    """Migrate the database, and make an unpacked release the platform's. Raise ThemsError on failure."""
    shop, release = platform.shop, built.new.release
    if shop is None:
        raise ValueError("a release on a platform that has no shop")
    machine = deploy.list_machines_with_release(platform, facts, release)[0]
    result = clients.releases.migrate(machine.name, machine.address, release, build_install_settings(shop, built.site))
    lock, had, backups = (
        _write_lockfile(shop, built, str(result["php"])),
        facts.known_record.delivered,
        get_backups(clients),
    )
    if clients.archives:
        named = list_needed_releases(backups) if backups else set()
        needed = None if named is None else {had.release, had.before, had.undone, had.tried, *named}
        clients.archives.upload(release, needed)
    now = clients.clock.now()

    def change(record: Record) -> Record:
        is_given_up = record.imported and record.imported.phase is ImportPhase.CLOSING  # before it copied anything
        delivered = deploy.mark_published(record.delivered, release, now)
        return replace(record, delivered=delivered, imported=None if is_given_up else record.imported)

    record = clients.proxmox.change_record(guard_by_lease(facts, change))
    admin = shop.administrator
    where = f"log in at {shop.url}/wp-admin/ as {admin.name}; the password is in {admin.password_file}"
    warnings = (*result.get("warnings", ()), *record_deployment(platform, clients, record.delivered, lock))
    return StepResult(record=record, message=where if result["installed"] else "", warnings=warnings)


def _write_lockfile(shop: ShopConfig, built: Release, php: str) -> Lock:
    """Write the lock file of the deployed release next to the manifest, and return it."""
    first = "Update the shop" if len(built.changed) != 1 else f"Update {built.changed[0]}"
    files, new = SiteFiles(shop), replace(record_previous_versions(built.old, built.new), php=php)
    with files.lock_folder():
        files.write_lockfile(new, "\n".join([first, "", *built.changed]))
    return new


def build_install_settings(shop: ShopConfig, site: Manifest | None) -> dict[str, object]:
    """Return the settings for the first installation. Generate the administrator's password if there is none."""
    admin = {"name": shop.administrator.name, "email": shop.administrator.email, "password": _password(shop)}
    return {"title": site.title if site else "", "language": site.language if site else "", "administrator": admin}


def _password(shop: ShopConfig) -> str:
    path = Path(shop.administrator.password_file)
    try:
        with open(path, "x", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
            file.write(secrets.token_urlsafe(18) + "\n")
    except FileExistsError:
        pass
    except OSError as error:
        raise UsageError(
            "unreadable-file", str(path), [f"the password cannot be written there ({error.strerror})."]
        ) from error
    if not (password := path.read_text().strip()):
        raise UsageError("unreadable-file", str(path), ["it is empty; expected the administrator's password."])
    return password
