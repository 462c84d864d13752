"""docs/how-to/disaster-recovery.md on lab VMs: the primary site is lost, and the shop is restored from its replica."""

import re
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from minio import Minio

from tests.lab.archiving_shop import find_window_end, pass_a_second
from tests.lab.database_shop import DatabaseShop
from tests.lab.orders import connect
from tests.lab.shop import RECORD
from tests.lab.stages import restore
from tests.lab.store_shop import move_backups_to_bucket, read_key
from tests.lab.wordpress_shop import Browser, picture, shopping, upload
from tests.support.s3_server import install_minio, key_of, s3_server
from tests.support.waiting import eventually
from thems_jobs.clients.s3 import Buckets
from thems_jobs.core.schema.store import BucketConfig, Store
from thems_jobs.lab.first_day import change_platform
from thems_jobs.netns import use_network

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(2400)]
PAGE = Path(__file__).parents[3] / "docs" / "how-to" / "disaster-recovery.md"
BUCKETS = ("uploads", "shop-files", "releases", "backups")


@pytest.fixture
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DatabaseShop]:
    with restore("seaweedfs", tmp_path_factory.mktemp("shop")) as shop:
        yield shop


@pytest.fixture
def copy(shop: DatabaseShop, tmp_path: Path) -> Iterator[str]:
    """The endpoint of an offsite S3 service with empty buckets, reachable only from the lab's network."""
    install_minio()
    with ExitStack() as running:
        with use_network(shop.layout.netns):
            endpoint = running.enter_context(s3_server(tmp_path))
            (tmp_path / "copier-key").write_text(key_of("copier"))
            (tmp_path / "key").write_text(key_of("thems"))
            store = Store(str(tmp_path / "key"), {})
            Buckets(store, f"http://{endpoint}").ensure(dict.fromkeys(BUCKETS, BucketConfig(version_retention_days=9)))
        yield endpoint


def lose_everything(shop: DatabaseShop) -> None:
    """Simulate the loss of the site: remove all VMs, the record's content and the metadata backups."""
    shop.remove("web", "balancer", "proxy", "db", "store")
    (record,) = (vm for vm in shop.vms() if vm.vmid == RECORD)
    shop.client.call("PUT", f"/nodes/{record.node}/qemu/{RECORD}/config", description="")
    for file in filter(Path.is_file, shop.layout.backups.glob("*")):
        file.unlink()


def orders_of(shop: DatabaseShop) -> int:
    """Return how many orders the shop has."""
    with connect(shop.layout) as connection, connection.cursor() as cursor:
        cursor.execute("SELECT COUNT(*) FROM wp_thems_orders")
        return int(cursor.fetchone()[0])


def follow(shop: DatabaseShop, title: str) -> None:
    """Run the commands of one section of the page, in order."""
    section = PAGE.read_text().split(f"## {title}\n")[1].split("\n## ")[0]
    commands = re.findall(r"`thems-jobs ([^`…]+)`", section)
    assert commands, title
    for command in commands:
        print(f"$ thems-jobs {command}")
        if command == "doctor":
            assert "record" in shop.run(command).said
            continue
        if command == "restore --list":
            assert backups(shop)
            continue
        if "TIME" in command:
            command = command.replace("TIME", find_window_end(shop.run("restore", "--list").output))
        words = command.replace("NAME", backups(shop)[-1] if "NAME" in command else "").split()
        shop.run(*words, *([] if words[0] == "store-replicate" else ["--yes"]))


def backups(shop: DatabaseShop) -> list[str]:
    """Return the names of all backups from `restore --list`, the newest last."""
    listed = shop.run("restore", "--list").output
    return sorted(re.findall(r"\S+-db-\d+-\d{8}T\d{6}Z", listed), key=lambda name: name[-16:])


def test_a_lost_site_fails_over_from_its_replica_and_fails_back(shop: DatabaseShop, copy: str, tmp_path: Path) -> None:
    """Media, orders and accounts survive, using only the page's commands."""
    replica = {"endpoint": f"http://{copy}", "user": "copier", "key_file": str(tmp_path / "copier-key")}
    change_platform(shop.layout, {"store.replica": replica, "balancing.page_cache_ttl_s": 2})
    move_backups_to_bucket(shop.layout)
    shop.run("up", "--yes")
    with shopping(shop):
        hat = add_picture(shop, "hat.png")
    shop.run("backup", "--yes")
    with shopping(shop):  # only the binlog has these orders
        pass
    orders = orders_of(shop)
    assert orders
    pass_a_second()
    shop.run("binlog", "collect")
    print(shop.run("store-replicate").output)

    lose_everything(shop)
    follow(shop, "Fail over to the DR site")
    assert orders_of(shop) == orders
    expect_picture(shop, hat)

    coat = add_picture(shop, "coat.png")
    with shopping(shop):
        pass
    orders = orders_of(shop)
    shop.run("backup", "--yes")
    assert "The replica is in sync" in shop.run("store-replicate").output
    with shopping(shop):  # the primary site has other orders, and lacks coat.png
        pass
    address = f"{shop.tier('store')[0].address}:8333"
    with use_network(shop.layout.netns):
        home = Minio(address, "thems", read_key(shop), secure=False, region="us-east-1")
        for one in home.list_objects("uploads", recursive=True):
            if "coat" in str(one.object_name):
                home.remove_object("uploads", str(one.object_name))
    follow(shop, "Fail back to the primary site")
    assert orders_of(shop) == orders
    expect_picture(shop, hat)
    expect_picture(shop, coat)


def add_picture(shop: DatabaseShop, name: str) -> str:
    """Upload an image as an editor does, and return its path."""
    editor = Browser(shop)
    editor.log_in(shop)
    return urlsplit(str(upload(editor, name, picture()).json()["source_url"])).path


def expect_picture(shop: DatabaseShop, path: str) -> None:
    """Wait until the image is served. The load balancers briefly cache a 404."""
    eventually(lambda: Browser(shop).visit("GET", path).content == picture(), f"{path} is not there", 30)
