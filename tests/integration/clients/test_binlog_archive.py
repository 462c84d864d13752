"""The binlog archive in a real S3 server: the members' uploads and rights, verification, and retention."""

import json
import os
import shutil
import subprocess
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from io import BytesIO
from pathlib import Path
from uuid import uuid4

import pyrage
import pytest
import trustme
from minio import Minio
from minio.commonconfig import CopySource
from minio.error import S3Error

from tests.support.binlog_archiver import PREFIX, Archiver, save_backup, write_script
from tests.support.ports import free_port
from tests.support.s3_server import UPLOADERS, WEED, key_of, run_minio, run_seaweedfs, store_in
from tests.support.sample_binlogs import START, build_transaction
from tests.support.sample_database_tier import PLATFORM
from tests.support.waiting import eventually
from thems_jobs.clients.backups import Backups, Bucket, Folder
from thems_jobs.clients.backups.binlogs import BinlogArchive
from thems_jobs.clients.s3 import Buckets, Objects
from thems_jobs.clients.s3.connection import connect
from thems_jobs.clients.s3.minio_users import ensure_users
from thems_jobs.core.roles.database.archive import Segment, format_folder, parse_segment
from thems_jobs.core.roles.database.replay import Target
from thems_jobs.core.roles.database.retention import RetentionPolicy
from thems_jobs.core.roles.store import BINLOG_USER
from thems_jobs.core.schema.store import BucketConfig, Store
from thems_jobs.errors import Refused
from thems_jobs.ops.binlog_archive import Replay, prepare_replay

pytestmark = [
    pytest.mark.timeout(300),
    pytest.mark.skipif(not shutil.which("age"), reason="age is not installed: make packages-dev"),
]

AT = int(datetime(2025, 3, 1, 10, 59, 45, tzinfo=UTC).timestamp())  # the segments span two hours
BUCKETS = {
    "backups": BucketConfig(object_lock_days=1),
    "versioned": BucketConfig(version_retention_days=9),
    "plain": BucketConfig(),
}
IDENTITY = pyrage.x25519.Identity.generate()


@dataclass
class Service:
    """An S3 server: MinIO with TLS, or SeaweedFS if WEED names it."""

    url: str
    store: Store
    folder: Path

    def open_backups(self, bucket: str = "backups", name: str = "shop-db-", prefix: str = PREFIX) -> Backups:
        objects = Objects(self.store, bucket, [self.url])
        return Backups(Bucket(objects, name, self.folder / "age-key"), name, RetentionPolicy(), binlog_prefix=prefix)

    def connect(self, user: str = "thems") -> Minio:
        (self.folder / user).write_text(key_of(user))
        return connect(replace(self.store, user=user, key_file=str(self.folder / user)), self.url)


@pytest.fixture(scope="module")
def service(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Service]:
    folder = tmp_path_factory.mktemp("s3")
    (folder / "age-key").write_text(str(IDENTITY))
    with run_seaweedfs(folder) if WEED else run_minio(folder, trustme.CA()) as endpoint:
        url = f"{'http' if WEED else 'https'}://{endpoint}"
        store = replace(store_in(folder, **BUCKETS), ca_file=None if WEED else str(folder / "ca.pem"))
        Buckets(store, url).ensure(BUCKETS)
        if not WEED:
            ensure_users(store, url, UPLOADERS)
        yield Service(url, store, folder)


def create_member(service: Service, folder: Path, uuid: str, cuts: tuple[int, ...], prefix: str = PREFIX) -> Archiver:
    """Return an archiver whose spool has a segment up to each of these GTIDs. Transaction N is at AT + 10 N."""
    upload = {
        "endpoints": [service.url], "region": service.store.region, "bucket": "backups", "prefix": prefix,
        "user": BINLOG_USER, "secret": key_of(BINLOG_USER), "ca_file": service.store.ca_file or "",
    }  # fmt: skip
    member = Archiver(folder, recipient=str(IDENTITY.to_public()), upload=upload)
    member.set_uuid(uuid)
    for last in cuts:
        transactions = (build_transaction(gtid, AT + 10 * gtid).events for gtid in range(1, last + 1))
        (member.binlogs / "binlog.000001").write_bytes(START + b"".join(transactions))
        member.flush()
    return member


def list_gtids(binlogs: BinlogArchive | None, uuid: str, since: float = 0) -> list[int]:
    assert binlogs
    contents = binlogs.read_all([one for one in binlogs.list_segments(since) if one.uuid == uuid], lambda *_: None)
    return [one.gtid for _, content in contents if not isinstance(content, str) for one in content]


def test_segments_wait_in_the_spool_until_the_store_is_back(service: Service, tmp_path: Path) -> None:
    member, port = create_member(service, tmp_path / "shop-db-1", uuid := str(uuid4()), (1, 3)), free_port()
    host, _, real_port = service.url.rpartition(":")
    member.settings["upload"]["endpoints"] = [f"{host}:{free_port()}", f"{host}:{port}"]
    write_script(member.folder / "bin" / "curl", f'echo "$@" >> {tmp_path}/argv; exec {shutil.which("curl")} "$@"')
    with member.serve():
        eventually(lambda: "Failed to connect" in member.run("show")["problem"], "no problem is shown", 60)
        assert len(member.run("show")["spool"]) == 2
        with subprocess.Popen(
            ["socat", f"TCP4-LISTEN:{port},bind=127.0.0.1,reuseaddr,fork", f"TCP4:127.0.0.1:{real_port}"]
        ) as socat:
            try:
                eventually(lambda: member.run("show") == {"problem": "", "spool": []}, "nothing is uploaded", 60)
            finally:
                socat.kill()
    assert key_of(BINLOG_USER) not in (tmp_path / "argv").read_text()
    assert list_gtids(service.open_backups().binlogs, uuid) == [1, 2, 3]
    assert list_gtids(service.open_backups().binlogs, uuid, since=AT + 3000) == [2, 3]
    assert list_gtids(service.open_backups().binlogs, uuid, since=AT + 3700) == []


@pytest.mark.parametrize("has_rotated", [False, True])
def test_uploads_go_on_during_a_key_rotation(service: Service, tmp_path: Path, has_rotated: bool) -> None:
    member = create_member(service, tmp_path / "shop-db-1", uuid := str(uuid4()), (1,))
    accepted = member.settings["upload"]["secret"]
    previous, member.settings["upload"]["secret"] = ("old", accepted) if has_rotated else (accepted, "new")
    (member.folder / "binlog.json.before").write_text(json.dumps({"upload": {"secret": previous}}))
    with member.serve():
        eventually(lambda: member.run("show") == {"problem": "", "spool": []}, "nothing is uploaded", 60)
    assert list_gtids(service.open_backups().binlogs, uuid) == [1]


def test_a_refused_upload_shows_the_reason(service: Service, tmp_path: Path) -> None:
    member = create_member(service, tmp_path / "shop-db-1", str(uuid4()), (1,), prefix="elsewhere/")
    with member.serve():
        eventually(lambda: "AccessDenied" in member.run("show")["problem"], "no problem is shown", 60)
    assert len(member.run("show")["spool"]) == 1
    member.settings["upload"] = {}  # the backups move to a directory
    with member.serve():
        eventually(lambda: not member.run("show")["problem"], "the old problem is still shown", 60)


def test_a_member_can_only_add_objects_to_the_archive(service: Service) -> None:
    s3, name, backup = service.connect(BINLOG_USER), f"{PREFIX}own", "shop-db-1-20250301T010000Z.tar.gz.age"
    service.connect().put_object("backups", backup, BytesIO(b"data"), 4)
    version = s3.put_object("backups", name, BytesIO(b"data"), 4).version_id
    forbidden: dict[str, Callable[[], object]] = {
        "get": lambda: s3.get_object("backups", name),
        "get a backup": lambda: s3.get_object("backups", backup),
        "copy a backup": lambda: s3.copy_object("backups", name, CopySource("backups", backup)),
        "list": lambda: [*s3.list_objects("backups", PREFIX)],
        "list versions": lambda: [*s3.list_objects("backups", PREFIX, include_version=True)],
        "delete": lambda: s3.remove_object("backups", name),
        "delete a version": lambda: s3.remove_object("backups", name, version),
        "overwrite a backup": lambda: s3.put_object("backups", backup, BytesIO(), 0),
        "another bucket": lambda: s3.put_object("plain", name, BytesIO(), 0),
    }

    def attempt(request: Callable[[], object]) -> str | None:
        try:
            request()
        except S3Error as error:
            return error.code
        return "allowed"

    assert {what: attempt(request) for what, request in forbidden.items()} == dict.fromkeys(forbidden, "AccessDenied")


@pytest.fixture(scope="module")
def spools(service: Service, tmp_path_factory: pytest.TempPathFactory) -> list[dict[Segment, bytes]]:
    """The segments of a writer (1, 2 and 3, 4) and of another member (1 to 4)."""
    folder, uuid = tmp_path_factory.mktemp("members"), str(uuid4())
    members = [create_member(service, folder / f"shop-db-{n}", uuid, cuts) for n, cuts in ((1, (1, 3, 4)), (2, (4,)))]
    return [{one: (member.spool / one.name).read_bytes() for one in member.flush()} for member in members]


def encrypt_for_another(data: bytes) -> bytes:
    return bytes(pyrage.encrypt(pyrage.decrypt(data, [IDENTITY]), [pyrage.x25519.Identity.generate().to_public()]))


DAMAGE: dict[str, Callable[[bytes, bytes], bytes | None]] = {  # takes the segment, and another one
    "no segment has": lambda *_: None,
    "cannot be decrypted": lambda own, _: own[:-20],
    "cannot be decrypted (failed to fill": lambda *_: b"",
    "No matching keys": lambda own, _: encrypt_for_another(own),
    "content of another segment": lambda _, other: other,
    "Compressed file ended": lambda own, _: pyrage.encrypt(
        pyrage.decrypt(own, [IDENTITY])[:-9], [IDENTITY.to_public()]
    ),
}


def open_new_archive(service: Service, bucket: str, uuid: str) -> tuple[Backups, BinlogArchive]:
    """Return a backup from before the first transaction, and an empty archive."""
    for old in [*service.connect().list_objects(bucket, "shop-db-1-")] if bucket == "plain" else ():
        service.connect().remove_object(bucket, str(old.object_name))
    backups = service.open_backups(bucket, prefix=f"{uuid4()}/")
    save_backup(backups, uuid, 0, datetime.fromtimestamp(AT, UTC).isoformat())
    assert backups.binlogs
    return backups, backups.binlogs


def prepare(backups: Backups, at: float) -> Replay:
    prepared = prepare_replay(PLATFORM, backups, Target(at), lambda *_: None)
    prepared.binlog.close()
    return prepared


@pytest.mark.parametrize("words", DAMAGE)
def test_a_damaged_segment_is_refused_unless_another_member_has_its_transactions(
    service: Service, spools: list[dict[Segment, bytes]], words: str
) -> None:
    (first, second, _), contents = spools[0], dict[Segment, bytes | None](spools[0])
    backups, binlogs = open_new_archive(service, "plain", first.uuid)
    contents[second] = DAMAGE[words](spools[0][second], spools[0][first])
    for segment, content in contents.items():
        if content is not None:
            binlogs.add(segment, BytesIO(content))
    with pytest.raises(Refused) as caught:
        prepare(backups, AT + 35)
    assert words in caught.value.detail
    assert prepare(backups, datetime.fromisoformat(caught.value.remedy.split()[-1]).timestamp()).at == AT + 10
    for segment, content in spools[1].items():
        binlogs.add(segment, BytesIO(content))
    prepared = prepare(backups, AT + 35)
    assert (prepared.transactions, len(prepared.warnings)) == (3, contents[second] is not None)


def test_a_wrong_key_is_refused_as_such_before_a_replay(
    service: Service, spools: list[dict[Segment, bytes]], tmp_path: Path
) -> None:
    uuid, prefix = next(iter(spools[0])).uuid, f"{uuid4()}/"
    open_new_archive(service, "plain", uuid)
    binlogs = service.open_backups("plain", prefix=prefix).binlogs
    assert binlogs
    for segment, content in spools[0].items():
        binlogs.add(segment, BytesIO(content))
    (tmp_path / "age-key").write_text(str(pyrage.x25519.Identity.generate()))
    with pytest.raises(Refused, match="encryption_key_file") as caught:
        prepare(replace(service, folder=tmp_path).open_backups("plain", prefix=prefix), AT + 35)
    assert caught.value.reference == "backup-unreadable"


def test_an_overwritten_segment_is_read_from_its_older_version(
    service: Service, spools: list[dict[Segment, bytes]]
) -> None:
    backups, binlogs = open_new_archive(service, "versioned", next(iter(spools[0])).uuid)
    for segment, content in spools[0].items():
        for version in (content, b"overwritten", b"again"):
            binlogs.add(segment, BytesIO(version))
    assert prepare(backups, AT + 35).transactions == 3


@pytest.mark.parametrize("place", [*BUCKETS, "a directory"])
def test_retention_deletes_whole_days_with_all_versions_unless_they_are_locked(
    service: Service, place: str, tmp_path: Path
) -> None:
    prefix, uuid = f"{uuid4()}/", uuid4()
    binlogs = (
        service.open_backups(place, prefix=prefix).binlogs
        if place in BUCKETS
        else BinlogArchive(Folder(tmp_path), prefix)
    )
    names = [
        f"2025{time}0000Z_{uuid}_1_2_shop-db-1.binlog.gz"
        for time in ("0227T01", "0228T01", "0228T23", "0301T00", "0302T01")
    ]
    segments = [*filter(None, map(parse_segment, names))]
    assert binlogs
    for segment in segments * 2:
        binlogs.add(segment, BytesIO(os.urandom(9)))
    binlogs.remove_before(AT)
    left = segments if place == "backups" else segments[3:]
    assert sorted(binlogs.list_segments(), key=lambda one: one.until) == left
    if place in BUCKETS:
        versions = service.connect().list_objects(place, prefix, recursive=True, include_version=True)
        assert {one.object_name for one in versions} == {prefix + format_folder(one.until) + one.name for one in left}
