"""Rewriting the strings in a value of PHP's serialize(), whose format has their lengths."""

import re
from collections.abc import Callable
from contextlib import suppress

_SERIALIZED = re.compile(rb'[aOC]:\d+:["{].*\}\s*|s:\d+:".*";\s*', re.DOTALL)
_SIZED = re.compile(rb'(s:|C:\d+:"[^"]+":)(\d+):(["{])')  # a string, or an object that serializes itself
# MySQL's latin1 is Windows-1252, with the five unassigned bytes as in ISO 8859-1.
_LATIN1 = "".join(bytes([byte]).decode("cp1252", "ignore") or chr(byte) for byte in range(256))
_TO_BYTE = {ord(sign): byte for byte, sign in enumerate(_LATIN1)}

# Takes the syntax since the previous string's content, and a string's content. Returns the new content.
Rewrite = Callable[[bytes, bytes], bytes]


def is_serialized(value: bytes) -> bool:
    """Return whether a value looks like a serialized array, object or string."""
    return _SERIALIZED.fullmatch(value) is not None


def rewrite_serialized(value: bytes, start: Callable[[], Rewrite]) -> bytes | None:
    """Return the value with each string rewritten and its length corrected; None if PHP could not read it.

    `start` returns the function for one pass over the value.
    """
    with suppress(ValueError):
        return _rewrite_strings(value, start())
    with suppress(ValueError):  # with a latin1 connection, PHP has counted latin1 bytes
        rewritten = _rewrite_strings(value.decode().translate(_TO_BYTE).encode("latin1"), start())
        return rewritten.decode("latin1").translate(_LATIN1).encode()
    return None


def _rewrite_strings(value: bytes, rewrite: Rewrite) -> bytes:
    """Raise ValueError if a length is wrong."""
    parts, at = list[bytes](), 0
    while found := _SIZED.search(value, at):
        end, closing = found.end() + int(found[2]), b'";' if found[3] == b'"' else b"}"
        if not value.startswith(closing, end):
            raise ValueError("wrong length")
        syntax = value[at : found.start()]
        inner = rewrite(syntax, value[found.end() : end])
        parts += [syntax, b"%s%d:%s%s" % (found[1], len(inner), found[3], inner)]
        at = end
    return b"".join([*parts, value[at:]])
