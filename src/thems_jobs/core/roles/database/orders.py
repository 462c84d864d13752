"""The orders that a restore removes from the shop."""

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from decimal import Decimal
from typing import Any

from thems_jobs.core import humanize
from thems_jobs.core.importing.sql import quote_name

MAX_LISTED = 20
_HPOS = (
    "EXISTS (SELECT 1 FROM `PREFIX_options`"
    " WHERE option_name = 'woocommerce_custom_orders_table_enabled' AND option_value = 'yes')"
)
_DRAFTS = "('auto-draft', 'wc-checkout-draft')"
_META = "(SELECT MAX(meta_value) FROM `PREFIX_postmeta` WHERE post_id = ID AND meta_key = '{}')"
# One query for each kind of order storage: WooCommerce's two, and the sample shop's. At most one finds orders; the
# others may fail for lack of a table. Times are UTC.
_QUERIES = (
    (
        "SELECT id, status, total_amount AS total, currency, date_created_gmt AS created, date_updated_gmt AS changed"  # noqa: S608
        f" FROM `PREFIX_wc_orders` WHERE type = 'shop_order' AND status NOT IN {_DRAFTS} AND {_HPOS}"
    ),
    (
        f"SELECT ID AS id, post_status AS status, {_META.format('_order_total')} AS total,"  # noqa: S608
        f" {_META.format('_order_currency')} AS currency, post_date_gmt AS created, post_modified_gmt AS changed"
        f" FROM `PREFIX_posts` WHERE post_type = 'shop_order' AND post_status NOT IN {_DRAFTS} AND NOT {_HPOS}"
    ),
    (
        "SELECT id, 'placed' AS status, cents / 100 AS total, 'EUR' AS currency, placed_at AS created,"
        " placed_at AS changed FROM `PREFIX_thems_orders`"
    ),
)
SUMMARY = "SELECT COUNT(*), COALESCE(MAX(id), 0) FROM ({}) o"  # of a query: the number of orders, and the highest ID
_SHOP_TABLES = "(usermeta|options|posts|wc_orders|woocommerce_order_items|thems_orders)$"
# The shop's table prefix: the one with most of a shop's tables. Plugins and earlier prefixes leave such tables, too.
PREFIX_QUERY = (
    f"SELECT IFNULL((SELECT found FROM (SELECT REGEXP_REPLACE(table_name, '{_SHOP_TABLES}', '') AS found"  # noqa: S608
    " FROM information_schema.tables WHERE table_schema = DATABASE()"
    f" AND table_name REGEXP '^[[:alnum:]_]+{_SHOP_TABLES}') t"
    " GROUP BY found ORDER BY COUNT(*) DESC, CHAR_LENGTH(found) LIMIT 1), 'wp_') AS prefix"
)


@dataclass(frozen=True)
class Order:
    """An order in the running shop. `is_new`: the restored data lacks it; otherwise it has changed since."""

    number: int
    status: str
    total: Decimal
    currency: str
    is_new: bool


def parse_order(row: Mapping[str, Any]) -> Order:
    """Return the order in a row of `list_queries`, with `is_new` added. The shop has written its values.

    A total that is no number counts as 0. Status and currency become single words, for messages and CSV.
    """
    total = re.match(
        r"-?\d{1,18}(\.\d{1,8})?", f"{row['total']:f}" if isinstance(row["total"], Decimal) else str(row["total"])
    )
    status, currency = (re.sub(r"[^\w-]", "_", str(row[key] or ""))[:20] for key in ("status", "currency"))
    return Order(int(row["id"]), status, Decimal(total[0] if total else 0), currency, bool(row["is_new"]))


def list_queries(prefix: str) -> list[str]:
    """Return the query for each kind of order storage, with this table prefix, which may hold any character."""
    return [query.replace("PREFIX_", quote_name(prefix)[1:-1]) for query in _QUERIES]


def build_summary_queries(database: str) -> list[str]:
    """Return the scripts whose one row is the number of orders and the highest order ID, whatever the table prefix."""
    return [
        f"USE {quote_name(database)};"
        f" SET @query = REPLACE(\"{SUMMARY.format(query)}\", 'PREFIX_', REPLACE(({PREFIX_QUERY}), '`', '``'));"
        " PREPARE summary FROM @query; EXECUTE summary"
        for query in _QUERIES
    ]


def describe_loss(orders: Sequence[Order] | None) -> list[str]:
    """Return sentences on the orders that are lost or set back. None: the shop's database cannot be asked."""
    if orders is None:
        return ["The database does not respond, so the lost orders cannot be listed."]
    new, changed = [one for one in orders if one.is_new], [one for one in orders if not one.is_new]
    found = [f"Lost: {_format_orders(new)}." if new else "No order of the running shop is lost."]
    return found + ([f"Set back to an earlier state: {_format_orders(changed)}."] if changed else [])


def summarize_loss(orders: Sequence[Order]) -> str:
    """Return a short sentence on the lost orders."""
    new = [one for one in orders if one.is_new]
    # It may be a new, empty one. So this cannot say that nothing is lost.
    return f"Lost: {_format_total(new)}." if new else "The replaced database had no newer order."


def format_csv(orders: Sequence[Order]) -> str:
    """Return all lost and changed orders as CSV."""
    effects = {True: "lost", False: "set back"}
    rows = (
        f"{one.number},{one.status.removeprefix('wc-')},{one.total:.2f},{one.currency},{effects[one.is_new]}"
        for one in orders
    )
    return "\n".join(["order,status,total,currency,effect", *rows]) + "\n"


def _format_total(orders: Sequence[Order]) -> str:
    totals = Counter[str]()
    for order in orders:
        totals[order.currency] += round(order.total * 100)
    money = " and ".join(f"{cents / 100:,.2f} {currency}" for currency, cents in sorted(totals.items()))
    return f"{humanize.format_count(len(orders), 'order')} worth {money}"


def _format_orders(orders: Sequence[Order]) -> str:
    named = [f"#{one.number} ({one.total:.2f}, {one.status.removeprefix('wc-')})" for one in orders[:MAX_LISTED]]
    more = f" and {len(orders) - MAX_LISTED:,} more, up to #{orders[-1].number}" if len(orders) > MAX_LISTED else ""
    return f"{_format_total(orders)}: {', '.join(named)}{more}"
