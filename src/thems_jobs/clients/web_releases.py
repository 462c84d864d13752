"""Releases on the web servers, managed over SSH through the `thems-release` script of the web role."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import IO, TYPE_CHECKING, Any

from thems_jobs.core.shop.backlog import QueuedEmails, StuckPayments
from thems_jobs.core.shop.deploy import InstalledReleases
from thems_jobs.core.shop.inspection import Inspection, RefusedWrite, explain_uncached
from thems_jobs.errors import StepFailed, Transient, expect, parsing_response
from thems_jobs.results import parse_result
from thems_vm.common.errors import PRECONDITION
from thems_vm.web.results import Changes, HookWarnings, Releases, StagingReport

if TYPE_CHECKING:
    import subprocess

    from thems_jobs.clients.ssh import Ssh

PROGRAM = "/usr/local/sbin/thems-release"
INSTALL_S = 900.0  # a release with many plugins has 37,000 files
MIGRATE_S = 1800.0  # altering a large table can take this long
SWITCH_S = 120.0  # the first pages of a new release take seconds each


class WebReleases:
    """Client for `thems-release` on the web servers. All subcommands are idempotent."""

    def __init__(self, ssh: Ssh) -> None:
        self._ssh = ssh

    def fetch_state(self, name: str, address: str) -> InstalledReleases:
        """Return a web server's installed releases. Raise Unreachable or StepFailed if the query fails."""
        with self._calling(name, address, ["show"]) as result:
            return _parse_installed(result)

    def list_modified_files(self, name: str, address: str) -> tuple[str, ...]:
        """Return the files of the active release that were modified on the server."""
        with self._calling(name, address, ["changes"]) as result:
            return tuple(parse_result(Changes, result).changes)

    def fetch_mail_queue(self, name: str, address: str) -> QueuedEmails:
        """Return the state of the email queue for the SMTP relay."""
        with self._calling(name, address, ["mails"]) as result:
            return QueuedEmails(int(result["waiting"]), float(result["since"]), str(result["why"]))

    def fetch_stuck_payments(self, name: str, address: str) -> StuckPayments:
        """Return the number of orders with a stuck payment, and since when."""
        with self._calling(name, address, ["payments"]) as result:
            return StuckPayments(int(result["orders"]), float(result["since"]))

    def install(self, name: str, address: str, release: str, archive: IO[bytes], known: bool) -> bool | None:
        """Unpack a release and install its Debian packages without affecting traffic. Return whether it needs secrets.

        None comes from a web server that predates both. Unless the release is `known` to work, lint it and raise
        StepFailed on a PHP syntax error.
        """
        with self._calling(name, address, ["install", release, *_known_flag(known)], archive, INSTALL_S) as result:
            return parse_result(Releases, result).needs_secrets

    def store_secrets(self, name: str, address: str, release: str, values: Mapping[str, str]) -> None:
        """Give a web server the secret constants of a release that it has unpacked."""
        self._run(name, address, ["secrets", release], json.dumps(values))

    def start_export(self, address: str, release: str) -> subprocess.Popen[bytes]:
        """Start writing a release's archive to standard output."""
        return self._ssh.spawn(address, ["sudo", PROGRAM, "give", release])

    def serve_staging(self, name: str, address: str, release: str, site: Mapping[str, Any]) -> Mapping[str, Any]:
        """Migrate the staging database named in `site`, then serve a release from a temporary VM.

        Return the script's result. Its `locked_s` is how long the schema changes would have blocked all writes.
        """
        with self._calling(name, address, ["attempt", release], json.dumps(site), MIGRATE_S) as result:
            return {**result, "locked_s": float(result["locked_s"])}

    def inspect_staging(self, name: str, address: str) -> Inspection:
        """Return where the release on staging could not write so far, and which of its pages cannot be cached."""
        with self._calling(name, address, ["inspect"], "", INSTALL_S) as result:
            seen = parse_result(StagingReport, result)
            uncached = {page: explain_uncached(*reply) for page, reply in seen.pages.items()}
            return Inspection(frozenset(RefusedWrite(*write) for write in seen.writes), uncached)

    def migrate(self, name: str, address: str, release: str, site: Mapping[str, Any]) -> Mapping[str, Any]:
        """Run a release's database migrations. `site` has the title, language and initial administrator."""
        with self._calling(name, address, ["migrate", release], json.dumps(site), MIGRATE_S) as result:
            return {**result, "php": expect(result["php"], str)}

    def run_rollback_hooks(self, name: str, address: str, release: str, undone: str) -> list[str]:
        """Run the plugins' hooks and restore WP-Cron events for a rollback from `undone`. Return the warnings."""
        with self._calling(name, address, ["go-back", release, "--from", undone], "", SWITCH_S) as result:
            return [one.replace("ssh NAME", f"ssh {name}") for one in parse_result(HookWarnings, result).warnings]

    def activate(self, name: str, address: str, release: str, known: bool) -> InstalledReleases:
        """Switch a web server's traffic to a release. Unless it is `known` to work, smoke-test it first."""
        try:
            with self._calling(name, address, ["switch", release, *_known_flag(known)], "", SWITCH_S) as result:
                return _parse_installed(result)
        except StepFailed as error:
            error.remedy = (
                "It was not switched. Check the database with thems-jobs status. If a new release is at fault: "
                "thems-jobs wordpress-rollback"
            )
            raise

    @contextmanager
    def _calling(
        self, name: str, address: str, command: list[str], stdin: str | IO[bytes] = "", timeout_s: float = 30.0
    ) -> Iterator[dict[str, Any]]:
        """Run a subcommand and yield its JSON. Raise StepFailed if the `with` block cannot parse it."""
        result = self._run(name, address, command, stdin, timeout_s)
        with parsing_response(name, f"thems-release {command[0]}", StepFailed):
            yield result

    def _run(
        self, name: str, address: str, command: list[str], stdin: str | IO[bytes] = "", timeout_s: float = 30.0
    ) -> dict[str, Any]:
        code, result = self._ssh.run_json(name, address, ["sudo", PROGRAM, *command], stdin, timeout_s)
        if code == PRECONDITION:
            raise Transient(name, f"{result['error']}.")
        if code:
            remedy = "The previous release is still active. Fix the component, or remove it from the site manifest."
            raise StepFailed(name, f"{result['error'].rstrip('.')}.", remedy, "release-failed")
        return result


def _known_flag(known: bool) -> list[str]:
    return ["--known"] if known else []


def _parse_installed(result: dict[str, Any]) -> InstalledReleases:
    seen = parse_result(Releases, result)
    return InstalledReleases(seen.current, frozenset(seen.kept), seen.slow)
