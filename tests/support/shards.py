"""All tests and benchmarks, divided into shards. A shard is one pytest process, and needs no other."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

LIMIT_S = 20 * 60
# Each test file below these is a shard, because it starts a lab or a shop, or takes the whole computer.
BY_FILE = ("lab", "bench", "payu", "simulation")
EXTERNAL = ("jenkins", "s3")  # they change a system of the user's
# Into how many shards pytest-split divides those that would exceed LIMIT_S.
SPLITS = {
    "integration/jobs": 2, "integration/roles": 4, "payu/test_books.py": 4,
    "simulation/test_every_kill.py": 9, "simulation/test_year_of_nights.py": 4, "bench/test_object_stores.py": 2,
    "lab/test_customize.py": 2, "lab/test_fault_matrix.py": 13, "lab/test_kill.py": 2, "lab/test_logs.py": 2,
    "lab/test_minio.py": 4, "lab/test_monitoring.py": 3, "lab/test_nights.py": 2, "lab/test_store.py": 7,
    "bench/test_import.py": 2, "lab/test_shop_alerts.py": 2,
    "lab/database/test_added_parts.py": 2, "lab/database/test_database_upgrade.py": 2,
    "lab/database/test_point_in_time.py": 6, "lab/database/test_secret_rotation.py": 3,
    "lab/database/test_wordpress_faults.py": 4, "lab/database/test_import.py": 3,
}  # fmt: skip
# They run against MinIO, and again against SeaweedFS.
S3_TESTS = (
    "clients/test_s3_contract.py", "clients/test_buckets.py", "clients/test_backups_in_bucket.py",
    "clients/test_binlog_archive.py", "jobs/test_store_replicate.py", "roles/test_uploads.py",
)  # fmt: skip
# Some of them exist only for the lab's small shop.
SMALL_SHOP_TESTS = ("integration/roles/test_loopback_shop.py",)
ASKS_FOR_WOOCOMMERCE = re.compile(r'^from tests\.support\.woocommerce |^[^"\n]*mark\.woocommerce', re.MULTILINE)


@dataclass(frozen=True)
class Shard:
    """`name` begins with a path below tests/. `arguments` are pytest's; `environment` has (variable, value) pairs."""

    name: str
    arguments: tuple[str, ...]
    environment: tuple[tuple[str, str], ...] = ()

    @property
    def area(self) -> str:
        """Its folder below tests/."""
        path = self.name.partition(":")[0]
        return str(Path(path).parent) if path.endswith(".py") else path.partition("/")[0]

    def uses_woocommerce(self, checkout: Path) -> bool:
        """Return whether one of its test files asks for the released WooCommerce."""
        path = checkout / self.arguments[0]
        files = [path] if path.is_file() else path.rglob("test_*.py")
        is_unset = ("WOOCOMMERCE", "") in self.environment
        return not is_unset and any(ASKS_FOR_WOOCOMMERCE.search(file.read_text()) for file in files)


def list_shards(tests: Path) -> list[Shard]:
    """Return the shards that cover every test file in the folder `tests`, the quick ones first."""
    files = sorted(file.relative_to(tests) for file in tests.rglob("test_*.py"))
    paths = dict.fromkeys(_find_path(file) for file in files if file.parts[0] not in EXTERNAL)
    shards = [shard for path in paths for shard in _split(path)]
    variants = (
        Shard("integration:seaweedfs", tuple(f"tests/integration/{file}" for file in S3_TESTS), (("WEED", "pinned"),)),
        Shard("integration:small-shop", tuple(f"tests/{file}" for file in SMALL_SHOP_TESTS), (("WOOCOMMERCE", ""),)),
        Shard("payu:small-shop", ("tests/payu",), (("WOOCOMMERCE", ""),)),
    )
    shards += variants if (tests / "integration").exists() else ()
    return sorted(shards, key=lambda shard: (shard.area == "bench", shard.name.startswith(BY_FILE)))


def _find_path(file: Path) -> str:
    depth = None if file.parts[0] in BY_FILE else 2 if file.parts[0] == "integration" else 1
    return "/".join(file.parts[:depth])


def _split(path: str) -> Iterator[Shard]:
    arguments = (f"tests/{path}", *(() if path.startswith(BY_FILE) else ("-n", "2", "--dist", "loadfile")))
    if not (count := SPLITS.get(path, 0)):
        yield Shard(path, arguments)
    for group in range(1, count + 1):  # the name has the count, so that a result never stands for other tests
        yield Shard(f"{path}:{group}/{count}", (*arguments, f"--splits={count}", f"--group={group}"))
