"""Which tiers need which upstream binaries, and when."""

import hashlib
import shutil
import struct
import tarfile
from pathlib import Path

import pytest

from tests.support.platform_files import whole_example
from thems_jobs import resources
from thems_jobs.clients.binaries import Binaries, BinaryUnavailable
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import UsageError
from thems_jobs.ops.ansible_vars import collect_secrets, compute_tier_digest
from thems_jobs.ops.binaries import check_binaries, list_binaries, provide_binaries

ONE, OTHER = "a" * 64, "b" * 64


@pytest.fixture(autouse=True)
def empty_cache_without_go(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin" / "git").symlink_to(shutil.which("git") or "git")
    monkeypatch.setenv("PATH", str(tmp_path / "bin"))


def load(folder: Path, binaries: str = "", log_folder: str = "") -> Platform:
    text = whole_example().replace("\nlogs:\n", f"\nlogs:\n  binaries_folder: '{log_folder}'\n")
    (folder / "platform.yaml").write_text(f"{text}\nbinaries: {{{binaries}}}\n")
    return read_platform(folder / "platform.yaml", {})


def test_a_platform_without_a_store_and_logs_needs_none() -> None:
    assert list_binaries(read_platform(resources.find_resource("platforms", "example.yaml"), {})) == []


def test_seaweedfs_is_fetched_only_to_bake_a_storage_vm(tmp_path: Path) -> None:
    platform = load(tmp_path, log_folder="/opt/logs")
    for tier in platform.tiers.keys() - {"store"}:
        assert provide_binaries(platform, tier, Binaries(), baking=True) == {}
    assert provide_binaries(platform, "store", Binaries(), baking=False).keys() == {"store_programs"}
    assert not (tmp_path / "cache").exists()
    with pytest.raises(BinaryUnavailable, match="weed: it is not cached"):
        provide_binaries(platform, "store", Binaries(), baking=True)


def test_the_log_binaries_come_from_the_cache_unless_a_folder_is_named(tmp_path: Path) -> None:
    platform = load(tmp_path)
    assert provide_binaries(platform, "web", Binaries(), baking=False).keys() == {"log_shipper_programs"}
    assert "monitor_programs" in provide_binaries(platform, "monitor", Binaries(), baking=False)
    assert collect_secrets(load(tmp_path, log_folder="/opt/logs"), "web")["log_shipper_programs"] == "/opt/logs"


def test_the_digest_depends_on_the_checksum_and_not_on_the_place(tmp_path: Path) -> None:
    def compute(source: str) -> dict[str, str]:
        platform = load(tmp_path, f"weed: {{{source}}}")
        return {tier: compute_tier_digest(platform, tier) for tier in ("store", "web")}

    before, after = compute(f"file: weed, sha256: {ONE}"), compute(f"file: weed, sha256: {OTHER}")
    assert compute(f"url: 'https://example.com/weed', sha256: {ONE}") == before
    assert {tier for tier in before if before[tier] != after[tier]} == {"store"}


def test_doctor_names_each_binary_that_cannot_be_had(tmp_path: Path) -> None:
    checks = {check.name: check for check in check_binaries(load(tmp_path, f"weed: {{file: gone, sha256: {ONE}}}"))}
    assert checks.keys() == {"binary weed", "binary victoria-logs", "binary vlagent"}
    assert not any(check.ok for check in checks.values())
    assert checks["binary weed"].measured == f"{tmp_path}/gone: No such file or directory."
    assert "binaries.victoria_logs" in checks["binary victoria-logs"].remedy


def make_elf(machine: int = 62, size: int = 128) -> bytes:
    """Return the header of an executable whose section table ends at byte 128."""
    header = struct.pack("<6s10xHHIQQQIHHHHHH", b"\x7fELF\x02\x01", 2, machine, 1, 0, 0, 64, 0, 64, 0, 0, 64, 1, 0)
    return header.ljust(size, b"\0")


@pytest.mark.parametrize(
    ("content", "defect"),
    [
        (make_elf(), ""),
        (b"", "is an empty file"),
        (b"<html>404 Not Found</html>" * 9, "is not a 64-bit Linux executable"),
        (make_elf(machine=183), "another architecture"),
        (make_elf(size=100), "is truncated"),
    ],
    ids=["whole", "empty", "error page", "arm64", "truncated"],
)
def test_doctor_accepts_only_an_executable_for_the_vms(tmp_path: Path, content: bytes, defect: str) -> None:
    """In a directory, as a release, in an archive, and in the cache."""
    for name in ("weed", "victoria-logs", "vlagent"):
        (tmp_path / name).write_bytes(content)
    with tarfile.open(tmp_path / "weed.tgz", "w:gz") as archive:
        archive.add(tmp_path / "weed", "weed")
    found = []
    for name in ("weed", "weed.tgz"):
        digest = hashlib.sha256((tmp_path / name).read_bytes()).hexdigest()
        found += check_binaries(
            platform := load(tmp_path, f"weed: {{file: {name}, sha256: '{digest}'}}", str(tmp_path))
        )
    cached = Binaries().get_path(list_binaries(platform)[0])
    cached.parent.mkdir(parents=True)
    cached.write_bytes(content)
    (tmp_path / "weed.tgz").unlink()
    found += check_binaries(platform)
    assert [(check.ok, defect in check.measured) for check in found] == [(not defect, True)] * 9


@pytest.mark.parametrize(
    ("binaries", "sentence"),
    [
        ("weed: {file: weed, sha256: abc}", "expected 64 lowercase hex digits"),
        (f"weed: {{sha256: {ONE}}}", "found neither, expected either url or file"),
        (f"weed: {{url: 'https://anna:hunter2@example.com/weed', sha256: {ONE}}}", "without credentials"),
        (f"weed: {{url: 'https://[example.com/weed', sha256: {ONE}}}", "HOST/PATH"),
        (f"vlagent: {{file: vlagent, sha256: {ONE}}}", "found logs.binaries_folder as well"),
    ],
    ids=["checksum", "no place", "password", "host", "two sources"],
)
def test_an_invalid_source_is_refused(tmp_path: Path, binaries: str, sentence: str) -> None:
    with pytest.raises(UsageError, match=sentence) as raised:
        load(tmp_path, binaries, log_folder="/opt/logs")
    assert "hunter2" not in str(raised.value)
