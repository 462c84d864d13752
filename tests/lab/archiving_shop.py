"""A lab platform whose backups and binlogs go to its own MinIO cluster."""

import json
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from typing import Any

import yaml

from tests.lab.database_shop import DatabaseShop, ShopWithPlatform
from tests.lab.shop import Vm
from tests.lab.store_shop import platform_with_minio
from tests.support.waiting import eventually


class ArchivingShop(ShopWithPlatform):
    """The shop, and its platform file."""

    def fetch_recovery(self) -> dict[str, Any]:
        """Return the key `recovery` of `status --json`."""
        recovery: dict[str, Any] = json.loads(self.shop.start("status", "--json", platform=self.platform).wait().output)
        return dict(recovery["recovery"])

    def await_archived(self, moment: int) -> None:
        """Wait until the archive itself reaches this Unix time."""

        def has_reached() -> bool:
            until = self.fetch_recovery().get("archived_until")
            return bool(until) and datetime.fromisoformat(str(until)).timestamp() >= moment

        eventually(has_reached, f"the archive does not reach {format_moment(moment)}", 240)

    def switch_on(self, *vms: Vm) -> None:
        """Power VMs on."""
        for vm in vms:
            self.shop.client.await_task(self.shop.client.call("POST", f"/nodes/{vm.node}/qemu/{vm.vmid}/status/start"))


def format_moment(moment: int) -> str:
    """Return a Unix time as --to takes it."""
    return datetime.fromtimestamp(moment, UTC).isoformat()


def find_window_end(listed: str) -> str:
    """Return the end of the last recovery window in the output of `restore --list`."""
    return listed.split()[-1].rstrip(".")


def pass_a_second() -> int:
    """Return the next whole second, once it is over."""
    moment = int(time.time()) + 1
    eventually(lambda: time.time() > moment + 1, "time stands still", 5)
    return moment


@contextmanager
def with_archive(shop: DatabaseShop) -> Iterator[ArchivingShop]:
    """Add MinIO, and move the backups there. Remove it afterwards, because other tests do not expect it."""
    path, key = platform_with_minio(shop), shop.folder / "backup-key"
    key.unlink(missing_ok=True)
    subprocess.run(["age-keygen", "--output", key], check=True, capture_output=True)
    document = yaml.safe_load(path.read_text())
    document["database"]["cluster"]["backup"] = {"bucket": "backups", "encryption_key_file": str(key)}
    path.write_text(yaml.safe_dump(document))
    archiving = ArchivingShop(shop, path)
    try:
        archiving.run("template", "build", "store", "db", "--yes")
        archiving.run("provision", "--yes")
        archiving.run("backup", "--yes")
        yield archiving
    finally:
        shop.end_runs()
        shop.remove("store")
        shop.do("provision", "--yes")
