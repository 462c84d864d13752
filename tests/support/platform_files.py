"""Variants of the shipped platform files."""

import re
from collections.abc import Iterator
from dataclasses import is_dataclass
from functools import cache
from typing import Any, get_args, get_type_hints

import yaml

from thems_jobs import resources
from thems_jobs.config.platform_file import get_path_fields
from thems_jobs.core.schema.local_file import LocalFile
from thems_jobs.core.schema.platform import Platform


@cache
def without_database() -> str:
    """Return the lab's platform file for an externally managed database."""
    document = yaml.safe_load(resources.find_resource("platforms", "lab.yaml").read_text())
    del document["database"]["cluster"], document["tiers"]["db"], document["tiers"]["proxy"], document["shop"]
    return yaml.safe_dump(document, sort_keys=False)


def whole_example() -> str:
    """Return example.yaml with all optional sections and tiers uncommented."""
    text = resources.find_resource("platforms", "example.yaml").read_text()
    return re.sub(r"^( *)# \w+:\n(\1#   .*\n)+", _without_signs, text, flags=re.MULTILINE)


def with_proxysql(text: str) -> str:
    """Return a platform file with Percona and ProxySQL in place of the example's MariaDB and HAProxy."""
    assert "    flavour: mariadb\n    proxy: haproxy\n" in text
    proxysql = "proxy: proxysql\n    proxysql_password_file: /etc/thems-jobs/proxysql-password"
    return text.replace("flavour: mariadb", "flavour: percona").replace("proxy: haproxy", proxysql)


def with_external_store(endpoint: str, **store: object) -> dict[str, Any]:
    """Return the whole example, parsed, with uploads at an external endpoint. Its secrets' paths are relative."""
    document: dict[str, Any] = yaml.safe_load(whole_example().replace("/etc/thems-jobs/", ""))
    del document["store"]["cluster"], document["tiers"]["store"]
    document["store"] |= {"endpoint": endpoint, **store}
    buckets = {"public_bucket": "uploads", "private_bucket": "shop-files"}
    document["shop"]["uploads"] = {**buckets, "user": "shop", "key_file": "uploads-key"}
    return document


def _without_signs(block: re.Match[str]) -> str:
    return re.sub(rf"^{block[1]}# ", block[1], block[0], flags=re.MULTILINE)


def fields(shape: Any = Platform, path: str = "") -> Iterator[tuple[str, LocalFile | None]]:
    """Return every field that a platform file can have, and its mark if it is a path."""
    for part in get_args(shape):
        yield from fields(part, path)
    if is_dataclass(shape) and isinstance(shape, type):
        marks = get_path_fields(shape)
        for name, hint in get_type_hints(shape).items():
            yield f"{path}{name}", marks.get(name)
            yield from fields(hint, f"{path}{name}.")
