"""The health of a backend, from HAProxy's statistics page."""

import csv

import urllib3

TIMEOUT_S = 3.0


def fetch_backend_problem(address: str, port: int, backend: str) -> str:
    """Return why no server of a backend is up, or why that is unknown; "" if one is up."""
    try:
        response = urllib3.request("GET", f"http://{address}:{port}/;csv", timeout=TIMEOUT_S, retries=False)
    except urllib3.exceptions.HTTPError:
        return f"HAProxy's statistics at {address}:{port} cannot be read"
    rows = csv.DictReader(response.data.decode(errors="replace").splitlines(), restval="")
    servers = [row for row in rows if row.get("# pxname") == backend and row.get("svname") != "BACKEND"]
    if any(row.get("status", "").startswith("UP") for row in servers):
        return ""
    resolved = [row for row in servers if "resolution" not in row.get("status", "")]
    if not resolved:
        return "the name does not resolve" if servers else "it is not configured yet"
    return ", ".join(filter(None, (resolved[0].get(key) for key in ("check_desc", "last_chk")))) or "it is down"
