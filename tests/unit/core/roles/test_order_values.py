"""The shop has written the values of its orders. None may stop a restore, or break a message or the CSV file."""

from decimal import Decimal

import pytest

from thems_jobs.core.roles.database.orders import format_csv, parse_order, summarize_loss


@pytest.mark.parametrize(
    ("total", "expected"),
    [("12.50", "12.50"), (Decimal("1E-8"), "0.00"), (Decimal("-3.5"), "-3.50"), ("NaN", "0.00"), (None, "0.00")],
)
def test_any_values_give_one_line(total: object, expected: str) -> None:
    order = parse_order({"id": 7, "status": "wc-a,\nb", "total": total, "currency": "=EUR", "is_new": 1})
    assert format_csv([order]).splitlines()[1:] == [f"7,a__b,{expected},_EUR,lost"]
    assert summarize_loss([order]) == f"Lost: 1 order worth {expected} _EUR."
