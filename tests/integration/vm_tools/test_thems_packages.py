"""`thems-packages` and its client with real apt and dpkg, separate root directories and a test repository.

The roots contain only the packages that a test creates. Maintainer scripts run without chroot.
"""

import json
import os
import re
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from tests.support.vm_programs import find_program
from tests.support.waiting import eventually
from thems_jobs import resources
from thems_jobs.clients.packages import PROGRAM, STATUS_S, MachinePackages
from thems_jobs.clients.ssh import Ssh
from thems_jobs.clock import SystemClock
from thems_jobs.core.facts import Facts, Machine, Unknown
from thems_jobs.core.record import Record
from thems_jobs.errors import Refused, StepFailed
from thems_jobs.lab.apt_repository import AptRepository, Package, serve_repository
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.packages import fetch_security_updates

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="dpkg installs as root")

SOURCE = find_program("thems-packages")
ROLES_APT_CONF = resources.find_resource("ansible", "roles", "base", "files", "apt.conf")
FOLDERS = (
    "etc/apt/apt.conf.d", "etc/apt/preferences.d", "var/lib/apt/lists/partial", "var/cache/apt/archives/partial",
    "var/log/apt", "var/lib/dpkg/info", "var/lib/dpkg/updates", "var/lib/dpkg/triggers",
)  # fmt: skip
APT_CONF = """\
Dir "{root}/"; Dir::State::status "{root}/var/lib/dpkg/status"; APT::Sandbox::User "root";
Dir::Bin::Methods "/usr/lib/apt/methods"; Dir::Bin::dpkg "/usr/bin/dpkg";
Dir::Bin::solvers:: "/usr/lib/apt/solvers"; Dir::Bin::planners:: "/usr/lib/apt/planners";
"""
# The fake ssh runs the command after -- locally, on the root directory named like the host.
SSH = """for word; do case $word in *@*) address=${word#*@};; esac; done
while [ "$1" != -- ]; do shift; done
export DPKG_ROOT="$ROOTS/$address" APT_CONFIG="$ROOTS/$address/apt.conf"
exec sh -c "$(echo "$2" | sed "s#^sudo ##; s#{program}#{source}#")"
"""


class Root:
    """A root directory with its own dpkg database, and a client for it."""

    def __init__(self, path: Path, archive: AptRepository, ssh: Ssh) -> None:
        for folder in FOLDERS:
            (path / folder).mkdir(parents=True)
        (path / "var/lib/dpkg/status").touch()
        (path / "etc/os-release").write_text('VERSION_ID="12"\nVERSION_CODENAME=bookworm\n')
        mirrors = path.with_name("mirrors")  # Debian's cloud images name their mirror indirectly
        mirrors.write_text(f"{archive.url}\n")
        (path / "etc/apt/sources.list").write_text(
            archive.sources.replace(f"{archive.url}/", f"mirror+file://{mirrors}")
        )
        (path / "apt.conf").write_text(APT_CONF.format(root=path))
        for settings in ("/etc/apt/apt.conf.d/01autoremove", ROLES_APT_CONF):
            shutil.copy(settings, path / "etc/apt/apt.conf.d")
        self.path, self.name, self._client = path, path.name, MachinePackages(ssh)
        self.environment = {**os.environ, "APT_CONFIG": str(path / "apt.conf"), "DPKG_ROOT": str(path)}

    def apt(self, *arguments: str) -> None:
        """Run apt-get without a terminal."""
        command = ["apt-get", "--yes", "-o", "DPkg::Use-Pty=0", *arguments]
        subprocess.run(
            command, env=self.environment, stdin=subprocess.DEVNULL, start_new_session=True, check=True,
            capture_output=True,
        )  # fmt: skip

    def upgrade_all(self) -> None:
        """Install all available upgrades, as a template build does."""
        self.apt("update")
        self.apt("dist-upgrade")

    def record(self) -> None:
        """Record the package list, as a template build does."""
        subprocess.run([SOURCE, "record"], env=self.environment, check=True, capture_output=True)

    def ask(self, command: str, *given: Any) -> Any:
        """Call a method of the client for this root."""
        return getattr(self._client, command)(self.name, self.name, *given)

    @property
    def versions(self) -> dict[str, str]:
        """The fully installed packages, as {name: version}."""
        return dict(self.ask("show").installed)


@pytest.fixture
def archive(tmp_path: Path) -> Iterator[AptRepository]:
    (tmp_path / "archive").mkdir()
    with serve_repository(tmp_path / "archive") as archive:
        yield archive


@pytest.fixture
def ssh(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Ssh]:
    """An SSH client whose hosts are local directories."""
    (tmp_path / "bin").mkdir()
    script = SSH.replace("{program}", PROGRAM).replace("{source}", str(SOURCE))
    (tmp_path / "bin" / "ssh").write_text(f"#!/bin/sh\n{script}")
    (tmp_path / "bin" / "ssh").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path / 'bin'}:{os.environ['PATH']}")
    monkeypatch.setenv("ROOTS", str(tmp_path))
    # Downgrades are allowed by default; the roots have no shell for maintainer scripts.
    monkeypatch.setenv("DPKG_FORCE", "downgrade,script-chrootless,unsafe-io")
    (tmp_path / "key").touch()
    ssh = Ssh("thems", tmp_path / "key", tmp_path)
    ssh.trust_host_keys(dict.fromkeys(("serving", "next"), "ssh-ed25519 AAAA"))
    yield ssh
    ssh.close()


class Tier:
    """A serving VM and the VM that becomes the next template. Both start with the same packages."""

    def __init__(self, folder: Path, archive: AptRepository, ssh: Ssh) -> None:
        self.archive = archive
        self.serving, self.next = (Root(folder / name, archive, ssh) for name in ("serving", "next"))

    def begin(self, *packages: Package) -> None:
        self.archive.publish(*packages)
        for machine in (self.serving, self.next):
            machine.apt("update")
            machine.apt("install", *(package.name for package in packages))
            machine.record()

    def bake(self, *packages: Package) -> Any:
        """Publish packages and return the package list of a template that has them."""
        self.archive.publish(*packages)
        self.next.upgrade_all()
        self.next.record()
        return self.next.ask("template")


@pytest.fixture
def tier(tmp_path: Path, archive: AptRepository, ssh: Ssh) -> Tier:
    return Tier(tmp_path, archive, ssh)


def test_a_vm_gets_the_template_s_versions_and_nothing_newer(tier: Tier) -> None:
    tier.begin(Package("web", "1:1.0"), Package("other", "5"))
    template = tier.bake(Package("web", "1:1.1", fields={"Depends": "part"}), Package("part", "1"))
    tier.archive.publish(Package("web", "1:1.2"), Package("tool", "1"))
    tier.serving.apt("update")  # its apt index no longer has 1.1
    tier.serving.apt("install", "tool")
    assert template.versions == {"web": "1:1.1", "part": "1", "other": "5"}
    done = tier.serving.ask("upgrade", template)
    assert done.changed == {"web": ("1:1.0", "1:1.1"), "part": ("", "1")}
    assert (done.lost, done.set_aside) == ([], [])
    assert tier.serving.versions == {"web": "1:1.1", "part": "1", "other": "5", "tool": "1"}
    assert tier.serving.ask("template") == template
    assert tier.serving.ask("upgrade", template) == done, "a repeated upgrade returns the same result"

    back = tier.serving.ask("revert")
    assert back.changed == {"web": ("1:1.1", "1:1.0"), "part": ("1", "")}
    assert tier.serving.versions == {"web": "1:1.0", "other": "5", "tool": "1"}
    assert tier.serving.ask("revert").changed == {}


@pytest.mark.parametrize("query", ["refresh", "template"])
def test_a_job_waits_longer_for_a_busy_vm_than_a_report(tier: Tier, tmp_path: Path, query: str) -> None:
    """A night was refused because the APT updates of all VMs slowed down the query that follows them."""
    tier.begin(Package("web", "1.0"))
    program = tmp_path / "bin" / "ssh"
    program.write_text(program.read_text().replace("exec sh", f"sleep {STATUS_S + 1}; exec sh"))
    assert tier.serving.ask(query).release == "bookworm"


def test_two_vms_of_one_template_have_one_digest(tier: Tier) -> None:
    tier.begin(Package("web", "1.0"))
    one, other = tier.serving.ask("show"), tier.next.ask("show")
    assert one.digest == other.digest
    tier.bake(Package("web", "1.1"))
    assert tier.next.ask("show").digest != one.digest


def test_modified_conffiles_are_kept_without_a_prompt(tier: Tier) -> None:
    old = {"/etc/ours.conf": "from 1.0\n", "/etc/theirs.conf": "from 1.0\n"}
    new = dict.fromkeys(old, "from 1.1\n")
    asks = 'if read answer </dev/tty; then exit 1; fi; read answer || test -z "$answer"'
    tier.begin(Package("web", "1.0", settings=old))
    template = tier.bake(Package("web", "1.1", settings=new, postinst=asks))
    (tier.serving.path / "etc/ours.conf").write_text("as the roles want it\n")
    done = tier.serving.ask("upgrade", template)
    assert done.set_aside == ["/etc/ours.conf"]
    found = {path.name: path.read_text() for path in (tier.serving.path / "etc").glob("*.conf*")}
    assert found == {
        "ours.conf": "as the roles want it\n", "ours.conf.dpkg-dist": "from 1.1\n", "theirs.conf": "from 1.1\n",
    }  # fmt: skip


def test_a_failed_upgrade_can_be_rolled_back(tier: Tier) -> None:
    tier.begin(Package("web", "1.0"), Package("other", "1"))
    starts = f"test ! -e {tier.serving.path}/refuses || {{ echo there is no room; exit 1; }}"
    template = tier.bake(Package("web", "1.1", postinst=starts), Package("other", "2"))
    (tier.serving.path / "refuses").touch()
    with pytest.raises(StepFailed, match="web") as failed:
        tier.serving.ask("upgrade", template)
    assert failed.value.reference == "packages-failed"
    assert "there is no room" in failed.value.detail, "the maintainer script's output is missing"
    assert tier.serving.ask("show").broken == ("web",)
    assert tier.serving.ask("revert").changed["web"][1] == "1.0"
    assert tier.serving.versions == {"web": "1.0", "other": "1"}
    assert tier.serving.ask("show").broken == ()
    (tier.serving.path / "refuses").unlink()
    tier.serving.ask("upgrade", template)
    assert tier.serving.versions == {"web": "1.1", "other": "2"}


def test_an_unavailable_version_is_reported_and_nothing_changes(tier: Tier) -> None:
    tier.begin(Package("web", "1.0"), Package("other", "1"))
    template = tier.bake(Package("web", "1.1"), Package("other", "2"))
    tier.archive.remove("web", "1.1")
    with pytest.raises(Refused, match=r"cannot be downloaded: web 1\.1 \(404"):
        tier.serving.ask("upgrade", template)
    assert tier.serving.versions == {"web": "1.0", "other": "1"}
    with pytest.raises(Refused, match="there is no upgrade to roll back"):
        tier.serving.ask("revert")


def test_a_refused_upgrade_keeps_the_rollback_of_the_previous_one(tier: Tier) -> None:
    tier.begin(Package("web", "1.0"))
    tier.serving.ask("upgrade", tier.bake(Package("web", "1.1")))
    newer = tier.bake(Package("web", "1.2"))
    tier.archive.remove("web", "1.2")
    for command in ("prepare", "upgrade"):
        with pytest.raises(Refused, match="cannot be downloaded"):
            tier.serving.ask(command, newer)
    assert tier.serving.ask("revert").changed == {"web": ("1.1", "1.0")}


@pytest.mark.parametrize("damaged", ["etc/apt/sources.list", "var/lib/dpkg/status"])
def test_an_upgrade_that_fails_before_its_first_change_is_refused(tier: Tier, damaged: str) -> None:
    """After a failure the job calls `revert`, which would undo the previous, good upgrade."""
    tier.begin(Package("web", "1.0"))
    tier.serving.ask("upgrade", tier.bake(Package("web", "1.1")))
    tier.serving.ask("prepare", newer := tier.bake(Package("web", "1.2")))
    file = tier.serving.path / damaged
    intact = file.read_text()
    file.write_text("deb\n")
    with pytest.raises(Refused, match=f"the upgrade cannot start: .*{re.escape(damaged)}"):
        tier.serving.ask("upgrade", newer)
    file.write_text(intact)
    assert tier.serving.versions == {"web": "1.1"}


def test_a_resumed_upgrade_that_fails_does_not_claim_that_nothing_changed(tier: Tier) -> None:
    tier.begin(Package("web", "1.0"))
    tier.serving.ask("upgrade", template := tier.bake(Package("web", "1.1")))
    (tier.serving.path / "var/lib/dpkg/status").write_text("deb\n")
    with pytest.raises(StepFailed, match="upgrade of its packages failed"):
        tier.serving.ask("upgrade", template)


def test_a_resumed_upgrade_whose_download_fails_can_be_rolled_back(tier: Tier) -> None:
    tier.begin(Package("web", "1.0"), Package("other", "1"))
    starts = f"test ! -e {tier.serving.path}/refuses"
    template = tier.bake(Package("web", "1.1", postinst=starts), Package("other", "2"))
    (tier.serving.path / "refuses").touch()
    with pytest.raises(StepFailed):
        tier.serving.ask("upgrade", template)
    tier.archive.remove("web", "1.1")
    next((tier.serving.path / "var/cache/thems-packages").glob("web_1.1*")).unlink()
    with pytest.raises(StepFailed, match="cannot resume: cannot be downloaded: web"):
        tier.serving.ask("upgrade", template)
    tier.serving.ask("revert")
    assert tier.serving.versions == {"web": "1.0", "other": "1"}
    with pytest.raises(Refused, match="cannot start: cannot be downloaded: web"):  # nothing is left to resume
        tier.serving.ask("upgrade", template)


def test_packages_that_cannot_be_rolled_back_are_reported(tier: Tier) -> None:
    tier.begin(Package("web", "1.0"), Package("other", "1"))
    template = tier.bake(Package("web", "1.1"), Package("other", "2"))
    tier.archive.remove("web", "1.0")
    done = tier.serving.ask("upgrade", template)
    assert [text.split()[:2] for text in done.lost] == [["web", "1.0"]]
    back = tier.serving.ask("revert")
    assert back.changed == {"other": ("2", "1")}
    assert back.lost
    assert tier.serving.versions == {"web": "1.1", "other": "1"}


def test_a_rollback_removes_nothing_that_is_needed(tier: Tier) -> None:
    tier.begin(Package("web", "1.0"), Package("other", "1"))
    needs = {"Depends": "part"}
    template = tier.bake(Package("web", "1.1", fields=needs), Package("part", "1"), Package("other", "2", fields=needs))
    tier.archive.remove("web", "1.0")
    tier.serving.ask("upgrade", template)
    assert tier.serving.ask("revert").changed == {"other": ("2", "1")}
    assert tier.serving.versions == {"web": "1.1", "part": "1", "other": "1"}


def test_a_package_that_was_broken_before_is_not_removed(tier: Tier) -> None:
    tier.begin(Package("web", "1.0"))
    starts = f"test ! -e {tier.serving.path}/refuses"
    templates = [tier.bake(Package("web", version, postinst=starts)) for version in ("1.1", "1.2")]
    (tier.serving.path / "refuses").touch()
    for template in templates:
        with pytest.raises(StepFailed):
            tier.serving.ask("upgrade", template)
    back = tier.serving.ask("revert")
    assert (back.changed, back.lost) == ({}, ["web (half-installed)"])
    assert tier.serving.ask("show").broken == ("web",)


def test_a_rollback_works_however_long_the_upgrade_was_postponed(tier: Tier) -> None:
    tier.begin(Package("web", "1.0"))
    template = tier.bake(Package("web", "1.1"))
    tier.serving.ask("refresh")
    tier.archive.remove("web", "1.0")
    assert tier.serving.ask("upgrade", template).lost == []
    tier.serving.ask("revert")
    assert tier.serving.versions == {"web": "1.0"}


def test_versions_that_were_installed_after_the_cloning_are_rolled_back_too(tier: Tier) -> None:
    """`other` is no longer in apt's lists, which must not hide the URLs of the rest."""
    tier.begin(Package("web", "1.0"), Package("other", "1"))
    tier.archive.publish(Package("web", "1.1"), Package("agent", "1"), Package("other", "2"))
    for machine in (tier.serving, tier.next):
        machine.apt("update")
        machine.apt("install", "web", "agent")
    template = tier.bake(Package("web", "1.2"), Package("agent", "2"))
    tier.serving.ask("refresh")
    tier.archive.remove("agent", "1")
    tier.serving.ask("refresh")
    assert tier.serving.ask("upgrade", template).lost == []
    tier.serving.ask("revert")
    assert tier.serving.versions == {"web": "1.1", "agent": "1", "other": "1"}


def test_an_upgrade_that_was_killed_is_finished_by_the_next(tier: Tier) -> None:
    tier.begin(Package("web", "1.0"), Package("other", "1"))
    # `touch` would be a child that exits while the processes are listed.
    slow = f": > {tier.serving.path}/begun; [ ! -e {tier.serving.path}/holds ] || exec sleep 600"
    template = tier.bake(Package("web", "1.1", postinst=slow), Package("other", "2"))
    (tier.serving.path / "begun").unlink(missing_ok=True)
    (tier.serving.path / "holds").touch()
    run = subprocess.Popen([SOURCE, "upgrade"], env=tier.serving.environment, stdin=subprocess.PIPE, text=True)
    assert run.stdin
    run.stdin.write(template.text)
    run.stdin.close()
    eventually((tier.serving.path / "begun").exists, "the package's script does not run", within_s=30)
    for pid in [run.pid, *children(run.pid)]:
        with suppress(ProcessLookupError):  # it ended with its parent
            os.kill(pid, signal.SIGKILL)
    run.wait()
    (tier.serving.path / "holds").unlink()
    done = tier.serving.ask("upgrade", template)
    assert done.changed == {"web": ("1.0", "1.1"), "other": ("1", "2")}, "the result must cover both attempts"
    assert tier.serving.versions == {"web": "1.1", "other": "2"}
    tier.serving.ask("revert")
    assert tier.serving.versions == {"web": "1.0", "other": "1"}


def children(pid: int) -> list[int]:
    """Return the PIDs of all descendants of a process."""
    own = [int(word) for word in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]
    return [*own, *(other for child in own for other in children(child))]


def test_old_kernels_do_not_fill_the_disk(tier: Tier) -> None:
    def night(number: int) -> list[Package]:
        kernel = Package(f"linux-image-6.1.0-{number}-amd64", f"6.1.{number}")
        return [kernel, Package("linux-image-amd64", f"6.1.{number}", fields={"Depends": kernel.name})]

    tier.archive.publish(night(1)[0])
    tier.begin(night(1)[1])
    for number in range(2, 5):
        tier.serving.ask("upgrade", tier.bake(*night(number)))
    kernels = [name for name in tier.serving.versions if name != "linux-image-amd64"]
    assert "linux-image-6.1.0-4-amd64" in kernels
    assert "linux-image-6.1.0-3-amd64" in kernels, "needed for rollback"
    assert len(kernels) < 4


def test_an_upgrade_never_lowers_a_version(tier: Tier) -> None:
    tier.begin(Package("libdemo", "1.9"), Package("web", "1.0"))
    stale = tier.bake(Package("web", "1.1"))
    tier.archive.publish(Package("libdemo", "1.10"))  # higher for dpkg, but lower as text
    tier.serving.apt("update")
    tier.serving.apt("install", "libdemo")
    for command in ("prepare", "upgrade"):
        with pytest.raises(
            Refused, match=r"never lowers a version, but the template has libdemo 1\.9 instead of 1\.10"
        ):
            tier.serving.ask(command, stale)
    assert tier.serving.versions == {"libdemo": "1.10", "web": "1.0"}
    assert tier.next.ask("list_downgrades", tier.serving.ask("show")) == ["libdemo 1.9 instead of 1.10"]
    assert tier.serving.ask("upgrade", tier.bake()).changed == {"web": ("1.0", "1.1")}
    assert tier.next.ask("list_downgrades", tier.serving.ask("show")) == []


def test_a_template_of_another_release_is_refused(tier: Tier) -> None:
    tier.begin(Package("web", "1.0"))
    (tier.next.path / "etc/os-release").write_text("VERSION_CODENAME=trixie\n")
    template = tier.bake(Package("web", "1.1"))
    with pytest.raises(Refused, match="the template has trixie, this VM has bookworm"):
        tier.serving.ask("upgrade", template)


def test_a_vm_reports_its_pending_upgrades_and_their_age(tier: Tier) -> None:
    tier.begin(Package("web", "1.0"), Package("other", "1"), Package("phased", "1"))
    assert tier.serving.ask("show").refreshed_at, "inherited from the template"
    tier.archive.publish(Package("web", "1.1"), security=True)
    tier.archive.publish(Package("other", "2"))
    tier.archive.publish(Package("phased", "2"), percentage=10)
    first = tier.serving.ask("refresh")
    assert {name: (u.version, u.security) for name, u in first.pending.items()} == {
        "web": ("1.1", True), "other": ("2", False),
    }  # fmt: skip
    tier.archive.publish(Package("web", "1.2"))  # a later version, which includes the security fix
    age(tier.serving, 3 * 86400)
    later = tier.serving.ask("refresh")
    assert later.pending["web"].version == "1.2"
    assert later.pending["web"].security
    assert later.refreshed_at - later.pending["web"].since >= 3 * 86400
    assert later.pending["web"].version_since == later.refreshed_at

    tier.serving.apt("install", "web")
    assert set(tier.serving.ask("show").pending) == {"other"}, "a manual upgrade also counts"


def test_vms_keep_the_package_list_of_a_newer_template_until_they_are_upgraded(tier: Tier) -> None:
    tier.begin(Package("web", "1.0"))
    with pytest.raises(Refused, match="no package list of a newer template"):
        tier.serving.ask("offered")
    tier.archive.publish(Package("web", "1.1"))
    tier.next.upgrade_all()
    newer = tier.next.ask("record", "debian@42")
    tier.serving.ask("offer", newer)
    assert tier.serving.versions == {"web": "1.0"}, "nothing has changed yet"
    kept = tier.serving.ask("offered")
    assert (kept.build, kept.versions) == ("debian@42", {"web": "1.1"})
    assert tier.serving.ask("upgrade", kept).restart, "old code runs until the VM reboots"
    assert tier.serving.ask("template").build == "debian@42"
    (tier.serving.path / "run/thems-packages").unlink()  # simulates a reboot
    assert not tier.serving.ask("upgrade", kept).restart


def age(machine: Root, seconds: int) -> None:
    """Make the pending upgrades of a VM `seconds` older."""
    path = machine.path / "var/lib/thems-packages/pending.json"
    noted = json.loads(path.read_text())
    for entry in noted["packages"].values():
        entry["since"] -= seconds
        entry["version_since"] -= seconds
    path.write_text(json.dumps(noted))


def test_an_update_does_not_inherit_the_age_of_one_that_was_installed(tier: Tier) -> None:
    tier.begin(Package("web", "1.0"))
    tier.archive.publish(Package("web", "1.1"), security=True)
    tier.serving.ask("refresh")
    age(tier.serving, 86400)
    tier.serving.ask("upgrade", tier.bake())
    tier.archive.publish(Package("web", "1.2"), security=True)
    known = tier.serving.ask("refresh")
    assert known.pending["web"].since == known.refreshed_at


def test_an_unreachable_repository_keeps_the_last_known_state(tier: Tier) -> None:
    tier.begin(Package("web", "1.0"))
    tier.archive.publish(Package("web", "1.1"), security=True)
    known = tier.serving.ask("refresh")
    (tier.archive.folder / "dists" / "stable-security").rename(tier.archive.folder / "away")  # one of two suites
    with pytest.raises(StepFailed, match="stable-security"):
        tier.serving.ask("refresh")
    assert tier.serving.ask("show") == known


def test_pending_security_updates_are_collected_from_all_vms(tier: Tier, ssh: Ssh) -> None:
    tier.begin(Package("web", "1.0"))
    tier.archive.publish(Package("web", "1.1"), security=True)
    known = tier.serving.ask("refresh")
    names = {"serving": "web", "next": "web", "gone": "db"}  # the last one has no trusted host key
    seen = {"exists": True, "ssh_open": True, "host_key": "ssh-ed25519 AAAA"}
    machines = {name: Machine(name, role, 1, name, **seen) for name, role in names.items()}
    unused: Any = None
    clients = Clients(unused, ssh, unused, unused, unused, MachinePackages(ssh), SystemClock(), {})
    pending = fetch_security_updates(clients, Facts(at=known.refreshed_at, record=Record(), machines=machines))
    assert pending["web"] == {"web": known.refreshed_at}
    assert isinstance(pending["db"], Unknown)
