"""doctor's checks of the control node, with the whole example platform in a temporary directory."""

import os
import subprocess
from pathlib import Path

import pytest

from tests.support.platform_files import whole_example
from thems_jobs.config.platform_file import read_platform, walk_secret_files
from thems_jobs.core.checks import Check, Result
from thems_jobs.core.schema.platform import Platform
from thems_jobs.jobs.doctor.control_node import check_essentials, check_prerequisites, check_ssh_keys


@pytest.fixture
def platform(tmp_path: Path) -> Platform:
    """The platform, with each secret in a private file."""
    text = whole_example().replace("/etc/thems-jobs/", "secrets/").replace("/srv/backups/", "backups/")
    (tmp_path / "platform.yaml").write_text(text)
    (tmp_path / "secrets").mkdir()
    platform = read_platform(tmp_path / "platform.yaml", {})
    for path in list_secrets(platform):
        assert path.is_relative_to(tmp_path.resolve())
        path.touch(mode=0o600)
        path.write_text("a secret")
    return platform


def list_secrets(platform: Platform) -> list[Path]:
    return [path for path, _ in walk_secret_files(platform)]


def find(platform: Platform, name: str) -> list[Check]:
    return [check for check in check_prerequisites(platform, Path()) if check.name == name]


def test_each_secret_that_others_can_read_is_named(platform: Platform) -> None:
    assert [check.result for check in find(platform, "secret modes")] == [Result.OK]
    secrets = [path for path in list_secrets(platform) if str(path) != platform.ssh.key_file]
    assert {"store-key", "database-password", "shop-key"} <= {path.name for path in secrets}
    for path in secrets:
        for mode, result in ((0o644, Result.FAILED), (0o602, Result.FAILED), (0o640, Result.WARNING)):
            path.chmod(mode)
            assert [(c.result, c.remedy) for c in find(platform, "secret modes")] == [(result, f"chmod 600 {path}")]
        path.chmod(0o600)


def test_a_key_that_ssh_cannot_use_is_named(platform: Platform) -> None:
    (check,) = check_ssh_keys(platform, Path())
    assert (check.result, "not a usable private key" in check.measured) == (Result.FAILED, True)


def test_secrets_in_a_checkout_must_be_ignored_and_untracked(platform: Platform, tmp_path: Path) -> None:
    environment = {name: value for name, value in os.environ.items() if not name.startswith("GIT_")}
    subprocess.run(["git", "init", "-q", tmp_path], check=True, env=environment)
    (check,) = find(platform, "secrets in git")
    assert (check.result, check.remedy) == (Result.FAILED, "Add them to .gitignore.")
    (tmp_path / ".gitignore").write_text("/secrets/\n")
    assert [check.result for check in find(platform, "secrets in git")] == [Result.OK]
    subprocess.run(["git", "add", "--force", "secrets/store-key"], cwd=tmp_path, check=True, env=environment)
    (check,) = find(platform, "secrets in git")
    assert (check.result, check.measured) == (Result.FAILED, f"Git tracks {tmp_path.resolve()}/secrets/store-key.")


def test_a_missing_program_is_named_with_its_package(platform: Platform, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "/nonexistent")
    assert [check.remedy for check in check_essentials(platform, Path())] == ["apt install openssh-client"]
    (check,) = find(platform, "programs")
    assert check.result is Result.FAILED
    assert {"openssl", "util-linux"} <= {*check.remedy.split()}


def test_a_backup_directory_must_exist_and_have_room(platform: Platform) -> None:
    assert platform.logs
    folder = Path(platform.logs.backup_folder)

    def get_result() -> Result:
        return find(platform, "log backups")[0].result

    assert get_result() is Result.FAILED, "not even its parent exists, as when a share is not mounted"
    folder.parent.mkdir()
    assert get_result() is Result.WARNING
    folder.mkdir()
    assert get_result() is Result.OK
    status = os.statvfs(folder)
    with (folder / "earlier.tar.gz").open("wb") as sparse:
        sparse.truncate(2 * status.f_bavail * status.f_frsize)
    try:
        assert get_result() is Result.FAILED
    finally:
        (folder / "earlier.tar.gz").unlink()


def test_backups_beside_the_platform_file_are_objected_to(platform: Platform, tmp_path: Path) -> None:
    def check(base: Path) -> list[Check]:
        return [one for one in check_prerequisites(platform, base) if one.name == "backup location"]

    (found,) = check(tmp_path)
    assert (found.result, "log backups" in found.measured) == (Result.WARNING, True)
    assert check(tmp_path / "elsewhere") == []
    assert platform.logs
    Path(platform.logs.backup_folder).mkdir(parents=True)
    assert bool(check(tmp_path / "elsewhere")) == (tmp_path.stat().st_dev == Path("/").stat().st_dev), "not a share"


def test_the_admin_password_of_jenkins_is_a_secret_although_no_key_names_it(platform: Platform) -> None:
    path = Path(platform.jenkins.token_file).with_name("jenkins-admin-password")
    path.write_text("a secret")
    path.chmod(0o644)
    assert [check.remedy for check in find(platform, "secret modes")] == [f"chmod 600 {path}"]
