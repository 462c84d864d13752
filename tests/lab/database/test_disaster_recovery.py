"""docs/how-to/disaster-recovery.md on lab VMs: the primary site is lost, and the shop is restored from its replica."""

import re
import shutil
import signal
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from urllib.parse import urlsplit

import pytest
import requests
import yaml
from minio import Minio

from tests.lab.archiving_shop import find_window_end, pass_a_second
from tests.lab.database_shop import DatabaseShop
from tests.lab.old_woocommerce import NewShop, place_order, run_old_woocommerce
from tests.lab.orders import connect
from tests.lab.replica import BUCKETS, lose_everything, replicating
from tests.lab.shop import kill_when
from tests.lab.stages import restore
from tests.lab.store_shop import move_backups_to_bucket, read_key
from tests.lab.terminal import Terminal
from tests.lab.wordpress_shop import Browser, picture, shopping, upload
from tests.support.old_site import PREFIX
from tests.support.s3_server import key_of
from tests.support.waiting import eventually
from thems_jobs.config.platform_file import read_platform
from thems_jobs.jobs.import_convert import get_secrets_folder
from thems_jobs.jobs.store_replicate import PAUSE_S
from thems_jobs.lab.first_day import change_platform
from thems_jobs.netns import use_network

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(3600)]
PAGE = Path(__file__).parents[3] / "docs" / "how-to" / "disaster-recovery.md"
ORDERS = f"SELECT id FROM {PREFIX}wc_orders"  # noqa: S608


@pytest.fixture
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DatabaseShop]:
    with restore("seaweedfs", tmp_path_factory.mktemp("shop")) as shop:
        yield shop


@pytest.fixture
def copy(shop: DatabaseShop, tmp_path: Path) -> Iterator[str]:
    with replicating(shop, tmp_path) as endpoint:
        yield endpoint


def orders_of(shop: DatabaseShop) -> int:
    """Return how many orders the shop has."""
    with connect(shop.layout) as connection, connection.cursor() as cursor:
        cursor.execute("SELECT COUNT(*) FROM wp_thems_orders")
        return int(cursor.fetchone()[0])


def follow(shop: DatabaseShop, title: str) -> None:
    """Run the commands of one section of the page, in order."""
    section = PAGE.read_text().split(f"## {title}\n")[1].split("\n## ")[0]
    commands = re.findall(r"(?m)(?:`|^)thems-jobs ([^`…\n]+)", section)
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
        if words[0] == "store-replicate":
            shop.run(*words)
        else:
            restore_shop(shop, *words)


def restore_shop(shop: DatabaseShop, *words: str) -> str:
    """Run a command that ends with 5 if staff have something to look at. Return its output."""
    print(said := Terminal(shop.layout).run(f"thems-jobs {' '.join(words)} --yes", exit_code=None))
    assert not re.search("Halted|Refused|Traceback", said)
    return " ".join(said.split())


def kill_after(shop: DatabaseShop, action: str, *words: str) -> str:
    """Run a command, and kill it after a step. Return its output."""
    run = shop.start(*words, "--yes", on_step=kill_when(lambda run: run.steps[-1][0] == action)).wait(3000)
    assert run.code == -signal.SIGKILL, str(run)
    return " ".join(run.said.split())


def read_release(shop: DatabaseShop) -> str:
    (release,) = {shop.ssh(vm, "readlink /srv/shop/current").strip() for vm in shop.tier("web")}
    return release.rpartition("/")[2]


def deploy_change(shop: DatabaseShop, value: int) -> None:
    manifest = Path(read_platform(shop.layout.platform).shop.manifest)
    site = yaml.safe_load(manifest.read_text())
    manifest.write_text(yaml.safe_dump(site | {"constants": site.get("constants", {}) | {"CHANGE": value}}))
    shop.run("wordpress-update", "--skip-staging", "--yes")


def list_order_ids(shop: DatabaseShop) -> set[int]:
    with connect(shop.layout) as connection, connection.cursor() as cursor:
        cursor.execute("SELECT id FROM wp_thems_orders")
        return {int(row[0]) for row in cursor.fetchall()}


def list_replica(endpoint: str, shop: DatabaseShop) -> set[tuple[str, str | None, str | None]]:
    with use_network(shop.layout.netns):
        s3 = Minio(endpoint, "thems", key_of("thems"), secure=False, region="us-east-1")
        versions = ((name, s3.list_objects(name, recursive=True, include_version=True)) for name in BUCKETS)
        return {(name, one.object_name, one.version_id) for name, found in versions for one in found}


def expect_restore_of_the_whole_shop(shop: DatabaseShop, hat: str) -> None:
    """Deploy, sell and delete a picture after a backup. Its restore undoes all that, except for the order numbers."""
    shop.run("backup", "--yes")
    name, release, kept = backups(shop)[-1], read_release(shop), list_order_ids(shop)
    deploy_change(shop, 1)
    with shopping(shop):
        pass
    used = list_order_ids(shop)
    delete_pictures(shop, "hat")
    assert f"Release {release[:12]} was live then, and returns" in kill_after(shop, "wipe-db", "restore", name)
    assert f"Lost: {len(used - kept)} order" in restore_shop(shop, "restore", name)
    assert (read_release(shop), list_order_ids(shop)) == (release, kept)
    expect_picture(shop, hat)
    with shopping(shop):
        pass
    assert min(list_order_ids(shop) - kept) > max(used)
    assert "Nothing to do" in restore_shop(shop, "restore", name)


def backups(shop: DatabaseShop) -> list[str]:
    """Return the names of all backups from `restore --list`, the newest last."""
    listed = shop.run("restore", "--list").output
    return sorted(re.findall(r"\S+-db-\d+-\d{8}T\d{6}Z", listed), key=lambda name: name[-16:])


def test_a_lost_site_fails_over_from_its_replica_and_fails_back(shop: DatabaseShop, copy: str) -> None:
    """Media, orders and accounts survive, using only the page's commands."""
    change_platform(shop.layout, {"balancing.page_cache_ttl_s": 2})
    move_backups_to_bucket(shop.layout)
    shop.run("up", "--yes")
    with shopping(shop):
        hat = add_picture(shop, "hat.png")
    expect_restore_of_the_whole_shop(shop, hat)
    release = read_release(shop)
    deploy_change(shop, 2)
    shop.run("wordpress-rollback", "--yes")
    with shopping(shop):  # only the binlog has these orders
        pass
    orders = orders_of(shop)
    assert orders
    pass_a_second()
    shop.run("binlog", "collect")
    print(shop.run("store-replicate").output)
    assert "failover-site-in-use" in shop.run("failover", "--yes", exit_code=4).said

    lose_everything(shop)
    replica_before = list_replica(copy, shop)
    follow(shop, "Run a DR drill")
    assert (orders_of(shop), list_replica(copy, shop)) == (orders, replica_before)
    assert Browser(shop).visit("GET", "/").status_code == 503
    follow(shop, "Fail over to the DR site")
    assert (orders_of(shop), read_release(shop)) == (orders, release)
    expect_picture(shop, hat)
    assert "release-rolled-back" in shop.run("wordpress-update", "--yes", exit_code=4).said

    coat = add_picture(shop, "coat.png")
    with shopping(shop):
        pass
    orders = orders_of(shop)
    assert "The shop is open at this site" in restore_shop(shop, "failover")
    assert orders_of(shop) == orders, "it must not restore again"
    shop.run("backup", "--yes")
    assert "The replica is in sync" in shop.run("store-replicate").output
    with shopping(shop):  # the primary site has other orders, and lacks coat.png
        pass
    delete_pictures(shop, "coat")
    follow(shop, "Fail back to the primary site")
    assert orders_of(shop) == orders
    expect_picture(shop, hat)
    expect_picture(shop, coat)


@contextmanager
def trading(shop: NewShop) -> Iterator[dict[int | str, float]]:
    """Buy and upload during the block. Yield when each order (by ID) and picture (by path) was acknowledged."""
    done, acknowledged, editor = threading.Event(), dict[int | str, float](), Browser(shop)
    editor.log_in(shop, "owner", "a-long-one")

    def trade() -> None:
        while not done.wait(1):
            if number := place_order(shop.layout.shop_on_host, Browser(shop)):
                acknowledged[number] = time.time()
            with suppress(requests.RequestException, LookupError):
                media = upload(editor, f"hat-{time.time_ns()}.png", picture(60, 40)).json()
                acknowledged[urlsplit(media["source_url"]).path] = time.time()

    with ThreadPoolExecutor(1) as pool:
        trader = pool.submit(trade)
        try:
            yield acknowledged
        finally:
            done.set()
    trader.result()


def move_site_and_secrets(shop: NewShop, site: Path, to: Path) -> None:
    """As on another control node: the old paths are gone, and so are the cached downloads."""
    settings = read_platform(shop.layout.platform).shop
    (to / "secrets").mkdir(parents=True, mode=0o700)
    for secret in (Path(settings.key_file), get_secrets_folder(settings, site)):
        shutil.move(secret, to / "secrets")
    shutil.rmtree(settings.cache_folder, ignore_errors=True)
    key, manifest = to / "secrets" / Path(settings.key_file).name, site.rename(to / "site") / "site.yaml"
    change_platform(shop.layout, {"shop.key_file": str(key), "shop.manifest": str(manifest)})


@pytest.mark.woocommerce
def test_an_imported_shop_fails_over_after_a_rollback_with_everything_on(
    tmp_path: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    """The site is lost under orders and uploads, just before a replication pass. It prints what that has cost."""
    home = tmp_path_factory.mktemp("old")  # short: WordPress stores it in a column of 100 characters
    with restore("everything", tmp_path) as full, replicating(full, tmp_path):
        shop = NewShop(**vars(full))
        with run_old_woocommerce(home, shop.layout.netns, "mariadb", has_hpos=True) as old:
            shop.convert(tmp_path / "site", old.address)
            shop.run("import", "copy", old.address, "--skip-staging", "--yes")
            shop.run("import", "cut-over", "--skip-staging", "--yes")
        release = read_release(shop)
        deploy_change(shop, 1)
        shop.run("wordpress-rollback", "--yes")
        shop.run("store-replicate")
        with trading(shop) as acknowledged:
            eventually(lambda: len(acknowledged) > 3, "the imported shop does not trade", 300)
            time.sleep(15)  # for the binlog of those
            safe, began = {one for one, at in [*acknowledged.items()] if at < time.time() - 15}, time.time()
            shop.run("store-replicate", "--incremental")
            time.sleep(max(0.0, began + PAUSE_S - time.time()))
            lost_at = time.time()
            lose_everything(shop)
        move_site_and_secrets(shop, tmp_path / "site", tmp_path / "elsewhere")

        for action in ("replay", "wipe-db", "bootstrap"):
            kill_after(shop, action, "failover")
        empty = backups(shop)[-1]
        assert "The shop is open at this site" in restore_shop(shop, "failover")
        kept: set[int | str] = {number for (number,) in shop.query(ORDERS)}
        kept |= {one for one in acknowledged if isinstance(one, str) and Browser(shop).visit("GET", one).ok}
        lost = [at for one, at in acknowledged.items() if one not in kept]
        print(f"{len(lost)} of {len(acknowledged)} orders and uploads are lost: {lost_at - min(lost):.0f} s")
        assert safe <= kept
        assert read_release(shop) == release
        assert backups(shop)[-1] != empty, "the latest backup is that of the empty database"
        script = tmp_path / "token.php"
        script.write_text("<?php require '/srv/shop/current/wp-load.php'; echo ERP_TOKEN;")
        assert shop.ssh(shop.tier("web")[0], "sudo", "-u", "shop", "php", given=script) == "secret token"
        numbers = [one for one in acknowledged if isinstance(one, int)]
        assert place_order(shop.layout.shop_on_host, Browser(shop)) > max(numbers)
        assert "release-rolled-back" in shop.run("wordpress-update", "--yes", exit_code=4).said


def delete_pictures(shop: DatabaseShop, word: str) -> None:
    address = f"{shop.tier('store')[0].address}:8333"
    with use_network(shop.layout.netns):
        home = Minio(address, "thems", read_key(shop), secure=False, region="us-east-1")
        for one in home.list_objects("uploads", recursive=True):
            if word in str(one.object_name):
                home.remove_object("uploads", str(one.object_name))


def add_picture(shop: DatabaseShop, name: str) -> str:
    """Upload an image as an editor does, and return its path."""
    editor = Browser(shop)
    editor.log_in(shop)
    return urlsplit(str(upload(editor, name, picture()).json()["source_url"])).path


def expect_picture(shop: DatabaseShop, path: str) -> None:
    """Wait until the image is served. The load balancers briefly cache a 404."""
    eventually(lambda: Browser(shop).visit("GET", path).content == picture(), f"{path} is not there", 30)
