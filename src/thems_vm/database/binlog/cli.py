"""Binlog archiver: cut the local member's binary log into segments, and upload them. Prints JSON.

Every member archives all transactions, so the archive depends on no single node. A member that takes writes cuts a
segment every five seconds, the others every minute. A segment is a binlog file with whole transactions, compressed
with gzip and, for a bucket, encrypted with age. It waits in the spool directory until it is uploaded. Without an S3
key, it stays there for two days, and the control node collects it.
core/roles/database/archive.py explains the names.

Exit codes: 0 success · 2 invalid input · 11 failure, {"error": ...}.
"""

import argparse
import base64
import hashlib
import json
import os
import re
import sys
import tarfile
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from thems_vm.common.errors import CommandFailed
from thems_vm.common.output import print_result
from thems_vm.common.process import execute
from thems_vm.common.systemd import is_unit_active, log_error
from thems_vm.database.binlog.segments import (
    Settings,
    cut,
    format_time,
    limit_spool,
    list_files,
    list_spool,
    query_status,
)
from thems_vm.database.results import Spool

SETTINGS = "/etc/mysql/thems/binlog.json"
WRITER_S, READER_S = 5.0, 60.0  # between two segments


def upload(target: Settings, path: Path) -> None:
    """Upload a segment. Try each endpoint and secret, and remember what works. Raise CommandFailed if nothing does."""
    with path.open("rb") as file:
        sha256 = hashlib.file_digest(file, "sha256").hexdigest()
        file.seek(0)
        md5 = base64.b64encode(hashlib.file_digest(file, "md5").digest()).decode()  # Object Lock requires it
    key = f"{target['bucket']}/{target['prefix']}{path.name[:8]}/{path.name[9:11]}/{path.name}"
    command = ["curl", "--silent", "--show-error", "--fail-with-body", "--config", "-", "--upload-file", str(path)]
    command += ["--connect-timeout", "2", "--speed-time", "5", "--speed-limit", "1000", "--write-out", " %{http_code}"]
    command += ["--aws-sigv4", f"aws:amz:{target['region']}:s3", "--header", f"x-amz-content-sha256: {sha256}"]
    command += ["--header", f"Content-MD5: {md5}", *(["--cacert", target["ca_file"]] if target["ca_file"] else [])]
    errors = list[str]()
    for _ in range(len(target["endpoints"]) * len(target["secrets"])):
        endpoint, login = target["endpoints"][0], "user = " + json.dumps(f"{target['user']}:{target['secrets'][0]}")
        process = execute(*command, f"{endpoint}/{key}", given=login, timeout_s=None)
        if not process.returncode and process.stdout.endswith(" 200"):
            return
        code = re.search(r"<Code>(\w+)", process.stdout)
        reason = code[1] if code else process.stderr.strip()[-200:] or f"HTTP {process.stdout[-3:]}"
        errors.insert(0 if code else len(errors), f"{endpoint}: {reason}")
        tried = target["secrets" if reason == "SignatureDoesNotMatch" else "endpoints"]
        tried.append(tried.pop(0))
    raise CommandFailed(errors[0])


def upload_forever(settings: Settings, wake: threading.Event) -> None:
    """Upload the spool, oldest first, whenever `wake` is set. After a failure, try again."""
    while True:
        wake.wait(WRITER_S)
        wake.clear()
        with reporting(settings, "upload"):
            for path in list_spool(settings):
                with suppress(FileNotFoundError):  # `limit_spool` has deleted it
                    upload(settings["upload"], path)
                    path.unlink()


def serve(settings: Settings) -> None:
    """Archive until the process is killed."""
    wake, sent, seen = threading.Event(), "", (Path(), 0)
    last_cut = last_limit = -READER_S
    uploader = threading.Thread(target=upload_forever, args=(settings, wake), daemon=True)
    if settings["upload"]:
        uploader.start()
    else:  # the backups may have moved from a bucket to a directory, and nothing else would clear it
        Path(settings["state"], "upload.error").unlink(missing_ok=True)
    while uploader.is_alive() or not settings["upload"]:
        began, now = time.monotonic(), time.time()
        is_due = began - last_cut >= READER_S
        with reporting(settings, "cut"):
            newest = next(((path, path.stat().st_size) for path in reversed(list_files(settings))), (Path(), 0))
            if began - last_limit >= READER_S:
                limit_spool(settings)
                last_limit = began
            if is_due or newest != seen:
                status, sent_before, seen = query_status(settings), sent, newest
                sent = status.get("wsrep_replicated", "")
                if is_due or not sent or sent != sent_before:  # the server is down, or it takes writes
                    cut(settings, status, now)
                    last_cut = began
                    wake.set()
        time.sleep(max(0.0, began + WRITER_S - time.monotonic()))
    raise CommandFailed("the uploader has ended")


@contextmanager
def reporting(settings: Settings, task: str) -> Iterator[None]:
    """Keep the task's latest error in a file for `show`, and log each new one. Success clears it."""
    file, error = Path(settings["state"], f"{task}.error"), ""
    try:
        yield
    except (CommandFailed, OSError) as failure:
        error = f"its binlog cannot be {'uploaded' if task == 'upload' else 'read'} ({failure})"
    with suppress(OSError):
        if error and not file.exists():
            log_error(error)
        file.write_text(error) if error else file.unlink(missing_ok=True)


def show(settings: Settings, since: float) -> Spool:
    """Return the segments from `since` (Unix time) on, and any problem."""
    problems = [file.read_text() for file in sorted(Path(settings["state"]).glob("*.error"))]
    if query_status(settings).get("log_bin") == "OFF":
        problems.append("its binlog is off until the database restarts")
    if not is_unit_active("thems-binlog.service"):
        problems.append("thems-binlog.service is not running")
    names = [path.name for path in list_spool(settings) if path.name >= format_time(since)]
    return Spool(next(iter(problems), ""), names)


def send(settings: Settings) -> None:
    """Write the segments that stdin names, one on each line, to stdout as tar."""
    names = set(sys.stdin.read().split())
    with tarfile.open(fileobj=sys.stdout.buffer, mode="w|") as archive:
        for path in (path for path in list_spool(settings) if path.name in names):
            with suppress(FileNotFoundError), path.open("rb") as file:  # unless it was uploaded meanwhile
                archive.addfile(archive.gettarinfo(arcname=path.name, fileobj=file), file)


def become_owner(folder: Path) -> None:
    """If this is root, continue as the directory's owner, so that the service can use the new files."""
    status = folder.stat()
    if os.geteuid() == 0 and status.st_uid:
        os.setgroups([])
        os.setgid(status.st_gid)
        os.setuid(status.st_uid)
        os.environ.update(HOME=str(folder), USER=folder.owner(), LOGNAME=folder.owner())


def read_settings(file: Path) -> Settings:
    """Return the settings, with `upload.secrets`: during a key rotation, the store still has the previous one."""
    settings: Settings = json.loads(file.read_text())
    if upload := settings["upload"]:
        upload["secrets"] = [upload["secret"]]
        with suppress(FileNotFoundError, KeyError):
            previous = json.loads(Path(f"{file}.before").read_text())["upload"]["secret"]
            upload["secrets"] += [previous] if previous != upload["secret"] else []
    return settings


def perform(arguments: argparse.Namespace) -> Spool | None:
    settings = read_settings(arguments.settings)
    become_owner(Path(settings["state"]))
    Path(settings["state"], "spool").mkdir(exist_ok=True)
    if arguments.command == "flush":
        now = time.time()
        cut(settings, query_status(settings), now)
    if arguments.command in ("show", "flush"):
        return show(settings, arguments.since)
    {"serve": serve, "send": send}[arguments.command](settings)
    return None


def main() -> int:
    os.umask(0o077)
    parser = argparse.ArgumentParser(prog="thems-binlog", description=__doc__.split("\n\n")[0])
    parser.add_argument("--settings", type=Path, default=SETTINGS, metavar="FILE")
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("serve", help="archive continuously; systemd runs this")
    for name, text in (("show", "show the spool and any problem"), ("flush", "cut a segment now, then show")):
        commands.add_parser(name, help=text).add_argument("--since", type=float, default=0, metavar="UNIX_TIME")
    commands.add_parser("send", help="write the segments that stdin names to stdout (tar)")
    return print_result(lambda: perform(parser.parse_args()))
