"""The report for the shop's owner: what is imported, what changes, and what needs a decision."""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal

from thems_jobs.core.humanize import format_count, format_mib, format_seconds
from thems_jobs.core.importing import sql
from thems_jobs.core.importing.old_shop import UPLOADS, OldShop
from thems_jobs.core.importing.wp_config import sort_constants
from thems_jobs.core.shop.known_plugins import KnownPlugins
from thems_jobs.core.shop.manifest import CORE

# From tests/bench/test_import.py, on two cores: 300 MB were compared in 17 s and loaded in 111 s.
OPENING_S, COMPARED_BYTES_S, LOADED_BYTES_S = 10.0, 18e6, 2.7e6
SHORT_TEXT = 500  # characters

Origin = Literal["published", "modified", "premium", "unchecked", "missing"]


@dataclass(frozen=True)
class Component:
    """WordPress, a plugin or a theme of the old shop. `path` is its copy, relative to the new manifest, or "".

    `differences` are the files in which it differs from wordpress.org's.
    """

    key: str
    version: str
    origin: Origin
    path: str = ""
    differences: tuple[str, ...] = ()

    @property
    def name(self) -> str:
        """Its slug."""
        return self.key.rpartition("/")[2]


@dataclass(frozen=True)
class Code:
    """The old shop's code. `extras` has the site manifest's mu_plugins, drop_ins and root_files, as {name: path}.

    `left_out` gives the reason by path.
    """

    components: tuple[Component, ...]
    extras: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    left_out: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True)
class UploadsSummary:
    """The number and bytes of the uploads to copy, and the paths of the others."""

    count: int
    size: int
    executable: tuple[str, ...]
    unusable: tuple[str, ...]


@dataclass(frozen=True)
class Finding:
    """One row of the report. `check` needs the owner's attention; `note` is a change that the import makes."""

    level: Literal["ok", "note", "check"]
    subject: str
    text: str

    @property
    def short_text(self) -> str:
        """The text for a terminal: a list of names may be very long."""
        if len(self.text) <= SHORT_TEXT:
            return self.text
        return f"{self.text[:SHORT_TEXT].rpartition(' ')[0]} … (`import assess --report-dir` lists all)"


@dataclass(frozen=True)
class Assessment:
    """`figures` and `sections` are by title."""

    url: str
    figures: Mapping[str, str]
    sections: Mapping[str, tuple[Finding, ...]]

    @property
    def summary(self) -> str:
        """The result in one sentence."""
        count = sum(one.level == "check" for findings in self.sections.values() for one in findings)
        checks = f" Check {format_count(count, 'finding')} first." if count else ""
        return f"{self.url} can be imported.{checks}"


def summarize(old: OldShop, orders: int, uploads: UploadsSummary, is_live: bool) -> dict[str, str]:
    """Return the key figures. From files, the shop is closed from their export until they are loaded."""
    downtime_s = OPENING_S + (old.size / COMPARED_BYTES_S if is_live else (old.size + uploads.size) / LOADED_BYTES_S)
    return {
        "Orders": f"{orders:,}",
        "Database": f"{format_mib(math.ceil(old.size / 2**20))}, {format_count(len(old.schema.tables), 'table')}",
        "Uploads": f"{format_mib(math.ceil(uploads.size / 2**20))}, {format_count(uploads.count, 'file')}",
        "Expected downtime": f"{format_seconds(downtime_s)}, plus {'DNS' if is_live else 'export, test and DNS'}",
    }


def review_code(code: Code, known: KnownPlugins, vulnerable: Mapping[str, str] | None) -> Iterator[Finding]:
    """Yield the findings on plugins and themes. `vulnerable` is by key; None without a vulnerability feed."""
    for one in code.components:
        subject, plugin = f"{one.name} {one.version}".strip(), known.plugins.get(one.name.lower())
        if conflict := known.conflicts.get(plugin.conflict if plugin and one.key.startswith("plugins/") else ""):
            yield Finding("check", subject, f"In conflict, and left out. {conflict.reason} {conflict.instead}")
            continue
        yield _review_origin(one, subject)
        if vulnerable and one.key in vulnerable:
            yield Finding("check", subject, f"Vulnerable: {vulnerable[one.key].partition(': ')[2]}. Update it first.")
    for key, files in code.extras.items():
        yield from [Finding("note", key, f"Copied for git: {', '.join(files)}.")] if files else ()
    for reason in dict.fromkeys(code.left_out.values()):
        paths = [path for path, why in code.left_out.items() if why == reason]
        yield Finding("note", "left out", f"{reason}: {', '.join(paths)}.")
    if vulnerable is None:
        yield Finding("note", "vulnerabilities", "Not checked: the platform file has no shop.vulnerability_feed.")


def _review_origin(one: Component, subject: str) -> Finding:
    kept = "It is copied for git, and gets no automatic updates."
    if one.origin == "modified":
        effect = "The published files replace it." if one.key == CORE else kept
        return Finding("check", subject, f"Modified. {effect} These files differ: {', '.join(one.differences)}.")
    if one.origin == "premium" and one.key == CORE:
        return Finding("check", subject, "Insecure or unknown at wordpress.org. It gets its latest patch release.")
    if one.origin == "missing":
        return Finding("check", subject, "It is active, but its files are missing. It is left out.")
    return {
        "published": Finding("ok", subject, "As published on wordpress.org."),
        "premium": Finding("note", subject, f"Premium or custom: wordpress.org does not have this version. {kept}"),
        "unchecked": Finding("check", subject, f"Not compared: wordpress.org is unreachable. {kept * bool(one.path)}"),
    }[one.origin]


def review_security(uploads: UploadsSummary, administrators: Sequence[tuple[str, str]]) -> Iterator[Finding]:
    """Yield the findings on uploads and accounts."""
    for paths, what in (
        (uploads.executable, "They may be malware, and are not imported"),
        (uploads.unusable, "They are symbolic links or have an invalid name, and are not imported"),
    ):
        names = ", ".join(path.removeprefix(UPLOADS) for path in paths)
        subject = format_count(len(paths), "executable upload" if paths is uploads.executable else "unusable upload")
        yield from [Finding("check", subject, f"{what}: {names}.")] if paths else ()
    if not uploads.executable:
        yield Finding("ok", "uploads", "None is executable.")
    accounts = ", ".join(f"{name} ({email})" for name, email in administrators) or "None"
    yield Finding(
        "check", format_count(len(administrators), "administrator"), f"{accounts}. Delete any you do not know."
    )


def review_database(old: OldShop, nodes: int) -> Iterator[Finding]:
    """Yield the findings on tables. `nodes` is the number of database nodes."""
    tables = old.schema.tables
    engines = [
        f"{name} ({engine})" for name, one in tables.items() if (engine := sql.find_engine(one.definition)) != "InnoDB"
    ]
    keyless = [name for name, one in tables.items() if b"PRIMARY KEY" not in b"".join((one.definition, *one.alters))]
    rows: tuple[tuple[Literal["note", "check"], str, Sequence[str], str], ...] = (
        ("note", "storage engine", engines, "Galera replicates only InnoDB, so these are converted"),
        ("note", "primary key", keyless, "Galera needs one, so these get an invisible column unless a key can serve"),
        ("note", "other sites", old.foreign_tables, "These belong to another WordPress, and are left out"),
        ("check", "stored programs", old.schema.programs, "These are not imported; create them after the cut-over"),
    )
    for level, subject, names, text in rows:
        yield from [Finding(level, subject, f"{text}: {', '.join(names)}.")] if names else ()
    if not engines and not keyless:
        yield Finding("ok", "tables", "Galera can hold all of them as they are.")
    steps = f"They will step by the number of database nodes, now {nodes}: 1001, {1001 + nodes}, {1001 + 2 * nodes}."
    yield Finding("check", "order numbers", f"{steps} For invoices without gaps, use a plugin that numbers them.")


def review_settings(old: OldShop, new_url: str) -> Iterator[Finding]:
    """Yield the findings on the URL and wp-config.php."""
    if set(old.urls) == {new_url}:
        yield Finding("ok", "URL", f"It stays {new_url}.")
    else:
        others = "Change it at your payment providers and other services, too."
        yield Finding("check", "URL", f"{' and '.join(old.urls)} is replaced by {new_url} in the database. {others}")
    yield Finding("ok", "table prefix", f"It stays {old.prefix}.")
    if old.config is None:
        lost = "Users are logged out, and some plugins lose their stored passwords."
        yield Finding("check", "salts", f"The source has no wp-config.php, so they change. {lost}")
        return
    constants = sort_constants(old.config, old.root)
    yield Finding("ok", "constants", f"Kept, with the salts: {', '.join([*constants.plain, *constants.secret])}.")
    if dropped := [name for name in constants.dropped if not name.startswith(("DB_", "ABSPATH"))]:
        yield Finding("note", "old constants", f"Left out, as the platform has its own: {', '.join(dropped)}.")
    if constants.manual:
        yield Finding("check", "constants", f"Add these to the site manifest yourself: {', '.join(constants.manual)}.")
