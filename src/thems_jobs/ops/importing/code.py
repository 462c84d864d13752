"""The old shop's code: a local copy, compared with wordpress.org."""

import re
import tempfile
from collections.abc import Callable, Collection, Iterator, Mapping
from pathlib import Path

from thems_jobs.clients.old_shop import Files
from thems_jobs.clients.releases import Content, describe_component, read_folder, read_zip
from thems_jobs.clients.releases.components import EXCLUDED_NAMES
from thems_jobs.clients.wordpress_org import WordPressOrg
from thems_jobs.config.site_file import locate_secret, read_secret
from thems_jobs.core.importing.assessment import Code, Component
from thems_jobs.core.importing.old_shop import File, OldShop
from thems_jobs.core.importing.wp_config import sort_constants
from thems_jobs.core.shop import extras
from thems_jobs.core.shop.manifest import CORE, SLUG, Manifest
from thems_jobs.errors import Refused, StepFailed, Unreachable, UsageError
from thems_jobs.ops.shop.known_plugins import read_known_plugins

CONTENT, VERSION_FILE = "wp-content/", "wp-includes/version.php"
CORE_FILE = re.compile(r"(index|xmlrpc|wp-(?!config)[a-z-]+)\.php")
ROOT_FILE = re.compile(r"(?!(readme|license|llms)\.)\w[\w.-]*\.(txt|ico|html|png|svg|webmanifest)")
# Of no use on the platform, and not worth a mention.
IGNORED = re.compile(
    r"wp-(admin|includes|content)/|wp-config.*|(readme|license)\.\w+|\.maintenance"
    r"|wp-content/(index\.php|package\.json|database\.sql|(plugins|themes|mu-plugins|languages|uploads|upgrade.*|cache)/)"
    r"|wp-content/(plugins|themes)/index\.php"
)
CODE = (".php", ".js", ".css")
CACHE_DROP_INS = ("advanced-cache.php", "object-cache.php")
EXTRAS = {"mu_plugins": "mu-plugins", "drop_ins": "drop-ins", "root_files": "root"}  # directories, by manifest key
TRANSLATIONS = "languages"
# In these, WordPress' localized builds differ, and hosts delete them.
UNCOMPARED = re.compile(r"wp-content/.*|wp-config-sample\.php|wp-includes/version\.php|(.*/)?(readme|license)\.\w+")


def list_main_files(old: OldShop) -> dict[str, str]:
    """Return the path of the file with each active component's version, by key."""
    plugins = {f"plugins/{main.partition('/')[0].removesuffix('.php')}": f"plugins/{main}" for main in old.plugins}
    named = plugins | {f"themes/{slug}": f"themes/{slug}/style.css" for slug in old.themes}
    usable = {key: path for key, path in named.items() if SLUG.fullmatch(key.partition("/")[2])}
    return {CORE: VERSION_FILE} | {key: CONTENT + path for key, path in usable.items()}


def fetch_versions(files: Files, old: OldShop) -> dict[str, str]:
    """Return the version of each active component whose files exist, by key."""
    keys = {path: key for key, path in list_main_files(old).items()}
    versions = {CORE: old.core_version} if old.core_version else {}
    for path, pieces in files.read_files(keys):
        name = VERSION_FILE if keys[path] == CORE else Path(path).name
        if version := _read_version(keys[path], {name: b"".join(pieces)}):
            versions[keys[path]] = version
    return versions


def list_uncopied_code(files: Files, old: OldShop, active: Collection[str], site: Manifest, home: Path) -> list[str]:
    """Return the code that the old shop runs, but the site manifest in `home` lacks or has otherwise.

    Those are keys of `active` components, and files of the components that the manifest has as directories.
    """
    conflicts = {f"plugins/{slug}" for slug, one in read_known_plugins().plugins.items() if one.conflict}
    found = [key for key in active if key not in site.components and key.lower() not in conflicts]
    folders = {key: one.folder for key, one in site.components.items() if one.folder and key != CORE}
    folders |= {f"mu-plugins/{name}": one.path for name, one in site.mu_plugins.items() if not one.plugin}
    copies = dict[str, Path]()
    for file, place in _place_files(files, old, has_core=False):
        parts = place.split("/")
        top = "/".join(parts[:2])
        if place.endswith(CODE) and file.size >= 0 and EXCLUDED_NAMES.isdisjoint(parts):
            if folder := folders.get(top) or folders.get(top.removesuffix(".php")):
                copies[file.path] = home.joinpath(folder, *parts[2:])
            elif parts[0] == "mu-plugins" and parts[1] not in site.mu_plugins:
                found.append(top)
    for path, pieces in files.read_files(copies):
        if b"".join(pieces) != (copies[path].read_bytes() if copies[path].is_file() else None):
            found.append(path.removeprefix(CONTENT))
    return [*dict.fromkeys(found)]


def has_other_salts(old: OldShop, site: Manifest, key_file: str) -> bool:
    """Return whether the site manifest lacks a key or salt of the old shop. Raise UsageError if one is unreadable."""
    secrets = sort_constants(old.config, old.root).secret if old.config else {}
    files = extras.list_secret_files(site.constants)
    kept = {**site.constants, **{name: read_secret(locate_secret(path, key_file)) for name, path in files.items()}}
    return any(kept.get(name) != secrets[name] for name in extras.KEYS if name in secrets)


def _read_version(key: str, content: Content) -> str:
    try:
        return describe_component(key, content, key).version
    except UsageError:  # it has no headers, so WordPress would not load it either
        return ""


def copy_code(files: Files, old: OldShop, folder: Path, org: WordPressOrg, on_progress: Callable[[str], None]) -> Code:
    """Copy the active code into `folder`, laid out for a site manifest, and compare it. Raise OSError if it is full."""
    places, left_out = dict[str, str](), dict[str, str]()
    for file, place in _place_files(files, old):
        if place and file.size >= 0 and EXCLUDED_NAMES.isdisjoint(place.split("/")):
            places[file.path] = place
        elif (file.size < 0 or not place) and not IGNORED.fullmatch(file.path):
            is_inactive = file.path.startswith((f"{CONTENT}plugins/", f"{CONTENT}themes/"))
            left_out[file.path] = "Symbolic links" if file.size < 0 else "Inactive" if is_inactive else "Other files"
    for number, (path, pieces) in enumerate(files.read_files(places), 1):
        on_progress(f"Reading the code: {number:,} of {len(places):,} files")
        (target := folder / places[path]).parent.mkdir(parents=True, exist_ok=True)
        with target.open("wb") as file_copy:
            file_copy.writelines(pieces)
    components = []
    for key, main in list_main_files(old).items():
        on_progress(f"Comparing {key} with wordpress.org")
        path = CORE if key == CORE else "/".join(main.split("/")[1:3])
        components.append(_compare(org, key, folder, path if (folder / path).exists() else "", old))
    found = {
        key: {one.name: f"{name}/{one.name}" for one in sorted((folder / name).glob("*"))}
        for key, name in EXTRAS.items()
    }
    return Code(tuple(components), found, left_out)


def _place_files(files: Files, old: OldShop, has_core: bool = True) -> Iterator[tuple[File, str]]:
    """Yield each file with its path in the copy, or "" if it is left out. A left-out directory is one entry."""
    active = {"/".join(main.split("/")[:3]) for main in list_main_files(old).values()}
    for file in [*files.list_files("", deep=False)]:
        is_core, is_extra = CORE_FILE.fullmatch(file.path), ROOT_FILE.fullmatch(file.path)
        yield file, f"{CORE}/{file.path}" if is_core else f"{EXTRAS['root_files']}/{file.path}" if is_extra else ""
    for name in ("wp-admin/", "wp-includes/") if has_core else ():
        yield from ((file, f"{CORE}/{file.path}") for file in files.list_files(name))
    for file in [*files.list_files(CONTENT, deep=False)]:
        name = file.path.removeprefix(CONTENT)
        yield file, f"{EXTRAS['drop_ins']}/{name}" if name in extras.DROP_INS and name not in CACHE_DROP_INS else ""
    for top in [one for kind in ("plugins", "themes") for one in files.list_files(f"{CONTENT}{kind}/", deep=False)]:
        if top.path.rstrip("/") not in active:
            yield top, ""
            continue
        inside = files.list_files(top.path) if top.path.endswith("/") else iter([top])
        yield from ((file, file.path.removeprefix(CONTENT)) for file in inside)
    for file in files.list_files(f"{CONTENT}{TRANSLATIONS}/"):
        yield file, file.path.removeprefix(CONTENT)
    for file in files.list_files(f"{CONTENT}mu-plugins/"):
        name = file.path.split("/")[2]
        is_valid = not any(extras.validate_files("mu_plugins", {name: extras.Source(name)}, ()))
        yield file, file.path.removeprefix(CONTENT) if is_valid else ""


def _compare(org: WordPressOrg, key: str, folder: Path, path: str, old: OldShop) -> Component:
    content = read_folder(folder / path) if path else {}
    version = _read_version(key, content) or (old.core_version if key == CORE else "")
    if not version:
        return Component(key, "", "missing")
    try:
        url = org.list_versions(key).get(version)
        if url is None or not content:
            return Component(key, version, "published" if url else "premium", path)
        with tempfile.NamedTemporaryFile(dir=folder) as file:
            org.download(key, url, Path(file.name))
            differences = _list_differences(content, read_zip(Path(file.name), key))
    except (Refused, StepFailed):
        return Component(key, version, "premium", path)
    except Unreachable:
        return Component(key, version, "unchecked", path)
    return Component(key, version, "modified" if differences else "published", path, differences)


def _list_differences(own: Mapping[str, bytes], published: Mapping[str, bytes]) -> tuple[str, ...]:
    """Return the changed files, and added or deleted code. FTP clients change line ends; plugins write logs."""

    def differs(name: str) -> bool:
        if name in own and name in published:
            return own[name].replace(b"\r\n", b"\n") != published[name].replace(b"\r\n", b"\n")
        return name.endswith(CODE) and EXCLUDED_NAMES.isdisjoint(name.split("/"))

    return tuple(name for name in sorted({*own, *published}) if not UNCOMPARED.fullmatch(name) and differs(name))
