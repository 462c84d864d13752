"""Human-readable numbers and times for the terminal and reports."""

from collections.abc import Mapping
from datetime import UTC, datetime

MAX_CLIENTS_LISTED = 5  # rate-limited IP addresses per line
WAITING_ROOM_KEY = "rush"  # the load balancers' key for requests sent to the waiting room


def format_seconds(seconds: float) -> str:
    """Format a duration as 0.4 s, 12 s, 2 min 05 s or 1 h 02 min."""
    if seconds < 9.95:
        return f"{seconds:.1f} s"
    total = round(seconds)
    if total < 60:
        return f"{total} s"
    if total < 3600:
        return f"{total // 60} min {total % 60:02d} s"
    return f"{total // 3600} h {total % 3600 // 60:02d} min"


def format_utc(at: float) -> str:
    """Format Unix time as 2026-12-01 18:00:05 UTC."""
    return datetime.fromtimestamp(at, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")


def format_iso(at: float) -> str:
    """Format Unix time as ISO 8601 in UTC, with milliseconds."""
    return datetime.fromtimestamp(at, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def format_count(number: int, one: str, many: str = "") -> str:
    """Format a count with its noun, as in `1 VM` or `3 VMs`. `many` is the plural if it is irregular."""
    return f"{number:,} {one if number == 1 else many or one + 's'}"


def format_mib(mib: float) -> str:
    """Format a size as 360 MiB or 3.2 GiB."""
    return f"{mib:.0f} MiB" if mib < 1024 else f"{mib / 1024:.1f} GiB"


def strip_control_chars(text: str) -> str:
    """Remove control characters, which could corrupt a terminal or break XML. Tabs and newlines stay."""
    kept = (sign if sign in "\t\n" or sign.isprintable() else " " if sign.isspace() else "" for sign in text)
    return "".join(sign for sign in kept if sign not in ("\ufffe", "\uffff"))


def rate_limit_summary(counted: Mapping[str, int]) -> list[str]:
    """Return a line per rate limit that was hit since yesterday, with the top clients.

    `counted` maps "LIMIT/IP_ADDRESS" or WAITING_ROOM_KEY to a number of requests.
    """
    lines, kinds = [], sorted({key.partition("/")[0] for key in counted} - {WAITING_ROOM_KEY})
    if waited := counted.get(WAITING_ROOM_KEY):
        lines.append(f"Sent to the waiting room since yesterday: {format_count(waited, 'request')}")
    for kind in kinds:
        clients = {key.partition("/")[2]: count for key, count in counted.items() if key.startswith(f"{kind}/")}
        worst = sorted(clients, key=lambda address: -clients[address])[:MAX_CLIENTS_LISTED]
        named = "; ".join(f"{address}, {format_count(clients[address], 'request')}" for address in worst)
        more = f" and {len(clients) - MAX_CLIENTS_LISTED} more" if len(clients) > MAX_CLIENTS_LISTED else ""
        lines.append(f"Rate-limited since yesterday ({kind}): {named}{more}")
    return lines
