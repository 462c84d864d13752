"""What a shop consists of, as a person writes it: WordPress, plugins and themes, which versions, and from where."""

import re
from dataclasses import dataclass, field

from thems_jobs.core.schema.platform import ConfigError
from thems_jobs.core.shop.versions import is_constraint
from thems_jobs.core.times import HOURS_OF_A_DAY

_STRICT = {"extra": "forbid"}  # for pydantic: an unknown key is a mistake
CORE = "wordpress"
PAGE = re.compile(r"/[^\s\\\"']*")
MAX_RELEASE_AGE_H = 720
SLUG = re.compile(r"[a-z0-9][a-z0-9-]{0,99}")
LANGUAGE = re.compile(r"|[a-z]{2,3}(_[A-Z]{2})?(_[a-z]+)?")
URL = re.compile(r"(https|ssh|file)://[^:]*(:\d+/.*)?")
URL_FORM = "the address of a repository, https://… or ssh://…, without a password"
CONSTRAINTS = "the versions that are allowed, as *, 10.2.1, 10.2.* or '>=10.2, <11'"


@dataclass(frozen=True)
class Component:
    """WordPress itself, a plugin or a theme. It comes from wordpress.org unless another place is named."""

    version: str = "*"
    folder: str = ""  # relative to the list: our own plugins and themes, kept in git
    git: str = ""  # a repository, whose tags are the versions
    zip: str = ""  # https://…; {key} in it stands for the content of key_file
    key_file: str = ""  # for git, an SSH key; on the machine that runs the jobs, never beside the list
    __pydantic_config__ = _STRICT


@dataclass(frozen=True)
class Manifest:
    """The list. All plugins on it are active, in this order; so is the theme."""

    title: str
    theme: str
    core: Component = field(default_factory=Component)
    plugins: dict[str, Component] = field(default_factory=dict)
    themes: dict[str, Component] = field(default_factory=dict)
    language: str = ""  # "" is American English
    pages: tuple[str, ...] = ("/",)  # that a web machine must show before visitors get a new release there
    wait_hours: float = 0.0  # after wordpress.org has published a version: others find its faults meanwhile
    quiet_hours: str = ""  # when hourly updates may hold up all orders for long, as 02:00-05:00
    __pydantic_config__ = _STRICT

    @property
    def components(self) -> dict[str, Component]:
        """All parts by key: `wordpress`, `plugins/…` and `themes/…`."""
        plugins = {f"plugins/{slug}": part for slug, part in self.plugins.items()}
        return {CORE: self.core, **plugins, **{f"themes/{slug}": part for slug, part in self.themes.items()}}


def validate(site: Manifest) -> list[ConfigError]:
    """Given a list whose types are right, return the mistakes in it."""
    found = list[ConfigError]()
    if site.theme not in site.themes:
        found.append(
            ConfigError("theme", repr(site.theme), f"one of the themes below: {', '.join(site.themes) or 'none'}")
        )
    if not LANGUAGE.fullmatch(site.language):
        found.append(ConfigError("language", repr(site.language), "a language as WordPress names it: pl_PL"))
    found += [ConfigError("pages", repr(page), "paths, as /cart/") for page in site.pages if not PAGE.fullmatch(page)]
    if not 0 <= site.wait_hours <= MAX_RELEASE_AGE_H:
        found.append(ConfigError("wait_hours", repr(site.wait_hours), f"0 to {MAX_RELEASE_AGE_H} hours"))
    if site.quiet_hours and not HOURS_OF_A_DAY.fullmatch(site.quiet_hours):
        found.append(ConfigError("quiet_hours", repr(site.quiet_hours), "two times of a day, as '02:00-05:00'"))
    for key, part in site.components.items():
        path = "core" if key == CORE else key.replace("/", ".")
        if key != CORE and not SLUG.fullmatch(key.partition("/")[2]):
            found.append(ConfigError(path, repr(key), "the name of its folder: small letters, digits and dashes"))
        if not is_constraint(part.version):
            found.append(ConfigError(f"{path}.version", repr(part.version), CONSTRAINTS))
        if len([place for place in (part.folder, part.git, part.zip) if place]) > 1:
            found.append(ConfigError(path, "several places", "one of folder, git and zip"))
        if part.git and not URL.fullmatch(part.git):
            found.append(ConfigError(f"{path}.git", repr(part.git), URL_FORM))
        if part.key_file and not part.key_file.startswith("/"):
            expected = "an absolute path: no secret is kept in git"
            found.append(ConfigError(f"{path}.key_file", repr(part.key_file), expected))
        if part.zip and not part.zip.startswith("https://"):
            found.append(ConfigError(f"{path}.zip", repr(part.zip), "an address that begins with https://"))
    return found
