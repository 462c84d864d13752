"""docs/how-to/import-a-shop.md on lab VMs: the released WooCommerce moves in while customers buy."""

import os
import subprocess
import zlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import islice
from pathlib import Path

import pytest

from tests.lab.database_shop import DatabaseShop
from tests.lab.old_woocommerce import (
    DOWNLOAD,
    PICTURE,
    NewShop,
    buying,
    place_order,
    run_old_woocommerce,
    run_php,
    serving_https,
)  # fmt: skip
from tests.lab.shop import Run, Vm, kill_in_turn
from tests.lab.stages import restore
from tests.lab.terminal import Terminal
from tests.lab.wordpress_shop import Browser, picture
from tests.support.old_site import PREFIX, OldSite
from tests.support.waiting import eventually
from thems_jobs.netns import use_network

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(3000), pytest.mark.woocommerce]

STOCK = f"SELECT post_id, meta_value FROM {{}}{PREFIX}postmeta WHERE meta_key = '_stock' ORDER BY 1"
SALT = "echo md5(wp_salt('logged_in'));"
FILM, FILM_MIB = "/wp-content/uploads/woocommerce_uploads/show.mp4", 1024
# Prints a buyer's download link.
SELL_FILM = f"""$film = new WC_Product_Simple(); $film->set_name('The show'); $film->set_downloadable(true);
update_option('wc_downloads_approved_directories_mode', 'disabled'); $film->set_catalog_visibility('hidden');
$film->set_date_created('2019-01-01'); $film->set_downloads([['name' => 'Film', 'file' => home_url('{FILM}')]]);
$film->save(); $order = wc_create_order(); $order->add_product($film); $order->set_billing_email('ada@example.com');
$order->update_status('completed'); echo wc_get_order($order->get_id())->get_downloadable_items()[0]['download_url'];"""


@pytest.fixture
def new(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NewShop]:
    with restore("minio-database", tmp_path_factory.mktemp("shop")) as shop:
        yield NewShop(**vars(shop))


def run_killed(new: NewShop, *arguments: str) -> set[str]:
    """Kill an import command after each kind of step of the import itself, until it ends. Return those kinds."""

    def start(kill: Callable[[Run], None]) -> Run:
        def on_step(run: Run) -> None:
            if run.steps[-1][0].endswith(("-shop", "-release", "publish", "-import")):
                kill(run)

        return new.start("import", *arguments, "--yes", on_step=on_step)

    return {action for action, _ in kill_in_turn(start)}


def expect_moved(old: OldSite, new: NewShop, orders: list[int], table: str) -> None:
    """Assert that the old shop is closed, and that the new one has its orders, stock, salts and uploads."""
    with use_network(new.layout.netns):
        assert not place_order(old.url)
    assert len(orders) > 3
    assert not set(orders) - {number for (number,) in new.query(f"SELECT id FROM {PREFIX}{table}")}
    assert new.query(STOCK.format("")) == old.database.query(STOCK.format("old."))
    browser = Browser(new)
    assert "Maison Ancienne" in browser.visit("GET", "/").text
    assert browser.visit("GET", PICTURE).content == picture(60, 40)
    assert browser.visit("GET", DOWNLOAD).status_code in (403, 404)


def evaluate(new: NewShop, code: str, folder: Path) -> str:
    """Run code in the new shop's WordPress."""
    (folder / "code.php").write_text(f"<?php require '/srv/shop/current/wp-load.php'; {code}")
    return new.ssh(new.tier("web")[0], "sudo", "-u", "shop", "php", given=folder / "code.php")


def test_a_running_shop_moves_in_over_ssh_and_back_and_in_again(new: NewShop, tmp_path: Path) -> None:
    layout, orders = new.layout, list[int]()
    new.install_empty_shop()
    with run_old_woocommerce(tmp_path, layout.netns, "mysql", has_hpos=True) as old:
        salt = run_php(old, SALT)
        assert "can be imported" in new.run("import", "assess", old.address).output
        new.convert(tmp_path / "site", old.address)
        new.run("import", "cut-over", "--yes", exit_code=4)
        assert run_killed(new, "copy", old.address) >= {"close-shop", "sync-shop", "test-release"}
        assert Browser(new).visit("GET", "/").status_code == 503
        assert "is being imported" in new.run("wordpress-update", "--yes", exit_code=4).said
        assert not new.run("wordpress-update", "--scheduled", "--yes").steps

        with buying(old, layout.netns, orders):
            assert run_killed(new, "cut-over") >= {"sync-shop", "freeze-shop", "verify-shop", "publish"}
        expect_moved(old, new, orders, "wc_orders")
        assert evaluate(new, SALT, tmp_path) == salt
        banner = evaluate(new, "$b = get_option('banner'); echo $b['picture'], json_decode($b['json'])[0];", tmp_path)
        assert banner == f"{layout.shop}{PICTURE}{layout.shop}/shop/"

        with buying(old, layout.netns, orders):
            assert run_killed(new, "rollback") >= {"close-shop", "thaw-shop"}
            assert Browser(new).visit("GET", "/").status_code == 503
            before = len(orders)
            print(new.run("import", "cut-over", "--yes").said)
        assert len(orders) > before
        expect_moved(old, new, orders, "wc_orders")

        assert place_order(layout.shop_on_host, Browser(new)) > max(orders)
        for command in (("rollback",), ("copy", old.address)):
            said = new.run("import", *command, "--yes", exit_code=4).said
            assert ("import-has-orders" in said, "To continue" in said) == (True, False)
        assert not new.run("wordpress-update", "--yes").steps


def test_a_closed_shop_moves_in_from_files(new: NewShop, tmp_path: Path) -> None:
    layout = new.layout
    with run_old_woocommerce(tmp_path, layout.netns, "mariadb", has_hpos=False) as old:
        with use_network(layout.netns):
            orders = [place_order(old.url) for _ in range(4)]
        old.write({".maintenance": "<?php $upgrading = time();"})
        sources = (str(old.root), str(old.dump(tmp_path / "shop.sql")))
        new.convert(tmp_path / "from-files", *sources)
        assert "did not serve its pages" in " ".join(
            new.run("import", "copy", *sources, "--yes", exit_code=5).said.split()
        )
        assert "Nothing to do" in new.run("import", "copy", *sources, "--yes").said
        said = new.run("import", "cut-over", "--yes").said
        assert "is open, with 5 orders" in said
        assert "served meanwhile" not in said, "maintenance pages are no failed requests"
        expect_moved(old, new, orders, "posts")


@contextmanager
def nearly_full(new: NewShop, vm: Vm) -> Iterator[None]:
    """Leave 3 % of a VM's disk free during the block."""
    Terminal(new.layout).run(f"thems-jobs lab fault full-disk {vm.name} --prepare")
    new.run_in_guest(vm, "set -- $(df -B1 --output=avail,size / | tail -1); fallocate -l $(($1 - $2 / 33)) /filler")
    yield
    new.run_in_guest(vm, "rm /filler")


def write_film(old: OldSite) -> int:
    """Write a large download, and return its CRC-32."""
    checksum = 0
    with (old.root / FILM[1:]).open("wb") as file:
        for _ in range(FILM_MIB):
            file.write(piece := os.urandom(2**20))
            checksum = zlib.crc32(piece, checksum)
    return checksum


def download_with_a_break(new: NewShop, link: str) -> int:
    """Hang up after the first third, and resume. Return the file's CRC-32."""
    url, checksum, third = link.replace(new.layout.shop, new.layout.shop_on_host), 0, FILM_MIB // 3
    for headers, count, status in (({}, third, 200), ({"Range": f"bytes={third * 2**20}-"}, None, 206)):
        with Browser(new).get(url, headers=headers, stream=True, timeout=60) as response:
            assert response.status_code == status
            for piece in islice(response.iter_content(2**20), count):
                checksum = zlib.crc32(piece, checksum)
    return checksum


def test_a_shop_keeps_its_domain_and_its_download_links_with_everything_on(
    full_shop: DatabaseShop, tmp_path: Path
) -> None:
    """It meets full disks during the copy, and a session that does not end during the cut-over."""
    new, layout, orders = NewShop(**vars(full_shop)), full_shop.layout, list[int]()
    with (
        run_old_woocommerce(tmp_path, layout.netns, "mariadb", has_hpos=True) as old,
        serving_https(old, layout.netns, layout.shop) as old_dns,
    ):
        checksum, link = write_film(old), run_php(old, SELL_FILM)
        new.convert(tmp_path / "site", old.address)
        full = [new.tier(tier)[0] for tier in ("db", "store")]  # the last member takes the backup, and would refuse
        with nearly_full(new, full[0]), nearly_full(new, full[1]):
            eventually(lambda: not new.start("galera-health").wait().code, "the member does not rejoin", 120)
            message = new.run("import", "copy", old.address, "--skip-staging", "--yes", exit_code=6).report["message"]
        assert all(f"{vm.name}: / has" in message for vm in full), message
        print(copy := new.start("import", "copy", old.address, "--yes", before=old_dns).wait())
        assert copy.code == 0

        report = [*old.client, "-uold", "-pit's old", "old", "--execute", "SELECT SLEEP(3000)"]
        with buying(old, layout.netns, orders), subprocess.Popen(report) as busy:
            try:
                said = " ".join(new.run("import", "cut-over", "--yes", exit_code=6).said.split())
            finally:
                busy.kill()
        assert ("1 busy session" in said, "The old shop is closed" in said) == (True, True), said
        assert Browser(new).visit("GET", "/").status_code == 503
        assert "Redirect" not in new.run("import", "cut-over", "--yes").said
        expect_moved(old, new, orders, "wc_orders")
    assert download_with_a_break(new, link) == checksum
    assert place_order(layout.shop_on_host, Browser(new)) > max(orders)
