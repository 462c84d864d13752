"""The effects of `incident` that no other job has: evidence, the end of all sessions, and new secrets."""

import fcntl
import hashlib
import shlex
import shutil
import signal
import subprocess
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO

from thems_jobs import resources
from thems_jobs.clients.backups.bucket import encrypt_file
from thems_jobs.core.facts import Machine
from thems_jobs.core.planners.incident import list_known_secrets
from thems_jobs.core.preset import BACKUPS
from thems_jobs.core.record import Record
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.roles.database.orders import PREFIX_QUERY
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.schema.shop import ShopConfig
from thems_jobs.core.shop.extras import KEYS
from thems_jobs.core.shop.lockfile import SITE, Lock
from thems_jobs.errors import Refused, StepFailed, ThemsError
from thems_jobs.ops.binlog_archive import get_backups
from thems_jobs.ops.chores.dump import build_dump_command
from thems_jobs.ops.chores.sessions import CLIENT, choose_member
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.init.secrets import make_directory, replace_password
from thems_jobs.ops.release_history import read_current
from thems_jobs.ops.shop.repository import SiteFiles

TIMEOUT_S = 600.0
WEB_EVIDENCE_S = 120.0  # for each web server: its intruder must not delay the rest
BATCH = 1000  # rows of one write set
# By the table, without its prefix: the rows that let someone in without a password, and how to revoke them.
CREDENTIALS = (
    ("usermeta", "meta_key IN ('session_tokens', '_application_passwords')", "DELETE FROM {}"),
    ("users", "user_activation_key != ''", "UPDATE {} SET user_activation_key = ''"),
)


def get_evidence_folder(platform: Platform, platform_file: Path) -> Path:
    """Return the default directory for evidence: the share of the audit log, or else one that git ignores."""
    return Path(platform.audit_folder) if platform.audit_folder else platform_file.absolute().parent / BACKUPS


@contextmanager
def lock_response(platform_file: Path) -> Iterator[None]:
    """Raise Refused if another `incident` runs with this platform file.

    The lease would not do: a run releases it between its stages, and the other one would build VMs with secrets that
    the database does not know yet.
    """
    with platform_file.open() as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            remedy = "Let it finish: thems-jobs status shows its progress. Nothing was changed."
            raise Refused("incident", "incident", "another one is already running.", remedy) from error
        except OSError:  # NFS locks only files that are open for writing. That must not stop the response.
            pass
        yield


def save_evidence(platform: Platform, clients: Clients, web: Sequence[Machine], folder: Path) -> list[str]:
    """Write an archive of each web server, a database dump and their checksums to a new directory.

    They are encrypted if backups are. Return a warning for each web server that is left out.
    Raise ThemsError if the dump fails.
    """
    cluster, warnings = get_cluster_config(platform), list[str]()
    assert cluster  # noqa: S101 - a shop needs one
    key_file = Path(cluster.backup.encryption_key_file) if cluster.backup and cluster.backup.bucket else None
    make_directory(folder)
    script = resources.find_resource("web", "evidence.sh").read_text()
    for machine in web:
        try:
            _save(clients, machine, script, folder / f"{machine.name}.tar.gz", key_file, WEB_EVIDENCE_S)
        except ThemsError as error:
            warnings.append(f"The evidence from {machine.name} is missing or incomplete: {error.detail}")
    dump = shlex.join(build_dump_command(cluster.flavour, cluster.application.database))
    member = choose_member(platform, clients, writes=False)
    _save(clients, member, f"set -o pipefail; {dump} | gzip -3", folder / "database.sql.gz", key_file)
    return warnings


def _save(
    clients: Clients, machine: Machine, script: str, file: Path, key_file: Path | None, limit_s: float | None = None
) -> None:
    """Write the output of a root's script to a file, and add that to SHA256SUMS. Raise StepFailed or Unreachable."""
    file = file.with_name(f"{file.name}.age") if key_file else file
    try:
        with clients.ssh.spawn(machine.address, ["sudo", "bash", "-c", script]) as process, file.open("xb") as target:
            _copy(machine.name, process, target, key_file, limit_s)
        with file.open("rb") as written, file.with_name("SHA256SUMS").open("a") as sums:
            sums.write(f"{hashlib.file_digest(written, 'sha256').hexdigest()}  {file.name}\n")
    except OSError as error:
        remedy = "Name another directory with --evidence."
        raise StepFailed(str(file), f"it cannot be written ({error.strerror or error}).", remedy, "incident") from error


def _copy(
    name: str, process: "subprocess.Popen[bytes]", target: IO[bytes], key_file: Path | None, limit_s: float | None
) -> None:
    assert process.stdout  # noqa: S101 - it is a pipe
    deadline = threading.Timer(limit_s or threading.TIMEOUT_MAX, process.kill)
    deadline.daemon = True
    deadline.start()
    try:
        if key_file:
            encrypt_file(process.stdout, target, key_file)
        else:
            shutil.copyfileobj(process.stdout, target)
        error = process.communicate()[1].decode(errors="replace").strip()
    finally:
        deadline.cancel()
        process.kill()
    if process.returncode:
        error = f"it took more than {limit_s:g} s." if limit_s and process.returncode == -signal.SIGKILL else error
        raise StepFailed(name, f"its evidence broke off: {error[-300:]}", "Run the same command again.", "incident")


def end_sessions(platform: Platform, clients: Clients, prefix: str) -> None:
    """Log everybody out, and revoke application passwords and password reset links. Raise ThemsError.

    `prefix` is that of the tables; "" finds it. It runs on the writer, as the shop's password may be half rotated.
    """
    cluster, writer = get_cluster_config(platform), choose_member(platform, clients, writes=True)
    assert cluster  # noqa: S101 - a shop needs one
    command = ["sudo", "sh", "-c", f'{CLIENT} --batch --skip-column-names "$1"', "sh", cluster.application.database]

    def run(sql: str) -> str:
        done = clients.ssh.run(writer.address, command, sql, TIMEOUT_S)
        if done.code:
            detail = f"the sessions were not ended: {done.error.strip()[-300:]}"
            raise StepFailed(writer.name, detail, "Run the same command again.", "incident")
        return done.output.strip()

    prefix = prefix or run(PREFIX_QUERY)
    for table, condition, statement in CREDENTIALS:
        count = int(run(f"SELECT COUNT(*) FROM {prefix}{table} WHERE {condition}"))  # noqa: S608
        batch = f"{statement.format(prefix + table)} WHERE {condition} LIMIT {BATCH};"
        run(batch * (count // BATCH + 2))  # one more for those that arrive meanwhile


def generate_secrets(platform: Platform) -> None:
    """Replace the files of the secrets that a web server knows. `provision` applies them. Raise StepFailed."""
    for file in list_known_secrets(platform):
        replace_password(Path(file))


def read_live_lock(platform: Platform, clients: Clients, record: Record) -> Lock:
    """Return the lock of the live release. It is empty if neither the history nor the lock file can tell."""
    with suppress(ThemsError):
        if backups := get_backups(clients):
            return read_current(platform, backups.journal, record.delivered).live_lock
    return Lock()


def warn_of_own_salts(shop: ShopConfig, live: Lock) -> list[str]:
    """Return a warning if WordPress' keys or salts are constants, so that a new shop key leaves them valid.

    After a restore or a rollback, the `live` release may have constants that the site manifest no longer has.
    """
    known, deploy = "The attacker still knows WordPress' salts", "thems-jobs wordpress-update"
    try:
        constants = SiteFiles(shop).load_manifest().constants
    except ThemsError as error:
        return [f"Check that the site manifest does not set {KEYS[0]} and the other salts. It cannot be read: {error}"]
    if own := ", ".join(name for name in KEYS if name in constants):
        return [f"{known}: the site manifest sets {own}. Remove them from its constants, and run: {deploy}"]
    own = ", ".join(name for name in KEYS if f"{SITE}constants/{name}" in live.parts)
    return [f"{known}: the live release sets {own}. Deploy one without them: {deploy}"] if own else []
