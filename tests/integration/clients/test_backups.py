"""The backup directory: which files count as a backup, cleanup after an interruption, and retention.

The data comes from a real process. Only SSH is omitted.
"""

import gzip
import hashlib
import json
import os
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import FIRST_COMPLETED, ThreadPoolExecutor, wait
from pathlib import Path

import pytest

from tests.support.sample_backups import flip_bit, pack_backup, send_backup
from tests.support.waiting import eventually
from thems_jobs.clients.backups import Backups, Folder
from thems_jobs.core.facts import Unknown
from thems_jobs.core.roles.database.facts import Backup
from thems_jobs.core.roles.database.retention import RetentionPolicy
from thems_jobs.errors import StepFailed, Transient, Unreachable

KEEP = RetentionPolicy()
UUID = "6c1d5a34-c9e1-11f0-9f5b-0242ac110002"
METADATA = {"member": "shop-db-3", "uuid": UUID, "seqno": 41, "version": "10.11.6", "stopped": False}


def source(script: str) -> Callable[[], "subprocess.Popen[bytes]"]:
    """Return a function that starts a shell script as the source of a backup."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    return lambda: subprocess.Popen(["sh", "-c", script], **pipes)  # type: ignore[call-overload,no-any-return]


def complete_backup(megabytes: int = 3, **changes: object) -> str:
    """Return a script that writes this much data, with the backup metadata as the last line of stderr."""
    note = json.dumps(METADATA | changes)
    return f"echo '{{\"scratch\": 1}}' >&2; head -c {megabytes}M /dev/zero; echo '{note}' >&2"


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    return tmp_path / "backups"


def backups(folder: Path, keep: RetentionPolicy = KEEP, stalled_s: float = 20) -> Backups:
    return Backups(Folder(folder), "shop-db-", keep, stalled_s)


def names(folder: Path) -> list[str]:
    return sorted(path.name for path in folder.iterdir())


def put(folder: Path, member: str, day: int, year: int = 2026) -> str:
    """Create a complete backup dated `day` January of `year`; return its name."""
    name = f"{member}-{year}01{day:02}T000000Z"
    (folder / f"{name}.tar.gz").write_bytes(b"old")
    note = METADATA | {"member": member, "bytes": 3, "at": f"{year}-01-{day:02}T00:00:00Z"}
    (folder / f"{name}.json").write_text(json.dumps(note))
    return name


def test_a_backup_is_saved_with_its_metadata_and_only_its_owner_can_read_it(folder: Path) -> None:
    began = time.time()
    saved = backups(folder).save("shop-db-3", source(complete_backup()))
    path = Path(saved.path)
    assert saved == Backup(saved.at, "shop-db-3", UUID, 41, str(path))
    assert began - 1 <= saved.at <= time.time()
    assert names(folder) == [path.with_suffix("").stem + ".json", path.name]
    note = json.loads(path.with_name(path.with_suffix("").stem + ".json").read_text())
    assert {key: note[key] for key in METADATA} == METADATA
    assert (note["bytes"], note["sha256"]) == (3 << 20, hashlib.sha256(bytes(3 << 20)).hexdigest())
    assert path.stat().st_size == note["bytes"]
    assert {oct(entry.stat().st_mode & 0o777) for entry in folder.iterdir()} == {"0o600"}
    assert oct(folder.stat().st_mode & 0o777) == "0o700"
    assert backups(folder).find_latest() == saved


@pytest.mark.parametrize(
    ("script", "kind", "words"),
    [
        ('echo \'{"error": "the database is running"}\' >&2; exit 9', Transient, "the database is running"),
        ('head -c 2M /dev/zero; echo \'{"error": "tar exited with 2"}\' >&2; exit 11', StepFailed, "tar exited"),
        (
            "head -c 2M /dev/zero; echo 'Connection reset' >&2; exit 255",
            Unreachable,
            "during the backup: Connection reset",
        ),
        ("echo '{\"scratch\": 1}' >&2; echo 'Killed' >&2; exit 137", StepFailed, "shop-db-3: Killed"),
        ("head -c 2M /dev/zero; kill -KILL $$", StepFailed, "exited with -9"),
        ("head -c 2M /dev/zero", StepFailed, "without metadata"),
    ],
)
def test_an_incomplete_backup_leaves_no_files(script: str, kind: type[Exception], words: str, folder: Path) -> None:
    with pytest.raises(kind, match=words):
        backups(folder).save("shop-db-3", source(script))
    assert names(folder) == []
    assert backups(folder).find_latest() is None


@pytest.mark.load_sensitive(reason="a process that gets no CPU for 2 s looks like a stalled backup")
def test_a_stalled_backup_is_aborted_but_one_that_reports_progress_is_not(folder: Path) -> None:
    slowly = "for n in 1 2 3 4 5 6; do sleep 0.4; echo working >&2; done; "
    backups(folder, stalled_s=2).save("shop-db-3", source(slowly + complete_backup()))
    with pytest.raises(StepFailed, match="made no progress for 3 s, after 2 MiB") as caught:
        backups(folder, stalled_s=3).save("shop-db-2", source("head -c 2M /dev/zero; exec sleep 60"))
    assert caught.value.reference == "backup-failed"
    assert len(names(folder)) == 2


def test_a_cancelled_backup_ends_at_once_and_the_process_with_it(folder: Path) -> None:
    client, begun = backups(folder), list[subprocess.Popen[bytes]]()

    def begin() -> "subprocess.Popen[bytes]":
        begun.append(source("head -c 1M /dev/zero; exec sleep 60")())
        threading.Timer(0.3, client.cancel).start()
        return begun[0]

    assert client.in_progress == frozenset()
    began = time.monotonic()
    with pytest.raises(StepFailed, match="cancelled"):
        client.save("shop-db-3", begin)
    assert time.monotonic() - began < 10
    assert begun[0].poll() is not None
    assert names(folder) == []
    assert client.in_progress == frozenset()


def test_leftovers_of_a_killed_run_are_ignored_and_the_next_backup_deletes_them(folder: Path) -> None:
    code = (
        "import sys; from pathlib import Path;"
        "from tests.integration.clients.test_backups import *; "
        "backups(Path(sys.argv[1])).save('shop-db-2', source('head -c 1M /dev/zero; exec sleep 60'))"
    )
    run = subprocess.Popen([sys.executable, "-c", code, folder])
    eventually(lambda: [n for n in names(folder) if n.endswith(".partial")], "no backup was started", 20)
    other = backups(folder)
    other.save("shop-db-3", source(complete_backup()))
    assert len([name for name in names(folder) if name.endswith(".partial")]) == 1, "a running backup was deleted"
    run.send_signal(signal.SIGKILL)
    run.wait()
    (folder / "shop-db-1-20260101T000000Z.json").write_text("{}")  # killed before the archive was renamed
    newest = other.find_latest()
    assert isinstance(newest, Backup)
    assert newest.member == "shop-db-3"
    eventually(lambda: time.time() > newest.at + 1, "the clock stands still", 30)  # names have a resolution of 1 s
    other.save("shop-db-3", source(complete_backup()))
    assert {name.partition("-2")[0] for name in names(folder)} == {"shop-db-3"}
    assert len(names(folder)) == 4


def test_the_newest_are_kept_and_unrelated_files_are_left_alone(folder: Path) -> None:
    folder.mkdir()
    old = [put(folder, f"shop-db-{day % 3 + 1}", day) for day in range(1, 6)]
    others = [put(folder, "shop-eu-db-1", 1), put(folder, "other-db-1", 2)]
    (folder / "notes.txt").write_text("by a person")
    with pytest.raises(StepFailed):
        backups(folder, keep=RetentionPolicy(2, 0, 0, 0)).save("shop-db-3", source("exit 11"))
    assert len(names(folder)) == 15, "a backup was deleted before the new one was complete"
    saved = backups(folder, keep=RetentionPolicy(2, 0, 0, 0)).save("shop-db-3", source(complete_backup()))
    kept = {old[-1], *others, Path(saved.path).name.removesuffix(".tar.gz")}
    assert set(names(folder)) == {f"{name}{kind}" for name in kept for kind in (".tar.gz", ".json")} | {"notes.txt"}


def test_a_backup_dated_in_the_future_ranks_below_all_others(folder: Path) -> None:
    folder.mkdir()
    later = put(folder, "shop-db-1", 1, year=2199)
    before = backups(folder).find_latest()
    assert isinstance(before, Backup)
    assert Path(before.path).name == f"{later}.tar.gz", "it still counts as a backup"
    saved = backups(folder, keep=RetentionPolicy(1, 0, 0, 0)).save("shop-db-3", source(complete_backup()))
    assert backups(folder).find_latest() == saved
    assert {name.partition(".")[0] for name in names(folder)} == {Path(saved.path).name.partition(".")[0]}


def test_a_backup_that_is_truncated_or_has_no_metadata_does_not_count(folder: Path) -> None:
    folder.mkdir()
    first, second, third = (put(folder, "shop-db-1", day) for day in (1, 2, 3))
    (folder / f"{third}.tar.gz").write_bytes(b"o")
    (folder / f"{second}.json").unlink()
    newest = backups(folder).find_latest()
    assert isinstance(newest, Backup)
    assert Path(newest.path).name == f"{first}.tar.gz"


def test_an_unusable_directory_is_reported_when_listing_and_when_saving(tmp_path: Path) -> None:
    missing = tmp_path / "not" / "mounted"
    latest = backups(missing).find_latest()
    assert isinstance(latest, Unknown)
    assert "does not exist" in latest.reason
    file = tmp_path / "file"
    file.write_text("")
    for folder in (missing, file):
        with pytest.raises(StepFailed) as caught:
            backups(folder).save("shop-db-3", source(complete_backup()))
        assert (caught.value.reference, caught.value.subject) == ("backup-folder", str(folder))


@pytest.fixture
def hanging(folder: Path) -> Iterator[Callable[[], None]]:
    """Block readers on a pipe without a writer, like a dead network share; yield a function that unblocks them."""
    folder.mkdir()
    note = folder / f"{put(folder, 'shop-db-1', 1)}.json"
    text = note.read_text()
    note.unlink()
    os.mkfifo(note)

    def end() -> None:
        if note.is_fifo():
            file = folder.with_name("metadata")
            file.write_text(text)
            with note.open("w") as pipe:
                file.replace(note)  # first, so that the next reader finds neither the pipe nor a partial file
                pipe.write(text)

    yield end
    end()


def test_a_share_that_hangs_is_reported_and_waited_for_once(folder: Path, hanging: Callable[[], None]) -> None:
    client = Backups(Folder(folder), "shop-db-", KEEP, timeout_s=0.5)
    began = time.monotonic()
    for _ in range(20):
        latest = client.find_latest()
        assert isinstance(latest, Unknown)
        assert "did not respond within 0.5 s" in latest.reason
    assert time.monotonic() - began < 20 * 0.5
    with pytest.raises(StepFailed, match="did not respond") as caught:
        client.save("shop-db-3", source(complete_backup()))
    assert caught.value.reference == "backup-folder"
    assert client.estimate_shortfall() == 0
    hanging()
    eventually(lambda: isinstance(client.find_latest(), Backup), "it hangs forever", 30)


def test_a_lack_of_space_for_two_weeks_of_backups_is_predicted(folder: Path) -> None:
    folder.mkdir()
    name = put(folder, "shop-db-1", 1)
    client = backups(folder)
    assert client.estimate_shortfall() == 0
    size = shutil.disk_usage(folder).total
    with (folder / f"{name}.tar.gz").open("wb") as file:
        file.truncate(size)  # a sparse file
    (folder / f"{name}.json").write_text(json.dumps(METADATA | {"bytes": size, "at": "2026-01-01T00:00:00Z"}))
    assert 13 * size <= client.estimate_shortfall() <= 14 * size


def test_concurrent_queries_get_the_same_result(folder: Path, hanging: Callable[[], None]) -> None:
    """This happens when a run observes the platform while a backup starts on a slow share."""
    client = Backups(Folder(folder), "shop-db-", KEEP, timeout_s=60)
    with ThreadPoolExecutor() as threads:
        queries = [threads.submit(client.find_latest) for _ in range(2)]
        done, _ = wait(queries, timeout=1, return_when=FIRST_COMPLETED)
        hanging()
        assert not done, "one did not wait"
        assert [isinstance(query.result(), Backup) for query in queries] == [True, True]


@pytest.mark.skipif(os.geteuid() != 0, reason="mounting a small file system needs root")
def test_a_full_disk_is_reported_and_nothing_remains(folder: Path) -> None:
    folder.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=2m", "tmpfs", folder], check=True)
    try:
        with pytest.raises(StepFailed, match="it is full") as caught:
            backups(folder).save("shop-db-3", source(complete_backup(5)))
        assert caught.value.reference == "backup-folder"
        assert names(folder) == []
    finally:
        subprocess.run(["umount", folder], check=True)


WHOLE = pack_backup(UUID, 41)
DAMAGED = {
    "changed data": (flip_bit(WHOLE, 150_000), "CRC check failed"),
    "changed checksum": (flip_bit(WHOLE, -6), "CRC check failed"),
    "truncated": (WHOLE[:-4], "ended before"),
    "truncated before compression": (gzip.compress(gzip.decompress(WHOLE)[:150_000]), "unexpected end"),
    "no archive": (b"text", "Not a gzipped file"),
    "another backup": (pack_backup(UUID, 40), f"not the data at {UUID}:41"),
    "no database": (pack_backup(UUID, 41, ("./notes",)), "no database"),
}


@pytest.mark.parametrize("kind", DAMAGED)
def test_reading_a_backup_finds_its_damage(folder: Path, kind: str) -> None:
    content, words = DAMAGED[kind]
    assert words in backups(folder).find_damage(backups(folder).save("shop-db-3", send_backup(content, **METADATA)))
