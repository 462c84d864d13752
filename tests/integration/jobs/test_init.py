"""`thems-jobs init` on the lab's API, as a freshly installed cluster of three nodes. All VMs are simulated."""

import hashlib
import os
import pty
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest
from proxmoxer import ProxmoxAPI

from tests.support.lab_api import make_certificates
from tests.support.waiting import eventually
from thems_jobs.clients.proxmox.admin import ProxmoxAdmin, fetch_fingerprint
from thems_jobs.clock import SystemClock
from thems_jobs.config.backup_folders import list_agent_only, list_backup_folders
from thems_jobs.config.platform_file import check_files, read_platform
from thems_jobs.errors import StepFailed, UsageError
from thems_jobs.jobs import init
from thems_jobs.lab import apt_repository
from thems_jobs.lab.api import Latencies, NodeSpec, Settings, create_api_server
from thems_jobs.lab.api.settings import DISK_STORAGES, LOCAL
from thems_jobs.lab.first_day import BUILD, IMAGE
from thems_jobs.lab.hypervisor import FakeHypervisor
from thems_jobs.ops.init.discovery import discover, probe_addresses
from thems_jobs.ops.init.secrets import write_file
from thems_jobs.ops.init.steps import SetupStep
from thems_jobs.tls import create_context

MAIN = [sys.executable, "-c", "from thems_jobs.cli import main; main()"]
SIMULATED = "reach.simulated=."
ANSWERS = {
    "domain": "shop.example.com", "email": "anna@example.com", "addresses": "10.77.1.0/26", "size": "small",
    "backups": "backups",
}  # fmt: skip


@dataclass
class Site:
    """The cluster, a mirror of Debian's images, and the user's empty directory."""

    folder: Path
    url: str
    mirror: str
    password_file: Path
    root: Any

    def list_arguments(self, **changed: object) -> list[str]:
        options = {
            "password_file": self.password_file, "fingerprint": fetch_fingerprint(self.url), "set": SIMULATED,
            "image_mirror": self.mirror, **ANSWERS, **changed,
        }  # fmt: skip
        return [f"--{name.replace('_', '-')}={value}" for name, value in options.items() if value is not None]

    def run(self, *arguments: str, exit_code: int = 0) -> str:
        done = subprocess.run(
            [*MAIN, *arguments], cwd=self.folder, env={**os.environ, "COLUMNS": "300"}, stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False, timeout=120,
        )  # fmt: skip
        assert done.returncode == exit_code, done.stdout
        return done.stdout

    def init(self, *more: str, exit_code: int = 0, **changed: object) -> str:
        return self.run("init", self.url, *self.list_arguments(**changed), "--yes", *more, exit_code=exit_code)

    def plan(self) -> list[SetupStep]:
        """Return the steps that a new run would take."""
        password, path = self.password_file.read_text().strip(), self.folder / "platform.yaml"
        admin = ProxmoxAdmin(self.url, "root@pam", password, create_context(), fetch_fingerprint(self.url))
        answers = init.Answers(**ANSWERS, set=(SIMULATED,))  # type: ignore[arg-type]
        draft = init.read_draft(path, answers) if path.exists() else None
        draft = draft or init.draft_platform(answers, discover(admin, self.url, (), ""), path, self.mirror)
        return init.plan(draft, admin, SystemClock(), mirror=self.mirror, with_ha=True, new_secrets=False)

    def read_files(self) -> dict[str, bytes]:
        return {str(p.relative_to(self.folder)): p.read_bytes() for p in self.folder.rglob("*") if p.is_file()}

    def is_untouched(self) -> bool:
        users = [user["userid"] for user in self.root.access.users.get()]
        return (users, self.root.pools.get(), self.read_files()) == (["root@pam"], [], {})

    def create_vm(self, **options: object) -> None:
        task = self.root.nodes("pve2").tasks(self.root.nodes("pve2").qemu.post(**options))
        eventually(lambda: task.status.get()["status"] == "stopped", "the VM is not created", 20)


@contextmanager
def running_site(folder: Path, certificates: Path, **changed: Any) -> Iterator[Site]:
    for build, content in (("20260101-1", b"old"), (BUILD, b"new")):
        (builds := folder / "mirror" / build).mkdir(parents=True)
        (builds / IMAGE.replace(BUILD, build)).write_bytes(content)
        (builds / "SHA512SUMS").write_text(f"{hashlib.sha512(content).hexdigest()}  {IMAGE.replace(BUILD, build)}\n")
    (folder / "shop").mkdir()
    settings = Settings(
        nodes=tuple(NodeSpec(f"pve{number}") for number in (1, 2, 3)), node_address="127.0.0.{}", auth_delay_s=0,
        storages=(replace(LOCAL, content="backup,iso,vztmpl"), DISK_STORAGES["local"]), downloaded_disk=folder,
        node_certificates={"pve-root-ca.pem": certificates / "ca.pem", "pve-ssl.pem": certificates / "api.pem"},
        stats_period_s=0.2,
    )  # fmt: skip
    listening, mirror = socket.create_server(("127.0.0.1", 0)), apt_repository.serve(folder / "mirror", "127.0.0.1")
    server = create_api_server(
        folder / "state", FakeHypervisor(), [listening], certificates / "api.pem", certificates / "api.key",
        Latencies(), replace(settings, **changed),
    )  # fmt: skip
    server.start()
    port, password = listening.getsockname()[1], folder / "root-password"
    try:
        login = {"user": "root@pam", "password": password.read_text().strip()}
        root = ProxmoxAPI("127.0.0.1", port=port, verify_ssl=str(certificates / "ca.pem"), **login)
        yield Site(
            folder / "shop", f"https://127.0.0.1:{port}", f"http://127.0.0.1:{mirror.server_port}", password, root
        )
    finally:
        server.close()
        mirror.shutdown()
        mirror.server_close()


@pytest.fixture
def site(tmp_path: Path, certificates: Path) -> Iterator[Site]:
    with running_site(tmp_path, certificates) as running:
        yield running


def test_it_writes_a_directory_for_git_and_sets_up_the_cluster(site: Site) -> None:
    said, files = site.init(), site.read_files()
    assert said.endswith("Next step: thems-jobs up\n")
    assert "Point shop.example.com to 10.77.1.0" in said
    assert len(files["platform.yaml"].splitlines()) <= 60
    check_files(read_platform(site.folder / "platform.yaml", {}))
    site.run("validate")

    secrets = {name: text for name, text in files.items() if name.startswith("secrets/")}
    assert {(site.folder / name).stat().st_mode & 0o777 for name in secrets} == {0o600}
    assert len({*secrets.values()}) == len(secrets) == 15
    subprocess.run("git init -q && git add -A", shell=True, cwd=site.folder, check=True)  # noqa: S602
    tracked = subprocess.check_output(["git", "ls-files"], cwd=site.folder, text=True).split()
    assert {*tracked} == files.keys() - secrets.keys()
    public = said.encode() + b"".join(files[name] for name in tracked)
    assert [name for name, text in secrets.items() if text.strip() in public] == []
    assert site.password_file.read_bytes().strip() not in public + b"".join(secrets.values())

    assert {*site.root.storage("local").get()["content"].split(",")} == {"backup", "import", "iso", "vztmpl"}
    for node in ("pve1", "pve2", "pve3"):
        assert [row["volid"] for row in site.root.nodes(node).storage("local").content.get()] == [
            f"local:import/{IMAGE}"
        ]
    assert "nothing is missing" in site.init()
    assert {name: text for name, text in site.read_files().items() if not name.startswith(".git/")} == files


def test_it_finishes_after_a_kill_at_any_step_and_never_changes_a_secret(site: Site) -> None:
    """Each run performs one step, and the next plans from nothing but the directory and the cluster."""
    done, secrets = list[str](), dict[str, bytes]()
    while steps := [step for step in site.plan() if step.subject not in done or "ca.pem" not in step.subject]:
        assert steps[0].subject not in done
        steps[0].perform()
        done.append(steps[0].subject)
        now = {name: text for name, text in site.read_files().items() if name.startswith("secrets/")}
        assert now.items() >= secrets.items()
        secrets = now
    assert len(done) > 20

    for lost in ("secrets/token", "certs/logs-ca.pem", "certs/proxmox-ca.pem"):
        (site.folder / lost).unlink()  # as if killed inside a step
    assert site.init().endswith("Next step: thems-jobs up\n"), "doctor logs in with the regenerated token"
    assert (site.folder / "secrets/logs-ca.key").read_bytes() == secrets["secrets/logs-ca.key"]


def test_an_old_directory_gets_no_new_secrets_on_a_cluster_without_vms(site: Site, tmp_path: Path) -> None:
    for step in site.plan():
        step.perform()
    secrets, aside = site.folder / "secrets", tmp_path / "aside"
    for path in [path for path in secrets.iterdir() if path.name != "token" and "jenkins" not in path.name]:
        path.rename(aside)
        with pytest.raises(UsageError, match=f"{path.name} is missing"):
            site.plan()
        aside.rename(path)
    secrets.rename(aside)  # a clone of the repository
    before = site.read_files()
    assert "--new-secrets" in site.init(exit_code=2)
    assert site.read_files() == before


def test_all_backups_and_the_audit_log_go_to_the_directory_that_was_named(site: Site, tmp_path: Path) -> None:
    (share := tmp_path / "share").mkdir()
    said = site.init("--without", "store", backups=share)
    assert "in no backup" in " ".join(said.split("Running doctor")[0].split()), "it is said before the approval"
    platform = read_platform(site.folder / "platform.yaml", {})
    assert list_backup_folders(platform) == dict.fromkeys(("database backups", "log backups", "audit log"), str(share))
    assert list_agent_only(platform, site.folder) == []


def test_ssh_is_limited_to_the_control_networks_and_the_first_account_is_not_admin(site: Site) -> None:
    assert "expected an IPv4 address" in " ".join(site.init("--control-network", "office", exit_code=2).split())
    site.init("--control-network", "192.0.2.0/24")
    platform = read_platform(site.folder / "platform.yaml", {})
    assert platform.shop
    assert (platform.firewall.control_networks, platform.shop.administrator.name) == (("192.0.2.0/24",), "owner")


def test_a_secret_is_never_replaced(tmp_path: Path) -> None:
    write_file(tmp_path / "key", "first", private=True)
    with pytest.raises(StepFailed):
        write_file(tmp_path / "key", "second", private=True)
    assert (tmp_path / "key").read_text() == "first"


def test_bad_input_is_one_sentence_and_creates_nothing(site: Site, tmp_path: Path) -> None:
    (tmp_path / "wrong").write_text("not the password")
    site.create_vm(vmid=300, name="erp", memory=60 * 1024, ipconfig0="ip=10.77.2.9/16,gw=10.77.0.1")
    cases: list[tuple[dict[str, object], str]] = [
        ({"password_file": tmp_path / "wrong"}, "it rejects the password of root@pam"),
        ({"fingerprint": "AB:" * 31 + "AB"}, "not the one given; no password was sent."),
        ({"fingerprint": None}, "and pass --fingerprint."),
        ({"addresses": "10.77.1.0/28"}, "the block has 16 usable IP addresses, expected at least 32."),
        ({"addresses": "10.77.2.0/26"}, "the block is in use at 10.77.2.9 (VM 300 erp)"),
        ({"addresses": "10.77.0.0/26"}, "10.77.0.2 (node pve2), 10.77.0.3 (node pve3)"),
        ({"size": "large"}, "15 new VMs need 164.0 GiB of memory, but only 112.0 GiB is free"),
        ({"storage": "ceph"}, "expected a storage for disk images on all nodes: local-lvm."),
        ({"name": "Shop_X"}, "--name: found 'Shop_X'"),
        ({"backups": "mine"}, "--backups: found 'mine', expected the absolute path"),
        ({"backups": tmp_path / "unmounted"}, "unmounted is not a directory on this host"),
        ({"backups": None}, "--backups: found nothing"),
        ({"email": None}, "--email: found nothing, and there is no terminal to ask on."),
    ]
    for changed, sentence in cases:
        (error,) = [line for line in site.init(exit_code=2, **changed).splitlines() if line.startswith("✗")]
        assert sentence in error
    assert site.is_untouched()


@pytest.mark.parametrize(("gib", "exit_code"), [(150, 2), (300, 0)])
def test_thin_storage_may_be_overcommitted_only_as_far_as_up_allows(
    tmp_path: Path, certificates: Path, gib: int, exit_code: int
) -> None:
    storages = (replace(LOCAL, content="iso"), replace(DISK_STORAGES["local"], size_gib=gib))
    with running_site(tmp_path, certificates, storages=storages) as site:
        assert "can grow to 344 GiB on pve1, where" in site.init("--dry-run", exit_code=exit_code)


def test_nothing_is_created_without_approval(site: Site) -> None:
    assert "pool shop" in site.init("--dry-run")
    site.run("init", site.url, *site.list_arguments(), exit_code=4)
    assert site.is_untouched()


def test_a_running_platform_is_protected_from_a_second_init(site: Site, tmp_path: Path) -> None:
    for step in site.plan():
        step.perform()
    site.create_vm(vmid=500, name="db", pool="shop")
    assert "--size differs from it" in site.init(size="large", exit_code=2)

    (tmp_path / "other").mkdir()
    other = replace(site, folder=tmp_path / "other")
    assert "already has pool shop" in other.init(addresses="10.77.3.0/26", exit_code=2)
    other.init(name="outlet", addresses="10.77.3.0/26")
    assert read_platform(other.folder / "platform.yaml", {}).proxmox.record_vmid == 10000

    (site.folder / "secrets/backup-key").unlink()
    assert "secrets/backup-key is missing." in site.init(exit_code=2)
    site.init("--new-secrets")

    (site.folder / "certs/proxmox-ca.pem").write_bytes((make_certificates(other.folder) / "ca.pem").read_bytes())
    assert "its certificate has changed" in site.init(fingerprint=None, exit_code=2)


def test_parts_are_added_later_and_the_other_secrets_stay(site: Site) -> None:
    site.init("--without", "store", "--without", "monitoring")
    site.create_vm(vmid=500, name="db", pool="shop")
    path = site.folder / "platform.yaml"
    path.write_text(path.read_text().replace("without: [store, monitoring]", "without: []"))
    before = site.read_files()
    assert "--new-secrets" in site.run("up", "--dry-run", exit_code=2)
    assert "--new-secrets" in site.run("init", "--password-file", str(site.password_file), "--yes", exit_code=2)
    site.run("init", "--password-file", str(site.password_file), "--new-secrets", "--yes")
    after = site.read_files()
    assert {"secrets/backup-key", "secrets/zabbix-key", "certs/logs-ca.pem"} <= {*after} - {*before}
    assert before.items() <= after.items()
    site.run("validate")


def test_a_download_that_fails_halts_and_can_be_repeated(site: Site, tmp_path: Path) -> None:
    (tmp_path / "mirror" / BUILD / IMAGE).write_bytes(b"truncated")
    assert "node pve1: its task download failed: checksum mismatch" in site.init(exit_code=6)
    assert [step.subject for step in site.plan()] == [f"image {IMAGE}"]


def test_an_administrators_token_can_log_in_but_not_another_users(site: Site, tmp_path: Path) -> None:
    site.root.access.users.post(userid="ben@pve")
    for user, exit_code, sentence in (("ben@pve", 2, "expected an administrator"), ("root@pam", 0, "pool shop")):
        (tmp_path / "secret").write_text(site.root.access.users(user).token("setup").post(privsep=0)["value"])
        login = {"user": f"{user}!setup", "password_file": tmp_path / "secret"}
        assert sentence in site.init("--dry-run", exit_code=exit_code, **login)


def test_a_terminal_gets_six_questions_and_a_second_try(tmp_path: Path, certificates: Path) -> None:
    storages = (replace(LOCAL, content="iso"), DISK_STORAGES["local"], DISK_STORAGES["shared"])
    with running_site(tmp_path, certificates, storages=storages) as site:
        dialogue = [
            ("name or URL: ", f"{site.url}/#v1:0:18"), ("Is it the same? Type yes: ", "yes"),
            ("not stored): ", site.password_file.read_text().strip()), ("domain: ", "shop.example.com"),
            ("administrator: ", "anna@example.com"), ("addresses: ", "10.77.1.0/29"), ("addresses: ", "10.77.1.0/26"),
            ("Size [small]: ", ""), ("Storage [shared]: ", "local-lvm"), ("for backups: ", str(tmp_path)),
            ("plan? Type yes: ", "no"),
        ]  # fmt: skip
        ours, theirs = pty.openpty()
        command = [*MAIN, "init", f"--image-mirror={site.mirror}", f"--set={SIMULATED}"]
        streams = dict.fromkeys(("stdin", "stdout", "stderr"), theirs)
        with subprocess.Popen(command, cwd=site.folder, start_new_session=True, **streams) as process:  # type: ignore[call-overload]
            os.close(theirs)
            screen = ""
            for prompt, answer in dialogue:
                new = b""
                while not new.decode(errors="replace").endswith(prompt):
                    new += os.read(ours, 65536)
                screen += new.decode()
                os.write(ours, f"{answer}\n".encode())
        os.close(ours)
        assert (process.returncode, site.is_untouched()) == (4, True)
    assert "the block has 8 usable" in screen
    assert "large: 15 VMs, 62 cores, 164 GiB of memory, 2,392 GiB of disk" in screen
    assert "storage: local-lvm" in screen
    assert dialogue[2][1] not in screen


@pytest.mark.skipif(os.geteuid() != 0, reason="listening on port 443 needs root")
def test_a_host_is_noticed_but_a_firewall_that_rejects_everything_is_not() -> None:
    addresses = [f"127.77.0.{number}" for number in (1, 2, 3)]
    everywhere = probe_addresses(addresses)  # services of this host that listen on all addresses
    assert "a host responds" not in everywhere.values()
    with socket.create_server((addresses[1], 443)):
        assert probe_addresses(addresses) == {**everywhere, addresses[1]: "port 443 is open"}
