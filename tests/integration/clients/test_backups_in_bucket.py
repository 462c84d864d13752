"""Backups in a bucket of a real S3 server: encrypted on upload, decrypted on download."""

import io
import shutil
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pyrage
import pytest

from tests.integration.clients.test_backups import KEEP, METADATA, UUID, complete_backup, source
from tests.support.s3_server import login, s3_server, store_in
from tests.support.sample_backups import flip_bit, pack_backup, send_backup
from thems_jobs import resources
from thems_jobs.clients.backups import Backups, Bucket
from thems_jobs.clients.s3 import Objects
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core.checks import Result
from thems_jobs.core.facts import Unknown
from thems_jobs.core.roles.database.facts import Backup
from thems_jobs.core.roles.database.retention import RetentionPolicy
from thems_jobs.core.schema.store import BucketConfig as Declared
from thems_jobs.core.schema.store import Replica
from thems_jobs.errors import StepFailed
from thems_jobs.jobs.doctor.backup_key import check_backup_key


@pytest.fixture(scope="module")
def endpoint(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with s3_server(tmp_path_factory.mktemp("s3")) as endpoint:
        yield endpoint


@dataclass
class BucketSetup:
    """One test's bucket and its encryption key."""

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


def test_a_backup_is_encrypted_in_the_bucket_and_reads_back_unchanged(endpoint: str, tmp_path: Path) -> None:
    setup = BucketSetup(endpoint, tmp_path, "sealed")
    assert setup.backups().find_latest() is None
    saved = setup.backups().save("shop-db-3", source(complete_backup()))
    assert (saved.member, saved.uuid, saved.seqno) == ("shop-db-3", UUID, 41)
    assert saved.path == f"s3://sealed/{saved.name}.tar.gz.age"
    assert setup.names() == [f"{saved.name}.json", f"{saved.name}.tar.gz.age"]
    assert setup.backups().find_latest() == saved
    with setup.backups().open_backup(saved) as content:
        assert content.read() == bytes(3 << 20)
    encrypted = login(endpoint, "thems").get_object("sealed", f"{saved.name}.tar.gz.age").read()
    assert encrypted.startswith(b"age-encryption.org/v1")
    assert bytes(100) not in encrypted


@pytest.mark.skipif(not shutil.which("age"), reason="age is not installed: make packages-dev")
def test_the_age_command_decrypts_a_backup(endpoint: str, tmp_path: Path) -> None:
    setup = BucketSetup(endpoint, tmp_path, "by-hand")
    saved = setup.backups().save("shop-db-3", source(complete_backup()))
    encrypted = login(endpoint, "thems").get_object("by-hand", f"{saved.name}.tar.gz.age").read()
    command = ["age", "--decrypt", "--identity", tmp_path / "key"]
    assert subprocess.run(command, input=encrypted, capture_output=True, check=True).stdout == bytes(3 << 20)


@pytest.mark.parametrize(
    ("script", "words"),
    [
        ('head -c 2M /dev/zero; echo \'{"error": "tar exited with 2"}\' >&2; exit 11', "tar exited with 2"),
        ("head -c 2M /dev/zero", "without metadata"),
    ],
)
def test_an_incomplete_backup_is_not_stored(script: str, words: str, endpoint: str, tmp_path: Path) -> None:
    setup = BucketSetup(endpoint, tmp_path, "halves")
    with pytest.raises(StepFailed, match=words):
        setup.backups().save("shop-db-3", source(script))
    assert setup.names() == []
    assert setup.backups().find_latest() is None


def test_the_wrong_key_gives_an_error_that_names_the_setting(endpoint: str, tmp_path: Path) -> None:
    setup = BucketSetup(endpoint, tmp_path, "sealed")
    saved = setup.backups().save("shop-db-2", source(complete_backup()))
    setup.new_key()
    with pytest.raises(StepFailed, match="key_file") as caught, setup.backups().open_backup(saved) as content:
        assert content.read() == b""
    assert caught.value.reference == "backup-bucket"


def test_after_key_rotation_old_backups_are_decrypted_with_the_old_key(endpoint: str, tmp_path: Path) -> None:
    setup = BucketSetup(endpoint, tmp_path, "changed-key")
    old = setup.backups().save("shop-db-3", source(complete_backup()))
    before = (tmp_path / "key").read_text()
    setup.new_key()
    alone = (tmp_path / "key").read_text()
    (tmp_path / "key").write_text(alone + before)
    new = setup.backups().save("shop-db-2", source(complete_backup()))
    with setup.backups().open_backup(old) as first, setup.backups().open_backup(new) as second:
        assert first.read() == second.read()
    (tmp_path / "key").write_text(alone)
    with setup.backups().open_backup(new) as content:
        assert content.read(), "new backups need no old key"


def test_the_newest_are_kept_unless_the_bucket_has_locked_the_others(endpoint: str, tmp_path: Path) -> None:
    for bucket, days, left in (("free", None, 1), ("locked", 1, 2)):
        setup = BucketSetup(endpoint, tmp_path, bucket, days)
        old = setup.backups().save("shop-db-1", source(complete_backup()))
        new = setup.backups(keep=RetentionPolicy(1, 0, 0, 0)).save("shop-db-2", source(complete_backup()))
        assert len(setup.names()) == 2 * left
        newest = setup.backups().find_latest()
        assert newest in (old, new)  # either, if both were saved in the same second
        assert isinstance(newest, Backup)
        with setup.backups().open_backup(newest) as content:
            assert len(content.read()) == 3 << 20


def test_an_unreachable_store_is_reported_when_listing_and_when_saving(tmp_path: Path) -> None:
    setup = BucketSetup("127.0.0.1:1", tmp_path, "away")
    latest = setup.backups().find_latest()
    assert isinstance(latest, Unknown)
    assert "no endpoint responds at http://127.0.0.1:1" in latest.reason
    with pytest.raises(StepFailed, match="no endpoint responds") as caught:
        setup.backups().save("shop-db-3", source(complete_backup()))
    assert caught.value.reference == "backup-bucket"
    assert not isinstance(latest, Backup)


def test_reading_a_backup_finds_a_wrong_key_and_a_changed_bit(endpoint: str, tmp_path: Path) -> None:
    setup, s3 = BucketSetup(endpoint, tmp_path, "verified"), login(endpoint, "thems")
    saved = setup.backups().save("shop-db-3", send_backup(pack_backup(UUID, 41), **METADATA))
    assert setup.backups().find_damage(saved) == ""
    key, name = (tmp_path / "key").read_text(), f"{saved.name}.tar.gz.age"
    setup.new_key()
    assert "No matching keys" in setup.backups().find_damage(saved)
    (tmp_path / "key").write_text(key)
    whole = s3.get_object("verified", name).read()
    for content in (flip_bit(whole, 100_000), flip_bit(whole, -1), whole[:-1]):
        s3.put_object("verified", name, io.BytesIO(content), len(content))
        assert "it cannot be read" in setup.backups().find_damage(saved)


def test_doctor_checks_the_key_against_the_newest_backup(endpoint: str, tmp_path: Path) -> None:
    setup, key = BucketSetup(endpoint, tmp_path, "checked"), tmp_path / "key"
    lab = resources.find_resource("platforms", "lab.yaml").read_text()
    store = "store: {endpoint: 'https://s3.shop.test', key_file: s3-key, buckets: {checked: {}}}\n"
    text = lab.replace("{folder: backups}", "{bucket: checked, encryption_key_file: key}") + store
    (tmp_path / "platform.yaml").write_text(text)
    platform = read_platform(tmp_path / "platform.yaml", {})

    def check() -> list[Result]:
        return [one.result for one in check_backup_key(platform, "key", store_in(tmp_path), [f"http://{endpoint}"])]

    assert check() == []
    setup.backups().save("shop-db-3", source(complete_backup()))
    assert check() == [Result.OK]
    old = key.read_text()
    setup.new_key()
    assert check() == [Result.FAILED]
    key.write_text(key.read_text() + old)
    assert check() == [Result.OK]
    replica = Replica(store_in(tmp_path).key_file, bucket_prefix="acme-")
    assert check_backup_key(platform, "key", replica, [f"http://{endpoint}"]) == []
    BucketSetup(endpoint, tmp_path, "acme-checked").backups().save("shop-db-3", source(complete_backup()))
    assert [one.result for one in check_backup_key(platform, "key", replica, [f"http://{endpoint}"])] == [Result.OK]
