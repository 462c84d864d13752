"""An import of 100,000 orders in each format, against a plain load of a batched dump into the same cluster."""

import os
import re
import shutil
import subprocess
import time
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path

import pytest

from tests.bench.bench_lab import Bench, Tell
from tests.lab.database_shop import with_database
from tests.lab.inside import network_of
from tests.lab.old_woocommerce import NEEDS_PARTS, NewShop, buying, place_order, run_old_woocommerce, with_uploads
from tests.support.old_site import PREFIX, OldSite

pytestmark = [pytest.mark.lab, pytest.mark.timeout(7200), NEEDS_PARTS]

ORDERS, REAL = int(os.environ.get("ORDERS", 100_000)), 10
AIM_IMPORT, AIM_STOPPED, AIM_STOPPED_S, NOISE = 1.5, 0.7, 60.0, 1.05
# The tables of an order, each with its ID columns and the condition for the rows of the real orders.
ORDER_TABLES = {
    "posts": (("ID",), "post_type LIKE 'shop_order%'"), "wc_orders": (("id",), "1"),
    "wc_orders_meta": (("id", "order_id"), "1"), "wc_order_addresses": (("id", "order_id"), "1"),
    "wc_order_operational_data": (("id", "order_id"), "1"),
    "woocommerce_order_items": (("order_item_id", "order_id"), "1"),
    "woocommerce_order_itemmeta": (("meta_id", "order_item_id"), "1"),
    "comments": (("comment_ID", "comment_post_ID"), "comment_type = 'order_note'"),
}  # fmt: skip


@pytest.fixture(scope="module")
def new(bench: Bench) -> Iterator[NewShop]:
    bench.control("latencies", clone_s=0, boot_s=0)
    with with_database(bench.shop, bench.shop.folder) as shop, with_uploads(shop) as platform:
        yield platform


def multiply_orders(old: OldSite) -> None:
    """Repeat the rows of the real orders, with IDs that follow each other."""
    spans = dict[str, int]()
    for table, (keys, _) in ORDER_TABLES.items():
        spans[table] = old.database.query(f"SELECT MAX({keys[0]}) FROM old.{PREFIX}{table}")[0][0]
    for table, (keys, condition) in ORDER_TABLES.items():
        steps = {key: spans["woocommerce_order_items" if key == "order_item_id" else "posts"] for key in keys[1:]}
        steps[keys[0]] = spans[table]
        columns = [row[0] for row in old.database.query(f"SHOW COLUMNS FROM old.{PREFIX}{table}")]
        values = ", ".join(f"`{one}` + seq * {steps[one]}" if one in steps else f"`{one}`" for one in columns)
        old.run_sql(
            f"SET sql_mode = ''; INSERT INTO {PREFIX}{table} SELECT {values}"
            f" FROM {PREFIX}{table}, seq_1_to_{ORDERS // REAL - 1} WHERE {condition} ORDER BY 1"
        )


def measure_plain_load_s(new: NewShop, old: OldSite, folder: Path) -> float:
    """Return the seconds that the client takes for a dump of the InnoDB tables."""
    left_out = (f"--ignore-table=old.{PREFIX}{name}" for name in ("visits", "flagged"))
    layout, dump = new.shop.layout, old.dump(folder / "plain.sql", "--skip-add-locks", *left_out)
    client = ["mariadb", "--no-defaults", f"--host={layout.database_vip}", "--user=shop", "--ssl", "shop"]
    environment, began = os.environ | {"MYSQL_PWD": layout.database_passwords[1].read_text().strip()}, time.monotonic()
    with dump.open() as file, network_of(layout.netns):
        subprocess.run(client, stdin=file, env=environment, check=True)
    return time.monotonic() - began


def test_the_import_of_each_format_and_the_cut_over(new: NewShop, tell: Tell, tmp_path: Path) -> None:
    netns, ratios, orders = new.shop.layout.netns, list[float](), list[int]()
    with run_old_woocommerce(tmp_path, netns, "mariadb", has_hpos=True) as old:
        with network_of(netns):
            assert all(place_order(old.url) for _ in range(REAL - 1))
        multiply_orders(old)
        new.convert(tmp_path / "site", old.address)
        plain_s = measure_plain_load_s(new, old, tmp_path)
        tell(f"{ORDERS:,} orders, {(tmp_path / 'plain.sql').stat().st_size >> 20} MiB: plain load {plain_s:.0f} s")
        new.drop_tables()
        exports = {
            "mariadb-dump": lambda folder: [old.root, old.dump(folder / "shop.sql")],
            "phpMyAdmin": lambda folder: [old.root, old.export_phpmyadmin(folder / "shop.sql")],
            "UpdraftPlus": old.export_updraft, ".wpress": lambda folder: [old.export_wpress(folder / "shop.wpress")],
            "SSH": lambda _: [old.address],
        }  # fmt: skip
        for name, export in exports.items():
            (folder := tmp_path / "export").mkdir()
            sources, began = [*map(str, export(folder))], time.monotonic()
            run = new.run("import", "copy", *sources, "--skip-staging", "--yes")
            ratios.append((took_s := time.monotonic() - began) / plain_s)
            step_s = next(step["seconds"] for step in run.report["steps"] if step["action"] == "sync-shop")
            tell(f"{name}: {took_s:.0f} s, of which {step_s:.0f} s copy: {ratios[-1]:.2f} ×, aim ≤ {AIM_IMPORT}")
            shutil.rmtree(folder)
        with buying(old, netns, orders):
            run = new.run("import", "cut-over", "--skip-staging", "--yes")
        steps = {step["action"]: step for step in run.report["steps"]}
        times = (steps["freeze-shop"]["started_at"], steps["activate-release"]["ended_at"])
        stopped_s = (datetime.fromisoformat(times[1]) - datetime.fromisoformat(times[0])).total_seconds()
        tell(
            f"writes stopped for {stopped_s:.0f} s, of which {steps['verify-shop']['seconds']:.0f} s last sync: "
            f"{stopped_s / plain_s:.2f} ×, aim ≤ {AIM_STOPPED} and {AIM_STOPPED_S:.0f} s; {len(orders)} new orders"
        )
        print(re.sub(r"\n+", "\n", run.said))
        assert orders
        assert not set(orders) - {one for (one,) in new.query(f"SELECT id FROM {PREFIX}wc_orders")}
    assert max(ratios) <= AIM_IMPORT * NOISE
    assert stopped_s <= min(AIM_STOPPED * plain_s, AIM_STOPPED_S) * NOISE
