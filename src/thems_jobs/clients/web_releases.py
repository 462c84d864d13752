"""The releases on web machines, over SSH, with the program `thems-release` that the web role installs."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import IO, TYPE_CHECKING, Any

from thems_jobs.core.shop.backlog import QueuedEmails, StuckPayments
from thems_jobs.core.shop.deploy import InstalledReleases
from thems_jobs.errors import StepFailed, Transient, expect, parsing_response

if TYPE_CHECKING:
    import subprocess

    from thems_jobs.clients.ssh import Ssh

PROGRAM = "/usr/local/sbin/thems-release"
INSTALL_S = 300.0
MIGRATE_S = 1800.0  # a large table may take that long to be changed
SWITCH_S = 120.0  # the first pages of a new release take seconds each
UNEXPECTED = 9  # its exit code when things are not as we expect


class WebReleases:
    """The release program of each web machine. All of its commands may be repeated."""

    def __init__(self, ssh: Ssh) -> None:
        self._ssh = ssh

    def fetch_state(self, name: str, address: str) -> InstalledReleases:
        """Return a machine's releases. Raise Unreachable or EffectFailed if that cannot be found out."""
        with self._calling(name, address, ["show"]) as told:
            return _parse_installed(told)

    def list_modified_files(self, name: str, address: str) -> tuple[str, ...]:
        """Return the files of the release in use that somebody has changed by hand."""
        with self._calling(name, address, ["changes"]) as told:
            return tuple(expect(told["changes"], list))

    def fetch_mail_queue(self, name: str, address: str) -> QueuedEmails:
        """Return which of the shop's mails wait for the relay."""
        with self._calling(name, address, ["mails"]) as told:
            return QueuedEmails(int(told["waiting"]), float(told["since"]), str(told["why"]))

    def fetch_stuck_payments(self, name: str, address: str) -> StuckPayments:
        """Return how many orders hang because of their payment."""
        with self._calling(name, address, ["payments"]) as told:
            return StuckPayments(int(told["orders"]), float(told["since"]))

    def install(self, name: str, address: str, release: str, archive: IO[bytes], known: bool) -> InstalledReleases:
        """Unpack a release on a machine. Visitors do not notice.

        Unless it is known to work, raise EffectFailed if PHP cannot parse it.
        """
        with self._calling(name, address, ["install", release, *_known_flag(known)], archive, INSTALL_S) as told:
            return _parse_installed(told)

    def start_export(self, address: str, release: str) -> subprocess.Popen[bytes]:
        """Start writing a release's archive to standard output."""
        return self._ssh.spawn(address, ["sudo", PROGRAM, "give", release])

    def serve_staging(self, name: str, address: str, release: str, site: Mapping[str, Any]) -> Mapping[str, Any]:
        """Serve a release on a spare machine with the database that `site` names, once that is as the release needs it.

        Return what was done, `locked_s` among it: how long changes of tables would have held up all writes.
        """
        with self._calling(name, address, ["attempt", release], json.dumps(site), MIGRATE_S) as told:
            return {**told, "locked_s": float(told["locked_s"])}

    def migrate(self, name: str, address: str, release: str, site: Mapping[str, Any]) -> Mapping[str, Any]:
        """Bring the database to what a release needs. `site`: title, language and first administrator."""
        with self._calling(name, address, ["migrate", release], json.dumps(site), MIGRATE_S) as told:
            return {**told, "php": expect(told["php"], str)}

    def restore_cron_events(self, name: str, address: str, release: str, undone: str) -> None:
        """Schedule again what the release that somebody goes back from has forgotten."""
        self._run(name, address, ["go-back", release, "--from", undone])

    def activate(self, name: str, address: str, release: str, known: bool) -> InstalledReleases:
        """Give a machine's visitors another release; unless it is known to work there, its pages are tried first."""
        try:
            with self._calling(name, address, ["switch", release, *_known_flag(known)], "", SWITCH_S) as told:
                return _parse_installed(told)
        except StepFailed as error:
            error.remedy = (
                "Its visitors still get the release before. To give that to all: thems-jobs wordpress-rollback"
            )
            raise

    @contextmanager
    def _calling(
        self, name: str, address: str, command: list[str], given: str | IO[bytes] = "", timeout_s: float = 30.0
    ) -> Iterator[dict[str, Any]]:
        """Run a command and yield its JSON. If the block cannot parse that, raise EffectFailed."""
        told = self._run(name, address, command, given, timeout_s)
        with parsing_response(name, f"thems-release {command[0]}", StepFailed):
            yield told

    def _run(
        self, name: str, address: str, command: list[str], given: str | IO[bytes] = "", timeout_s: float = 30.0
    ) -> dict[str, Any]:
        code, told = self._ssh.run_json(name, address, ["sudo", PROGRAM, *command], given, timeout_s)
        if code == UNEXPECTED:
            raise Transient(name, f"{told['error']}.")
        if code:
            remedy = "Visitors still get the release before. Mend it, or take its part off the site's list."
            raise StepFailed(name, f"{told['error'].rstrip('.')}.", remedy, "release-failed")
        return told


def _known_flag(known: bool) -> list[str]:
    return ["--known"] if known else []


def _parse_installed(told: dict[str, Any]) -> InstalledReleases:
    return InstalledReleases(
        expect(told["current"], str), frozenset(expect(told["kept"], list)), str(told.get("slow", ""))
    )
