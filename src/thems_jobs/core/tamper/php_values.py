"""Values in the format of PHP's serialize(), in which WordPress stores options and user meta."""

import re

Value = str | dict[str, "Value"]

MAX_DEPTH = 32
_TOKEN = re.compile(rb'N;|[bid]:([^;]*);|s:(\d+):"|a:(\d+):\{')


def unserialize(text: str) -> dict[str, Value] | None:
    """Return a serialized array, with keys and scalars as text. None for anything else, also for one with objects."""
    data = text.encode()
    try:
        value, end = _read(data, 0, MAX_DEPTH)
    except ValueError:
        return None
    return value if isinstance(value, dict) and end == len(data) else None


def _read(data: bytes, start: int, depth: int) -> tuple[Value, int]:
    """Return the value that begins at byte `start`, and its end. Raise ValueError."""
    if not (token := _TOKEN.match(data, start)) or not depth:
        raise ValueError(start)
    (scalar, length, count), end = token.groups(), token.end()
    if length is not None:
        return data[end : end + int(length)].decode(), _skip(data, end + int(length), b'";')
    if count is None:
        return (scalar or b"").decode(), end
    found = dict[str, Value]()
    for _ in range(int(count)):
        key, end = _read(data, end, 1)
        found[str(key)], end = _read(data, end, depth - 1)
    return found, _skip(data, end, b"}")


def _skip(data: bytes, start: int, expected: bytes) -> int:
    if not data.startswith(expected, start):
        raise ValueError(start)
    return start + len(expected)
