"""What is known about the shop that is imported, whatever its source."""

import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from thems_jobs.core.importing.urls import UrlRewriter
from thems_jobs.core.importing.wp_config import WpConfig

UPLOADS = "wp-content/uploads/"
OPTIONS = (
    "home", "siteurl", "blogname", "active_plugins", "template", "stylesheet", "WPLANG", "upload_path",
    "woocommerce_custom_orders_table_enabled",
)  # fmt: skip
URL = re.compile(r"https?://[\w.-]+(:\d+)?(/[\w.~%-]+)*")
EXECUTABLE = re.compile(r"\.ph(p\d?|tml?|t|ar|ps)(\.\w+)?$|\.(cgi|pl|py|sh)$|(^|/)\.user\.ini$", re.IGNORECASE)
PLACEHOLDER_BYTES = 64  # "<?php // Silence is golden."


class File(NamedTuple):
    """A file, by its path below WordPress' directory. `stamp` changes with its content: its mtime or its CRC.

    A `size` of -1 marks what cannot be imported: a symbolic link, or a name that is not UTF-8.
    """

    path: str
    size: int
    stamp: int


@dataclass(frozen=True)
class Table:
    """`definition` is its CREATE TABLE statement, and `alters` add its keys. `size` is that of its rows, in bytes."""

    definition: bytes
    alters: tuple[bytes, ...] = ()
    size: int = 0


@dataclass(frozen=True)
class Schema:
    """A database's tables, its CREATE VIEW statements by name, and its triggers, routines and events in words."""

    tables: Mapping[str, Table] = field(default_factory=dict)
    views: Mapping[str, bytes] = field(default_factory=dict)
    programs: tuple[str, ...] = ()


@dataclass(frozen=True)
class OldShop:
    """The shop to import. `config` is None if the source has no wp-config.php; `root` is "" if it is unknown.

    `schema` omits `foreign_tables`, which belong to other WordPress installations in the same database.
    """

    prefix: str
    options: Mapping[str, str]
    schema: Schema
    config: WpConfig | None = None
    root: str = ""
    core_version: str = ""
    charset: str = "utf8mb4"  # of WordPress' connection
    foreign_tables: tuple[str, ...] = ()

    @property
    def urls(self) -> tuple[str, ...]:
        """Its URLs, without a final slash. The first is that of the home page."""
        constants = self.config.constants if self.config else {}
        named = (constants.get("WP_HOME"), self.options.get("home"), constants.get("WP_SITEURL"))
        found = (str(one).rstrip("/") for one in (*named, self.options.get("siteurl")))
        return tuple(dict.fromkeys(filter(URL.fullmatch, found)))

    @property
    def plugins(self) -> tuple[str, ...]:
        """The main files of the active plugins, below wp-content/plugins."""
        return tuple(re.findall(r's:\d+:"([^"]+\.php)";', self.options.get("active_plugins", "")))

    @property
    def themes(self) -> tuple[str, ...]:
        """The active theme, and its parent if it has one."""
        return tuple(dict.fromkeys(filter(None, (self.options.get("stylesheet"), self.options.get("template")))))

    @property
    def has_hpos(self) -> bool:
        """True if the orders are in WooCommerce's own tables (High-Performance Order Storage)."""
        return self.options.get("woocommerce_custom_orders_table_enabled") == "yes"

    @property
    def size(self) -> int:
        """The size of all rows in bytes."""
        return sum(table.size for table in self.schema.tables.values())

    def create_rewriter(self, new_url: str) -> UrlRewriter:
        """Return what replaces its URLs and paths."""
        return UrlRewriter(self.urls, new_url, self.root)


def list_prefixes(tables: Collection[str]) -> list[str]:
    """Return the table prefix of each WordPress installation in a database."""
    named = [name.removesuffix("usermeta") for name in tables if name.endswith("usermeta")]
    return sorted(one for one in named if f"{one}options" in tables and f"{one}posts" in tables)


def list_foreign_tables(tables: Collection[str], prefix: str) -> tuple[str, ...]:
    """Return the tables of other installations. With the prefixes wp_ and wp_old_, wp_old_posts is the latter's."""
    prefixes = list_prefixes(tables)
    owners = {name: max(filter(name.startswith, prefixes), key=len, default=prefix) for name in tables}
    return tuple(name for name, owner in owners.items() if owner != prefix)


def is_imported(upload: File) -> bool:
    """Return whether a file in wp-content/uploads is copied. `.thems` is the platform's own directory there."""
    return upload.size >= 0 and not EXECUTABLE.search(upload.path) and not upload.path.startswith(f"{UPLOADS}.thems/")


def is_suspicious(upload: File) -> bool:
    """Return whether an upload is code, other than a placeholder that hides a directory's listing."""
    is_placeholder = upload.path.endswith("/index.php") and upload.size <= PLACEHOLDER_BYTES
    return bool(EXECUTABLE.search(upload.path)) and not is_placeholder


def serialize_list(values: Collection[str]) -> str:
    """Return texts as PHP's serialize() does."""
    items = "".join(f'i:{index};s:{len(one.encode())}:"{one}";' for index, one in enumerate(values))
    return f"a:{len(values)}:{{{items}}}"
