"""Static tables for the GoAccess report, because Jenkins blocks JavaScript in reports."""

import json
from html import unescape
from typing import Any

from thems_jobs.output.daily_report import render_html

MAX_ROWS = 25  # rows of a table
DATA = "var json_data="  # precedes the data embedded in the page
TABLES = {
    "requests": "Pages", "not_found": "Not found (404)", "status_codes": "Status codes", "visit_time": "By hour",
    "hosts": "IP addresses", "browsers": "Browsers", "os": "Operating systems", "referring_sites": "Referring sites",
}  # fmt: skip


def add_static_tables(page: str) -> str:
    """Return the GoAccess page with its data added as plain tables in a <noscript> element."""
    data, _ = json.JSONDecoder().raw_decode(page, page.index(DATA) + len(DATA))
    tables = {name: [_row(row) for row in data[key]["data"][:MAX_ROWS]] for key, name in TABLES.items() if key in data}
    return page.replace("<body>", f"<body>{render_html({'tables': tables}, 'visits.html.j2')}", 1)


def _row(row: dict[str, Any]) -> tuple[str, int, int]:
    return unescape(str(row["data"])), row["visitors"]["count"], row["hits"]["count"]
