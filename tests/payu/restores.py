"""Restores of the test shop: rows go back to a snapshot, and then the product's own SQL and scripts run."""
# ruff: noqa: S608 - the tables' names are constants

import json
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Any

import pymysql

from tests.payu.shops import RESOURCES, Shop
from thems_jobs import resources
from thems_jobs.clients.mysql.carry_over import HELD_UNTIL, REPEATABLE_HOOKS, ShopDatabase
from thems_jobs.clients.mysql.connection import Row, Session
from thems_jobs.core.roles.database.carry_over import CarryOver, format_carry_over, merge_states, parse_carry_over
from thems_jobs.core.roles.database.orders import list_queries
from thems_jobs.ops.shop.php_scripts import build_php_script, read_with_wordpress

PLUGIN = RESOURCES / "release" / "wp-content" / "mu-plugins" / "thems-restore.php"
TABLES = (
    "posts", "postmeta", "comments", "commentmeta", "wc_orders", "wc_orders_meta", "wc_order_addresses",
    "wc_order_operational_data", "woocommerce_order_items", "woocommerce_order_itemmeta", "thems_payu_payments",
    "thems_orders", "thems_order_lines", "actionscheduler_actions",
)  # fmt: skip
COUNTERS = "SELECT table_name name, auto_increment counter FROM information_schema.tables WHERE table_schema = 'shop'"


@dataclass(frozen=True)
class Snapshot:
    at: float
    rows: dict[str, set[tuple[Any, ...]]]
    counters: dict[str, int | None]


@dataclass
class Restores:
    shop: Shop
    session: Session
    journal: list[CarryOver] = field(default_factory=list)

    def back_up(self) -> Snapshot:
        counters = {row["name"]: row["counter"] for row in self.session.query(COUNTERS) if row["name"][3:] in TABLES}
        return Snapshot(time.time(), {table: self._read(table) for table in counters}, counters)

    def restore(self, snapshot: Snapshot, is_lost: bool = False, closes: bool = False) -> None:
        """Restore as the job does. If the database `is_lost`, nothing can be read from it first."""
        database = ShopDatabase(self.session, "shop")
        if not is_lost:
            changed = {str(row["id"]): row["status"] for row in self._list_changed_orders(snapshot.at)}
            self._append(database.read_state(time.time(), int(snapshot.at), changed))
        for table, rows in snapshot.rows.items():
            self._set_rows(table, rows)
            if counter := snapshot.counters[table]:
                self.session.execute(f"ALTER TABLE {table} AUTO_INCREMENT = {counter}")
        state = merge_states(self.journal, int(snapshot.at), time.time())
        raised = database.raise_counters(state, time.time())
        database.prepare(f"cluster-{len(self.journal)}", state, time.time(), closes)
        self._append(replace(raised, at=time.time()))

    def hold(self) -> dict[str, Any]:
        text = resources.find_resource("web", "restore-hold.php").read_text()
        return self._run(text, {"held_until": HELD_UNTIL, "repeatable": REPEATABLE_HOOKS})

    def reconcile(self) -> dict[str, Any]:
        return self._run(read_with_wordpress("restore-books.php"), {})

    def _run(self, text: str, asked: dict[str, Any]) -> dict[str, Any]:
        script = build_php_script(text.replace("/srv/shop/current", str(self.shop.home / "site")), asked)
        command = ["php", "-d", f"sendmail_path=sh {self.shop.home / 'mail.sh'}", "-d", "memory_limit=256M"]
        return dict(json.loads(subprocess.run(command, input=script, capture_output=True, text=True).stdout))

    def _append(self, state: CarryOver) -> None:
        self.journal.append(parse_carry_over(format_carry_over(state)))

    def _read(self, table: str) -> set[tuple[Any, ...]]:
        return {tuple(row.values()) for row in self.session.query(f"SELECT * FROM {table}")}

    def _set_rows(self, table: str, rows: set[tuple[Any, ...]]) -> None:
        now, columns = self._read(table), [row["Field"] for row in self.session.query(f"SHOW COLUMNS FROM {table}")]
        for row in now - rows:
            self.session.query(f"DELETE FROM {table} WHERE `{columns[0]}` = %s", row[:1])
        for row in rows - now:
            self.session.query(f"INSERT INTO {table} VALUES ({', '.join(['%s'] * len(row))})", row)

    def _list_changed_orders(self, since: float) -> list[Row]:
        present = {row["name"] for row in self.session.query(COUNTERS)}
        moment = time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(since))
        queries = list_queries("wp_")[:2] if "wp_wc_orders" in present else []
        return [
            row
            for one in queries
            for row in self.session.query(f"SELECT * FROM ({one}) o WHERE changed >= %s", [moment])
        ]


@contextmanager
def restoring(shop: Shop) -> Iterator[Restores]:
    """Yield the restores of a shop that has the platform's must-use plugin meanwhile."""
    link = shop.home / "site" / "wp-content" / "mu-plugins" / PLUGIN.name
    link.parent.mkdir(exist_ok=True)
    link.symlink_to(PLUGIN)
    connection = pymysql.connect(unix_socket=str(shop.writer.path), user="root", database="shop", autocommit=True)
    session = Session("the shop's database", connection)
    session.execute("SET SESSION sql_mode = ''")  # WordPress has dates of zeros
    try:
        yield Restores(shop, session)
    finally:
        link.unlink()
        options = "'thems_restored', 'thems_payu_restore', 'thems_maintenance', 'thems_events', 'thems_drill'"
        session.execute(f"DELETE FROM wp_options WHERE option_name IN ({options})")
        session.execute("DELETE FROM wp_thems_payu_payments WHERE order_id >= 1e15")
        session.execute("UPDATE wp_thems_payu_payments SET asked_at = 0, ask_at = 2147483647 WHERE asked_at = 1")
        connection.close()
