"""The large deletes, updates and schema changes in the binlog: where to look for the moment of a mistake."""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, replace

from thems_jobs.core.roles.database.binlog import Transaction, list_modifications

PAUSE_S = 2  # a longer pause ends a series of statements
# WordPress and WooCommerce change these all the time, so only single transactions count there.
BUSY_TABLES = ("_options", "_woocommerce_sessions", "_actionscheduler_actions", "_actionscheduler_claims")


@dataclass(frozen=True)
class LargeChange:
    """A schema change, or a series of transactions that update or delete rows of one table."""

    gtid: int  # of its first transaction
    at: int  # Unix time of that one
    last_at: int
    verb: str  # UPDATE, DELETE, or "" for a schema change
    subject: str  # DATABASE.TABLE, or the statement
    rows: int = 0
    transactions: int = 1


def find_large_changes(transactions: Iterable[Transaction], min_rows: int) -> list[LargeChange]:
    """Return all schema changes, and each series of at least `min_rows` rows, in order.

    A plugin deletes orders one statement at a time, so statements that follow each other closely are added up.
    """
    found, series = list[LargeChange](), dict[tuple[str, str], LargeChange]()
    for transaction in transactions:
        rows = Counter[tuple[str, str]]()
        for one in list_modifications(transaction):
            rows[one.verb, one.subject] += one.rows
        for (verb, subject), count in rows.items():
            new = LargeChange(transaction.gtid, transaction.at, transaction.at, verb, subject, count)
            old = series.pop((verb, subject), None)
            if old and verb and count < min_rows and new.at - old.last_at <= PAUSE_S:
                new = replace(old, last_at=new.at, rows=old.rows + count, transactions=old.transactions + 1)
            elif old and old.rows >= min_rows:
                found.append(old)
            if verb and count < min_rows and not subject.endswith(BUSY_TABLES):
                series[verb, subject] = new
            elif not verb or count >= min_rows:
                found.append(new)
    found += [change for change in series.values() if change.rows >= min_rows]
    return sorted(found, key=lambda change: change.gtid)
