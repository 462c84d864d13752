"""The settings in a wp-config.php, read without running it, and those of them that the new shop keeps."""

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from thems_jobs.core.shop.extras import CONSTANT, KEYS, OWNED_CONSTANTS

_TEXT = r"""'(?:[^'\\]|\\.)*'|"(?:[^"\\$]|\\[\\"$])*\""""
_COMMENT = re.compile(r"""('(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*")|/\*.*?\*/|(?://|\#)[^\n]*""", re.DOTALL)
_DEFINE = re.compile(
    rf"""\bdefine\s*\(\s*['"](\w+)['"]\s*,\s*(?:({_TEXT}|true|false|-?(?:0|[1-9]\d*)(?:\.\d+)?)\s*\))?""",
    re.DOTALL | re.IGNORECASE,
)
_PREFIX = re.compile(r"""\$table_prefix\s*=\s*['"](\w+)['"]\s*;""")
# They describe the old server: its paths, its caches, its way to update files.
_OF_OLD_SERVER = re.compile(
    r"(FTP|FS|WP_REDIS|WP_CACHE|WPCACHE|WP_PROXY|WP_DEBUG|COOKIE|MYSQL|DB)(_\w+|HOME|PATH)?|WP_(TEMP_DIR|AUTO_UPDATE_CORE)"
    r"|WP_(CONTENT|PLUGIN)_URL|FORCE_SSL_\w+|(SITE|ADMIN_|PLUGINS_)COOKIE_?PATH|PHP_\w+"
)
_PUBLIC = re.compile(r"WP_(MAX_)?MEMORY_LIMIT|WP_ENVIRONMENT_TYPE|WP_DEFAULT_THEME|WPLANG")
UNSET_KEY = "put your unique phrase here"  # with this value, WordPress uses the key in its database


@dataclass(frozen=True)
class WpConfig:
    """`constants` are by name. `computed` names those whose value only PHP can tell."""

    prefix: str = ""
    constants: Mapping[str, Any] = field(default_factory=dict, repr=False)
    computed: tuple[str, ...] = ()


@dataclass(frozen=True)
class Constants:
    """What becomes of the constants: `plain` ones go into the site manifest, `secret` ones into files."""

    plain: Mapping[str, Any]
    secret: Mapping[str, str] = field(repr=False)
    dropped: tuple[str, ...] = ()  # the platform has its own
    manual: tuple[str, ...] = ()  # they cannot be converted


def parse(text: str) -> WpConfig:
    """Return the table prefix and the constants. A constant with two different values counts as computed."""
    code, found = _COMMENT.sub(lambda one: one[1] or " ", text), dict[str, set[str]]()
    for name, literal in _DEFINE.findall(code):
        found.setdefault(name, set()).add(literal)
    known = {name: _parse_literal(*values) for name, values in found.items() if len(values) == 1 and all(values)}
    prefix = _PREFIX.search(code)
    return WpConfig(prefix[1] if prefix else "", known, tuple(name for name in found if name not in known))


def _parse_literal(literal: str) -> Any:
    if literal[0] not in "'\"":
        return json.loads(literal.lower())
    return re.sub(r"\\([\\'])" if literal[0] == "'" else r'\\([\\"$])', r"\1", literal[1:-1])


def sort_constants(config: WpConfig, root: str) -> Constants:
    """Decide on each constant. Any text is taken for a secret. `root` is the old shop's directory, or ""."""
    unset = dict.fromkeys((key for key in KEYS if key not in config.computed), UNSET_KEY)
    plain, secret, dropped = dict[str, Any](), dict[str, str](), list[str]()
    manual = [name for name in config.computed if not _is_dropped(name)]
    for name, value in (unset | {n: v for n, v in config.constants.items() if v or n not in KEYS}).items():
        if _is_dropped(name):
            dropped.append(name)
        elif not isinstance(value, str | int | float) or (root and str(value).startswith(root)):
            manual.append(name)
        elif isinstance(value, str) and value and not _PUBLIC.fullmatch(name):
            secret[name] = value
        else:
            plain[name] = value
    return Constants(plain, secret, tuple(dropped), tuple(manual))


def _is_dropped(name: str) -> bool:
    return name in OWNED_CONSTANTS or bool(_OF_OLD_SERVER.fullmatch(name)) or not CONSTANT.fullmatch(name)
