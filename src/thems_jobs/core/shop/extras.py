"""What a site manifest adds to its components: constants, files, redirects and Debian packages."""

import math
import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from thems_jobs.core.schema.local_file import STRICT
from thems_jobs.core.schema.platform import ConfigError

CONSTANT = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,99}")
PACKAGE = re.compile(r"[a-z0-9][a-z0-9+.-]{0,98}[a-z0-9+]")  # Debian Policy 5.6.1; to apt, a final - means "remove"
RELATIVE_PATH = re.compile(r"[\w.@+~-]+(/[\w.@+~-]+)*")
REDIRECT_FROM = re.compile(r"(?=/)(/[^\x00-\x20\x7f/\\?#*]+)*(/\*?)?")
REDIRECT_TO = re.compile(r"(https?://[A-Za-z0-9.-]+(:\d+)?(?=/|$)|(?=/(?!/)))[^\x00-\x20\x7f\\*\"<>]*((?<=/)\*)?")
MAX_REDIRECTS = 20  # in a row; the limit of browsers
VALUES = "true, false, a number, text, a list of these, or {file: PATH} for a secret"
KEYS = [f"{use}_{kind}" for use in ("AUTH", "SECURE_AUTH", "LOGGED_IN", "NONCE") for kind in ("KEY", "SALT")]
OWNED_CONSTANTS = {
    name: reason
    for reason, names in {
        "the platform file names the database": "DB_HOST DB_NAME DB_USER DB_PASSWORD DB_COLLATE",
        "shop.url in the platform file sets it": "WP_HOME WP_SITEURL",
        "balancing.page_cache_ttl_s in the platform file sets it": "THEMS_PAGE_CACHE_TTL_S",
        "only deployments change code": "DISALLOW_FILE_MODS AUTOMATIC_UPDATER_DISABLED FS_METHOD",
        "a timer runs WP-Cron": "DISABLE_WP_CRON ALTERNATE_WP_CRON",
        "releases have one layout": "ABSPATH WPINC WP_CONTENT_DIR WP_PLUGIN_DIR WPMU_PLUGIN_DIR WP_LANG_DIR UPLOADS",
        "multisite is not supported": "MULTISITE WP_ALLOW_MULTISITE SUBDOMAIN_INSTALL SUNRISE",
        "WordPress sets it for each request": "WP_ADMIN WP_INSTALLING SHORTINIT DOING_CRON DOING_AJAX WP_CLI",
    }.items()
    for name in names.split()
}
# WordPress' _get_dropins() for a single site, without db.php.
DROP_INS = (
    "advanced-cache.php", "db-error.php", "fatal-error-handler.php", "install.php", "maintenance.php",
    "object-cache.php", "php-error.php",
)  # fmt: skip
CORE_PATH = re.compile(r"(wp-(admin|content|includes)|(index|xmlrpc|wp-config|wp-login)\.php)(/.*)?")
PLATFORM_PATH = re.compile(r"(healthz|thems-shop-check|\.well-known/acme-challenge)(/.*)?")
HIDDEN_PATH = re.compile(r"(^|/)\.(?!well-known(/|$))")  # Apache denies these


@dataclass(frozen=True)
class Source:
    """A file or directory that is copied into the release."""

    path: str
    """The file or directory, relative to the manifest or to the directory of `plugin`."""
    plugin: str = ""
    """Slug of the listed plugin that ships it. It is then updated with that plugin."""
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class Redirect:
    """Where a redirect leads."""

    to: str
    """URL path or URL. A final `/*` stands for the rest of the requested path. The query string is kept."""
    status: int = 301
    """HTTP status: 301, 302, 303, 307 or 308."""
    __pydantic_config__ = STRICT


def list_secret_files(constants: Mapping[str, Any]) -> dict[str, str]:
    """Return {name: path on the control node} of the secret ones among valid constants."""
    return {name: value["file"] for name, value in constants.items() if isinstance(value, dict)}


def validate_constants(constants: Mapping[str, Any]) -> Iterator[ConfigError]:
    """Yield an error for each invalid constant. No error repeats a value, which may be a misplaced secret."""
    for name, value in constants.items():
        path = f"constants.{name}"
        if not CONSTANT.fullmatch(name) or name.startswith("PHP_"):
            yield ConfigError(path, repr(name), "a name of letters, digits and underscores that is not PHP's own")
        elif name in OWNED_CONSTANTS:
            yield ConfigError(path, "a constant of the platform", f"another one: {OWNED_CONSTANTS[name]}")
        elif isinstance(value, dict) and [*value] == ["file"]:
            if not (isinstance(value["file"], str) and value["file"].startswith("/")):
                yield ConfigError(f"{path}.file", "no absolute path", "one: secrets do not belong in git")
        elif name in KEYS:
            yield ConfigError(path, "a plain value", "{file: PATH}, or none: it is then derived from shop.key_file")
        elif not _is_value(value):
            yield ConfigError(path, "nothing" if value is None else "another kind of value", VALUES)


def _is_value(value: object) -> bool:
    if isinstance(value, list):
        return all(map(_is_value, value))
    return isinstance(value, str | int) or (isinstance(value, float) and math.isfinite(value))


def validate_files(key: str, files: Mapping[str, Source], plugins: Collection[str]) -> Iterator[ConfigError]:
    """Yield the errors of `mu_plugins`, `drop_ins` or `root_files`, whichever `key` names."""
    for name, source in files.items():
        if expected := _check_destination(key, name):
            yield ConfigError(f"{key}.{name}", repr(name), expected)
        if source.plugin and source.plugin not in plugins:
            yield ConfigError(f"{key}.{name}.plugin", repr(source.plugin), "one of the manifest's plugins")
        if not is_inside(source.path):
            yield ConfigError(f"{key}.{name}.path", repr(source.path), "a relative path without ..")


def is_inside(path: str) -> bool:
    """Return whether a path is relative and stays below the directory that it starts from."""
    return bool(path.strip("./")) and path.isprintable() and path[0] != "/" and ".." not in path.split("/")


def _check_destination(key: str, name: str) -> str:
    """Return what is expected instead of this destination, or "" if it is valid."""
    if key == "drop_ins":
        if name == "db.php":
            return "another drop-in: db.php is the platform's, for TLS and read/write splitting"
        return "" if name in DROP_INS else f"one of {', '.join(DROP_INS)}"
    if not RELATIVE_PATH.fullmatch(name) or HIDDEN_PATH.search(name):
        return "a relative path that is not hidden, except .well-known; .htaccess has no effect here"
    if key == "mu_plugins":
        return "a name without / that does not start with thems-" if "/" in name or name.startswith("thems-") else ""
    return _check_unreserved(name)


def _check_unreserved(path: str) -> str:
    if CORE_PATH.fullmatch(path):
        return "a path that does not belong to WordPress"
    return "a path that the platform does not answer itself" if PLATFORM_PATH.fullmatch(path) else ""


def normalize_redirect(source: str) -> str:
    """Return a URL path as redirects compare it: decoded, and without a final slash."""
    decoded = re.sub(rb"%([0-9A-Fa-f]{2})", lambda code: bytes([int(code[1], 16)]), source.encode(errors="replace"))
    return decoded.decode(errors="replace").rstrip("/")


def validate_redirects(redirects: Mapping[str, Redirect]) -> Iterator[ConfigError]:
    """Yield an error for each invalid, repeated or endless redirect."""
    targets, seen = {normalize_redirect(source): one.to for source, one in redirects.items()}, set[str]()
    for source, one in redirects.items():
        path, plain = f"redirects.{source}", normalize_redirect(source)
        if not REDIRECT_FROM.fullmatch(source) or plain == "/*":
            yield ConfigError(path, repr(source), "a URL path without a query string, such as /old/ or /old/*")
        elif expected := _check_unreserved(plain[1:]):
            yield ConfigError(path, repr(source), expected)
        elif plain in seen:
            yield ConfigError(path, "a second redirect of this path", "one; a final slash makes no difference")
        elif not one.to or not REDIRECT_TO.fullmatch(one.to):
            yield ConfigError(f"{path}.to", repr(one.to), "a URL path or an http(s):// URL, without spaces")
        elif one.to.endswith("*") and (not source.endswith("*") or re.search("[?#]", one.to)):
            yield ConfigError(f"{path}.to", repr(one.to), "/* only at the end of a path, and if the source has it too")
        elif _is_endless(targets, plain):
            yield ConfigError(path, "a redirect loop", "a target that is not redirected again and again")
        if one.status not in (301, 302, 303, 307, 308):
            yield ConfigError(f"{path}.status", repr(one.status), "301, 302, 303, 307 or 308")
        seen.add(plain)


def _is_endless(targets: Mapping[str, str], path: str) -> bool:
    """Follow redirects as thems-site/manifest.php does. `targets` is keyed by normalized source."""
    for _ in range(MAX_REDIRECTS):
        parts = path.split("/")
        rests = {path: ""} | {"/".join([*parts[:n], "*"]): "/".join(parts[n:]) for n in range(len(parts), 0, -1)}
        source = next((source for source in rests if source in targets), None)
        if source is None or not targets[source].startswith("/"):
            return False
        path = normalize_redirect(re.split("[?#]", targets[source])[0].replace("*", rests[source]))
    return True
