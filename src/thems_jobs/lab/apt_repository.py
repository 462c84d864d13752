"""A small APT repository over HTTP, for tests and for OS updates in a lab without internet access.

As in Debian, the package index lists only the newest version, and the files of older versions remain for a while.
"""

import hashlib
import shutil
import subprocess
import tempfile
import threading
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

SUITES = {"stable": "Debian", "stable-security": "Debian-Security"}  # suite: Label in its Release file
BACKPORTS = "stable-backports"  # unmodified Debian packages, added by `lab zabbix` and `lab packages`
UPDATE_PACKAGE = "lab-news"  # an empty package on every lab VM, so that there is something to update


@dataclass(frozen=True)
class Package:
    """A Debian package. `files` and `settings` (its conffiles) map paths to content; `postinst` is shell code."""

    name: str
    version: str
    files: Mapping[str, str] = field(default_factory=dict)
    settings: Mapping[str, str] = field(default_factory=dict)
    postinst: str = ""
    fields: Mapping[str, str] = field(default_factory=dict)  # additional control fields, such as Depends

    def build(self, folder: Path) -> Path:
        """Build the package in `folder` and return the path of the .deb file."""
        with tempfile.TemporaryDirectory() as scratch:
            tree, control = Path(scratch, "tree"), Path(scratch, "tree", "DEBIAN")
            control.mkdir(parents=True)
            tree.chmod(0o755)
            for path, text in {**self.files, **self.settings}.items():
                (tree / path.lstrip("/")).parent.mkdir(parents=True, exist_ok=True)
                (tree / path.lstrip("/")).write_text(text)
            fields = {
                "Package": self.name, "Version": self.version, "Architecture": "all", "Section": "misc",
                "Priority": "optional", "Maintainer": "Lab <lab@example.com>", "Description": "made by the lab",
                **self.fields,
            }  # fmt: skip
            (control / "control").write_text("".join(f"{key}: {value}\n" for key, value in fields.items()))
            if self.settings:
                (control / "conffiles").write_text("".join(f"{path}\n" for path in self.settings))
            if self.postinst:
                (control / "postinst").write_text(f"#!/bin/sh\nset -e\n{self.postinst}\n")
                (control / "postinst").chmod(0o755)
            file = folder / f"{self.name}_{self.version}_all.deb"
            command = ["dpkg-deb", "--root-owner-group", "-Znone", "--build", str(tree), str(file)]
            subprocess.run(command, check=True, capture_output=True)
        return file


class AptRepository:
    """An APT repository in a directory, served at `url`."""

    def __init__(self, folder: Path, url: str = "") -> None:
        """Create a repository with an empty index. Package files already in `folder` are kept."""
        self.folder, self.url = folder, url
        self._listed: dict[str, dict[str, str]] = {suite: {} for suite in SUITES}  # stanza by package
        (folder / "pool").mkdir(parents=True, exist_ok=True)
        for suite in SUITES:
            self._write(suite)
        if not (folder / "dists" / BACKPORTS).is_dir():
            _write_lists(folder, BACKPORTS, "Debian Backports", ())

    @property
    def sources(self) -> str:
        """The sources.list lines for this repository."""
        return "".join(f"deb [trusted=yes] {self.url}/ {suite} main\n" for suite in (*SUITES, BACKPORTS))

    def publish(self, *packages: Package, security: bool = False, percentage: int | None = None) -> None:
        """Publish these versions in place of the listed ones. `percentage` sets Phased-Update-Percentage."""
        suite = "stable-security" if security else "stable"
        for package in packages:
            stanza = _stanza(self.folder, package.build(self.folder / "pool"))
            if percentage is not None:
                stanza += f"Phased-Update-Percentage: {percentage}\n"
            self._listed[suite][package.name] = stanza
        self._write(suite)

    def remove(self, name: str, version: str) -> None:
        """Delete the file of a version, as Debian does a day or two after it is superseded."""
        (self.folder / "pool" / f"{name}_{version}_all.deb").unlink()

    def _write(self, suite: str) -> None:
        _write_lists(self.folder, suite, SUITES[suite], self._listed[suite].values())


def publish_backports(folder: Path, packages: Iterable[Path]) -> None:
    """Add these .deb files to the backports of the repository in `folder`."""
    target = folder / "pool" / "backports"
    target.mkdir(exist_ok=True)
    # apt requests files by URL, where %3a would be decoded to a colon.
    for package in packages:
        shutil.copy(package, target / package.name.replace("%3a", "-"))
    files = sorted(target.glob("*.deb"))
    _write_lists(folder, BACKPORTS, "Debian Backports", [_stanza(folder, file) for file in files])


def _stanza(folder: Path, file: Path) -> str:
    """Return the Packages stanza of a .deb file in the repository."""
    control = subprocess.run(["dpkg-deb", "--field", str(file)], check=True, capture_output=True, text=True).stdout
    content = file.read_bytes()
    size, digest = len(content), hashlib.sha256(content).hexdigest()
    return f"{control}Filename: {file.relative_to(folder)}\nSize: {size}\nSHA256: {digest}\n"


def _write_lists(folder: Path, suite: str, label: str, stanzas: Iterable[str]) -> None:
    result = subprocess.run(["dpkg", "--print-architecture"], check=True, capture_output=True, text=True)
    architecture = result.stdout.strip()
    top, name = folder / "dists" / suite, f"main/binary-{architecture}/Packages"
    (top / name).parent.mkdir(parents=True, exist_ok=True)
    (top / name).write_text("\n".join(stanzas))
    content = (top / name).read_bytes()
    date = datetime.now(UTC).strftime("%a, %d %b %Y %H:%M:%S UTC")
    (top / "Release").write_text(
        f"Origin: Debian\nLabel: {label}\nSuite: {suite}\nCodename: {suite}\nDate: {date}\n"
        f"Architectures: {architecture}\nComponents: main\n"
        f"SHA256:\n {hashlib.sha256(content).hexdigest()} {len(content)} {name}\n"
    )


class _RequestHandler(SimpleHTTPRequestHandler):
    def do_GET(self) -> None:
        """Always send the file: Last-Modified has one-second resolution and can miss a change."""
        del self.headers["If-Modified-Since"]
        super().do_GET()

    def log_message(self, *_: object) -> None:
        """Suppress the access log."""


@contextmanager
def serve_repository(folder: Path, address: str = "127.0.0.1") -> Iterator[AptRepository]:
    """Create a repository and serve it on an IP address of this thread's network namespace during the block."""
    server = serve(folder, address)
    try:
        yield AptRepository(folder, f"http://{address}:{server.server_address[1]}")
    finally:
        server.shutdown()
        server.server_close()


def serve(folder: Path, address: str, port: int = 0) -> ThreadingHTTPServer:
    """Serve a directory in a background thread. Port 0 selects a free port."""
    server = ThreadingHTTPServer((address, port), partial(_RequestHandler, directory=str(folder)))
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server


def publish_update(archive: AptRepository, files: Mapping[str, str] | None = None) -> Path:
    """Publish the next version of UPDATE_PACKAGE as a security update with these files. Return its .deb file."""
    version = str(len([*archive.folder.glob("pool/*.deb")]) + 1)
    archive.publish(Package(UPDATE_PACKAGE, version, files or {}), security=True)
    return archive.folder / "pool" / f"{UPDATE_PACKAGE}_{version}_all.deb"


def configure_image(archive: AptRepository, package: Path, disk: Path, root: Path) -> None:
    """Make the image `disk`, based on `root`, use only this repository and list the empty `package` as installed."""
    sources, dpkg = Path("etc/apt/sources.list.d/0000sources.list"), Path("var/lib/dpkg")
    layer = disk / "upper"
    for folder in (layer, disk / "work"):
        folder.mkdir()
        folder.chmod(0o755)
    # Copy the parent directories too: their permissions in the upper layer override those of the lower one.
    copy = ["cp", "-a", "--parents", str(sources), str(dpkg / "status"), str(dpkg / "info/dpkg.list"), str(layer)]
    subprocess.run(copy, cwd=root, check=True)
    (layer / sources).write_text(archive.sources)
    control = subprocess.run(["dpkg-deb", "--field", str(package)], check=True, capture_output=True, text=True).stdout
    with (layer / dpkg / "status").open("a") as status:
        status.write(f"{control}Status: install ok installed\n\n")
    (layer / dpkg / "info" / f"{UPDATE_PACKAGE}.list").write_text("/.\n")
