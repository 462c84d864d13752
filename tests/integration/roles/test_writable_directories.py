"""The bind mounts of thems-mounts, with thems-release, the uploads mount and S3."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path

import pytest
import requests

from tests.support.release_machine import PAGE, WebMachine
from tests.support.uploads_machines import Machine, machine_with_uploads, store_of_uploads
from tests.support.vm_programs import find_program

pytestmark = pytest.mark.skipif(os.geteuid() != 0 or not Path("/dev/fuse").exists(), reason="needs root and /dev/fuse")
WRITABLE = {"wflogs": "shared", "cache/pages": "local"}


@dataclass
class Server:
    """A web server. `endpoint` is its object storage, or "" if it has none."""

    machine: WebMachine
    endpoint: str

    def mount_store(self, deletes: str = "") -> AbstractContextManager[Machine]:
        home = self.machine.home / "daemon"
        return machine_with_uploads(
            home, f"http://{self.endpoint}", mount_point=self.machine.shop / "shared" / "store", deletes=deletes
        )

    def deploy(self, number: int, switch: bool = True, **keys: object) -> Path:
        """Install a release with these keys of the site manifest, and return its wp-content."""
        manifest = json.dumps({"number": number, "writable_directories": WRITABLE, **keys}).encode()
        files = {"index.php": PAGE, "wp-content/index.php": PAGE, ".release.json": manifest}
        release = self.machine.archives.build({**files, "wp-content/wflogs/.htaccess": b"Deny from all"}.items())
        self.machine.install(release, "--known")
        if switch:
            self.machine.do("switch", release, "--known")
        return self.machine.shop / "releases" / release / "wp-content"

    def run(self, *command: str) -> None:
        place = {**os.environ, "THEMS_SHOP": str(self.machine.shop), "THEMS_STAGING_USER": "daemon"}
        subprocess.run([sys.executable, find_program("thems-mounts"), *command], env=place, check=True)

    def unmount(self) -> None:
        """Remove the releases' mounts, as a reboot does."""
        for line in Path("/proc/self/mountinfo").read_text().splitlines():
            if Path(point := line.split()[4]).is_relative_to(self.machine.shop / "releases"):
                subprocess.run(["umount", "--no-canonicalize", "--lazy", point], check=True)


@pytest.fixture(scope="module")
def endpoint(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with store_of_uploads(tmp_path_factory.mktemp("s3")) as endpoint:
        yield endpoint


@pytest.fixture
def server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, endpoint: str) -> Iterator[Server]:
    site = tmp_path / "site.json"
    site.write_text(json.dumps({"address": "http://shop.example", "uploads": {}}))
    monkeypatch.setenv("THEMS_SITE", str(site))
    server = Server(WebMachine(tmp_path), endpoint)
    (server.machine.shop / "shared" / "uploads").mkdir(parents=True)
    yield server
    server.unmount()
    server.machine.stop()


def test_pruning_a_release_deletes_no_uploads_and_its_paths_stay_valid(server: Server) -> None:
    (server.machine.home / "site.json").write_text('{"address": "http://shop.example"}')  # no object storage
    old = server.deploy(0, switch=False)
    names = ("uploads/hat.jpg", "wflogs/config", "cache/pages/a.css")
    for name in names:
        (old / name).write_text(name)
    server.deploy(1, switch=False)
    server.deploy(2, switch=False)
    server.deploy(3, switch=False)
    live = server.deploy(4)
    assert old.parent.name not in server.machine.do("show")["kept"]
    assert [(content / name).read_text() for content in (live, old) for name in names] == [*names, *names]
    assert (live / names[0]).resolve() == live / names[0]
    assert server.machine.do("changes")["changes"] == []
    assert server.deploy(0, switch=False) == old
    assert not old.parent.is_symlink()


def test_the_mounts_return_after_a_restart_of_the_daemon_or_the_vm(server: Server) -> None:
    names = ("uploads/coat.jpg", "wflogs/config")
    with server.mount_store():
        content = server.deploy(10)
        for name in names:
            (content / name).write_text(name)
        assert (content / "wflogs" / ".htaccess").read_text() == "Deny from all"
        assert ".thems" not in [path.name for path in (content / "uploads").iterdir()]
    with server.mount_store():
        with pytest.raises(OSError, match="not connected"):
            (content / names[0]).read_text()
        for _ in ("the daemon has restarted", "the VM has rebooted"):
            server.run("mount")
            assert [(content / name).read_text() for name in names] == [*names]
            server.unmount()
        server.run("mount")
        server.run("remove", content.parent.name)
        assert not content.exists()
        assert requests.get(f"http://{server.endpoint}/uploads/coat.jpg", timeout=9).text == names[0]
        content = server.deploy(11)
    server.run("mount")
    assert list((content / "uploads").iterdir()) == [], "without the daemon, only root's empty mount point is left"


def test_root_cannot_delete_uploads_along_with_a_release(server: Server) -> None:
    with server.mount_store(deletes="owner") as store:
        content = server.deploy(15, switch=False)
        (content / "uploads" / "scarf.jpg").write_text("scarf")
        subprocess.run(["rm", "-rf", content.parent], check=False, capture_output=True)
        assert (store.folder / "scarf.jpg").read_text() == "scarf"
        subprocess.run(["rm", "scarf.jpg"], cwd=store.folder, user="nobody", check=True)


def test_a_new_vm_knows_the_paths_of_releases_that_it_never_had(server: Server) -> None:
    with server.mount_store() as store:
        server.run("record", "a" * 64)
        (store.folder / "stored.txt").write_text("here")
        server.deploy(20)
        assert (server.machine.shop / "releases" / ("a" * 64) / "wp-content/uploads/stored.txt").read_text() == "here"


def test_staging_writes_only_to_its_own_directories(server: Server) -> None:
    with server.mount_store():
        live = server.deploy(30)
        (live / "uploads" / "live.txt").write_text("live")
        server.run("stage", live.parent.name)
        staged = live.parent.with_name(f"{live.parent.name}_staging") / "wp-content"

        def can(command: str, folder: Path) -> bool:
            done = subprocess.run(["sh", "-c", command], cwd=folder, user="daemon", capture_output=True, check=False)
            return done.returncode == 0

        for name in ("uploads", *WRITABLE):
            assert (can("echo >trial.txt", staged / name), can("echo >trial.txt", live / name)) == (True, False), name
            assert not (live / name / "trial.txt").exists()
        changes = ("echo >>live.txt", "rm -f live.txt", "mv live.txt other.txt", "mkdir new", "test -w live.txt")
        assert [command for command in changes if can(command, live / "uploads")] == []
        assert can("grep live live.txt", live / "uploads")


def test_listed_directories_are_public_until_a_rollback(server: Server) -> None:
    shown = ["guides/sizes.pdf", "guides/de/a.json", "anim/lottie/a.json"]
    kept = ["guides/debug.log", "guides/logs/a.txt", "guides/a.php", "guides/shop.sql.gz", "guides/.env"]
    kept += ["guides/staff/pay.pdf", "guides-old/a.pdf", "anim/a.json"]

    def list_public(*names: str) -> list[str]:
        return [name for name in names if requests.get(f"http://{server.endpoint}/uploads/{name}", timeout=9).ok]

    with server.mount_store() as store:
        server.deploy(40)
        for name in ("guides/staff/.htaccess", *shown, *kept):
            (store.folder / name).parent.mkdir(parents=True, exist_ok=True)
            (store.folder / name).write_text("Require all denied")
        assert list_public(*shown, *kept) == []
        server.deploy(41, public_upload_directories=["guides", "anim/lottie"])
        (store.folder / "guides" / "new.pdf").write_text("x")
        assert list_public(*shown, *kept, "guides/new.pdf") == [*shown, "guides/new.pdf"]
        server.deploy(40)
        assert list_public(*shown, *kept, "guides/new.pdf") == []
        assert (store.folder / shown[0]).read_text() == "Require all denied"
