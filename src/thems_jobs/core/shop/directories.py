"""The site manifest's writable directories and public upload directories."""

import re
from collections.abc import Collection, Iterator, Mapping

from thems_jobs.core.schema.platform import ConfigError

KINDS = ("shared", "local")
PATH = re.compile(r"\w[\w.-]{0,59}(/\w[\w.-]{0,59}){0,3}", re.ASCII)  # Apache looks four levels deep (shop.conf.j2)
PATH_FORM = "a path relative to {}, of at most four names from letters, digits and the signs _ . -"
# Everything in these belongs to the release.
READ_ONLY = re.compile(r"mu-plugins(/.*)?|languages|(plugins|themes)(/[^/]+)?|[^/]+\.php")
# thems-uploads keeps these private, too.
PRIVATE = ("woocommerce_uploads", "woocommerce_transient_files", "wc-logs", "wp-personal-data-exports")
# Plugins ship these in directories that they write to.
PLACEHOLDER = re.compile(r"index\.(php|html?)|\.htaccess|\.git(keep|ignore)|web\.config|readme(\.\w+)?", re.IGNORECASE)


def validate_writable(directories: Mapping[str, str]) -> Iterator[ConfigError]:
    """Yield the errors of `writable_directories`, which maps paths in wp-content to their kind."""
    for path, kind in directories.items():
        key = f"writable_directories.{path}"
        if kind not in KINDS:
            yield ConfigError(key, repr(kind), "shared or local")
        if not PATH.fullmatch(path) or path.startswith("wp-content/"):
            yield ConfigError(key, repr(path), f"{PATH_FORM.format('wp-content')}, such as cache/autoptimize")
        elif path.partition("/")[0] == "uploads":
            yield ConfigError(key, repr(path), "a directory outside uploads, which is always writable")
        elif READ_ONLY.fullmatch(path):
            yield ConfigError(key, repr(path), "a directory for data: the release's code is read-only")
        elif outer := next((other for other in directories if path.startswith(f"{other}/")), ""):
            yield ConfigError(key, repr(path), f"a directory outside {outer}, which is writable already")


def validate_public(directories: Collection[str]) -> Iterator[ConfigError]:
    """Yield the errors of `public_upload_directories`, which are paths in wp-content/uploads."""
    key = "public_upload_directories"
    for path in directories:
        if not PATH.fullmatch(path) or path.startswith(("wp-content/", "uploads/")):
            yield ConfigError(key, repr(path), f"{PATH_FORM.format('wp-content/uploads')}, such as guides")
        elif path.partition("/")[0] in PRIVATE or {"log", "logs"} & {*path.lower().split("/")}:
            yield ConfigError(key, repr(path), "another directory: paid downloads, exports and logs stay private")


def find_covering(directories: Collection[str], file: str) -> str:
    """Return the writable directory that would hide a file of the release; "" if none does, or for a placeholder."""
    found = next((one for one in directories if f"{file}/".startswith(f"wp-content/{one}/")), "")
    return "" if found and PLACEHOLDER.fullmatch(file.rpartition("/")[2]) else found
