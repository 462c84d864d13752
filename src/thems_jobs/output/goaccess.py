"""GoAccess' page for technicians, which also shows something where no scripts run: Jenkins lets reports run none."""

import json
from html import unescape
from typing import Any

from thems_jobs.output.daily_report import render_html

MAX_ROWS = 25  # rows of a table
DATA = "var json_data="  # what the page tells its own scripts
TABLES = {
    "requests": "Pages", "not_found": "What does not exist", "status_codes": "Answers", "visit_time": "By hour",
    "hosts": "Addresses", "browsers": "Browsers", "os": "Systems", "referring_sites": "Where visitors came from",
}  # fmt: skip


def add_static_tables(page: str) -> str:
    """Given GoAccess' page, return it with its numbers as plain tables besides, for browsers that run no scripts."""
    told, _ = json.JSONDecoder().raw_decode(page, page.index(DATA) + len(DATA))
    tables = {name: [_row(row) for row in told[key]["data"][:MAX_ROWS]] for key, name in TABLES.items() if key in told}
    return page.replace("<body>", f"<body>{render_html({'tables': tables}, 'visits.html.j2')}", 1)


def _row(row: dict[str, Any]) -> tuple[str, int, int]:
    return unescape(str(row["data"])), row["visitors"]["count"], row["hits"]["count"]
