"""Removing secrets and email addresses from WordPress' options, in plain, serialized and JSON values.

Plugins name their settings freely, so a secret is recognized by the end of its name, or by its issuer's prefix.
"""

import json
import re
from contextlib import suppress
from functools import partial
from typing import Any

from thems_jobs.core.anonymize.queries import DOMAIN
from thems_jobs.core.importing.serialized import is_serialized, rewrite_serialized

_ENDING = rb"s?([_-]?(live|test|prod(uction)?|sandbox|\d+))?$"
_SECRET_NAME = re.compile(
    rb"(secret|password|passwd|passphrase|(?<![a-z])pass|pwd|token|salt|credential|licen[cs]e|signature|crc"
    rb"|webhook([_-]?url)?|dsn|(api|private|secret|access|licen[cs]e|auth)key"
    rb"|(?<!meta)(?<!field)(?<!sort)(?<!order)(?<!option)(?<!post)(?<!term)(?<!form)(?<!cache)(?<!group)[_-]key)"
    + _ENDING,
    re.IGNORECASE,
)
_KEY_NAME = re.compile(rb"key" + _ENDING, re.IGNORECASE)  # such as meta_key: its value must look random
_RANDOM = re.compile(rb"(?=.*\d)\S{12,}")
_ISSUED = re.compile(
    rb"\b([sr]k_live_|whsec_|AKIA[A-Z0-9]{16}|xox[abp]-|SG\.[\w-]{20})|PRIVATE KEY-----"
    rb"|hooks\.slack\.com|/api/webhooks/|://[^\s/:@]{1,99}:[^\s/@]{1,199}@"
)
_SWITCHES = (b"yes", b"no", b"on", b"off", b"true", b"false", b"0", b"1")
_EMAIL = re.compile(
    rb"(?<![\w.+-])[\w.+-]{1,64}@(?![\w.-]+\.(?:png|jpe?g|gif|webp|avif|svg|js|css)\b)[\w.-]{1,255}\.[A-Za-z]{2,}"
)
_SYNTAX = re.compile(rb'(?P<open>(?:a|O:\d+:"[^"]*"):\d+:\{)|(?P<close>\})|N;|E:\d+:"[^"]*";|[bidrR]:[^;]*;')
MAX_DEPTH = 20  # of values within values


def mask_option(name: bytes, value: bytes, in_secret: bool = False, depth: int = 0) -> bytes:
    """Return an option's value without secrets and email addresses. `in_secret`: an outer name is that of a secret."""
    is_secret = in_secret or _SECRET_NAME.search(name) is not None
    if depth > MAX_DEPTH:
        return b""
    if is_serialized(value):
        return rewrite_serialized(value, partial(_Walk, is_secret, depth + 1)) or b""  # PHP reads a broken one as false
    if value.startswith((b"{", b"[")):
        with suppress(ValueError, RecursionError):
            masked = _mask_json("", data := json.loads(value), is_secret, depth + 1)
            return value if masked == data else json.dumps(masked, separators=(",", ":")).encode()
    if (is_secret and value.lower() not in _SWITCHES) or _ISSUED.search(value):
        return b""
    if _KEY_NAME.search(name) and _RANDOM.fullmatch(value):
        return b""
    return _EMAIL.sub(b"staff@" + DOMAIN.encode(), value) if b"@" in value else value


def _mask_json(name: str, data: Any, in_secret: bool, depth: int) -> Any:
    if isinstance(data, str):
        given = (text.encode(errors="surrogatepass") for text in (name, data))
        return mask_option(next(given), next(given), in_secret, depth).decode(errors="surrogatepass")
    in_secret = in_secret or _SECRET_NAME.search(name.encode(errors="replace")) is not None
    if isinstance(data, dict):
        return {_mask_json("", key, False, depth): _mask_json(key, one, in_secret, depth) for key, one in data.items()}
    return [_mask_json("", one, in_secret, depth) for one in data] if isinstance(data, list) else data


class _Walk:
    """Masks the strings of one serialized value in turn, and follows its keys."""

    def __init__(self, is_secret: bool, depth: int) -> None:
        self._are_secret, self._depth = [is_secret], depth  # one for each open array or object
        self._key: bytes | None = b""  # of the next value; None if a key comes next

    def __call__(self, syntax: bytes, text: bytes) -> bytes:
        for token in _SYNTAX.finditer(syntax):
            if token["open"]:
                self._are_secret.append(self._are_secret[-1] or _SECRET_NAME.search(self._key or b"") is not None)
            elif token["close"] and self._are_secret[1:]:
                self._are_secret.pop()
            self._key = b"" if self._key is None and not token.lastgroup else None
        if self._key is None:
            self._key = text
            return mask_option(b"", text, False, self._depth)
        key, self._key = self._key, None
        return mask_option(key, text, self._are_secret[-1], self._depth)
