"""The control node's cache of upstream binaries. A missing one is downloaded or built, verified, and then added."""

import errno
import fcntl
import hashlib
import json
import logging
import os
import shutil
import signal
import struct
import subprocess
import tarfile
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import requests
import urllib3
from tenacity import retry, retry_if_exception, stop_after_delay, wait_fixed

from thems_jobs.core.binaries import Binary
from thems_jobs.core.schema.binaries import BinarySource
from thems_jobs.errors import StepFailed
from thems_jobs.netns import use_host_network
from thems_jobs.tls import create_session

TIMEOUT_S = 30.0  # for each read of a download, and for printing a version
BUILD_TIMEOUT_S = 7200.0  # SeaweedFS takes 10 CPU minutes
PROGRESS_S = 30.0  # between progress messages
POLL_S = 0.5
MIB = 1 << 20
# From elf(5): the start of a 64-bit little-endian file, and its e_machine, e_shoff, e_shentsize and e_shnum.
ELF_MAGIC, ELF_HEADER, X86_64 = b"\x7fELF\x02\x01", struct.Struct("<18xH20xQ10xHH2x"), 62

log = logging.getLogger(__name__)


class BinaryUnavailable(StepFailed):
    """A binary cannot be downloaded, built or used. The cache is unchanged."""

    def __init__(self, binary: Binary, detail: str, remedy: str = "") -> None:
        instead = f"Check binaries.{binary.key} in the platform file."
        if binary.source is None:
            instead = f"Install a current Go, or name an upstream release in binaries.{binary.key}."
        super().__init__(binary.name, detail, remedy or instead, reference="binary-unavailable")


class Binaries:
    """The cache, with one directory per binary and pin. Concurrent threads and processes may share it."""

    def __init__(self, folder: Path | None = None) -> None:
        """`folder` defaults to thems-jobs/binaries in the user's cache directory. It is created when needed."""
        home = Path(os.environ.get("XDG_CACHE_HOME") or "~/.cache")
        self._folder = folder or Path(os.path.expanduser(home), "thems-jobs", "binaries").absolute()  # noqa: PTH111
        self._cancelled = threading.Event()
        self._reported_at = 0.0

    def get_path(self, binary: Binary) -> Path:
        """Return the binary's path in the cache, whether or not it exists."""
        return self._folder / f"{binary.name}-{binary.pin}" / binary.name

    def fetch(self, binary: Binary) -> Path:
        """Return the binary's path, after downloading or building it if needed. Raise BinaryUnavailable."""
        path = self.get_path(binary)
        with _translating_errors(binary):
            if path.is_file():
                return path
            path.parent.mkdir(parents=True, exist_ok=True)
            with self._lock(binary), tempfile.TemporaryDirectory(dir=path.parent) as scratch:
                if not path.is_file():
                    with use_host_network():
                        self._create(binary, Path(scratch)).rename(path)
        return path

    def probe(self, binary: Binary) -> str:
        """Describe where `fetch` would get the binary, without downloading or building it. Raise BinaryUnavailable."""
        source = binary.source
        with _translating_errors(binary):
            if self.get_path(binary).is_file():
                return f"cached in {self.get_path(binary).parent}"
            if source is None:
                return f"not cached; {_find_go(binary)} would build it"
            if source.file:
                _check_sha256(binary, source, Path(source.file))
                return f"not cached; {source.file} has the right checksum"
            with use_host_network(), _request(source.url):
                return f"not cached; {source.url} responds"

    def find_defect(self, binary: Binary) -> str:
        """Return a sentence if the cached binary, or else the one in a local release, cannot run on the VMs; or ""."""
        path, release = (
            self.get_path(binary),
            Path(binary.source.file) if binary.source and binary.source.file else None,
        )
        with _translating_errors(binary):
            if path.is_file():
                return describe_defect(path, str(path))
            if release is None:
                return ""
            if not tarfile.is_tarfile(release):
                return describe_defect(release, str(release))
            with tempfile.TemporaryDirectory() as scratch:
                _unpack(binary, release, Path(scratch, binary.name))
                return describe_defect(Path(scratch, binary.name), f"{binary.name} in {release}")

    def cancel(self) -> None:
        """Stop downloads and builds."""
        self._cancelled.set()

    @contextmanager
    def _lock(self, binary: Binary) -> Iterator[None]:
        with self.get_path(binary).with_name("lock").open("w") as lock:
            while True:
                with suppress(BlockingIOError):
                    fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                    break
                self._report(binary, lambda: "waiting for another run that is fetching it")
                self._cancelled.wait(POLL_S)
            yield

    def _report(self, binary: Binary, describe: Callable[[], str]) -> None:
        """Log the progress, at most every PROGRESS_S. Raise BinaryUnavailable if the run was cancelled."""
        if self._cancelled.is_set():
            raise BinaryUnavailable(binary, "cancelled.", "Run the command again.")
        if not self._reported_at or time.monotonic() - self._reported_at >= PROGRESS_S:
            self._reported_at = time.monotonic()
            log.warning("%s: %s", binary.name, describe())

    def _create(self, binary: Binary, scratch: Path) -> Path:
        """Return the verified binary, written to `scratch`."""
        target, source = scratch / binary.name, binary.source
        if source is None:
            self._build(binary, target)
        else:
            release = scratch / "release"  # a private copy cannot change between the check and its use
            if source.file:
                shutil.copyfile(source.file, release)
            else:
                self._download(binary, source.url, release)
            _check_sha256(binary, source, release)
            _unpack(binary, release, target)
        target.chmod(0o755)
        if binary.version_argument:
            _check_version(binary, target)
        with target.open("rb") as file:
            os.fsync(file.fileno())  # the cache is trusted, even after a power failure
        return target

    def _download(self, binary: Binary, url: str, target: Path) -> None:
        with _request(url) as response, target.open("wb") as file:
            # The bytes as sent: some servers label a .tar.gz as gzip-encoded, and decoding would change its checksum.
            while chunk := response.raw.read(MIB, decode_content=False):
                file.write(chunk)
                self._report(binary, lambda: f"downloading {url}, {file.tell() // MIB} MiB so far")

    def _build(self, binary: Binary, target: Path) -> None:
        """Build inside the downloaded module: `go install` refuses modules with `replace` directives."""
        module, go = binary.module, _find_go(binary)
        if module is None:
            raise ValueError(f"{binary.name} has neither a source nor a Go module")
        name = f"{module.path}@{module.version}"
        log.warning("%s: building it from %s. This takes minutes, once on each control node.", binary.name, name)
        self._reported_at = time.monotonic()
        download = [go, "mod", "download", "-modcacherw", "-json", name]
        found = json.loads(self._run_go(binary, download, target.parent))
        if found["Sum"] != module.checksum:
            detail = f"{name} has the checksum {found['Sum']}, expected {module.checksum}."
            raise BinaryUnavailable(binary, detail, "Do not use this source. Check GOPROXY.")
        options = ["-v", "-mod=readonly", "-modcacherw", "-buildvcs=false", "-trimpath", "-ldflags=-s -w"]
        options.append("-gcflags=all=-dwarf=false")  # the linker would drop it; a tenth of the CPU time
        build = [go, "build", *options, f"-tags={binary.tags}", "-o", str(target), binary.package]
        self._run_go(binary, build, Path(found["Dir"]))

    def _run_go(self, binary: Binary, command: list[str], folder: Path) -> str:
        """Run Go in a directory and return its standard output. Go exits if this process is killed."""
        environment = {
            "GOMODCACHE": str(self._folder / "go-modules"),
            **os.environ,
            "CGO_ENABLED": "0",
            "GOWORK": "off",
        }
        deadline, messages = time.monotonic() + BUILD_TIMEOUT_S, self.get_path(binary).with_name("build.log")
        with messages.open("w") as errors, subprocess.Popen(
            ["setpriv", "--pdeathsig", "TERM", *command], cwd=folder, env=environment, text=True,
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=errors, start_new_session=True,
        ) as process:  # fmt: skip
            try:
                while time.monotonic() < deadline:
                    self._report(binary, lambda: f"still building: {_get_last_line(messages.read_text())}")
                    with suppress(subprocess.TimeoutExpired):
                        output = process.communicate(timeout=POLL_S)[0]
                        break
                else:
                    raise BinaryUnavailable(binary, f"Go did not finish within {BUILD_TIMEOUT_S:g} s; see {messages}.")
            finally:
                if process.poll() is None:
                    os.killpg(process.pid, signal.SIGKILL)
        if process.returncode:
            reason = json.loads(output).get("Error", "") if output else _get_last_line(messages.read_text())
            raise BinaryUnavailable(binary, f"Go failed: {' '.join(reason.split())} (log: {messages}).")
        return output


def describe_defect(path: Path, name: str) -> str:
    """Return a sentence about `name` unless the file is a whole Linux executable for x86-64; or "". Raise OSError."""
    with path.open("rb") as file:
        header = file.read(ELF_HEADER.size)
    if len(header) < ELF_HEADER.size or not header.startswith(ELF_MAGIC):
        return f"{name} is {'not a 64-bit Linux executable' if header else 'an empty file'}."
    machine, sections_at, section_size, sections = ELF_HEADER.unpack(header)
    if machine != X86_64:
        return f"{name} is for another architecture than the VMs' x86-64."
    return f"{name} is truncated." if path.stat().st_size < sections_at + section_size * sections else ""


@contextmanager
def _translating_errors(binary: Binary) -> Iterator[None]:
    try:
        yield
    except (requests.RequestException, urllib3.exceptions.HTTPError) as error:
        raise BinaryUnavailable(binary, f"the download failed: {error}") from error
    except (tarfile.TarError, EOFError) as error:
        raise BinaryUnavailable(binary, f"the archive cannot be read: {error}") from error
    except OSError as error:
        remedy = "Check the path, its permissions and the free disk space."
        raise BinaryUnavailable(binary, f"{error.filename or 'the cache'}: {error.strerror}.", remedy) from error


@contextmanager
def _request(url: str) -> Iterator[requests.Response]:
    """Yield a successful response whose body is not read yet."""
    headers = {"Accept-Encoding": "identity"}
    with create_session() as session, session.get(url, headers=headers, stream=True, timeout=TIMEOUT_S) as response:
        response.raise_for_status()
        yield response


def _find_go(binary: Binary) -> str:
    if go := shutil.which("go"):
        return go
    raise BinaryUnavailable(binary, "it is not cached, the platform file names no release, and `go` is not installed.")


def _get_last_line(text: str) -> str:
    return text.strip().rpartition("\n")[2]


def _check_sha256(binary: Binary, source: BinarySource, release: Path) -> None:
    with release.open("rb") as file:
        found = hashlib.file_digest(file, "sha256").hexdigest()
    if found != source.sha256:
        detail = f"{source.url or source.file} has the SHA-256 {found}, expected {source.sha256}."
        raise BinaryUnavailable(binary, detail, "Compare both with upstream's release page. The file was not used.")


def _unpack(binary: Binary, release: Path, target: Path) -> None:
    """Write the binary to `target`: the archive's member of that name, or the release itself if it is no archive."""
    if not tarfile.is_tarfile(release):
        release.rename(target)
        return
    with tarfile.open(release) as archive:
        for member in archive:
            is_wanted = Path(member.name).name in (binary.name, *binary.other_names)
            if is_wanted and member.isfile() and (content := archive.extractfile(member)):
                with target.open("wb") as file:
                    shutil.copyfileobj(content, file)
                return
    raise BinaryUnavailable(binary, f"the archive contains no file named {binary.name}.")


# A process that another thread forks while the file is written keeps it open for writing, until its own exec.
@retry(
    retry=retry_if_exception(lambda error: isinstance(error, OSError) and error.errno == errno.ETXTBSY),
    wait=wait_fixed(0.1),
    stop=stop_after_delay(TIMEOUT_S),
    reraise=True,
)
def _read_version(path: Path, argument: str) -> str:
    return subprocess.run([path, argument], capture_output=True, errors="replace", timeout=TIMEOUT_S, check=True).stdout


def _check_version(binary: Binary, path: Path) -> None:
    """Run the binary, which therefore must match the control node's architecture as well as the VMs'."""
    try:
        output = _read_version(path, binary.version_argument)
    except (OSError, subprocess.SubprocessError) as error:
        is_no_program = isinstance(error, OSError) and error.errno == errno.ENOEXEC
        reason = "expected a program for its architecture, alone or in a tar archive." if is_no_program else error
        raise BinaryUnavailable(binary, f"it does not run on the control node: {reason}") from error
    if binary.marker not in output:
        version = output.strip().partition("\n")[0]
        raise BinaryUnavailable(binary, f"it says {version!r}, expected {binary.marker}: {binary.marker_meaning}.")
