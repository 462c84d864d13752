"""The rules of anonymization: the site manifest's section `anonymize`, and the built-in ones in the same format."""

import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field, fields
from typing import Any

from thems_jobs.core.schema.local_file import STRICT
from thems_jobs.core.schema.platform import ConfigError

KEEP, DROP, EMPTY, LEAVE_OUT, ORDER = "keep", "drop", "empty", "leave-out", "order"
MASKS = (KEEP, "blank", "hash", "name", "email", "text")
# The tables that have no rule of their own, with the section that applies to their rows.
KEYED_TABLES = {
    "wc_orders_meta": "order_meta", "woocommerce_order_itemmeta": "order_meta", "usermeta": "user_meta",
    "commentmeta": "comment_meta", "postmeta": "post_meta", "options": "options", "posts": "post_types",
}  # fmt: skip
CHOICES = {"post_types": (KEEP, DROP, ORDER), "options": (KEEP, DROP)}  # a section for meta keys has MASKS and DROP
KEY = re.compile(r"[^\x00-\x1f]*[^\x00-\x1f*][^\x00-\x1f]*")


@dataclass(frozen=True)
class Rules:
    """What a staging site, a staging test and an anonymized dump get of the database."""

    tables: dict[str, Any] = field(default_factory=dict)
    """By table, without its prefix: `keep`, `empty`, `leave-out`, or a mask for each column. The masks are `keep`,
    `blank`, `hash`, `name`, `email` and `text`."""
    order_meta: dict[str, str] = field(default_factory=dict)
    """By meta key of orders and their items: a mask, or `drop`. In this and the next sections, `*` is a wildcard."""
    user_meta: dict[str, str] = field(default_factory=dict)
    """By meta key of users: a mask, or `drop`."""
    comment_meta: dict[str, str] = field(default_factory=dict)
    """By meta key of comments, reviews and order notes: a mask, or `drop`."""
    post_meta: dict[str, str] = field(default_factory=dict)
    """By meta key of other posts, such as products: a mask, or `drop`."""
    post_types: dict[str, str] = field(default_factory=dict)
    """By post type: `keep`, `drop`, or `order` to mask it like an order."""
    options: dict[str, str] = field(default_factory=dict)
    """By option: `drop`, or `keep` to copy it with its secrets and email addresses."""
    __pydantic_config__ = STRICT


def validate(rules: Rules) -> Iterator[ConfigError]:
    """Yield the errors in the site manifest's rules."""
    for table, rule in rules.tables.items():
        path = f"anonymize.tables.{table}"
        if table in KEYED_TABLES:
            yield ConfigError(path, "a rule for the whole table", f"rules in anonymize.{KEYED_TABLES[table]}")
        elif isinstance(rule, dict) and rule:
            for column, mask in rule.items():
                yield from _check_choice(f"{path}.{column}", mask, MASKS)
        else:
            yield from _check_choice(path, rule, (KEEP, EMPTY, LEAVE_OUT), ", or a mask for each column")
    for section in sorted({*KEYED_TABLES.values()}):
        for key, rule in getattr(rules, section).items():
            yield from _check_choice(f"anonymize.{section}.{key}", rule, CHOICES.get(section, (*MASKS, DROP)))
            if not KEY.fullmatch(key):
                yield ConfigError(f"anonymize.{section}.{key}", repr(key), "a name, or a part of one with *")


def _check_choice(path: str, found: object, choices: Collection[str], more: str = "") -> Iterator[ConfigError]:
    if not isinstance(found, str) or found not in choices:
        yield ConfigError(path, repr(found), f"one of {', '.join(choices)}{more}")


def merge(built_in: Rules, own: Rules) -> Rules:
    """Return both sets of rules. In each section, `own` comes first and wins; a table's column masks add up."""
    merged: dict[str, Any] = {
        one.name: getattr(own, one.name) | getattr(built_in, one.name) | getattr(own, one.name) for one in fields(Rules)
    }
    for table, rule in own.tables.items():
        if isinstance(rule, dict) and isinstance(columns := built_in.tables.get(table), dict):
            merged["tables"][table] = columns | rule
    return Rules(**merged)


def group_keys(section: Mapping[str, str]) -> list[tuple[str, list[str]]]:
    """Return (rule, keys) in the order of precedence: all plain keys of each rule, then each key with a wildcard."""
    plain = dict[str, list[str]]()
    for key, rule in section.items():
        if "*" not in key:
            plain.setdefault(rule, []).append(key)
    return [*plain.items(), *((rule, [key]) for key, rule in section.items() if "*" in key)]
