"""The SQL of a restore: read what must outlive it, and prepare the restored data before the shop can reach it."""

import json
from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

from thems_jobs.clients.mysql.connection import Session
from thems_jobs.core.importing.sql import quote_name
from thems_jobs.core.roles.database.carry_over import CarryOver, raise_counters
from thems_jobs.core.roles.database.orders import PREFIX_QUERY

MARKER = "thems_restored"  # the option that restore-*.php and the must-use plugin thems-restore.php read
HELD_UNTIL = 4102444800  # 2100-01-01: the date of held actions and WP-Cron events, also in that plugin
# Their only effect is in the database, which the restore has undone. So they must run again.
REPEATABLE_HOOKS = (
    "^(action_scheduler|publish_future_post|thems_|wc-admin_|wc_product_(start|end)_scheduled_sale|wc_run_batch"
    "|wc_schedule_pending_batch|wc_update_|woocommerce_(cancel_unpaid_orders|flush_rewrite_rules|run_|update_)"
    "|woocommerce_delete_legacy_report_transients)"
)
BITS = {"tinyint": 7, "smallint": 15, "mediumint": 23, "int": 31, "bigint": 63}  # of the signed types
COUNTERS = (
    "SELECT t.table_name AS name, t.auto_increment AS counter, c.data_type AS kind FROM information_schema.tables t"
    " JOIN information_schema.columns c ON c.table_name = BINARY t.table_name AND c.table_schema = DATABASE()"
    " WHERE t.table_schema = DATABASE() AND t.auto_increment IS NOT NULL AND c.extra LIKE '%auto_increment%'"
)
PAYMENT_COLUMNS = (
    "order_id", "reference", "payu_id", "pos_id", "mode", "units", "currency", "capture_units", "unsure", "created_at",
    "valid_until", "notified_at",
)  # fmt: skip
PAYMENT_TIMES = ("created_at", "notified_at", "asked_at", "captured_at")
CLOCK_MARGIN_S = 60


class ShopDatabase:
    """The shop's database, which may have no WordPress. Every method raises Unreachable on failure."""

    def __init__(self, session: Session, database: str) -> None:
        session.execute(f"USE {quote_name(database)}")
        session.execute("/*!80000 SET SESSION information_schema_stats_expiry = 0 */")  # MySQL caches the counters
        self._session, self._prefix = session, session.query(PREFIX_QUERY)[0]["prefix"]
        self._tables = {name for row in session.query("SHOW TABLES") for name in row.values()}

    @property
    def has_wordpress(self) -> bool:
        """Whether a shop is installed."""
        return bool(self._name("options"))

    def read_state(self, now: float, since: float, orders: Mapping[str, str]) -> CarryOver:
        """Return the state to carry over to data from `since` (Unix time). `orders` become part of it."""
        counters = {table: counter for table, (counter, _) in self._read_counters().items()}
        in_maintenance = self._read_option("thems_maintenance").isdigit()  # it is negative once it has ended
        return CarryOver(now, since, counters, self._read_payments(since), orders, in_maintenance, bool(counters))

    def is_prepared(self, cluster: str) -> bool:
        """Return whether `prepare` has finished in the cluster with this UUID."""
        return self._read_json(MARKER).get("cluster") == cluster

    def raise_counters(self, state: CarryOver, wiped_at: float) -> CarryOver:
        """Raise all AUTO_INCREMENT counters. Return a state with only the new ones."""
        counters = raise_counters(self._read_counters(), state, wiped_at)
        for table, counter in counters.items():
            self._session.execute(f"ALTER TABLE {quote_name(table)} AUTO_INCREMENT = {counter}")
        return replace(CarryOver(wiped_at, state.since), counters=counters)

    def prepare(self, cluster: str, state: CarryOver, now: float, closes: bool, is_drill: bool = False) -> None:
        """Hold what Action Scheduler may have run, and leave the state for WordPress. `closes` also stops WP-Cron."""
        if not self.has_wordpress:
            return
        until = int(state.at if state.is_exact else now)
        if closes:
            self._write_option("thems_maintenance", str(int(now)), "yes")
            self._write_option("thems_events", f"restore {HELD_UNTIL}")  # the cron lock of wordpress.php
        if actions := self._name("actionscheduler_actions"):
            self._session.query(
                f"UPDATE {actions.replace('%', '%%')} SET status = 'pending', claim_id = 0, scheduled_date_gmt = %s,"  # noqa: S608
                " scheduled_date_local = scheduled_date_gmt WHERE status IN ('pending', 'in-progress')"
                " AND scheduled_date_gmt <= %s AND hook NOT REGEXP %s"
                " AND schedule NOT REGEXP '(Interval|Cron)Schedule'",
                (_format_time(HELD_UNTIL), _format_time(until), REPEATABLE_HOOKS),
            )
        if state.payments or self._name("thems_payu_payments"):
            earlier = self._read_json("thems_payu_restore")  # what the plugin had not taken over yet
            left = {
                "at": int(now), "payments": [*earlier.get("payments", ()), *state.payments],
                "orders": [*earlier.get("orders", ()), *state.orders],
                "is_exact": state.is_exact and earlier.get("is_exact", True),
            }  # fmt: skip
            self._write_option("thems_payu_restore", json.dumps(left))
        orders = {**(self._read_json(MARKER).get("orders") or {}), **state.orders}  # unless staff have checked them
        marker = {"cluster": cluster, "point": int(state.since), "until": until, "orders": orders}
        more = {"stays_closed": state.in_maintenance or is_drill, "is_drill": is_drill}
        self._write_option("thems_drill", "1" if is_drill else "", "yes")
        self._write_option(MARKER, json.dumps(marker | more))

    def _read_json(self, name: str) -> dict[str, Any]:
        """Return the object that an earlier restore has left in an option, or {}."""
        try:
            return dict(json.loads(self._read_option(name)))
        except (ValueError, TypeError):
            return {}

    def _name(self, table: str) -> str:
        """Return a table's quoted name; "" if it does not exist."""
        return quote_name(self._prefix + table) if self._prefix + table in self._tables else ""

    def _read_counters(self) -> dict[str, tuple[int, int]]:
        rows = self._session.query(COUNTERS)
        return {row["name"]: (int(row["counter"]), 2 ** BITS.get(row["kind"], 0)) for row in rows}

    def _read_payments(self, since: float) -> list[dict[str, Any]]:
        table = self._name("thems_payu_payments")
        present = {row["Field"] for row in self._session.query(f"SHOW COLUMNS FROM {table}")} if table else set()
        times = [f"{name} >= {int(since) - CLOCK_MARGIN_S}" for name in PAYMENT_TIMES if name in present]
        rows = self._session.query(f"SELECT * FROM {table} WHERE {' OR '.join(times)}") if times else []  # noqa: S608
        return [{name: row[name] for name in PAYMENT_COLUMNS if name in row} for row in rows]

    def _read_option(self, name: str) -> str:
        table = self._name("options")
        query = f"SELECT option_value AS value FROM {table} WHERE option_name = '{name}'"  # noqa: S608
        return next((str(row["value"]) for row in (self._session.query(query) if table else ())), "")

    def _write_option(self, name: str, value: str, autoload: str = "no") -> None:
        table = self._name("options").replace("%", "%%")
        statement = f"REPLACE INTO {table} (option_name, option_value, autoload) VALUES (%s, %s, %s)"  # noqa: S608
        self._session.query(statement, (name, value, autoload))


def _format_time(at: float) -> str:
    return f"{datetime.fromtimestamp(at, UTC):%Y-%m-%d %H:%M:%S}"
