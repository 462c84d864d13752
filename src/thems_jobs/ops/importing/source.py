"""The source of an import, and what it tells about the old shop."""

import hashlib
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

from thems_jobs.clients.old_shop import Files
from thems_jobs.clients.old_shop.archives import ARCHIVE, DUMP, LocalFiles, build_source_error, read_dump
from thems_jobs.clients.old_shop.dump import Contents, Dump
from thems_jobs.clients.old_shop.server import ADDRESS, Server
from thems_jobs.core.importing import old_shop, wp_config
from thems_jobs.core.importing.old_shop import OPTIONS, OldShop, Schema
from thems_jobs.core.importing.sql import Rows, parse_rows, quote_name
from thems_jobs.core.roles.database import orders
from thems_jobs.errors import UsageError

CONFIGS = ("wp-config.php", "../wp-config.php")
EXPECTED = (
    "[USER@]HOST:DIRECTORY, a directory, an archive (.zip, .tar.gz, .wpress) or an SQL dump (.sql, .sql.gz, .sql.zip)"
)
UPDRAFT_HEADER = {"prefix": "Table prefix", "root": "ABSPATH", "version": "WordPress Version"}


@dataclass(frozen=True)
class Source:
    """An opened source. It has either a `server`, or a `dump` with its `contents`."""

    old: OldShop
    files: Files
    server: Server | None = None
    dump: Dump | None = None
    contents: Contents | None = None

    def compute_digest(self) -> str:
        """Return a short hash of the dump, and of the names, sizes and stamps of the uploads."""
        digest = hashlib.sha256(self.dump.digest.encode() if self.dump else b"")
        for file in self.files.list_files(old_shop.UPLOADS):
            digest.update(repr(file).encode())
        return digest.hexdigest()[:16]

    def count_orders(self) -> int:
        """Return the number of orders."""
        if self.server:
            query = orders.list_queries(self.old.prefix)[0 if self.old.has_hpos else 1]
            return int(self.server.query(orders.SUMMARY.format(query))[0][0])
        assert self.contents  # noqa: S101 - see above
        return self.contents.orders[f"{self.old.prefix}{'wc_orders' if self.old.has_hpos else 'posts'}"]

    def list_administrators(self) -> list[tuple[str, str]]:
        """Return the login name and email address of each administrator."""
        prefix = self.old.prefix
        if self.server:
            return [(name, email) for name, email in self.server.query(
                f"SELECT user_login, user_email FROM `{prefix}users` JOIN `{prefix}usermeta` ON user_id = ID"
                f" WHERE meta_key = '{prefix}capabilities' AND meta_value LIKE '%\"administrator\"%' ORDER BY ID"
            )]  # fmt: skip
        assert self.dump and self.contents  # noqa: S101, PT018 - see above
        wanted, found = self.contents.administrators.get(f"{prefix}usermeta", set()), list[tuple[str, str]]()
        for one in self.dump.read_statements():
            rows = parse_rows(one.values) if isinstance(one, Rows) and one.table == f"{prefix}users" else iter(())
            found += [
                (row[1].decode(errors="replace"), row[4].decode(errors="replace")) for row in rows if row[0] in wanted
            ]
        return found


def validate(names: Sequence[str]) -> list[str]:
    """Return a sentence for each mistake in the SOURCE arguments."""
    if any(map(_is_server, names)):
        return ["SOURCE: found a server and more, expected either one server or files."] if names[1:] else []
    found = [
        f"SOURCE: found {name!r}, {'which is of another kind' if Path(name).exists() else 'which does not exist'}; "
        f"expected {EXPECTED}."
        for name in names
        if not (Path(name).is_dir() or (Path(name).is_file() and (DUMP.fullmatch(name) or ARCHIVE.fullmatch(name))))
    ]
    dumps = [name for name in names if DUMP.fullmatch(name)]
    found += [f"SOURCE: found {len(dumps)} SQL dumps, expected one."] if dumps[1:] else []
    return found or (
        ["SOURCE: found no files of WordPress, expected a directory or archive too."] * (dumps == [*names])
    )


def _is_server(name: str) -> bool:
    return bool(ADDRESS.fullmatch(name)) and not Path(name).exists()


def open_source(names: Sequence[str], on_progress: Callable[[str], None]) -> Source:
    """Read what valid SOURCE arguments tell. Raise UsageError if the shop cannot be imported, or Unreachable."""
    if _is_server(names[0]):
        server = Server(names[0])
        return Source(survey_server(server), server, server)
    files = LocalFiles([Path(name) for name in names if not DUMP.fullmatch(name)])
    package = files.read_package()
    dump = _find_dump(names, files, str((package.get("Database") or {}).get("Prefix") or "wp_") if package else "")
    contents = dump.scan(lambda size: on_progress(f"Checking {dump.name}: {size >> 20:,} MiB so far"))
    return Source(_survey_files(files, dump, contents, package), files, None, dump, contents)


def _find_dump(names: Sequence[str], files: LocalFiles, wpress_prefix: str) -> Dump:
    for name in filter(DUMP.fullmatch, names):
        return Dump(name, partial(read_dump, Path(name)))
    found = files.list_dumps()
    if len(found) != 1:
        reason = f"it has {len(found)} SQL dumps{': ' * bool(found)}{', '.join(found)}; expected one"
        raise build_source_error(names[0], reason, "Name the dump as another SOURCE.")

    def read() -> Iterator[bytes]:
        for _, pieces in files.read_files(found):
            yield from pieces

    return Dump(f"{Path(found[0]).name} in {names[0]}", read, wpress_prefix)


def survey_server(server: Server) -> OldShop:
    """Return the old shop as it is now. Raise like `open_source`."""
    (config, root, charset), schema = server.fetch_config(), server.fetch_schema()
    prefix, options = _choose_prefix(server.address, schema, config.prefix), "', '".join(OPTIONS)
    query = f"SELECT option_name, option_value FROM {quote_name(f'{prefix}options')} WHERE option_name IN ('{options}')"
    charset = str(config.constants.get("DB_CHARSET") or charset)
    old = OldShop(prefix, {row[0]: row[1] for row in server.query(query)}, schema, config, root, charset=charset)
    return _complete(server.address, old)


def _survey_files(files: LocalFiles, dump: Dump, contents: Contents, package: Mapping[str, Any]) -> OldShop:
    texts = {path: b"".join(pieces).decode(errors="replace") for path, pieces in files.read_files(CONFIGS)}
    config = next((wp_config.parse(texts[path]) for path in CONFIGS if path in texts), None)
    found = {
        key: re.search(rf"^# {title}: ([^,\r\n]+)", dump.header, re.MULTILINE) for key, title in UPDRAFT_HEADER.items()
    }
    told, about = {key: match[1] for key, match in found.items() if match}, package.get("WordPress") or {}
    prefix = _choose_prefix(dump.name, contents.schema, config.prefix if config else told.get("prefix", ""))
    options = contents.options.get(f"{prefix}options", {})
    if package:
        options |= {"active_plugins": old_shop.serialize_list([*map(str, _list_values(package.get("Plugins")))])}
        options |= {name: str(package.get(name.title(), "")) for name in ("template", "stylesheet")}
    old = OldShop(
        prefix, options, contents.schema, config, str(told.get("root") or about.get("Absolute") or "").rstrip("/"),
        str(told.get("version") or about.get("Version") or ""),
        str((config and config.constants.get("DB_CHARSET")) or dump.charset),
    )  # fmt: skip
    return _complete(dump.name, old)


def _list_values(value: Any) -> list[Any]:
    """PHP writes a list with gaps as a JSON object."""
    return [*value.values()] if isinstance(value, dict) else [*(value or ())]


def _choose_prefix(name: str, schema: Schema, told: str) -> str:
    found = [one for one in old_shop.list_prefixes(schema.tables) if re.fullmatch(r"\w+", one, re.ASCII)]
    if told in found or (len(found) == 1 and not told):
        return told or found[0]
    has = f"WordPress tables with the prefix {' and '.join(found)}" if found else "no WordPress tables"
    expected = f"the prefix {told}" if told else "one installation"
    raise build_source_error(name, f"the database has {has}; expected {expected}", "Export the shop's own database.")


def _complete(name: str, old: OldShop) -> OldShop:
    """Leave out the tables of other installations. Raise UsageError with all reasons against an import."""
    constants, tables = old.config.constants if old.config else {}, old.schema.tables
    is_moved = not str(constants.get("WP_CONTENT_DIR", f"{old.root}/wp-content")).endswith(f"{old.root}/wp-content")
    uploads = str(constants.get("UPLOADS") or old.options.get("upload_path") or old_shop.UPLOADS)
    problems = {
        "It is a multisite network; expected a single site.": f"{old.prefix}sitemeta" in tables,
        "It has moved wp-content (WP_CONTENT_DIR); expected the standard layout.": is_moved,
        f"Its uploads are in {uploads}; expected {old_shop.UPLOADS}.": not f"{uploads.rstrip('/')}/".endswith(
            old_shop.UPLOADS
        ),
        "Its options name no URL; expected home and siteurl.": not old.urls,
        "Its options name no theme; expected stylesheet and template.": not old.themes,
    }
    if found := [sentence for sentence, applies in problems.items() if applies]:
        raise UsageError("import-source", name, found, "Nothing was changed.")
    foreign = old_shop.list_foreign_tables(tables, old.prefix)
    schema = replace(old.schema, tables={table: one for table, one in tables.items() if table not in foreign})
    return replace(old, schema=schema, foreign_tables=foreign)
