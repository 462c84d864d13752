"""Search and replace of the shop's URL in SQL rows: plain, JSON-escaped, URL-encoded, and within serialized PHP."""

import re
from collections.abc import Collection
from contextlib import suppress

from thems_jobs.core.importing.serialized import is_serialized, rewrite_serialized
from thems_jobs.core.importing.sql import STRING, quote, unquote

NEW_CONTENT = "/srv/shop/current/wp-content"
_TOKENS = re.compile(rb"(?:(?>[^']++|%s))*+" % STRING, re.DOTALL)
_STRING = re.compile(STRING, re.DOTALL)
_HEX = re.compile(rb"X'([0-9A-Fa-f]*)'|\b0x([0-9A-Fa-f]+)|%s" % STRING, re.DOTALL)
_ENCODINGS = ((":", "/"), (":", "\\/"), (":", "\\\\\\/"), ("%3A", "%2F"), ("%3a", "%2f"))  # of a colon and a slash
_NAME_GOES_ON = rb"(?![\w-]|\.\w|:\d|%3[Aa]\d)"  # old.example is not in old.example.org or old.example:8080


class UrlRewriter:
    """Replaces the old shop's URLs, with either scheme or none, and the absolute path of its wp-content."""

    def __init__(self, old_urls: Collection[str], new_url: str, old_root: str = "") -> None:
        """URLs have no final slash. `old_root` is WordPress' directory on the old server, or ""."""
        pairs, needles = dict[str, str](), set[str]()
        for url in set(old_urls) - {new_url}:
            old, new = url.partition(":")[2], new_url.partition(":")[2]
            for before, after in ((f"http:{old}", new_url), (f"https:{old}", new_url), (old, new)):
                pairs |= {_encode(before, *signs): _encode(after, *signs) for signs in _ENCODINGS}
            needles.add(re.split("[:/]", old[2:])[0])
        if old_root:
            pairs[f"{old_root}/wp-content"] = NEW_CONTENT
            needles.add(f"{old_root}/wp-content")
        self._pairs = {before.encode(): after.encode() for before, after in pairs.items()}
        self._needles = [needle.encode() for needle in sorted(needles)]
        longest_first = b"|".join(map(re.escape, sorted(self._pairs, key=len, reverse=True)))
        self._pattern = re.compile(b"(?:%s)%s" % (longest_first, _NAME_GOES_ON))

    def __str__(self) -> str:
        return repr(sorted(self._pairs.items()))

    def rewrite_rows(self, values: bytes) -> bytes:
        """Return the rows of an INSERT statement with the URLs replaced. Other literals keep their exact bytes."""
        if needles := [needle for needle in self._needles if needle in values]:
            values = self._rewrite_strings(values, re.compile(b"|".join(map(re.escape, needles))))
        spelled = (case(needle.hex().encode()) for needle in self._needles for case in (bytes.upper, bytes.lower))
        return _HEX.sub(self._rewrite_hex, values) if any(one in values for one in spelled) else values

    def _rewrite_strings(self, values: bytes, needle: re.Pattern[bytes]) -> bytes:
        parts, at = list[bytes](), 0
        while found := needle.search(values, at):
            start = _TOKENS.match(values, at, found.start()).end()  # type: ignore[union-attr]  # it may be empty
            literal = _STRING.match(values, start)
            end = literal.end() if literal else found.end()
            old = unquote(literal[0]) if literal else b""
            new = self.rewrite_value(old)
            parts += [values[at:end]] if new == old else [values[at:start], quote(new)]
            at = end
        return b"".join([*parts, values[at:]])

    def _rewrite_hex(self, found: re.Match[bytes]) -> bytes:
        with suppress(ValueError):  # binary data, which has its own lengths and offsets
            old = bytes.fromhex((found[1] or found[2] or b"").decode()).decode().encode()
            if (new := self.rewrite_value(old)) != old:
                return b"X'%s'" % new.hex().upper().encode()
        return found[0]

    def rewrite_value(self, value: bytes) -> bytes:
        """Return a value with the URLs replaced. Serialized PHP that PHP could not read stays as it is."""
        if not any(needle in value for needle in self._needles):
            return value
        if not is_serialized(value):
            return self._pattern.sub(lambda found: self._pairs[found[0]], value)
        return rewrite_serialized(value, lambda: lambda _, text: self.rewrite_value(text)) or value


def _encode(url: str, colon: str, slash: str) -> str:
    return url.replace(":", colon).replace("/", slash)
