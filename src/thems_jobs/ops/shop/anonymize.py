"""Anonymization of the shop's database: as a dump, or in place on a staging database."""

import secrets
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, field
from functools import cached_property

from thems_jobs import resources
from thems_jobs.clients.mysql.shell import SqlShell
from thems_jobs.config.yaml_loader import parse_as, read_document
from thems_jobs.core.anonymize import dump, queries
from thems_jobs.core.importing.urls import UrlRewriter
from thems_jobs.core.schema.anonymize import Rules, merge
from thems_jobs.core.shop.manifest import Manifest
from thems_jobs.errors import StepFailed, parsing_response

KEY_BYTES = 16
ADD_RULES = "To add rules to the site manifest, see docs/how-to/anonymize.md."
RETRY = "A schema change or a failover ends a dump. Run the same command again."


@dataclass
class Anonymizer:
    """Applies the built-in rules and those of `site` to a database. After a dump, `report` has what had no rule."""

    shell: SqlShell
    site: Manifest
    report: dump.Report = field(default_factory=dump.Report)

    @cached_property
    def _rules(self) -> Rules:
        document = read_document(resources.find_resource("wordpress", "anonymize.yaml"), "built-in rules")
        return merge(parse_as(document, Rules), self.site.anonymize)

    def _list_tables(self) -> list[queries.Table]:
        with parsing_response(self.shell.name, "the list of columns", StepFailed):
            return queries.parse_tables(self.shell.run(queries.COLUMNS_QUERY), self.site.table_prefix)

    def stream_dump(self, urls: UrlRewriter | None = None) -> Iterator[bytes]:
        """Yield an anonymized SQL dump of one snapshot, in pieces of whole statements. Raise StepFailed."""
        tables = self._list_tables()
        if not any(table.short == "options" for table in tables):
            detail = f"it has no WordPress with the table prefix {self.site.table_prefix}."
            raise StepFailed(self.shell.name, detail, "Install the shop first, or correct the manifest's table_prefix.")
        self.report = dump.check_schema(self._rules, self.site.anonymize, tables)
        script = queries.build_export(self._rules, tables, secrets.token_bytes(KEY_BYTES))
        try:
            with closing(self.shell.stream([script.encode()])) as lines:  # type: ignore[type-var]  # a generator
                yield from dump.convert_export(lines, tables, self.report, urls.rewrite_rows if urls else bytes)
        except ValueError as error:
            raise StepFailed(self.shell.name, f"the dump broke off: {error}.", RETRY) from error
        except StepFailed as error:
            error.remedy = RETRY
            raise

    def scrub(self) -> None:
        """Remove the secrets and mask the customers in place. Only for a staging database. Raise StepFailed."""
        tables, changes = self._list_tables(), list[str]()
        options = next((table.sql for table in tables if table.short == "options"), "")
        script = queries.build_scrub(self._rules, tables, secrets.token_bytes(KEY_BYTES))
        for line in filter(bytes.strip, self.shell.stream([script.encode()])):
            with parsing_response(self.shell.name, "the options", StepFailed):
                is_changed, (number, _, value, *_) = dump.mask_option_row(line)
                if is_changed:
                    text = f"CONVERT(X'{value.hex()}' USING utf8mb4)"
                    changes.append(f"UPDATE {options} SET option_value = {text} WHERE option_id = {int(number)};\n")  # noqa: S608
        self.shell.run("".join(changes))
