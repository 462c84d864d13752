"""Numbers and times written for people, in the terminal and in reports."""

from collections.abc import Mapping
from datetime import UTC, datetime

MAX_CLIENTS_LISTED = 5  # addresses that asked for too much
WAITING_ROOM_KEY = "rush"  # what balancers call people who had to wait


def format_seconds(seconds: float) -> str:
    """Given seconds, return 0.4 s, 12 s, 2 min 05 s or 1 h 02 min."""
    if seconds < 9.95:
        return f"{seconds:.1f} s"
    whole = round(seconds)
    if whole < 60:
        return f"{whole} s"
    if whole < 3600:
        return f"{whole // 60} min {whole % 60:02d} s"
    return f"{whole // 3600} h {whole % 3600 // 60:02d} min"


def format_utc(at: float) -> str:
    """Given unix seconds, return 2026-12-01 18:00:05 UTC."""
    return datetime.fromtimestamp(at, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")


def format_iso(at: float) -> str:
    """Given unix seconds, return them in ISO 8601 with the zone, for programs."""
    return datetime.fromtimestamp(at, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def format_count(number: int, one: str, many: str = "") -> str:
    """Given a number and a noun, return `1 machine` or `3 machines`."""
    return f"{number:,} {one if number == 1 else many or one + 's'}"


def format_mib(mib: float) -> str:
    """Given MiB, return 360 MiB or 3.2 GiB."""
    return f"{mib:.0f} MiB" if mib < 1024 else f"{mib / 1024:.1f} GiB"


def strip_control_chars(text: str) -> str:
    """Given any text, return it without control characters, which could disturb a terminal or break XML."""
    kept = (sign if sign in "\t\n" or sign.isprintable() else " " if sign.isspace() else "" for sign in text)
    return "".join(sign for sign in kept if sign not in ("\ufffe", "\uffff"))


def rate_limit_summary(counted: Mapping[str, int]) -> list[str]:
    """Return a line for each kind of request that was turned away since yesterday, with those who asked most."""
    lines, kinds = [], sorted({what.partition("/")[0] for what in counted} - {WAITING_ROOM_KEY})
    if waited := counted.get(WAITING_ROOM_KEY):
        lines.append(f"a rush made people wait {format_count(waited, 'time')} since yesterday")
    for kind in kinds:
        asked = {what.partition("/")[2]: times for what, times in counted.items() if what.startswith(f"{kind}/")}
        worst = sorted(asked, key=lambda address: -asked[address])[:MAX_CLIENTS_LISTED]
        named = ", ".join(f"{address} ({asked[address]:,})" for address in worst)
        more = f" and {len(asked) - MAX_CLIENTS_LISTED} more" if len(asked) > MAX_CLIENTS_LISTED else ""
        lines.append(f"too much {kind}, turned away since yesterday: {named}{more}")
    return lines
