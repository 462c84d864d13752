"""Copies of all data in a bucket of a real SeaweedFS: sealed on the way there, opened on the way back."""

import shutil
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pyrage
import pytest

from tests.integration.clients.test_backups import KEEP, UUID, giving, whole
from tests.support.s3_server import login, s3_server, store_in
from thems_jobs.clients.backups import Backups, Bucket
from thems_jobs.clients.s3 import Objects
from thems_jobs.core.facts import Unknown
from thems_jobs.core.roles.database.facts import Backup
from thems_jobs.core.roles.database.retention import RetentionPolicy
from thems_jobs.core.schema.store import BucketConfig as Declared
from thems_jobs.errors import StepFailed


@pytest.fixture(scope="module")
def endpoint(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with s3_server(tmp_path_factory.mktemp("s3")) as endpoint:
        yield endpoint


@dataclass
class Kept:
    """One test's bucket, and the key of its copies."""

    endpoint: str
    folder: Path
    bucket: str
    object_lock_days: int | None = None

    def __post_init__(self) -> None:
        self.new_key()

    def new_key(self) -> None:
        key = pyrage.x25519.Identity.generate()
        (self.folder / "key").write_text(f"# public key: {key.to_public()}\n{key}\n")

    def backups(self, keep: RetentionPolicy = KEEP, endpoint: str = "") -> Backups:
        store = store_in(self.folder, **{self.bucket: Declared(object_lock_days=self.object_lock_days)})
        objects = Objects(store, self.bucket, [f"http://{endpoint or self.endpoint}"])
        return Backups(Bucket(objects, "shop-db-", self.folder / "key"), "shop-db-", keep)

    def names(self) -> list[str]:
        return sorted(str(found.object_name) for found in login(self.endpoint, "thems").list_objects(self.bucket))


def test_a_copy_is_sealed_in_the_bucket_and_comes_back_as_it_was(endpoint: str, tmp_path: Path) -> None:
    kept = Kept(endpoint, tmp_path, "sealed")
    assert kept.backups().find_latest() is None
    saved = kept.backups().save("shop-db-3", giving(whole()))
    assert (saved.member, saved.uuid, saved.seqno) == ("shop-db-3", UUID, 41)
    assert saved.path == f"s3://sealed/{saved.name}.tar.gz.age"
    assert kept.names() == [f"{saved.name}.json", f"{saved.name}.tar.gz.age"]
    assert kept.backups().find_latest() == saved
    with kept.backups().open_backup(saved) as content:
        assert content.read() == bytes(3 << 20)
    sealed = login(endpoint, "thems").get_object("sealed", f"{saved.name}.tar.gz.age").read()
    assert sealed.startswith(b"age-encryption.org/v1")
    assert bytes(100) not in sealed


@pytest.mark.skipif(not shutil.which("age"), reason="the program age is not installed: make packages-dev")
def test_a_person_opens_one_by_hand(endpoint: str, tmp_path: Path) -> None:
    kept = Kept(endpoint, tmp_path, "by-hand")
    saved = kept.backups().save("shop-db-3", giving(whole()))
    sealed = login(endpoint, "thems").get_object("by-hand", f"{saved.name}.tar.gz.age").read()
    command = ["age", "--decrypt", "--identity", tmp_path / "key"]
    assert subprocess.run(command, input=sealed, capture_output=True, check=True).stdout == bytes(3 << 20)


@pytest.mark.parametrize(
    ("script", "words"),
    [
        ('head -c 2M /dev/zero; echo \'{"error": "tar exited with 2"}\' >&2; exit 11', "tar exited with 2"),
        ("head -c 2M /dev/zero", "without metadata"),
    ],
)
def test_nothing_counts_that_was_not_given_whole(script: str, words: str, endpoint: str, tmp_path: Path) -> None:
    kept = Kept(endpoint, tmp_path, "halves")
    with pytest.raises(StepFailed, match=words):
        kept.backups().save("shop-db-3", giving(script))
    assert kept.names() == []
    assert kept.backups().find_latest() is None


def test_with_another_key_it_is_refused_in_words(endpoint: str, tmp_path: Path) -> None:
    kept = Kept(endpoint, tmp_path, "sealed")
    saved = kept.backups().save("shop-db-2", giving(whole()))
    kept.new_key()
    with pytest.raises(StepFailed, match="key_file") as caught, kept.backups().open_backup(saved) as content:
        assert content.read() == b""
    assert caught.value.reference == "backup-bucket"


def test_after_a_change_of_the_key_old_copies_are_opened_with_the_old_one(endpoint: str, tmp_path: Path) -> None:
    kept = Kept(endpoint, tmp_path, "changed-key")
    old = kept.backups().save("shop-db-3", giving(whole()))
    before = (tmp_path / "key").read_text()
    kept.new_key()
    alone = (tmp_path / "key").read_text()
    (tmp_path / "key").write_text(alone + before)
    new = kept.backups().save("shop-db-2", giving(whole()))
    with kept.backups().open_backup(old) as first, kept.backups().open_backup(new) as second:
        assert first.read() == second.read()
    (tmp_path / "key").write_text(alone)
    with kept.backups().open_backup(new) as content:
        assert content.read(), "new copies need no old key"


def test_the_newest_are_kept_unless_the_bucket_has_locked_the_others(endpoint: str, tmp_path: Path) -> None:
    for bucket, days, left in (("free", None, 1), ("locked", 1, 2)):
        kept = Kept(endpoint, tmp_path, bucket, days)
        old = kept.backups().save("shop-db-1", giving(whole()))
        new = kept.backups(keep=RetentionPolicy(1, 0, 0, 0)).save("shop-db-2", giving(whole()))
        assert len(kept.names()) == 2 * left
        newest = kept.backups().find_latest()
        assert newest in (old, new)  # in the same second, either
        assert isinstance(newest, Backup)
        with kept.backups().open_backup(newest) as content:
            assert len(content.read()) == 3 << 20


def test_a_store_that_is_away_is_said_before_and_while_it_is_tried(tmp_path: Path) -> None:
    kept = Kept("127.0.0.1:1", tmp_path, "away")
    told = kept.backups().find_latest()
    assert isinstance(told, Unknown)
    assert "no endpoint responds at http://127.0.0.1:1" in told.reason
    with pytest.raises(StepFailed, match="no endpoint responds") as caught:
        kept.backups().save("shop-db-3", giving(whole()))
    assert caught.value.reference == "backup-bucket"
    assert not isinstance(told, Backup)
