"""Unpacking and removing releases. None of this affects the live one."""

import gzip
import hashlib
import json
import os
import re
import shutil
import sys
import tarfile
from argparse import Namespace
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import IO, cast

from thems_vm.common.errors import CommandFailed
from thems_vm.common.files import write_durably
from thems_vm.web.release.layout import (
    BEFORE,
    CURRENT,
    MOUNTS,
    RELEASES,
    SECRETS,
    SETTINGS,
    SHOP,
    STANDBY_PHP,
    get_archive,
    get_folder,
    is_installed,
    is_missing_secrets,
    read_manifest,
    run_patiently,
)
from thems_vm.web.release.opcache import reload_php, restart_php
from thems_vm.web.release.status import show
from thems_vm.web.results import Releases

INSTALLING = SHOP / "installing-packages"  # exists until the packages are installed and PHP has loaded them
QUIET = ("env", "DEBIAN_FRONTEND=noninteractive")
APT = (*QUIET, "apt-get", "-qq", "-oDPkg::Lock::Timeout=300", "-oDPkg::Use-Pty=0", "-oDPkg::Options::=--force-confold")
KEPT = 3  # releases, besides the one in use
# Checks the syntax of PHP files without running them; prints each file's first error.
PARSE = """
$files = new RecursiveIteratorIterator(new RecursiveDirectoryIterator($argv[1], FilesystemIterator::SKIP_DOTS));
foreach ($files as $file) {
    if ($file->getExtension() !== 'php') continue;
    try { token_get_all(file_get_contents($file), TOKEN_PARSE); }
    catch (ParseError $error) {
        echo substr($file, strlen($argv[1]) + 1), ' line ', $error->getLine(), ': ', $error->getMessage(), "\\n";
    }
}
"""


def install(arguments: Namespace) -> Releases:
    """Unpack the archive on stdin, unless the release is already installed. The live release is not affected."""
    name = arguments.name
    if not is_installed(RELEASES / name):
        new, archive = RELEASES / f".{name}", get_archive(name)
        shutil.rmtree(new, ignore_errors=True)
        archive.parent.mkdir(mode=0o700, exist_ok=True)
        with archive.with_suffix(".new").open("wb") as file:
            shutil.copyfileobj(sys.stdin.buffer, file)
        if unpack(archive.with_suffix(".new"), new) != name:
            shutil.rmtree(new)
            raise CommandFailed("the archive's checksum does not match the release name")
        if not arguments.known:
            check_syntax(new)
        install_packages(read_manifest(new).get("packages", []))
        os.sync()
        archive.with_suffix(".new").rename(archive)
        run_patiently(*MOUNTS, "remove", name)
        new.rename(RELEASES / name)
    run_patiently(*MOUNTS, "mount")
    prune_releases(name)
    return replace(show(arguments), needs_secrets=is_missing_secrets(RELEASES / name))


def install_packages(names: list[str]) -> None:
    """Install the missing ones of these Debian packages, and let PHP load new extensions. Nothing is ever removed."""
    if not names:
        return
    listed = run_patiently("dpkg-query", "--show", "--showformat=${db:Status-Status}, ${Package}, ${Provides}\n")
    there = re.findall(r", ([^ ,]+)", " ".join(re.findall(r"^installed,.*", listed, re.MULTILINE)))
    if INSTALLING.exists():
        run_patiently(*QUIET, "dpkg", "--force-confold", "--configure", "--pending", ok=(0, 1, 2))
    elif set(names) <= set(there):
        return
    INSTALLING.touch()
    missing = [name for name in names if name not in there]
    try:
        run_patiently(*APT, "update", ok=(0, 100))  # the lists that it has may do
        run_patiently(
            *APT, "--no-install-recommends", "--no-remove", "-oAPT::Cmd::Pattern-Only=true", "install", "--", *missing
        )
    except CommandFailed as error:
        raise CommandFailed(f"apt cannot install {', '.join(missing)}: {str(error).partition(': ')[2]}") from None
    run_patiently("systemctl", "reload-or-restart", "php-fpm")  # has the staging pool
    reload_php(Namespace())
    restart_php(STANDBY_PHP)  # waits for it: the deployment needs it next
    INSTALLING.unlink()


def store_secrets(arguments: Namespace) -> Releases:
    """Store a release's secret constants, a JSON object on stdin, where only PHP can read them."""
    path, group = SECRETS / f"{get_folder(arguments.name).name}.json", SETTINGS.stat().st_gid
    SECRETS.mkdir(exist_ok=True)  # the directory above is closed to others
    write_durably(path, json.dumps(json.load(sys.stdin)), 0o640, group)
    return show(arguments)


class HashingReader:
    """A stream wrapper that computes the SHA-256 of everything read from it."""

    def __init__(self, stream: gzip.GzipFile) -> None:
        self.stream, self.digest = stream, hashlib.sha256()

    def read(self, size: int = -1) -> bytes:
        data = self.stream.read(size)
        self.digest.update(data)
        return data


def unpack(archive: Path, folder: Path) -> str:
    """Unpack an archive, which may contain only regular files, into a new directory; return the tar's SHA-256."""
    folder.mkdir()
    try:
        with gzip.open(archive) as stream:
            content = HashingReader(stream)
            with tarfile.open(fileobj=cast("IO[bytes]", content), mode="r|") as files:
                for entry in files:
                    packed = files.extractfile(entry) if entry.isreg() else None
                    if packed is None or ".." in entry.name.split("/") or entry.name.startswith("/"):
                        raise CommandFailed(f"the archive has an unsafe or non-regular entry: {entry.name!r}")
                    path = folder / entry.name
                    path.parent.mkdir(parents=True, exist_ok=True)
                    with path.open("wb") as file:
                        shutil.copyfileobj(packed, file)
                    if path.suffix in (".css", ".js"):
                        date_by_content(path)
            while content.read(1 << 20):
                pass
    except (OSError, EOFError, tarfile.TarError) as error:
        raise CommandFailed(f"the archive cannot be unpacked: {error}") from None
    return content.digest.hexdigest()


def date_by_content(path: Path) -> None:
    """Derive a file's mtime from its content, within 2001 to 2018.

    Themes and plugins put it into URLs (`?ver=`). Those must be the same on all web servers, and change with the file.
    """
    at = 10**9 + int.from_bytes(hashlib.sha256(path.read_bytes()).digest()[:4]) // 8
    os.utime(path, (at, at))


def check_syntax(folder: Path) -> None:
    """Remove `folder` and raise CommandFailed if a PHP file has a syntax error, which would surface only when used."""
    errors = run_patiently("php", "-r", PARSE, "--", folder).splitlines()
    if errors:
        shutil.rmtree(folder)
        raise CommandFailed(f"PHP cannot parse {len(errors)} files: {'; '.join(errors[:3])}")


def prune_releases(new: str) -> None:
    """Remove the oldest releases, but never `new`, the live one or the previous one."""
    installed = sorted(filter(is_installed, RELEASES.iterdir()), key=lambda path: path.stat().st_mtime)
    removable = [path for path in installed if path.name not in (new, CURRENT.resolve().name, BEFORE.resolve().name)]
    for path in removable[: max(0, len(removable) - KEPT + 1)]:
        get_archive(path.name).unlink()
        (SECRETS / f"{path.name}.json").unlink(missing_ok=True)
        run_patiently(*MOUNTS, "remove", path.name)
        with suppress(FileExistsError):
            path.symlink_to("../current")  # for absolute paths that plugins have stored


def export(arguments: Namespace) -> None:
    """Write a release's archive to stdout, for another web server."""
    get_folder(arguments.name)
    with get_archive(arguments.name).open("rb") as file:
        shutil.copyfileobj(file, sys.stdout.buffer)
