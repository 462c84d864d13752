"""The repository of a shop's list, and plugins that come from one: real git, and others who push at the same moment."""

import subprocess
from pathlib import Path

import pytest

from thems_jobs.clients.git import Repository
from thems_jobs.errors import StepFailed, Unreachable


class House:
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
def house(tmp_path: Path) -> House:
    return House(tmp_path)


def test_a_lock_comes_back_with_a_message_that_reads_as_a_change_log(house: House, tmp_path: Path) -> None:
    repository = Repository(house.url, tmp_path / "ours")
    assert (repository.fetch() / "site.yaml").read_text() == "title: Shop\n"
    repository.push("site.lock.json", "{}\n", "Update hats 1.0 → 1.1\n\nhats 1.0 → 1.1")
    repository.push("site.lock.json", "{}\n", "nothing new")
    house.git("pull", "--quiet", "origin", "trunk")
    assert house.git("log", "--format=%an: %s", "-2") == "thems-jobs: Update hats 1.0 → 1.1\nanna: Change site.yaml\n"


def test_what_a_killed_git_has_left_is_in_nobody_s_way(house: House, tmp_path: Path) -> None:
    repository = Repository(house.url, tmp_path / "ours")
    for left in ("index.lock", "shallow.lock"):
        (repository.fetch() / ".git" / left).touch()
        assert (repository.fetch() / "site.yaml").read_text() == "title: Shop\n"


def test_whoever_pushed_meanwhile_loses_nothing(house: House, tmp_path: Path) -> None:
    repository = Repository(house.url, tmp_path / "ours")
    hook = tmp_path / "ours" / ".git" / "hooks" / "pre-push"
    repository.fetch()
    # A colleague pushes in the moment between our last look and our push.
    hook.write_text(f"""#!/bin/sh
rm "$0"
cd {house.clone} && echo 'title: New' > site.yaml && unset GIT_DIR
git -c user.name=ben -c user.email=ben@example.com commit -qam 'A new title' && git push -q origin HEAD:trunk
""")
    hook.chmod(0o755)
    repository.push("site.lock.json", "{}\n", "Update the shop")
    assert not hook.exists()
    house.git("pull", "--quiet", "origin", "trunk")
    assert house.git("log", "--format=%s").splitlines() == ["Update the shop", "A new title", "Change site.yaml"]
    assert (house.clone / "site.yaml").read_text() == "title: New\n"


def test_a_repository_that_takes_nothing_is_told_in_its_own_words(house: House, tmp_path: Path) -> None:
    hook = house.bare / "hooks" / "pre-receive"
    hook.write_text("#!/bin/sh\necho 'trunk is protected'; exit 1\n")
    hook.chmod(0o755)
    with pytest.raises(StepFailed, match=r"the push of site\.lock\.json was rejected: .*trunk is protected") as caught:
        Repository(house.url, tmp_path / "ours").push("site.lock.json", "{}\n", "Update the shop")
    assert caught.value.reference == "git-push-failed"


def test_one_that_is_missing_is_out_of_reach(tmp_path: Path) -> None:
    with pytest.raises(Unreachable, match=r"does not (exist|appear)"):
        Repository(f"file://{tmp_path}/missing.git", tmp_path / "ours").fetch()


def test_tags_are_versions(house: House, tmp_path: Path) -> None:
    house.git("tag", "v1.0")
    house.commit("site.yaml", "title: Later\n")
    house.git("tag", "--annotate", "--message", "a note", "v1.1")
    house.git("push", "--quiet", "--tags")
    repository = Repository(house.url, tmp_path / "ours")
    assert repository.list_tags() == ["v1.0", "v1.1"]
    assert (repository.fetch("v1.1") / "site.yaml").read_text() == "title: Later\n"
    assert (repository.fetch("v1.0") / "site.yaml").read_text() == "title: Shop\n"
