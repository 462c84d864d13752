"""The git client for the site manifest and plugin repositories, with real git and concurrent pushes."""

import subprocess
from pathlib import Path

import pytest

from thems_jobs.clients.git import Repository
from thems_jobs.errors import StepFailed, Unreachable


class Remote:
    """A bare repository, and a colleague with a clone of it."""

    def __init__(self, folder: Path) -> None:
        self.bare, self.clone = folder / "shop.git", folder / "colleague"
        self.url = f"file://{self.bare}"
        self.git("init", "--quiet", "--bare", "--initial-branch", "trunk", self.bare, here=folder)
        self.git("clone", "--quiet", self.url, self.clone, here=folder)
        self.commit("site.yaml", "title: Shop\n")

    def git(self, *command: str | Path, here: Path | None = None) -> str:
        identity = ["-c", "user.name=anna", "-c", "user.email=anna@example.com"]
        done = subprocess.run(["git", *identity, *command], cwd=here or self.clone, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def commit(self, name: str, text: str) -> None:
        (self.clone / name).write_text(text)
        self.git("add", name)
        self.git("commit", "--quiet", "--message", f"Change {name}")
        self.git("push", "--quiet", "origin", "HEAD:trunk")


@pytest.fixture
def remote(tmp_path: Path) -> Remote:
    return Remote(tmp_path)


def test_the_lock_file_is_pushed_with_a_message_that_reads_as_a_change_log(remote: Remote, tmp_path: Path) -> None:
    repository = Repository(remote.url, tmp_path / "ours")
    assert (repository.fetch() / "site.yaml").read_text() == "title: Shop\n"
    repository.push("site.lock.json", "{}\n", "Update hats 1.0 → 1.1\n\nhats 1.0 → 1.1")
    repository.push("site.lock.json", "{}\n", "nothing new")
    remote.git("pull", "--quiet", "origin", "trunk")
    assert remote.git("log", "--format=%an: %s", "-2") == "thems-jobs: Update hats 1.0 → 1.1\nanna: Change site.yaml\n"


def test_stale_lock_files_of_a_killed_git_do_not_block_a_fetch(remote: Remote, tmp_path: Path) -> None:
    repository = Repository(remote.url, tmp_path / "ours")
    for left in ("index.lock", "shallow.lock"):
        (repository.fetch() / ".git" / left).touch()
        assert (repository.fetch() / "site.yaml").read_text() == "title: Shop\n"


def test_a_concurrent_push_is_not_overwritten(remote: Remote, tmp_path: Path) -> None:
    repository = Repository(remote.url, tmp_path / "ours")
    hook = tmp_path / "ours" / ".git" / "hooks" / "pre-push"
    repository.fetch()
    # A colleague pushes between the client's last fetch and its push.
    hook.write_text(f"""#!/bin/sh
rm "$0"
cd {remote.clone} && echo 'title: New' > site.yaml && unset GIT_DIR
git -c user.name=ben -c user.email=ben@example.com commit -qam 'A new title' && git push -q origin HEAD:trunk
""")
    hook.chmod(0o755)
    repository.push("site.lock.json", "{}\n", "Update the shop")
    assert not hook.exists()
    remote.git("pull", "--quiet", "origin", "trunk")
    assert remote.git("log", "--format=%s").splitlines() == ["Update the shop", "A new title", "Change site.yaml"]
    assert (remote.clone / "site.yaml").read_text() == "title: New\n"


def test_a_rejected_push_quotes_the_remote_error(remote: Remote, tmp_path: Path) -> None:
    hook = remote.bare / "hooks" / "pre-receive"
    hook.write_text("#!/bin/sh\necho 'trunk is protected'; exit 1\n")
    hook.chmod(0o755)
    with pytest.raises(StepFailed, match=r"the push of site\.lock\.json was rejected: .*trunk is protected") as caught:
        Repository(remote.url, tmp_path / "ours").push("site.lock.json", "{}\n", "Update the shop")
    assert caught.value.reference == "git-push-failed"


def test_a_missing_repository_is_unreachable(tmp_path: Path) -> None:
    with pytest.raises(Unreachable, match=r"does not (exist|appear)"):
        Repository(f"file://{tmp_path}/missing.git", tmp_path / "ours").fetch()


def test_tags_are_versions(remote: Remote, tmp_path: Path) -> None:
    remote.git("tag", "v1.0")
    remote.commit("site.yaml", "title: Later\n")
    remote.git("tag", "--annotate", "--message", "a note", "v1.1")
    remote.git("push", "--quiet", "--tags")
    repository = Repository(remote.url, tmp_path / "ours")
    assert repository.list_tags() == ["v1.0", "v1.1"]
    assert (repository.fetch("v1.1") / "site.yaml").read_text() == "title: Later\n"
    assert (repository.fetch("v1.0") / "site.yaml").read_text() == "title: Shop\n"
