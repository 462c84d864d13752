"""The site manifest's lock file: the version, source, checksum and requirements of each component."""

import json
import re
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import asdict, dataclass, field, fields, replace
from typing import Any

from thems_jobs.core.plan import Refusal
from thems_jobs.core.shop.manifest import CORE
from thems_jobs.core.shop.versions import sort_key

BLOCKED_KEY, PHP, BEFORE = "left out", "php", "before"
ROLLED_BACK_REASON = "its release was taken back"  # stored in lock files and compared: do not reword
NO_WRITER = re.compile(r"WordPress database error: (?!\[)")  # from the drop-in db.php; a failed query is in brackets
FILE = re.compile(r"wp-content/(plugins|themes)/([A-Za-z0-9_.+-]+)/")
BUNDLED_KEY = "thems-jobs"  # the files that this package adds to every release
BUNDLED_NAME = "release settings"  # its checksum also covers the list of plugins, the theme and the directories
LANGUAGES = "languages/"  # prefixes a plugin's or theme's key to name its translation; @LOCALE follows for `languages`
SITE = "site/"  # prefixes a key of the site manifest and a name: site/constants/WP_DEBUG
ADDED_FILE = re.compile(r"wp-content/(?:mu-plugins/([\w.@+~-]+)|([a-z-]+\.php))")  # a must-use plugin or a drop-in


@dataclass(frozen=True)
class Locked:
    """One locked component. `wordpress` and `php` are minimum versions ("": any); `plugins` are its dependencies."""

    version: str
    source: str
    sha256: str  # of the archive, or of all files in a directory
    wordpress: str = ""
    php: str = ""
    plugins: tuple[str, ...] = ()


@dataclass(frozen=True)
class Lock:
    """All components by key, such as `plugins/hats`, and the digest of the release built from them."""

    parts: Mapping[str, Locked] = field(default_factory=dict)
    release: str = ""
    left_out: Mapping[str, str] = field(default_factory=dict)  # blocked versions: {"plugins/hats 2.1": reason}
    php: str = ""  # the web servers' PHP version at the last deployment; "" before the first
    before: Mapping[str, Locked | None] = field(default_factory=dict)  # entries before the last update; None: new


def read(text: str) -> Lock:
    """Parse a lock file. Raise ValueError if it is invalid."""
    try:
        data = _require_object(json.loads(text), "the top level", required=("release",))
        release, php = str(data.pop("release")), str(data.pop(PHP, ""))
        left_out = {key: str(why) for key, why in _require_object(data.pop(BLOCKED_KEY, {}), BLOCKED_KEY).items()}
        previous = _require_object(data.pop(BEFORE, {}), BEFORE)
        before = {key: _parse_component(entry, f"{BEFORE}.{key}") if entry else None for key, entry in previous.items()}
        parts = {key: _parse_component(entry, key) for key, entry in data.items()}
    except ValueError as error:
        raise ValueError(f"not a valid lock file: {error}") from error
    return Lock(parts, release, left_out, php, before)


def _require_object(value: object, where: str, required: Sequence[str] = ()) -> dict[str, Any]:
    """Return `value`. Raise ValueError unless it is a JSON object with all `required` keys."""
    if not isinstance(value, dict):
        raise ValueError(f"{where} must be a JSON object")  # noqa: TRY004 - invalid input, not a caller's bug
    if missing := [key for key in required if key not in value]:
        raise ValueError(f"{where} lacks the key {missing[0]!r}")
    return value


def _parse_component(value: object, where: str) -> Locked:
    entry = _require_object(value, where, required=("version", "source", "sha256"))
    if unknown := sorted(entry.keys() - {known.name for known in fields(Locked)}):
        raise ValueError(f"{where} has the unknown key {unknown[0]!r}")
    if not isinstance(plugins := entry.get("plugins", []), list):
        raise ValueError(f"{where}.plugins must be a JSON array")  # noqa: TRY004 - as above
    return Locked(**{**entry, "plugins": tuple(plugins)})


def write(lock: Lock) -> str:
    """Serialize a lock with one line per component, so that its git history reads as a changelog."""
    lines = _lines(lock.parts)
    lines += [f'"{BEFORE}": {{\n  ' + ",\n  ".join(_lines(lock.before)) + "\n}"] if lock.before else []
    if lock.left_out:
        lines.append(f'"{BLOCKED_KEY}": {json.dumps(lock.left_out, indent=2, sort_keys=True)}')
    lines += [f'"{PHP}": {json.dumps(lock.php)}'] if lock.php else []
    return "{\n" + ",\n".join([*lines, f'"release": {json.dumps(lock.release)}']) + "\n}\n"


def _lines(parts: Mapping[str, Locked | None]) -> list[str]:
    def entry(part: Locked | None) -> object:
        return part and {name: value for name, value in asdict(part).items() if value}

    return [f"{json.dumps(key)}: {json.dumps(entry(part))}" for key, part in sorted(parts.items())]


def record_previous_versions(old: Lock, new: Lock) -> Lock:
    """Return `new` with the previous entries of all changed components, for rollback."""
    if old.release == new.release:  # already recorded
        return new
    changed = {key for key in {*old.parts, *new.parts} if old.parts.get(key) != new.parts.get(key)}
    return replace(new, before={key: old.parts.get(key) for key in changed})


def roll_back_lock(lock: Lock, release: str) -> Lock:
    """Return the lock of the previous `release`, reconstructed from the lock of the rolled-back one.

    All versions that were new in it are blocked, unless one of them is already known to be the cause.
    """
    parts = {key: part for key, part in {**lock.parts, **lock.before}.items() if part}
    suspects = () if _is_explained(lock) else list_updated_components(Lock(parts), lock)
    left_out = {format_component(lock, key): ROLLED_BACK_REASON for key in suspects}
    return replace(lock, parts=parts, release=release, before={}, left_out={**lock.left_out, **left_out})


def warn_of_old_secrets(lock: Lock, secrets: Collection[str], undone: str) -> tuple[str, ...]:
    """Return a warning if the release `undone` is the lock's, and has replaced one of these secret constants."""
    return warn_of_returning_secrets(lock.before if lock.release == undone else {}, secrets)


def warn_of_returning_secrets(returning: Mapping[str, object], secrets: Collection[str]) -> tuple[str, ...]:
    """Return a warning if one of these secret constants is among the lock entries, by key, that come back."""
    names = [name for name in secrets if returning.get(f"{SITE}constants/{name}")]
    remedy = "If they have leaked, deploy a release without them at once."
    return (f"The older release has the previous secrets in {', '.join(names)}. {remedy}",) if names else ()


def _is_explained(undone: Lock) -> bool:
    """Return whether one of the release's changes is already blocked as the cause of the rollback."""
    return any(key in undone.parts and format_component(undone, key) in undone.left_out for key in undone.before)


def unfixed_changes(undone: Lock, new: Lock) -> tuple[str, ...]:
    """Return the keys of the changes in the rolled-back release `undone` that `new` still contains.

    No upstream update will replace them: they are local components, or the manifest pins them.
    """
    return () if _is_explained(undone) else tuple(
        key for key in undone.before
        if key != BUNDLED_KEY and not key.startswith(LANGUAGES) and new.parts.get(key) == undone.parts.get(key)
    )  # fmt: skip


def component_in_error(old: Lock, new: Lock, error: str) -> str:
    """Return the key of the first changed component whose file a PHP error names, or ""."""
    named_there = [f"{kind}/{slug}" for kind, slug in FILE.findall(error)]
    named_there += [
        SITE + (f"mu_plugins/{mu}" if mu else f"drop_ins/{other}") for mu, other in ADDED_FILE.findall(error)
    ]
    return next((key for key in named_there if key in new.parts and new.parts[key] != old.parts.get(key)), "")


def find_faulty_version(old: Lock, new: Lock, error: str) -> str:
    """Return the new version that a PHP error points to, as `plugins/hats 2.1`, or "".

    Local components are never returned: they must be fixed, not blocked. Nor is one that only met a database failover.
    """
    key = "" if NO_WRITER.search(error) else component_in_error(old, new, error)
    return format_component(new, key) if key and "://" in new.parts[key].source else ""


def format_component(lock: Lock, key: str) -> str:
    """Return a component and its version as in the list of blocked versions: `plugins/hats 2.1`."""
    return f"{key} {lock.parts[key].version}"


def list_updated_components(old: Lock, new: Lock) -> tuple[str, ...]:
    """Return the keys of downloaded components whose version differs between the locks, without translations."""
    return tuple(
        key for key, part in new.parts.items()
        if key in old.parts and "://" in part.source and old.parts[key].version != part.version
        and not key.startswith(LANGUAGES)
    )  # fmt: skip


def select_updates(old: Lock, new: Lock, taken: Collection[str]) -> Mapping[str, Locked]:
    """Return the components of `new`, with every update whose key is not in `taken` reverted to its old version."""
    back = {key: old.parts[key] for key in list_updated_components(old, new) if key not in taken}
    return {**new.parts, **back}


def bisect(suspects: Sequence[str], fails: Callable[[Sequence[str]], bool]) -> str | None:
    """Return the suspect that broke a release; "" if it fails without them too, and None if it no longer fails.

    `fails` tests it with a subset. The empty one is first, so that an outage that ends meanwhile is blamed on nobody.
    """
    fails_anyway = fails(())
    if not (fails(suspects) if suspects else fails_anyway):
        return None
    if fails_anyway:
        return ""
    while len(suspects) > 1:
        half = suspects[: len(suspects) // 2]
        suspects = half if fails(half) else suspects[len(half) :]
    return suspects[0]


def describe_changes(old: Lock, new: Lock) -> tuple[str, ...]:
    """Return one line per changed component, such as `woocommerce 10.2.1 → 10.3.0`."""
    changes = []
    for key in sorted({*old.parts, *new.parts}):
        before, after, name = old.parts.get(key), new.parts.get(key), key.rpartition("/")[2]
        if key.startswith(LANGUAGES):
            name, _, locale = name.partition("@")
            name += f"'s {locale} translation" if locale else "'s translation"
        if key.startswith(SITE):
            state = "new" if not before else "changed" if after else "removed"
            changes += [f"{key.removeprefix(SITE).replace('/', ' ', 1)} ({state})"] if before != after else []
        elif before and after and before.version != after.version:
            changes.append(f"{name} {before.version} → {after.version}")
        elif before and after and before.sha256 != after.sha256:
            changes.append(f"{BUNDLED_NAME if key == BUNDLED_KEY else f'{name} {after.version}'} (changed)")
        elif not before and after:
            changes.append(f"{name} {after.version} (new)")
        elif before and not after:
            changes.append(f"{name} {before.version} (removed)")
    return tuple(changes)


def check_checksums(old: Lock, new: Lock) -> list[Refusal]:
    """Return a refusal for each archive whose checksum changed although its version and URL did not."""
    return [
        Refusal(
            "checksum-mismatch", key, f"version {part.version} has checksum {part.sha256[:12]}",
            f"{old.parts[key].sha256[:12]}, as before",
            "If the vendor republished this version, remove its line from the lock file. If it has none, use --force.",
        )
        for key, part in new.parts.items()
        if key in old.parts and "://" in part.source
        and (part.version, part.source) == (old.parts[key].version, old.parts[key].source)
        and part.sha256 != old.parts[key].sha256
    ]  # fmt: skip


def check_requirements(parts: Mapping[str, Locked]) -> list[Refusal]:
    """Return a refusal for each unmet requirement on the WordPress version or on another plugin."""
    core, refusals = parts[CORE].version, list[Refusal]()
    for key, part in parts.items():
        if part.wordpress and sort_key(core) < sort_key(part.wordpress):
            refusals.append(_requirement_refusal(key, f"WordPress is {core}", f"WordPress {part.wordpress} or newer"))
        refusals += [
            _requirement_refusal(key, f"{plugin} is not in the manifest", f"the plugin {plugin}")
            for plugin in part.plugins
            if f"plugins/{plugin}" not in parts
        ]
    return refusals


def _requirement_refusal(key: str, measured: str, required: str) -> Refusal:
    remedy = "Choose compatible versions in the site manifest."
    return Refusal("version-conflict", key, measured, required, remedy)


def summarize_changes(parts: Sequence[str]) -> str:
    """Join the first five changes with commas, and count the rest."""
    return ", ".join(parts[:5]) + (f" and {len(parts) - 5} more" if len(parts) > 5 else "")
