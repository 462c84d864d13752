"""What a restore carries over from the database that it replaces, because the world has not gone back in time."""

import json
import math
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from typing import Any

KNOWN_MARGIN = 100  # IDs used between reading the counters and stopping the database
DAILY_MARGIN = 10_000  # IDs that a table is assumed to use in a day of which nothing is known
EXACT_WITHIN_S = 3600.0  # from reading a database to its wipe, besides its backup; later, it may have run again


@dataclass(frozen=True)
class CarryOver:
    """The state of a database at `at`, as far as it has changed `since` a recovery point (both Unix time).

    It holds no personal data.
    """

    at: float
    since: float
    counters: Mapping[str, int] = field(default_factory=dict)  # AUTO_INCREMENT by table
    payments: Sequence[Mapping[str, Any]] = ()  # rows of the PayU plugin
    orders: Mapping[str, str] = field(default_factory=dict)  # status by ID, of the orders that are set back
    in_maintenance: bool = False
    is_exact: bool = False  # the database had data, and took no writes afterwards
    lost: Sequence[Mapping[str, Any]] = ()  # the fields of each `Order`, so that a resumed run can list them


def format_carry_over(state: CarryOver) -> str:
    """Return the state as JSON."""
    return json.dumps(asdict(state), default=str)


def parse_carry_over(text: str) -> CarryOver:
    """Parse the result of `format_carry_over`. Raise ValueError if it is something else."""
    try:
        return CarryOver(**json.loads(text))
    except TypeError as error:
        raise ValueError(str(error)) from error


def merge_states(states: Sequence[CarryOver], point: float, wiped_at: float, backup_s: float = 0.0) -> CarryOver:
    """Return what is known of all databases that have run since a recovery point. `states` are oldest first.

    Each restore starts a new history, so an earlier one may have replaced a database with higher counters.
    `backup_s` is how long a backup takes: before its wipe, the stopped database is backed up, and that is read back.
    """
    later = [state for state in states if state.at >= point]
    last = later[-1] if later else CarryOver(point, point)
    is_exact = last.is_exact and wiped_at - last.at < EXACT_WITHIN_S + 2 * backup_s
    counters = dict[str, int]()
    for table, value in (pair for state in later for pair in state.counters.items()):
        counters[table] = max(value, counters.get(table, 0))
    payments = dict[str, dict[str, Any]]()
    for row in (row for state in later for row in state.payments):
        known = payments.get(row["reference"], {})
        payments[row["reference"]] = {**row, **known, **{column: value for column, value in row.items() if value}}
    orders = {number: status for state in later if state.since >= point for number, status in state.orders.items()}
    return CarryOver(last.at, point, counters, [*payments.values()], orders, is_exact and last.in_maintenance, is_exact)


def raise_counters(restored: Mapping[str, tuple[int, int]], state: CarryOver, wiped_at: float) -> dict[str, int]:
    """Return new counters above every ID that may have been used. `restored` has (counter, largest ID) by table.

    A table is left out if its column is too narrow for the margin.
    """
    days = max(1, math.ceil((wiped_at - state.at) / 86400))
    wanted = dict[str, int]()
    for table, (counter, _) in restored.items():
        seen = state.counters.get(table, 0)  # lower if the table was dropped, or the database was a new one
        wanted[table] = max(counter, seen) + (
            KNOWN_MARGIN if state.is_exact and seen >= counter else DAILY_MARGIN * days
        )
    return {table: counter for table, counter in wanted.items() if counter < restored[table][1] // 2}
