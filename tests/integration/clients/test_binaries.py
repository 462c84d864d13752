"""The cache of upstream binaries, with real archives, a real HTTP server and the real Go."""

import hashlib
import io
import json
import os
import shutil
import subprocess
import tarfile
import threading
import zipfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from tests.integration.clients.test_ansible import HERE, HOSTS, keep_new_programs_open, write_play
from tests.support.platform_files import whole_example
from thems_jobs.clients.ansible import Ansible
from thems_jobs.clients.binaries import Binaries, BinaryUnavailable
from thems_jobs.clients.ssh import Ssh
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core.binaries import VLAGENT, WEED, Binary, GoModule
from thems_jobs.core.schema.binaries import BinariesConfig, BinarySource
from thems_jobs.netns import CURRENT, use_network
from thems_jobs.ops.binaries import converge_with_binaries

LARGE_DISK = b"#!/bin/sh\necho version 8000GB 4.48 linux amd64\n"
SMALL_DISK = LARGE_DISK.replace(b"8000GB", b"30GB")
# A module like SeaweedFS': it has a `replace` directive, and a build tag selects the offset size.
MODULE = {
    "go.mod": "module example.com/store\n\ngo 1.19\n\nreplace example.com/unused => example.com/other v1.0.0\n",
    "weed/main.go": 'package main\n\nimport "syscall"\n\nfunc main() { syscall.Write(1, []byte(limit)) }\n',
    "weed/large.go": '//go:build 5BytesOffset\n\npackage main\n\nconst limit = "8000GB"\n',
    "weed/small.go": '//go:build !5BytesOffset\n\npackage main\n\nconst limit = "30GB"\n',
}


@dataclass
class Upstream:
    """A server that responds to /release with `content`, and counts those requests."""

    url: str = ""
    content: bytes = b""
    missing_bytes: int = 0
    requests: int = 0

    def publish(self, content: bytes, binary: Binary = WEED) -> Binary:
        self.content = content
        return replace(binary, source=BinarySource(hashlib.sha256(content).hexdigest(), url=self.url))


@pytest.fixture
def upstream() -> Iterator[Upstream]:
    state = Upstream()

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            state.requests += 1
            self.send_response(200 if state.content else 404)
            self.send_header("Content-Length", str(len(state.content) + state.missing_bytes))
            self.end_headers()
            self.wfile.write(state.content)

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        state.url = f"http://127.0.0.1:{server.server_port}/release"
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield state
        server.shutdown()


@pytest.fixture
def cache(tmp_path: Path) -> Binaries:
    return Binaries(tmp_path / "cache")


@pytest.fixture
def module(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Binary:
    """WEED, pinned to a small module in a local Go proxy."""
    if not shutil.which("go"):
        pytest.skip("not run: `go` is not installed")
    (folder := tmp_path / "proxy/example.com/store/@v").mkdir(parents=True)
    (folder / "v1.0.0.mod").write_text(MODULE["go.mod"])
    (folder / "v1.0.0.info").write_text('{"Version": "v1.0.0"}')
    with zipfile.ZipFile(folder / "v1.0.0.zip", "w") as archive:
        for name, text in MODULE.items():
            archive.writestr(f"example.com/store@v1.0.0/{name}", text)
    monkeypatch.setenv("GOPROXY", (tmp_path / "proxy").as_uri())
    monkeypatch.setenv("GOSUMDB", "off")
    monkeypatch.delenv("GOMODCACHE", raising=False)
    command = ["go", "mod", "download", "-modcacherw", "-json", "example.com/store@v1.0.0"]
    found = subprocess.check_output(command, cwd=tmp_path, env=os.environ | {"GOMODCACHE": str(tmp_path / "other")})
    return replace(WEED, module=GoModule("example.com/store", "v1.0.0", json.loads(found)["Sum"]))


def pack(name: str, content: bytes) -> bytes:
    packed, member = io.BytesIO(), tarfile.TarInfo(name)
    member.size = len(content)
    with tarfile.open(fileobj=packed, mode="w:gz") as archive:
        archive.addfile(member, io.BytesIO(content))
    return packed.getvalue()


def expect_refusal(cache: Binaries, binary: Binary, reason: str) -> None:
    with pytest.raises(BinaryUnavailable, match=reason):
        cache.fetch(binary)
    assert not cache.get_path(binary).exists()


@pytest.mark.parametrize(("binary", "member"), [(WEED, "weed"), (VLAGENT, "bin/vlagent-prod"), (WEED, "")])
def test_a_release_is_downloaded_once(cache: Binaries, upstream: Upstream, binary: Binary, member: str) -> None:
    binary = upstream.publish(pack(member, LARGE_DISK) if member else LARGE_DISK, binary)
    with ThreadPoolExecutor(3) as pool:
        (path,) = set(pool.map(cache.fetch, [binary] * 3))
    assert (path.name, path.read_bytes(), upstream.requests) == (binary.name, LARGE_DISK, 1)
    assert cache.probe(binary) == f"cached in {path.parent}"


def test_a_release_is_checked_while_another_thread_forks(
    cache: Binaries, upstream: Upstream, monkeypatch: pytest.MonkeyPatch
) -> None:
    keep_new_programs_open(monkeypatch)
    assert cache.fetch(upstream.publish(LARGE_DISK)).read_bytes() == LARGE_DISK


def test_a_local_release_is_needed_only_until_it_is_cached(cache: Binaries, tmp_path: Path) -> None:
    file = tmp_path / "download"
    binary = replace(WEED, source=BinarySource(hashlib.sha256(LARGE_DISK).hexdigest(), file=str(file)))
    expect_refusal(cache, binary, "download: No such file")
    file.write_bytes(SMALL_DISK)
    with pytest.raises(BinaryUnavailable, match="has the SHA-256"):
        cache.probe(binary)
    file.write_bytes(LARGE_DISK)
    cache.fetch(binary)
    file.unlink()
    assert cache.fetch(binary).read_bytes() == LARGE_DISK


def test_a_release_with_another_checksum_is_never_run(cache: Binaries, upstream: Upstream, tmp_path: Path) -> None:
    binary = upstream.publish(LARGE_DISK)
    upstream.content += f"touch {tmp_path}/ran\n".encode()
    expect_refusal(cache, binary, f"SHA-256 {hashlib.sha256(upstream.content).hexdigest()}, expected {binary.pin}")
    assert not (tmp_path / "ran").exists()


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        (SMALL_DISK, "30GB .* expected 8000GB: a large_disk build"),
        (pack("README", LARGE_DISK), "contains no file named weed"),
        (b"<html>Sign in</html>", "does not run on the control node: .* alone or in a tar archive"),
        (b"#!/bin/sh\nprintf '\\377'\n", "expected 8000GB"),
        (b"", "the download failed: 404"),
    ],
    ids=["4-byte offsets", "another archive", "no program", "no text", "not found"],
)
def test_an_unusable_release_is_refused(cache: Binaries, upstream: Upstream, content: bytes, reason: str) -> None:
    expect_refusal(cache, upstream.publish(content), reason)


def test_an_interrupted_download_is_repeated_by_the_next_run(cache: Binaries, upstream: Upstream) -> None:
    binary, upstream.missing_bytes = upstream.publish(LARGE_DISK), 9
    expect_refusal(cache, binary, "the download failed")
    upstream.missing_bytes = 0
    assert cache.fetch(binary).read_bytes() == LARGE_DISK


def test_without_a_release_and_without_go_the_error_names_both_remedies(
    cache: Binaries, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    expect_refusal(cache, WEED, "`go` is not installed. Install a current Go, or name .* binaries.weed")


def test_a_module_is_built_with_its_tags(cache: Binaries, module: Binary) -> None:
    expect_refusal(cache, replace(module, tags=""), "'30GB', expected 8000GB")
    assert subprocess.check_output([cache.fetch(module)]) == b"8000GB"


def test_a_module_that_differs_from_its_pin_is_not_built(cache: Binaries, module: Binary) -> None:
    expect_refusal(cache, replace(module, module=replace(module.module, checksum="h1:other")), "expected h1:other")
    expect_refusal(cache, replace(module, module=replace(module.module, version="v1.0.1")), "Go failed: .*v1.0.1")


def test_a_cancelled_run_builds_nothing(cache: Binaries, module: Binary) -> None:
    cache.cancel()
    expect_refusal(cache, module, "cancelled")


@pytest.mark.nightly
def test_an_unplanned_bake_fetches_the_binary_that_it_misses(
    upstream: Upstream, cache: Binaries, tmp_path: Path
) -> None:
    weed, platform = upstream.publish(LARGE_DISK), tmp_path / "platform.yaml"
    platform.write_text(whole_example().replace("\nlogs:\n", "\nlogs:\n  binaries_folder: /opt/logs\n"))
    loaded = replace(read_platform(platform, {}), binaries=BinariesConfig(weed=weed.source))
    ansible = Ansible(Ssh("nobody", tmp_path / "no-key", tmp_path), tmp_path, 60)
    copy = f"{{src: '{{{{ store_programs }}}}/weed', dest: {tmp_path}/installed}}"
    fail = "    - {ansible.builtin.fail: {msg: broken}, when: inventory_hostname == 'second'}\n"
    play = write_play(tmp_path, "bake", f"{fail}    - ansible.builtin.copy: {copy}\n")

    def converge(*names: str) -> list[str]:
        chosen = {name: HOSTS[name] for name in names}
        run = partial(ansible.play, play)
        return [*converge_with_binaries(loaded, "store", cache, run, chosen, HERE, rebake=False)]

    assert (converge("second"), upstream.requests) == (["second"], 0), "another failure fetches nothing"
    assert converge("first", "second") == ["second"]
    assert (tmp_path / "installed").read_bytes() == LARGE_DISK


def test_a_job_in_the_labs_closed_network_downloads_through_the_hosts(cache: Binaries, upstream: Upstream) -> None:
    binary, command = upstream.publish(pack("weed", LARGE_DISK)), ["unshare", "--net", "sh", "-c", "echo in; cat"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as lab:
        assert lab.stdout
        assert (said := lab.stdout.readline().decode()) == "in\n", said
        with use_network(closed := f"/proc/{lab.pid}/ns/net"):
            assert cache.probe(binary).endswith(" responds")
            assert cache.fetch(binary).read_bytes() == LARGE_DISK
            assert Path(CURRENT).samefile(closed), "the job still reaches its VMs"
