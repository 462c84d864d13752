"""The large deletes, updates and schema changes in the binlog: where to look for the moment of a mistake."""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from thems_jobs.core.roles.database.binlog import Transaction, list_modifications

PAUSE_S = 2  # a longer pause ends a series of statements
FRESH_S = 600  # a checkout updates its own rows several times, so updates of rows as new as this are not added up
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


@dataclass
class _Series:
    change: LargeChange
    began_large: bool
    updated: set[bytes] = field(default_factory=set)


class _FreshRows:
    """The rows that were inserted in the last FRESH_S, and some older ones."""

    def __init__(self) -> None:
        self._period, self._new, self._old = 0, set[tuple[str, bytes]](), set[tuple[str, bytes]]()

    def add(self, at: int, table: str, keys: Iterable[bytes]) -> None:
        if (period := at // FRESH_S) > self._period:
            self._period, self._old, self._new = period, self._new if period == self._period + 1 else set(), set()
        self._new.update((table, key) for key in keys)

    def exclude(self, at: int, table: str, keys: Iterable[bytes]) -> set[bytes]:
        self.add(at, table, ())
        return {key for key in keys if (table, key) not in self._new and (table, key) not in self._old}


def find_large_changes(transactions: Iterable[Transaction], min_rows: int) -> list[LargeChange]:
    """Return all schema changes, and each series of at least `min_rows` rows, in order.

    A plugin deletes orders one statement at a time, so statements that follow each other closely are added up.
    """
    found, series, fresh = list[LargeChange](), dict[tuple[str, str], _Series](), _FreshRows()
    for transaction in transactions:
        for (verb, subject), keys in _group_rows(transaction).items():
            new = LargeChange(transaction.gtid, transaction.at, transaction.at, verb, subject, len(keys))
            is_large, old = len(keys) >= min_rows, series.get((verb, subject))
            if verb == "INSERT":
                fresh.add(new.at, subject, keys)
                continue
            if not verb or subject.endswith(BUSY_TABLES):
                found += [new] if is_large or not verb else []
                continue
            if old and (new.at - old.change.last_at > PAUSE_S or (is_large and not old.began_large)):
                found += [series.pop((verb, subject)).change]
                old = None
            if verb == "UPDATE" and not is_large:
                keys = [*fresh.exclude(new.at, subject, keys) - (old.updated if old else set())]
            if keys:
                series[verb, subject] = _extend(
                    old or _Series(replace(new, rows=0, transactions=0), is_large), new, keys
                )
    found += [one.change for one in series.values()]
    return sorted((one for one in found if one.rows >= min_rows or not one.verb), key=lambda change: change.gtid)


def _group_rows(transaction: Transaction) -> dict[tuple[str, str], list[bytes]]:
    """Return the keys of a transaction's rows, by verb and subject."""
    rows = defaultdict[tuple[str, str], list[bytes]](list)
    for one in list_modifications(transaction, with_inserts=True):
        rows[one.verb, one.subject] += one.keys
    return rows


def _extend(series: _Series, new: LargeChange, keys: list[bytes]) -> _Series:
    old = series.change
    series.change = replace(old, last_at=new.at, rows=old.rows + len(keys), transactions=old.transactions + 1)
    series.updated.update(keys if new.verb == "UPDATE" else ())
    return series
