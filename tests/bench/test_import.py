"""An import of 100,000 orders in each format, against a plain load of a batched dump into the same cluster."""

import os
import re
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime
from pathlib import Path

import pytest

from tests.bench.bench_lab import NOISE, Tell
from tests.lab.old_woocommerce import NewShop, buying, place_order, run_old_woocommerce
from tests.lab.stages import restore
from tests.support.old_site import PREFIX, OldSite
from thems_jobs.lab.first_day import change_platform
from thems_jobs.netns import use_network

pytestmark = [pytest.mark.lab, pytest.mark.timeout(7200), pytest.mark.woocommerce]

ORDERS, REAL = int(os.environ.get("ORDERS", 100_000)), 10
AIM_IMPORT, AIM_STOPPED, AIM_STOPPED_S = 1.5, 0.7, 60.0
AIM_MB, DUMP_MB = 200, 2000
# The tables of an order, each with its ID columns and the condition for the rows of the real orders.
ORDER_TABLES = {
    "posts": (("ID",), "post_type LIKE 'shop_order%'"), "wc_orders": (("id",), "1"),
    "wc_orders_meta": (("id", "order_id"), "1"), "wc_order_addresses": (("id", "order_id"), "1"),
    "wc_order_operational_data": (("id", "order_id"), "1"),
    "woocommerce_order_items": (("order_item_id", "order_id"), "1"),
    "woocommerce_order_itemmeta": (("meta_id", "order_item_id"), "1"),
    "comments": (("comment_ID", "comment_post_ID"), "comment_type = 'order_note'"),
}  # fmt: skip


@pytest.fixture
def new(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NewShop]:
    """The lab's database nodes get more memory: their 512 MiB run out once the buffer pool is full."""
    with restore("minio", tmp_path_factory.mktemp("shop")) as shop:
        change_platform(shop.layout, {"tiers.db.memory_mib": 1024})
        for command in (("template", "build"), ("provision",)):
            shop.run(*command, "--yes")
        yield NewShop(**vars(shop))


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


def measure_plain_load_s(new: NewShop, old: OldSite, folder: Path, tell: Tell) -> float:
    """Return the seconds that the client takes for a dump of the InnoDB tables. The database is empty afterwards."""
    new.drop_tables()
    left_out = (f"--ignore-table=old.{PREFIX}{name}" for name in ("visits", "flagged"))
    layout, dump = new.layout, old.dump(folder / "plain.sql", "--skip-add-locks", *left_out)
    client = ["mariadb", "--no-defaults", f"--host={layout.database_vip}", "--user=shop", "--ssl", "shop"]
    environment, began = os.environ | {"MYSQL_PWD": layout.database_passwords[1].read_text().strip()}, time.monotonic()
    with dump.open() as file, use_network(layout.netns):
        subprocess.run(client, stdin=file, env=environment, check=True)
    took_s = time.monotonic() - began
    tell(f"{ORDERS:,} orders, {dump.stat().st_size >> 20} MiB: plain load {took_s:.0f} s")
    new.drop_tables()
    return took_s


def measure_copies_s(new: NewShop, old: OldSite, folder: Path, tell: Tell) -> dict[str, float]:
    """Return the seconds of the whole `import copy` command, by format. SSH is the last."""
    exports = {
        "mariadb-dump": lambda: [old.root, old.dump(folder / "shop.sql")],
        "phpMyAdmin": lambda: [old.root, old.export_phpmyadmin(folder / "shop.sql")],
        "UpdraftPlus": lambda: old.export_updraft(folder),
        ".wpress": lambda: [old.export_wpress(folder / "shop.wpress")],
        "SSH": lambda: [old.address],
    }
    seconds = {}
    for name, export in exports.items():
        folder.mkdir()
        sources, began = [*map(str, export())], time.monotonic()
        new.run("import", "copy", *sources, "--skip-staging", "--yes")
        seconds[name] = time.monotonic() - began
        tell(f"{name}: {seconds[name]:.0f} s")
        shutil.rmtree(folder)
    return seconds


def measure_write_stop_s(new: NewShop, old: OldSite, tell: Tell) -> float:
    """Cut over under buyers, and return for how long neither shop took orders."""
    orders = list[int]()
    with buying(old, new.layout.netns, orders):
        run = new.run("import", "cut-over", "--skip-staging", "--yes")
    assert orders
    placed = new.query(f"SELECT id FROM {PREFIX}wc_orders WHERE id >= {min(orders)} AND status = 'wc-processing'")
    assert {one for (one,) in placed} == set(orders), "an order is lost, or its buyer got an error"
    steps = run.report["steps"]
    closed = min(one["started_at"] for one in steps if one["action"] == "freeze-shop")
    opened = max(one["ended_at"] for one in steps if one["action"] == "activate-release")
    stopped_s = (datetime.fromisoformat(opened) - datetime.fromisoformat(closed)).total_seconds()
    sync_s = sum(one["seconds"] for one in steps if one["action"] == "verify-shop")
    tell(f"writes stopped for {stopped_s:.0f} s, of which {sync_s:.0f} s last sync; {len(orders)} new orders")
    return stopped_s


def test_the_import_of_each_format_and_the_cut_over(new: NewShop, tell: Tell, tmp_path: Path) -> None:
    with run_old_woocommerce(tmp_path, new.layout.netns, "mariadb", has_hpos=True) as old:
        with use_network(new.layout.netns):
            assert all(place_order(old.url) for _ in range(REAL - 1))
        multiply_orders(old)
        new.convert(tmp_path / "site", old.address)
        first_s = measure_plain_load_s(new, old, tmp_path, tell)
        copies_s, stopped_s = (
            measure_copies_s(new, old, tmp_path / "export", tell),
            measure_write_stop_s(new, old, tell),
        )
        new.forget_shop()
        plain_s = min(first_s, measure_plain_load_s(new, old, tmp_path, tell))  # the host's load may have changed
    ratios = ", ".join(f"{name} {seconds / plain_s:.2f} ×" for name, seconds in copies_s.items())
    tell(f"{ratios}; aim ≤ {AIM_IMPORT}. Write stop {stopped_s / plain_s:.2f} ×; aim ≤ {AIM_STOPPED}")
    assert max(copies_s.values()) <= AIM_IMPORT * plain_s * NOISE
    assert stopped_s <= min(AIM_STOPPED * plain_s, AIM_STOPPED_S) * NOISE


def write_large_dump(old: OldSite, file: Path) -> int:
    """Write a dump with DUMP_MB more in a plugin's table. Return that table's number of rows."""
    old.run_sql(f"CREATE TABLE {PREFIX}emails (id INT AUTO_INCREMENT PRIMARY KEY, body TEXT)")
    start, mark, end = old.dump(file).read_bytes().rpartition(b"/*!40103 SET TIME_ZONE=@OLD")
    row = f"(NULL,'Thank you for your order at {old.url}/shop/. ".encode().ljust(9997, b"x") + b"')"
    with file.open("wb") as dump:
        dump.write(start)
        dump.writelines(b"INSERT INTO %semails VALUES %s;\n" % (PREFIX.encode(), b",".join([row] * 100))
                        for _ in range(DUMP_MB))  # fmt: skip
        dump.write(mark + end)
    return 100 * DUMP_MB


def measure_peak_mb(new: NewShop, *arguments: str) -> float:
    """Run an import command, and return its peak memory, without children."""
    run, peak_kib = new.start("import", *arguments), 0
    while run.let_run(0.1).process.poll() is None:
        with suppress(OSError, IndexError):  # it has just ended
            peak_kib = int(re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{run.process.pid}/status").read_text())[0])
    assert run.wait().code == 0, run
    return peak_kib * 1024 / 1e6


def test_memory_with_a_large_dump(new: NewShop, tell: Tell, tmp_path: Path) -> None:
    with run_old_woocommerce(tmp_path, new.layout.netns, "mariadb", has_hpos=True) as old:
        rows, sources = write_large_dump(old, tmp_path / "shop.sql"), (str(old.root), str(tmp_path / "shop.sql"))
    peaks = {"assess": measure_peak_mb(new, "assess", *sources)}
    peaks["convert"] = measure_peak_mb(new, "convert", *sources, "--output", str(tmp_path / "large"))
    new.use_manifest(tmp_path / "large")
    peaks["copy"] = measure_peak_mb(new, "copy", *sources, "--skip-staging", "--yes")
    tell(f"{DUMP_MB} MB: {', '.join(f'{name} {peak:.0f} MB' for name, peak in peaks.items())}; aim < {AIM_MB}")
    assert new.query(f"SELECT COUNT(*) FROM {PREFIX}emails") == [(rows,)]
    assert max(peaks.values()) < AIM_MB
