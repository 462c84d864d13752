"""An offsite replica for a lab platform, and the loss of the site."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.lab.database_shop import DatabaseShop
from tests.lab.shop import RECORD
from tests.support.s3_server import USERS, install_minio, key_of, s3_server
from thems_jobs.clients.s3 import Buckets
from thems_jobs.core.schema.store import BucketConfig, Store
from thems_jobs.lab.first_day import change_platform
from thems_jobs.netns import use_network

BUCKETS = USERS["copier"]


@contextmanager
def replicating(shop: DatabaseShop, folder: Path) -> Iterator[str]:
    """Give the platform the replica in `folder`, reachable only from the lab's network. Yield its endpoint."""
    install_minio()
    with ExitStack() as running:
        with use_network(shop.layout.netns):
            endpoint = running.enter_context(s3_server(folder))
            (folder / "copier-key").write_text(key_of("copier"))
            (folder / "key").write_text(key_of("thems"))
            store = Store(str(folder / "key"), {})
            Buckets(store, f"http://{endpoint}").ensure(dict.fromkeys(BUCKETS, BucketConfig(version_retention_days=9)))
        replica = {"endpoint": f"http://{endpoint}", "user": "copier", "key_file": str(folder / "copier-key")}
        change_platform(shop.layout, {"store.replica": replica | {"bucket_prefix": "dr-"}})
        yield endpoint


def lose_everything(shop: DatabaseShop) -> None:
    """Simulate the loss of the site: remove all VMs, the record's content and the metadata backups."""
    shop.remove("store", "db", "web", "balancer", "proxy", "monitor")
    (record,) = (vm for vm in shop.vms() if vm.vmid == RECORD)
    shop.client.call("PUT", f"/nodes/{record.node}/qemu/{RECORD}/config", description="")
    for file in filter(Path.is_file, shop.layout.backups.glob("*")):
        file.unlink()
