"""The model and validation of the site manifest. The docstring below a field is the only description of its key."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from thems_jobs.core.schema import anonymize
from thems_jobs.core.schema.anonymize import Rules
from thems_jobs.core.schema.local_file import STRICT
from thems_jobs.core.schema.platform import ConfigError
from thems_jobs.core.shop import directories, extras
from thems_jobs.core.shop.extras import Redirect, Source
from thems_jobs.core.shop.versions import is_constraint
from thems_jobs.core.times import HOURS_OF_A_DAY

CORE = "wordpress"
DEFAULT_PREFIX = "wp_"
PAGE = re.compile(r"/[^\s\\\"']*")
MAX_RELEASE_AGE_H = 720
SLUG = re.compile(r"(?!.*\.\.)[A-Za-z0-9_][A-Za-z0-9_.+-]{0,99}")
LANGUAGE = re.compile(r"[a-z]{2,3}(_[A-Z]{2})?(_[a-z0-9]+)?")
URL = re.compile(r"(https|ssh|file)://[^:]*(:\d+/.*)?")
URL_FORM = "a repository URL, https://… or ssh://…, without a password"
CONSTRAINTS = "a version constraint, such as *, 10.2.1, 10.2.* or '>=10.2, <11'"


@dataclass(frozen=True)
class Component:
    """WordPress core, a plugin or a theme. The source is wordpress.org unless `folder`, `git` or `zip` is set."""

    version: str = "*"
    """Version constraint, such as `*` (the latest), `10.2.1`, `10.2.*` or `>=10.2, <11`."""
    folder: str = ""
    """Source directory, or the PHP file of a single-file plugin, relative to the manifest. Set at most one of
    `folder`, `git` and `zip`."""
    git: str = ""
    """`https://` or `ssh://` URL of a git repository whose tags are the versions."""
    zip: str = ""
    """`https://` URL of a ZIP archive. `{key}` in it is replaced by the content of `key_file`."""
    key_file: str = ""
    """Absolute path on the control node of the SSH key for `git`, or of the license key for `zip`."""
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class Manifest:
    """A site manifest: the WordPress core, plugins and themes of a shop."""

    title: str
    """Site title of a new shop."""
    theme: str
    """Slug of the active theme. It must be listed in `themes`."""
    core: Component = field(default_factory=Component)
    """WordPress core. Here and in `plugins` and `themes`, a plain value is short for `version`: `core: 6.9.*`."""
    plugins: dict[str, Component] = field(default_factory=dict)
    """Plugins by slug, with the same keys as `core`. Exactly these are active, in this order."""
    themes: dict[str, Component] = field(default_factory=dict)
    """Themes by slug, with the same keys as `core`. A child theme needs its parent here, too."""
    table_prefix: str = DEFAULT_PREFIX
    """Prefix of the database tables. It cannot change once the shop is installed."""
    language: str = ""
    """WordPress locale of a new shop, such as `pl_PL`. If omitted, American English."""
    languages: tuple[str, ...] = ()
    """Further locales, such as `de_DE_formal`. Their language packs are installed like those of `language`."""
    translations: str = ""
    """Directory with your own or vendors' translation files, relative to the manifest and laid out like
    `wp-content/languages`. Its files replace those of language packs."""
    constants: dict[str, Any] = field(default_factory=dict)
    """`wp-config.php` constants by name: true, false, a number, text or a list. A secret is `{file: PATH}`, with an
    absolute path on the control node."""
    mu_plugins: dict[str, Source] = field(default_factory=dict)
    """Must-use plugins, by name in `wp-content/mu-plugins`. Here and in `drop_ins` and `root_files`, a plain value is
    short for `path`."""
    drop_ins: dict[str, Source] = field(default_factory=dict)
    """Drop-ins by name, such as `object-cache.php`."""
    root_files: dict[str, Source] = field(default_factory=dict)
    """Files and directories by path in the web root, such as `ads.txt` or `.well-known/security.txt`."""
    redirects: dict[str, Redirect] = field(default_factory=dict)
    """Redirects by URL path. `/old/*` also matches everything below `/old`. A plain value is short for `to`."""
    packages: tuple[str, ...] = ()
    """Debian packages for the web servers, such as `ghostscript` or `php-redis`."""
    writable_directories: dict[str, str] = field(default_factory=dict)
    """Directories that plugins may write to, by path in `wp-content`. `shared`: in object storage, the same on all web
    servers. `local`: on each VM's disk, and lost with it."""
    public_upload_directories: tuple[str, ...] = ()
    """Directories in `wp-content/uploads` whose documents anyone may download, such as `guides`."""
    xmlrpc: bool = False
    """Whether `/xmlrpc.php` responds. Jetpack needs it."""
    smoke_test_pages: tuple[str, ...] = ("/",)
    """URL paths that each web server must render before it activates a new release."""
    min_release_age_hours: float = 0.0
    """Hours after its publication on wordpress.org before a version is deployed, 0 to 720. New components, patch
    releases of WordPress core and security fixes do not wait."""
    maintenance_window: str = ""
    """Daily period, such as `02:00-05:00`, in which scheduled updates may run database migrations that block orders
    for more than five seconds. If omitted, such updates wait for a manual run."""
    anonymize: Rules = field(default_factory=Rules)
    """Rules for the plugins' tables, meta keys and options, in addition to the built-in ones."""
    __pydantic_config__ = STRICT

    @property
    def components(self) -> dict[str, Component]:
        """All components, keyed by `wordpress`, `plugins/SLUG` and `themes/SLUG`."""
        plugins = {f"plugins/{slug}": part for slug, part in self.plugins.items()}
        return {CORE: self.core, **plugins, **{f"themes/{slug}": part for slug, part in self.themes.items()}}

    @property
    def locales(self) -> tuple[str, ...]:
        """The locales that need language packs."""
        return tuple(one for one in dict.fromkeys((self.language, *self.languages)) if one not in ("", "en_US"))

    @property
    def files(self) -> dict[str, dict[str, Source]]:
        """The sources by destination, for each of the keys `mu_plugins`, `drop_ins` and `root_files`."""
        return {"mu_plugins": self.mu_plugins, "drop_ins": self.drop_ins, "root_files": self.root_files}


def validate(site: Manifest) -> list[ConfigError]:
    """Return all validation errors of a manifest; [] if it is valid."""
    found = [*_validate_extras(site)]
    if site.theme not in site.themes:
        found.append(
            ConfigError("theme", repr(site.theme), f"one of the themes below: {', '.join(site.themes) or 'none'}")
        )
    if site.language and not LANGUAGE.fullmatch(site.language):
        found.append(ConfigError("language", repr(site.language), "a WordPress locale, such as pl_PL"))
    if not re.fullmatch(r"\w{1,30}", site.table_prefix, re.ASCII):
        found.append(ConfigError("table_prefix", repr(site.table_prefix), "up to 30 letters, digits and underscores"))
    invalid = [page for page in site.smoke_test_pages if not PAGE.fullmatch(page)]
    found += [ConfigError("smoke_test_pages", repr(page), "URL paths, such as /cart/") for page in invalid]
    hours, window = site.min_release_age_hours, site.maintenance_window
    if not 0 <= hours <= MAX_RELEASE_AGE_H:
        found.append(ConfigError("min_release_age_hours", repr(hours), f"0 to {MAX_RELEASE_AGE_H} hours"))
    if window and not HOURS_OF_A_DAY.fullmatch(window):
        found.append(ConfigError("maintenance_window", repr(window), "a time range, such as '02:00-05:00'"))
    for key, part in site.components.items():
        path = "core" if key == CORE else key.replace("/", ".")
        if key != CORE and not SLUG.fullmatch(key.partition("/")[2]):
            found.append(ConfigError(path, repr(key), "a slug: letters, digits and the signs _ . + -"))
        if not is_constraint(part.version):
            found.append(ConfigError(f"{path}.version", repr(part.version), CONSTRAINTS))
        if len([source for source in (part.folder, part.git, part.zip) if source]) > 1:
            found.append(ConfigError(path, "several sources", "one of folder, git and zip"))
        if part.git and not URL.fullmatch(part.git):
            found.append(ConfigError(f"{path}.git", repr(part.git), URL_FORM))
        if part.key_file and not part.key_file.startswith("/"):
            expected = "an absolute path: secrets do not belong in git"
            found.append(ConfigError(f"{path}.key_file", repr(part.key_file), expected))
        if part.zip and not part.zip.startswith("https://"):
            found.append(ConfigError(f"{path}.zip", repr(part.zip), "an https:// URL"))
    return found


def _validate_extras(site: Manifest) -> Iterator[ConfigError]:
    for locale in [one for one in site.languages if not LANGUAGE.fullmatch(one)]:
        yield ConfigError("languages", repr(locale), "WordPress locales, such as pl_PL or de_DE_formal")
    for package in [one for one in site.packages if not extras.PACKAGE.fullmatch(one)]:
        yield ConfigError("packages", repr(package), "names of Debian packages, without versions")
    if site.translations and not extras.is_inside(site.translations):
        yield ConfigError("translations", repr(site.translations), "a relative path without ..")
    if site.mu_plugins and not any(name.endswith(".php") for name in site.mu_plugins):
        yield ConfigError("mu_plugins", "no name that ends in .php", "one: WordPress loads no directory by itself")
    yield from anonymize.validate(site.anonymize)
    yield from directories.validate_writable(site.writable_directories)
    yield from directories.validate_public(site.public_upload_directories)
    yield from extras.validate_constants(site.constants)
    yield from extras.validate_redirects(site.redirects)
    for key, files in site.files.items():
        yield from extras.validate_files(key, files, site.plugins)
