"""`thems-release` as it runs on web servers, with real PHP and temporary directories."""

import io
import json
import os
import subprocess
import sys
import tarfile
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from tests.support.release_machine import PAGE, PROGRAM, WebMachine
from tests.support.waiting import eventually
from thems_jobs.core.shop.versions import sort_key


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[WebMachine]:
    machine = WebMachine(tmp_path)
    yield machine
    machine.stop()


def test_a_release_is_unpacked_once_and_served_after_activation(machine: WebMachine) -> None:
    release = machine.make(index=PAGE)
    result = machine.install(release)
    assert (result["current"], result["kept"]) == ("placeholder", [release])
    assert machine.do("install", release)["kept"] == [release], "an installed release needs no archive"
    assert machine.do("switch", release, "--known")["current"] == release
    assert (machine.shop / "current" / "index.php").read_bytes() == PAGE


def test_a_stylesheet_s_mtime_depends_only_on_its_content(machine: WebMachine) -> None:
    """Themes put it into the URL."""
    releases = [
        machine.archives.build([("index.php", PAGE + page), ("style.css", style)])
        for page, style in ((b"", b"red"), (b" ", b"red"), (b"", b"tan"))
    ]
    mtimes = []
    for release in releases:
        machine.install(release)
        mtimes.append((machine.shop / "releases" / release / "style.css").stat().st_mtime)
    assert mtimes[0] == mtimes[1] != mtimes[2]


# The class is declared after its first use, as in many plugins.
INDEX = b"""<?php
if ($_SERVER['REQUEST_URI'] === '/cart/') { require __DIR__ . '/cart.php'; }
echo (new Hat)->price();
class Hat { function price(): string { return '9 EUR'; } }"""


def test_each_release_starts_with_its_own_warm_opcache(machine: WebMachine) -> None:
    releases = [machine.make(index=INDEX, cart=PAGE, rare=PAGE, number=b"<?php // %d" % number) for number in range(4)]
    pids = set[str]()
    for release in releases:
        machine.install(release)
        machine.do("switch", release, "--known")
        assert machine.in_memory() == {release: {"index.php", "cart.php"}}, "before the first request"
        assert machine.front_page() == b"9 EUR"
        pids.add((machine.shop / "current.sock").resolve().with_suffix(".pid").read_text())
    assert len(pids) == len(releases), "each release needs a fresh PHP-FPM instance"
    machine.do("switch", releases[-2], "--known")
    assert machine.in_memory() == {releases[-2]: {"index.php", "cart.php"}}
    assert (machine.shop / "current.sock").resolve().with_suffix(".pid").read_text() in pids, "PHP-FPM was restarted"


def test_new_settings_take_effect_without_downtime(machine: WebMachine) -> None:
    release = machine.make(index=PAGE)
    machine.install(release)
    machine.do("switch", release, "--known")
    machine.visit("index.php")
    before = (machine.shop / "current.sock").resolve()
    machine.do("renew")
    assert (machine.shop / "current.sock").resolve() != before
    assert machine.in_memory() == {release: {"index.php"}}


@pytest.mark.parametrize("is_switch", [False, True])
def test_a_swap_that_was_killed_halfway_is_finished(machine: WebMachine, is_switch: bool) -> None:
    machine.install(release := machine.make(index=PAGE))
    live, standby = machine.shop / "current.sock", machine.shop / "next.sock"
    live.unlink()
    live.symlink_to(serving := standby.readlink())
    machine.do(*(("switch", release, "--known") if is_switch else ("renew",)))
    assert live.readlink() != standby.readlink() == serving


def test_renew_starts_php_fpm_on_a_new_vm(machine: WebMachine) -> None:
    machine.stop()
    machine.do("renew")
    assert machine.ask("health/memory.php", FOLDER=str(machine.shop / "releases" / "placeholder"))


def test_other_releases_in_the_opcache_are_reported(machine: WebMachine) -> None:
    first, second = (machine.make(**{f"page{n}": b"<?php // %d" % of for n in range(60)}) for of in range(2))
    for release in (first, second):
        machine.install(release)
    machine.do("switch", first, "--known")
    machine.visit(*(f"page{n}.php" for n in range(60)))
    assert machine.do("show")["slow"] == ""
    (machine.shop / "current").unlink()  # simulate a manual switch
    (machine.shop / "current").symlink_to(f"releases/{second}")
    warning = eventually(lambda: machine.do("show")["slow"], "there is no warning", 30)  # none while PHP is busy
    assert warning == "OPcache holds 60 files of other releases"


def test_a_truncated_archive_changes_nothing_and_a_retry_succeeds(machine: WebMachine) -> None:
    release = machine.make(index=PAGE, more=os.urandom(100_000).hex().join(["<?php //", ""]).encode())
    archive = machine.archives.open(release)
    assert archive is not None
    with archive:
        half = archive.read()[:50_000]
    assert "cannot be unpacked" in machine.do("install", release, given=half, code=11)["error"]
    assert machine.do("show")["kept"] == []
    assert machine.install(release)["kept"] == [release]


def test_an_archive_with_the_wrong_checksum_is_rejected(machine: WebMachine) -> None:
    asked, other = machine.make(index=PAGE), machine.make(index=PAGE, extra=PAGE)
    archive = machine.archives.open(other)
    assert archive is not None
    with archive:
        result = machine.do("install", asked, given=archive.read(), code=11)
    assert result["error"] == "the archive's checksum does not match the release name"


def test_a_syntax_error_in_any_file_fails_the_installation(machine: WebMachine) -> None:
    result = machine.install(machine.make(index=PAGE, rare=b"<?php\n\nfunction {"), code=11)
    assert "rare.php line 3" in result["error"]
    assert machine.do("show")["kept"] == []


def test_links_are_not_unpacked(machine: WebMachine) -> None:
    data = io.BytesIO()
    with tarfile.open(fileobj=data, mode="w:gz") as archive:
        entry = tarfile.TarInfo("link.php")
        entry.type, entry.linkname = tarfile.SYMTYPE, "/etc/passwd"
        archive.addfile(entry)
    assert "non-regular entry" in machine.do("install", "0" * 64, given=data.getvalue(), code=11)["error"]


def test_old_releases_are_pruned_except_the_current_and_previous_one(machine: WebMachine) -> None:
    releases = [machine.make(index=PAGE, number=b"<?php // %d" % number) for number in range(7)]
    for release in releases[:2]:
        machine.install(release)
        machine.do("switch", release, "--known")
    for release in releases[2:]:  # none of these is activated
        result = machine.install(release)
    assert set(result["kept"]) == {*releases[:2], *releases[-3:]}
    assert "is not installed" in machine.do("switch", releases[2], "--known", code=9)["error"]


def test_manually_changed_files_are_reported(machine: WebMachine) -> None:
    release = machine.make(index=PAGE, more=PAGE)
    machine.install(release)
    machine.do("switch", release, "--known")
    assert machine.do("changes")["changes"] == []
    (machine.shop / "current" / "index.php").write_bytes(PAGE + b"evil();")
    (machine.shop / "current" / "shell.php").write_bytes(b"<?php")
    (machine.shop / "current" / "more.php").unlink()
    assert machine.do("changes")["changes"] == ["index.php", "more.php", "shell.php"]


def test_a_release_can_be_copied_between_web_servers(machine: WebMachine, tmp_path: Path) -> None:
    release = machine.make(index=PAGE)
    machine.install(release)
    environment = {**os.environ, "THEMS_SHOP": str(machine.shop)}
    given = subprocess.run(
        [sys.executable, PROGRAM, "give", release], env=environment, capture_output=True, check=True
    ).stdout
    other = WebMachine(tmp_path / "other")
    try:
        assert other.do("install", release, given=given)["kept"] == [release]
    finally:
        other.stop()


def test_versions_are_ordered_as_by_php_itself() -> None:
    ends = ("", ".0", "-dev", "alpha", "-beta2", "b3", "-RC1", "rc2", "pl1", "-p2", "-foo", ".1+2", "..2", ".10", ".9")
    words = [*(f"1.0{end}" for end in ends), "1", "7.1-RC2-61000", "2026.05.01", "10.2.1-beta.1"]
    code = "echo json_encode(array_map(fn($p) => version_compare(...$p), json_decode($argv[1])));"
    pairs = [(left, right) for left in words for right in words]
    out = subprocess.run(["php", "-r", code, "--", json.dumps(pairs)], capture_output=True, check=True).stdout
    mine = [(sort_key(left) > sort_key(right)) - (sort_key(left) < sort_key(right)) for left, right in pairs]
    wrong = [(*pair, php, ours) for pair, php, ours in zip(pairs, json.loads(out), mine, strict=True) if php != ours]
    assert not wrong, wrong[:9]


class Apache(BaseHTTPRequestHandler):
    """A fake Apache that serves the release under test."""

    def do_GET(self) -> None:
        self.send_response(500 if self.path == "/cart/" else 200)
        self.end_headers()
        self.wfile.write(b"<html>a shop</html>" if self.path != "/half/" else b"<html>a sh")

    def log_message(self, *_: object) -> None:
        pass


def test_a_release_must_serve_the_smoke_test_pages(machine: WebMachine, tmp_path: Path) -> None:
    (tmp_path / "site.json").write_text('{"address": "https://shop.example.com"}')
    with HTTPServer(("127.0.0.1", 0), Apache) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        place = {"THEMS_SITE": str(tmp_path / "site.json"), "THEMS_NEXT": f"127.0.0.1:{server.server_port}"}
        for pages, error in (
            (["/"], ""), (["/", "/cart/"], "page /cart/ returns 500"), (["/half/"], "page /half/ is truncated"),
        ):  # fmt: skip
            files = {"index.php": PAGE, ".release.json": json.dumps({"pages": pages}).encode()}
            release = machine.archives.build(files.items())
            machine.install(release)
            result = machine.do("switch", release, code=11 if error else 0, **place)
            assert error in result.get("error", "")
            assert (machine.do("show")["current"] == release) == (not error)
        server.shutdown()
