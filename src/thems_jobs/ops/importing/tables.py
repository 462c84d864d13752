"""Creation of the old shop's tables and views in the cluster."""

import re
from collections.abc import Mapping

from thems_jobs.clients.mysql.shop_database import DatabaseError, ShopDatabase
from thems_jobs.core.importing import sql
from thems_jobs.core.importing.old_shop import Table

UNKNOWN_COLLATION = 1273
# MySQL 8 and MariaDB 11 each have default collations that the other may lack.
NEW_COLLATION = re.compile(rb"\b(utf8(?:mb[34])?)_(?:\w+_)?(?:0900|uca1400)_\w+")
# Galera needs a primary key. `SELECT *` and `INSERT` without a column list ignore an invisible column.
ADD_KEY = "ADD thems_id BIGINT UNSIGNED NOT NULL AUTO_INCREMENT INVISIBLE PRIMARY KEY"


def create_table(database: ShopDatabase, name: str, table: Table) -> list[str]:
    """Replace a table with an empty one that Galera can replicate. Return warnings. Raise DatabaseError."""
    quoted, definition, warnings = sql.quote_name(name), sql.convert_table(table.definition), list[str]()
    database.subject = f"table {name}"
    database.execute(f"DROP TABLE IF EXISTS {quoted}")
    try:
        database.execute(definition)
    except DatabaseError as error:
        if error.code != UNKNOWN_COLLATION:
            raise
        database.execute(NEW_COLLATION.sub(rb"\1_unicode_520_ci", definition))
        warnings.append("The cluster lacks a collation of the old shop. Those tables use unicode_520_ci.")
    for alter in table.alters:
        database.execute(NEW_COLLATION.sub(rb"\1_unicode_520_ci", alter) if warnings else alter)
    columns = database.query(f"SHOW COLUMNS FROM {quoted}")
    if not any(row[3] == "PRI" for row in columns):  # or a unique key without NULL, which InnoDB takes for one
        counter = next((row[0] for row in columns if "auto_increment" in row[5]), "")
        database.execute(
            f"ALTER TABLE {quoted} {f'ADD PRIMARY KEY ({sql.quote_name(counter)})' if counter else ADD_KEY}"
        )
    return warnings


def create_views(database: ShopDatabase, views: Mapping[str, bytes]) -> list[str]:
    """Create views, which may use each other. Return a warning for each that the database refuses."""
    left, failed = dict(views), dict[str, str]()
    while left:
        failed = {}
        for name, definition in left.items():
            try:
                database.execute(f"DROP VIEW IF EXISTS {sql.quote_name(name)}")
                database.execute(sql.convert_view(definition))
            except DatabaseError as error:
                failed[name] = error.detail
        left = {name: left[name] for name in failed} if len(failed) < len(left) else {}
    return [f"The view {name} was not imported: {reason}" for name, reason in failed.items()]
