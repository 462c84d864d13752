"""Release builds: resolve the site manifest's versions, download new components, and pack them into one archive."""

import json
import re
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import Any

from thems_jobs import __version__, resources
from thems_jobs.clients.git import Repository
from thems_jobs.clients.releases import Archives, Content, describe_component, read_folder, read_zip
from thems_jobs.clients.releases.components import compute_checksum, find_main_file, parse_headers
from thems_jobs.clients.wordpress_org import WordPressOrg
from thems_jobs.config.site_file import read_lock, write_lock
from thems_jobs.config.yaml_loader import read_text
from thems_jobs.core.plan import Refusal
from thems_jobs.core.shop import directories, lockfile
from thems_jobs.core.shop.lockfile import BUNDLED_KEY, LANGUAGES, SITE, Lock, Locked
from thems_jobs.core.shop.manifest import CORE, Component, Manifest
from thems_jobs.core.shop.versions import allows, is_prerelease, select_allowed, sort_key
from thems_jobs.core.shop.vulnerabilities import Vulnerability
from thems_jobs.core.times import format_duration
from thems_jobs.errors import Refused, ThemsError, Unreachable
from thems_jobs.ops.shop.additions import Additions

OUR_SOURCE = "this package"
CHANGED_SUFFIX = ".changed"  # of a file with the URL of a component's download whose checksum has changed
LAST_BUILD_FILE = "made.json"
MANIFEST = ".release.json"
MAX_CANDIDATES = 10  # versions to try per component, newest first, for one that is compatible
SECRET_LIMIT = 4096  # maximum size of a download key, in bytes


def read_bundled_files() -> Content:
    """Return the platform's own files, which every release has, by path within the release."""
    connect = resources.find_resource("ansible", "roles", "web", "files", "connect.php").read_bytes()
    files = read_folder(resources.find_resource("wordpress", "release"))
    return {**files, "wp-content/mu-plugins/thems-site/connect.php": connect}


@dataclass
class ReleaseBuilder:
    """A builder of releases from a site manifest. `home` is its directory; `on_progress` receives messages."""

    site: Manifest
    home: Path
    archives: Archives
    org: WordPressOrg
    old: Lock
    on_progress: Callable[[str], None] = lambda _: None
    vulnerabilities: Sequence[Vulnerability] = ()  # of the manifest's components
    key_file: str = ""  # the shop's key; needed only for secret constants
    contents: dict[str, Content] = field(default_factory=dict)  # by source: files already read
    taken: dict[str, Locked] = field(default_factory=dict)  # by source: metadata from the component's headers
    dates: dict[str, float] = field(default_factory=dict)  # by source: publication time (Unix time)
    waiting: list[str] = field(default_factory=list)  # newer versions that are deferred, with reasons
    warnings: list[str] = field(default_factory=list)  # components that need manual action
    unreachable: dict[str, Unreachable] = field(default_factory=dict)  # by key: components whose source is unreachable
    force: bool = False  # reuse only unavailable components from the deployed release
    unavailable: set[str] = field(default_factory=set)  # keys of the unavailable components
    last_build_file: str = LAST_BUILD_FILE  # staging sites have their own

    @cached_property
    def last_build(self) -> Lock:
        """The lock of the last release built here, which may still await a maintenance window or an approval."""
        return read_lock(self.archives.folder / self.last_build_file)

    @cached_property
    def additions(self) -> Additions:
        """What the manifest adds to its components."""
        return Additions(self.site, self.home, self.key_file)

    @cached_property
    def current_components(self) -> Mapping[str, Content]:
        """The files of the deployed release by component, if its archive is available."""
        return self.archives.read_components(self.old.release)

    def resolve(self, force: bool) -> Lock:
        """Resolve the manifest and return its lock. Build the release if it is new or `force` is set.

        An unavailable component stays at its deployed version while the others are updated. Raise Refused or
        Unreachable if there is no deployed version to fall back on, or if requirements conflict.
        """
        self.force = force
        new = self._resolve_release(force)
        self.warnings += [
            f"WordPress has no translation for {locale}: wordpress.org is unreachable or has no such language pack"
            for locale in self._list_missing_languages(new.parts)
        ]
        return new

    def _resolve_release(self, force: bool) -> Lock:
        parts = self.additions.describe() | self._parts()
        packs = {key: part for key, part in self.old.parts.items() if key.startswith(LANGUAGES)}
        self.contents[OUR_SOURCE] = read_bundled_files()
        listed = (self.site.theme, [*self.site.plugins], self.site.smoke_test_pages, self.site.language)
        manifest = compute_checksum({MANIFEST: repr((listed, self._list_directories())).encode()})
        checksum = compute_checksum({"all": (compute_checksum(self.contents[OUR_SOURCE]) + manifest).encode()})
        parts[BUNDLED_KEY] = Locked(__version__, OUR_SOURCE, checksum)
        new = replace(self.old, parts=parts | packs)
        _raise_refusals([*lockfile.check_checksums(self.old, new), *lockfile.check_requirements(parts)])
        made = self.old if new == self.old else self.last_build
        is_built = new == self.old or (
            self.archives.is_cached(made.release) and _without_translations(made.parts) == parts
        )
        late_packs = (
            self._translation(CORE, parts[CORE].version, one) for one in self._list_missing_languages(made.parts)
        )
        if is_built and not force and not any(late_packs):
            return replace(new, parts=made.parts, release=made.release)
        parts |= self._translations(parts)
        self.on_progress("Building the release")
        new = replace(new, parts=parts, release=self.build_release(parts))
        write_lock(self.archives.folder / self.last_build_file, new)
        return new

    def _parts(self) -> dict[str, Locked]:
        """Resolve all components: WordPress core first, then the vulnerable ones, then the rest."""
        vulnerabilities = {
            vuln.key
            for vuln in self.vulnerabilities
            if (had := self.old.parts.get(vuln.key)) and vuln.affects(had.version)
        }
        parts = dict[str, Locked]()
        for key in sorted(self.site.components, key=lambda key: (key != CORE, key not in vulnerabilities)):
            if settled := self._resolve_component(key, parts[CORE].version if parts else ""):
                parts[key] = settled
        if self.unreachable and all(
            key in self.unreachable for key, part in self.site.components.items() if not part.folder
        ):
            raise next(iter(self.unreachable.values()))
        for _ in parts:  # a component may depend on a deferred one
            for one in lockfile.check_requirements(parts):
                had, new = self.old.parts.get(one.subject), parts[one.subject]
                if had and had != new:
                    self.waiting.append(f"{_name(one.subject)} {new.version} waits: it needs {one.required}")
                    parts[one.subject] = had
        return parts

    def _resolve_component(self, key: str, core: str) -> Locked | None:
        """Resolve one component, falling back to its deployed version if that fails.

        Return None if it fails and the component is not deployed yet.
        """
        part, had = self.site.components[key], self.old.parts.get(key)
        try:
            return self._choose_version(key, part, core)
        except ThemsError as error:
            self.contents.pop(part.folder, None)
            is_needed = had is None and key in (CORE, f"themes/{self.site.theme}")
            is_lost = had and "://" not in had.source and key not in self.current_components
            is_unwanted = had and error.reference == "version-conflict" and not allows(part.version, had.version)
            if not self.old.parts or is_needed or is_lost or is_unwanted:
                raise
            self.unavailable.add(key)
            note = f"{_name(key)} {f'stays at {had.version}' if had else 'is not installed yet'}: {error.detail}"
            if isinstance(error, Unreachable):
                self.unreachable[key] = error
                self.waiting.append(note)
            else:
                self.warnings.append(note)
            return had

    def build_release(self, parts: Mapping[str, Locked]) -> str:
        """Build a release from these components and return its ID."""
        listed = {key: part for key, part in parts.items() if not key.startswith(SITE)}
        files = {path: (content, name) for path, content, name in self._files(listed)}  # the later of a path wins
        return self.archives.build((path, content[name]) for path, (content, name) in files.items())

    def _translations(self, parts: Mapping[str, Locked]) -> dict[str, Locked]:
        """Return the language packs of all components. They change over time, so they are downloaded again."""
        wanted = [(key, locale) for key in parts if key in self.site.components for locale in self.site.locales]
        packs = {self._name_pack(key, one): self._translation(key, parts[key].version, one) for key, one in wanted}
        return {name: pack for name, pack in packs.items() if pack}

    def _name_pack(self, key: str, locale: str) -> str:
        return LANGUAGES + key + ("" if locale == self.site.language else f"@{locale}")

    def _translation(self, key: str, version: str, locale: str) -> Locked | None:
        """Return a component's language pack, or the deployed one if this version has none yet."""
        path, name = self._download_of(key), self._name_pack(key, locale)
        with suppress(Unreachable):
            if found := self.org.download_language(key, version, locale, path):
                self.contents[found[0]] = read_zip(path, key, flat=True)
                return Locked(version, *found)
        had, content = self.old.parts.get(name), self._read_deployed_pack(name)
        was_local = f"{SITE}translations" in self.old.parts or self.site.components[key].folder
        had_pack = any(one.partition("@")[0] == LANGUAGES + key for one in self.old.parts)
        if not content or (was_local and not had_pack):
            return None
        had = had or Locked(version, f"{name} of the release before", compute_checksum(content))
        self.contents[had.source] = content
        return had

    def _read_deployed_pack(self, name: str) -> Content:
        """Return the files that the deployed release has of the language pack with this key."""
        key, _, locale = name.removeprefix(LANGUAGES).partition("@")
        start = r"([^/]+-)?" if key == CORE else re.escape(f"{key}-")
        pattern, files = (
            re.compile(rf"{start}{locale or self.site.language}[-.][^/]+"),
            self.current_components.get("languages", {}),
        )
        return {_name(path): data for path, data in files.items() if pattern.fullmatch(path)}

    def _list_missing_languages(self, parts: Mapping[str, Locked]) -> list[str]:
        """Return the locales for which WordPress core has neither a language pack nor a local translation."""
        folders = [self.site.translations, self.site.core.folder and f"{self.site.core.folder}/wp-content/languages"]
        return [
            locale for locale in self.site.locales if self._name_pack(CORE, locale) not in parts
            and not any(folder and (self.home / folder / f"{locale}.mo").exists() for folder in folders)
        ]  # fmt: skip

    def _download_of(self, key: str) -> Path:
        path = self.archives.folder / "downloads" / f"{key.replace('/', '-')}.zip"
        path.parent.mkdir(parents=True, exist_ok=True)
        return path

    def _choose_version(self, key: str, part: Component, core: str) -> Locked:
        """Return the newest version that the manifest allows and that is not blocked, incompatible or too new."""
        if part.folder:
            content = self.contents[part.folder] = read_folder(self.home / part.folder)
            return describe_component(key, content, part.folder)
        offered, waits = self._list_versions(key, part), ""
        fitting = [part.version] if part.zip else select_allowed(offered, part.version)
        if not fitting:
            some = ", ".join(sorted(offered, key=sort_key)[-5:])
            _raise_refusals([_unmet(key, f"available: {some}, …", f"a version that matches {part.version}")])
        for version in reversed(fitting[-MAX_CANDIDATES:]):
            reason = self._reason_to_wait(key, version, offered[version], core)
            if not reason:
                self._refuse_downgrade(key, version, offered)
                self.waiting += [f"{_name(key)} {waits}"] if waits else []
                return self._known(key, version, offered[version]) or self._download(key, offered[version])
            waits = waits or f"{version} {reason}"
        unmet = _unmet(key, f"WordPress is {core or 'new'}", f"an eligible version; {waits}")
        raise Refused(unmet.reference, "the site manifest", str(unmet))

    def _refuse_downgrade(self, key: str, version: str, offered: Mapping[str, str]) -> None:
        """Raise Refused if `version` would replace a newer one only because its source no longer lists that.

        The list may be stale, and the newer version may have migrated the database or fixed a vulnerability.
        """
        had = self.old.parts.get(key)
        if had is None or had.version in offered or sort_key(had.version) <= sort_key(version):
            return
        is_wanted = allows(self.site.components[key].version, had.version)
        has_same_source = had.source.rpartition("/")[0] == offered[version].rpartition("/")[0]
        if is_wanted and has_same_source and f"{key} {had.version}" not in self.old.left_out:
            detail = f"it is no longer offered. To downgrade to {version}, pin that version in the site manifest."
            raise Refused("version-conflict", _name(key), detail)

    def _known(self, key: str, version: str, url: str) -> Locked | None:
        """Return this version's entry from the deployed lock or the last build, or None."""
        known = (one.parts.get(key) for one in (self.old, self.last_build))
        return next((had for had in known if had and (had.version, had.source) == (version, url)), None)

    def _reason_to_wait(self, key: str, version: str, url: str, core: str) -> str:
        """Return why a version is not eligible now, or ""."""
        if reason := self.old.left_out.get(f"{key} {version}"):
            return f"is blocked: {'its release was rolled back' if reason == lockfile.ROLLED_BACK_REASON else reason}"
        changed, deployed = self._download_of(key).with_suffix(CHANGED_SUFFIX), self.old.parts.get(key)
        is_suspect = changed.exists() and changed.read_text() == url and not (deployed and deployed.source == url)
        if is_suspect and not self.force:
            return "has changed since its first download, and waits for --force"
        had = self._known(key, version, url)
        wordpress, php, published_at = (had.wordpress, had.php, 0.0) if had else self._read_requirements(key, url)
        if core and sort_key(wordpress) > sort_key(core):
            return f"waits for WordPress {wordpress}"
        if self.old.php and sort_key(php) > sort_key(self.old.php):
            return f"needs PHP {php}, and the web servers have {self.old.php}"
        left_s = published_at + self.site.min_release_age_hours * 3600 - time.time()
        if left_s > 0 and not self._is_urgent(key, version):
            return f"is too new and waits for {format_duration(left_s)}"
        return ""

    def _is_urgent(self, key: str, version: str) -> bool:
        """Return whether a version skips the minimum age: a new component, a core patch release or a security fix."""
        had = self.old.parts.get(key)
        if had is None or (key == CORE and version.split(".")[:2] == had.version.split(".")[:2]):
            return True
        return any(
            vuln.key == key and vuln.affects(had.version) and not vuln.affects(version) for vuln in self.vulnerabilities
        )

    def _read_requirements(self, key: str, url: str) -> tuple[str, str, float]:
        """Return the WordPress and PHP versions that a download requires, and its publication time.

        These are only in the archive, so they are cached to avoid downloading an ineligible version every hour.
        """
        cache_file, cache = self._download_of(key).with_name("needs.json"), dict[str, list[Any]]()
        with suppress(FileNotFoundError, ValueError):  # only a cache
            cache = json.loads(cache_file.read_text())
        if url not in cache:
            part = self._download(key, url)
            cache[url] = [part.wordpress, part.php, self.dates.get(url, 0.0)]
            cache_file.write_text(json.dumps(cache))
        wordpress, php, published_at = cache[url]
        return str(wordpress), str(php), float(published_at)

    def _list_versions(self, key: str, part: Component) -> Mapping[str, str]:
        """Return {version: source} for all available versions of a component."""
        if part.zip:
            return {part.version: part.zip}
        if part.git:
            versions = {tag.removeprefix("v"): f"{part.git}#{tag}" for tag in self._repository(key, part).list_tags()}
            early = is_prerelease(part.version)
            return {version: source for version, source in versions.items() if early or not is_prerelease(version)}
        return self.org.list_versions(key)

    def _repository(self, key: str, part: Component) -> Repository:
        return Repository(part.git, self.archives.folder / "downloads" / key.replace("/", "-"), part.key_file)

    def _download(self, key: str, url: str) -> Locked:
        """Download a component, unless already done, and return its lock entry."""
        if url in self.taken:
            return self.taken[url]
        part = self.site.components[key]
        self.on_progress(f"Downloading {_name(key)} from {url}")
        if part.git:
            checkout = self._repository(key, part).fetch(url.rpartition("#")[2])
            content = self.contents[url] = read_folder(checkout, keep_stray=True)
            return describe_component(key, content, url)
        path = self._download_of(key)
        secret = read_text(Path(part.key_file), "key", SECRET_LIMIT).strip() if part.key_file else ""
        sha256 = self.org.download(key, url, path, secret)
        self.dates[url] = path.stat().st_mtime
        content = self.contents[url] = read_zip(path, key)
        path.unlink()
        self.taken[url] = describe_component(key, content, url, sha256)
        return self.taken[url]

    def _files(self, parts: Mapping[str, Locked]) -> Iterator[tuple[str, Content, str]]:
        """Yield (path, content that has it, name there) in a fixed order, without core's plugins and themes."""
        for key, part in parts.items():
            may_stay = self.old.parts.get(key) == part and (not self.force or key in self.unavailable)
            if part.source not in self.contents and may_stay and key in self.current_components:
                self.contents[part.source] = self.current_components[key]
            if part.source not in self.contents and key.startswith(LANGUAGES):
                self.contents[part.source] = self._read_deployed_pack(key)
            if part.source not in self.contents:
                scope = self._download(key, part.source)
                if refusals := lockfile.check_checksums(Lock({key: part}), Lock({key: scope})):
                    if self.old.parts.get(key) != part:
                        self._download_of(key).with_suffix(CHANGED_SUFFIX).write_text(part.source)
                    (self.archives.folder / self.last_build_file).unlink(missing_ok=True)  # it has the old checksum
                    _raise_refusals(refusals)
        of = {key: self.contents[part.source] for key, part in parts.items()}
        self._check_writable(of)
        for name in sorted(of[CORE]):
            if not name.startswith(("wp-content/plugins/", "wp-content/themes/")) and name != "wp-config.php":
                yield name, of[CORE], name
        for key in sorted(key for key in parts if "/" in key):
            folder = key.rpartition("/")[0] if key.startswith(LANGUAGES) else key
            for name in sorted(of[key]):
                yield f"wp-content/{folder}/{name}", of[key], name
        added = dict(self.additions.list_files(of)) | dict(sorted(of[BUNDLED_KEY].items()))
        settings = self._manifest(of) | self._list_directories() | self.additions.build_settings()
        added[MANIFEST] = json.dumps(settings, sort_keys=True).encode()
        yield from ((path, added, path) for path in added)

    def _manifest(self, of: Mapping[str, Content]) -> dict[str, object]:
        """Return the content of .release.json: the active plugins and theme, and the smoke test pages."""
        theme = parse_headers(of[f"themes/{self.site.theme}"]["style.css"])
        listed = [slug for slug in self.site.plugins if f"plugins/{slug}" in of]
        plugins = [f"{slug}/{find_main_file(key := f'plugins/{slug}', of[key])}" for slug in listed]
        template = theme.get("Template") or self.site.theme
        pages = self.site.smoke_test_pages or ("/",)
        return {"plugins": plugins, "stylesheet": self.site.theme, "template": template, "pages": pages}

    def _list_directories(self) -> dict[str, object]:
        """Return the keys of .release.json that thems-mounts reads."""
        return {
            "writable_directories": dict(sorted(self.site.writable_directories.items())),
            "public_upload_directories": sorted(self.site.public_upload_directories),
        }

    def _check_writable(self, of: Mapping[str, Content]) -> None:
        """Raise Refused if a writable directory would hide files of a component."""
        for key in [key for key in self.site.components if key in of and self.site.writable_directories]:
            for path in [name if key == CORE else f"wp-content/{key}/{name}" for name in of[key]]:
                if hiding := directories.find_covering(self.site.writable_directories, path):
                    detail = f"writable_directories.{hiding} would hide {path}. Name a directory without such files."
                    raise Refused("version-conflict", "the site manifest", detail)


def _name(key: str) -> str:
    return key.rpartition("/")[2]


def _without_translations(parts: Mapping[str, Locked]) -> dict[str, Locked]:
    return {key: part for key, part in parts.items() if not key.startswith(LANGUAGES)}


def _unmet(key: str, measured: str, required: str) -> Refusal:
    return Refusal("version-conflict", key, measured, required, "Change the versions in the site manifest.")


def _raise_refusals(refusals: list[Refusal]) -> None:
    if refusals:
        raise Refused(refusals[0].reference, "the site manifest", " ".join(str(refusal) for refusal in refusals))
