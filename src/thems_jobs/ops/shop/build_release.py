"""Makes a release from a site's list: chooses versions, gets what is new, and puts all of it into one archive."""

import json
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
from thems_jobs.core.shop import lockfile
from thems_jobs.core.shop.lockfile import BUNDLED_KEY, LANGUAGES, Lock, Locked
from thems_jobs.core.shop.manifest import CORE, Component, Manifest
from thems_jobs.core.shop.versions import allows, is_prerelease, select_allowed, sort_key
from thems_jobs.core.shop.vulnerabilities import Vulnerability
from thems_jobs.core.times import format_duration
from thems_jobs.errors import Refused, ThemsError, Unreachable

OUR_SOURCE = "this package"
LAST_BUILD_FILE = "made.json"
MANIFEST = ".release.json"
MAX_CANDIDATES = 10  # versions of a part, from the newest on, until one works with the shop's WordPress
SECRET_LIMIT = 4096  # bytes of a key for downloads


@dataclass
class ReleaseBuilder:
    """Where the parts of a site come from. `home` is the folder of its list; `say` tells a person what goes on."""

    site: Manifest
    home: Path
    archives: Archives
    org: WordPressOrg
    old: Lock
    say: Callable[[str], None] = lambda _: None
    holes: Sequence[Vulnerability] = ()  # that are known in its parts
    contents: dict[str, Content] = field(default_factory=dict)  # by source: what was read already
    taken: dict[str, Locked] = field(default_factory=dict)  # by source: what it is, as its headers say
    dates: dict[str, float] = field(default_factory=dict)  # by source: when it was published, in unix seconds
    waiting: list[str] = field(default_factory=list)  # newer versions that are not taken yet, and why
    warnings: list[str] = field(default_factory=list)  # parts that wait until a person does something
    silent: dict[str, Unreachable] = field(default_factory=dict)  # by key, parts that nobody told anything about
    anew: bool = False  # then only parts that cannot be had are taken from the release that the shop has
    stays: set[str] = field(default_factory=set)  # the keys of those

    @cached_property
    def last_build(self) -> Lock:
        """The lock of the last release that was made here. It may wait for a quiet hour, or for a person."""
        return read_lock(self.archives.folder / LAST_BUILD_FILE)

    @cached_property
    def current_components(self) -> Mapping[str, Content]:
        """The parts of the shop's present release, if its archive is at hand."""
        return self.archives.read_components(self.old.release)

    def resolve(self, anew: bool) -> Lock:
        """Return the lock that the list asks for now, with its release, which is made if it is new, or `anew`.

        A part that cannot be had now stays as the shop has it, and the others go on. Raise Refused or Unreachable if
        the shop has nothing yet, or if parts do not fit together.
        """
        self.anew = anew
        parts = self._parts()
        packs = {key: part for key, part in self.old.parts.items() if key.startswith(LANGUAGES)}
        self.contents[OUR_SOURCE] = read_folder(resources.find_resource("wordpress", "release"))
        listed = (self.site.theme, [*self.site.plugins], self.site.pages, self.site.language)
        manifest = compute_checksum({MANIFEST: repr(listed).encode()})
        ours = compute_checksum({"all": (compute_checksum(self.contents[OUR_SOURCE]) + manifest).encode()})
        parts[BUNDLED_KEY] = Locked(__version__, OUR_SOURCE, ours)
        new = replace(self.old, parts=parts | packs)
        _stop_on([*lockfile.check_checksums(self.old, new), *lockfile.check_requirements(parts)])
        if new == self.old and not anew:
            return new
        made = self.last_build
        if not anew and self.archives.is_cached(made.release) and _without_translations(made.parts) == parts:
            return replace(new, parts=made.parts, release=made.release)
        parts |= self._translations(parts)
        self.say("Making one release of all parts")
        new = replace(new, parts=parts, release=self.build_release(parts))
        write_lock(self.archives.folder / LAST_BUILD_FILE, new)
        return new

    def _parts(self) -> dict[str, Locked]:
        """Return all parts as they are to be. After WordPress itself, those with known holes are asked for first."""
        holes = {hole.key for hole in self.holes if (had := self.old.parts.get(hole.key)) and hole.affects(had.version)}
        parts = dict[str, Locked]()
        for key in sorted(self.site.components, key=lambda key: (key != CORE, key not in holes)):
            if settled := self._find_pinned(key, parts[CORE].version if parts else ""):
                parts[key] = settled
        if self.silent and all(key in self.silent for key, part in self.site.components.items() if not part.folder):
            raise next(iter(self.silent.values()))
        for _ in parts:  # one may need another that waits
            for one in lockfile.check_requirements(parts):
                had, new = self.old.parts.get(one.subject), parts[one.subject]
                if had and had != new:
                    self.waiting.append(f"{_name(one.subject)} {new.version} waits: it needs {one.required}")
                    parts[one.subject] = had
        return parts

    def _find_pinned(self, key: str, core: str) -> Locked | None:
        """Return a part as the list asks for it, or as the shop has it if that is impossible now.

        None if the shop does without it, as before.
        """
        part, had = self.site.components[key], self.old.parts.get(key)
        try:
            return self._choose_version(key, part, core)
        except ThemsError as error:
            self.contents.pop(part.folder, None)
            is_needed = had is None and key in (CORE, f"themes/{self.site.theme}")
            is_lost = had and "://" not in had.source and key not in self.current_components
            is_unwanted = had and error.reference == "requirement-unmet" and not allows(part.version, had.version)
            if not self.old.parts or is_needed or is_lost or is_unwanted:
                raise
            self.stays.add(key)
            stays = f"{_name(key)} {f'stays at {had.version}' if had else 'is not there yet'}: {error.detail}"
            if isinstance(error, Unreachable):
                self.silent[key] = error
                self.waiting.append(stays)
            else:
                self.warnings.append(stays)
            return had

    def build_release(self, parts: Mapping[str, Locked]) -> str:
        """Make a release of these parts, and return its name."""
        return self.archives.build(self._files(parts))

    def _translations(self, parts: Mapping[str, Locked]) -> dict[str, Locked]:
        """Return what there is in the site's language. It changes as people translate, so it is got anew."""
        found = dict[str, Locked]()
        if self.site.language in ("", "en_US"):
            return found
        for key, chosen in parts.items():
            part = self.site.components.get(key)
            if part and not (part.folder or part.git or part.zip) and (pack := self._translation(key, chosen.version)):
                found[LANGUAGES + key] = pack
        return found

    def _translation(self, key: str, version: str) -> Locked | None:
        """Return a part's translation, or the one that the shop has until there is one of this version."""
        path, language = self._download_of(key), self.site.language
        with suppress(Unreachable):
            if found := self.org.download_language(key, version, language, path):
                self.contents[found[0]] = read_zip(path, key, flat=True)
                return Locked(version, *found)
        had, content = self.old.parts.get(LANGUAGES + key), self.current_components.get(LANGUAGES + key, {})
        if not any(language in name for name in content):
            return None
        had = had or Locked(self.old.parts[key].version, f"{key} of the release before", compute_checksum(content))
        self.contents[had.source] = content
        return had

    def _download_of(self, key: str) -> Path:
        path = self.archives.folder / "downloads" / f"{key.replace('/', '-')}.zip"
        path.parent.mkdir(parents=True, exist_ok=True)
        return path

    def _choose_version(self, key: str, part: Component, core: str) -> Locked:
        """Given a part, return the newest version that the list allows and nothing speaks against."""
        if part.folder:
            content = self.contents[part.folder] = read_folder(self.home / part.folder)
            return describe_component(key, content, part.folder)
        offered, waits = self._list_versions(key, part), ""
        fitting = [part.version] if part.zip else select_allowed(offered, part.version)
        if not fitting:
            some = ", ".join(sorted(offered, key=sort_key)[-5:])
            _stop_on([_unmet(key, f"there are {some}, …", f"a version that fits {part.version}")])
        for version in reversed(fitting[-MAX_CANDIDATES:]):
            why = self._reason_to_wait(key, version, offered[version], core)
            if not why:
                self.waiting += [f"{_name(key)} {waits}"] if waits else []
                return self._known(key, version, offered[version]) or self._fetched(key, offered[version])
            waits = waits or f"{version} {why}"
        unmet = _unmet(key, f"WordPress is {core or 'new'}", f"a version that can be taken now; {waits}")
        raise Refused(unmet.reference, "the site's list", str(unmet))

    def _known(self, key: str, version: str, url: str) -> Locked | None:
        """Return a version as the shop has it, or the last release that was made, or None."""
        known = (one.parts.get(key) for one in (self.old, self.last_build))
        return next((had for had in known if had and (had.version, had.source) == (version, url)), None)

    def _reason_to_wait(self, key: str, version: str, url: str, core: str) -> str:
        """Return why a version is not taken now, or ""."""
        if why := self.old.left_out.get(f"{key} {version}"):
            return f"is left out: {why}"
        had = self._known(key, version, url)
        wordpress, php, published_at = (had.wordpress, had.php, 0.0) if had else self._read_requirements(key, url)
        if core and sort_key(wordpress) > sort_key(core):
            return f"waits for WordPress {wordpress}"
        if self.old.php and sort_key(php) > sort_key(self.old.php):
            return f"needs PHP {php}, and the web machines have {self.old.php}"
        left_s = published_at + self.site.wait_hours * 3600 - time.time()
        return (
            f"is new, and waits for {format_duration(left_s)}"
            if left_s > 0 and not self._is_urgent(key, version)
            else ""
        )

    def _is_urgent(self, key: str, version: str) -> bool:
        """True for what the shop does not have yet, and for what closes holes, as WordPress' own corrections do."""
        had = self.old.parts.get(key)
        if had is None or (key == CORE and version.split(".")[:2] == had.version.split(".")[:2]):
            return True
        return any(hole.key == key and hole.affects(had.version) and not hole.affects(version) for hole in self.holes)

    def _read_requirements(self, key: str, url: str) -> tuple[str, str, float]:
        """Return which WordPress and PHP a version needs, and when it was published.

        Only its archive tells, so that is noted: nothing is downloaded every hour to be left out.
        """
        notes, told = self._download_of(key).with_name("needs.json"), dict[str, list[Any]]()
        with suppress(FileNotFoundError, ValueError):  # they may be lost
            told = json.loads(notes.read_text())
        if url not in told:
            part = self._fetched(key, url)
            told[url] = [part.wordpress, part.php, self.dates.get(url, 0.0)]
            notes.write_text(json.dumps(told))
        wordpress, php, published_at = told[url]
        return str(wordpress), str(php), float(published_at)

    def _list_versions(self, key: str, part: Component) -> Mapping[str, str]:
        """Return the versions that there are of a part, and the source of each."""
        if part.zip:
            return {part.version: part.zip}
        if part.git:
            versions = {tag.removeprefix("v"): f"{part.git}#{tag}" for tag in self._repository(key, part).list_tags()}
            early = is_prerelease(part.version)
            return {version: source for version, source in versions.items() if early or not is_prerelease(version)}
        return self.org.list_versions(key)

    def _repository(self, key: str, part: Component) -> Repository:
        return Repository(part.git, self.archives.folder / "downloads" / key.replace("/", "-"), part.key_file)

    def _fetched(self, key: str, url: str) -> Locked:
        """Get a part, unless that was done already, and return it with what its headers say."""
        if url in self.taken:
            return self.taken[url]
        part = self.site.components[key]
        self.say(f"Getting {_name(key)} from {url}")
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

    def _files(self, parts: Mapping[str, Locked]) -> Iterator[tuple[str, bytes]]:
        """Give all files of the release, in a fixed order; but not the plugins and themes that WordPress brings."""
        for key, part in parts.items():
            may_stay = self.old.parts.get(key) == part and (not self.anew or key in self.stays)
            if part.source not in self.contents and may_stay and key in self.current_components:
                self.contents[part.source] = self.current_components[key]
            if part.source not in self.contents:
                again = self._fetched(key, part.source)
                _stop_on(lockfile.check_checksums(Lock({key: part}), Lock({key: again})))
        of = {key: self.contents[part.source] for key, part in parts.items()}
        for name, data in sorted(of[CORE].items()):
            if not name.startswith(("wp-content/plugins/", "wp-content/themes/")) and name != "wp-config.php":
                yield name, data
        for key in sorted(key for key in parts if "/" in key):
            folder = key.rpartition("/")[0] if key.startswith(LANGUAGES) else key
            for name, data in sorted(of[key].items()):
                yield f"wp-content/{folder}/{name}", data
        yield from sorted(of[BUNDLED_KEY].items())
        yield MANIFEST, json.dumps(self._manifest(of), sort_keys=True).encode()

    def _manifest(self, of: Mapping[str, Content]) -> dict[str, object]:
        """Return what the release itself must know: its plugins and its theme are active by being on the list."""
        theme = parse_headers(of[f"themes/{self.site.theme}"]["style.css"])
        listed = [slug for slug in self.site.plugins if f"plugins/{slug}" in of]
        plugins = [f"{slug}/{find_main_file(key := f'plugins/{slug}', of[key])}" for slug in listed]
        template = theme.get("Template") or self.site.theme
        return {
            "plugins": plugins, "stylesheet": self.site.theme, "template": template, "pages": self.site.pages or ("/",)
        }  # fmt: skip


def _name(key: str) -> str:
    return key.rpartition("/")[2]


def _without_translations(parts: Mapping[str, Locked]) -> dict[str, Locked]:
    return {key: part for key, part in parts.items() if not key.startswith(LANGUAGES)}


def _unmet(key: str, measured: str, required: str) -> Refusal:
    return Refusal("requirement-unmet", key, measured, required, "Change the versions in the site's list.")


def _stop_on(refusals: list[Refusal]) -> None:
    if refusals:
        raise Refused(refusals[0].reference, "the site's list", " ".join(str(refusal) for refusal in refusals))
