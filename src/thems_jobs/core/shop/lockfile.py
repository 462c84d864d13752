"""The lock of a site's list: which version of each part the shop has, where it came from, and what it needs."""

import json
import re
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from typing import Any

from thems_jobs.core.plan import Refusal
from thems_jobs.core.shop.manifest import CORE
from thems_jobs.core.shop.versions import sort_key

BLOCKED_KEY, PHP, BEFORE = "left out", "php", "before"
ROLLED_BACK_REASON = "its release was taken back"
FILE = re.compile(r"wp-content/(plugins|themes)/([a-z0-9-]+)/")
BUNDLED_KEY = "thems-jobs"  # what this package adds to every release
LANGUAGES = "languages/"  # before the key of a plugin or theme: its translation


@dataclass(frozen=True)
class Locked:
    """One part, as it was taken. `requires`: `wordpress` and `php` by version, and the plugins that it needs."""

    version: str
    source: str
    sha256: str  # of the archive, or of all files in a folder
    wordpress: str = ""
    php: str = ""
    plugins: tuple[str, ...] = ()


@dataclass(frozen=True)
class Lock:
    """All parts by key, and the release that was made of them: the digest of its files."""

    parts: Mapping[str, Locked] = field(default_factory=dict)
    release: str = ""
    left_out: Mapping[str, str] = field(default_factory=dict)  # `plugins/hats 2.1`, which failed, and why
    php: str = ""  # the version on the web machines, when they last got a release; "" before the first one
    before: Mapping[str, Locked | None] = field(default_factory=dict)  # what the last update changed, as it had been


def read(text: str) -> Lock:
    """Given the text of a lock file, return the lock. Raise ValueError if it is none."""
    try:
        data = json.loads(text)
        release, left_out = str(data.pop("release")), {str(k): str(v) for k, v in data.pop(BLOCKED_KEY, {}).items()}
        php = str(data.pop(PHP, ""))
        before = {key: _parse_component(entry) if entry else None for key, entry in data.pop(BEFORE, {}).items()}
        parts = {key: _parse_component(entry) for key, entry in data.items()}
    except (TypeError, KeyError, AttributeError) as error:
        raise ValueError(f"this is not a lock of a site's list: {error}") from error
    return Lock(parts, release, left_out, php, before)


def _parse_component(entry: Mapping[str, Any]) -> Locked:
    return Locked(**{**entry, "plugins": tuple(entry.get("plugins", ()))})


def write(lock: Lock) -> str:
    """Given a lock, return its text: one line for each part, so that its history reads as a change log."""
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
    """Given the locks before and after an update, return the latter with what it has changed, for the way back."""
    if old.release == new.release:  # that is written down already
        return new
    changed = {key for key in {*old.parts, *new.parts} if old.parts.get(key) != new.parts.get(key)}
    return replace(new, before={key: old.parts.get(key) for key in changed})


def roll_back_lock(lock: Lock, release: str) -> Lock:
    """Given the lock of a release that somebody went back from, return that of the one before.

    Versions that were new in it are left out from now on, unless one of them is known to be the reason.
    """
    parts = {key: part for key, part in {**lock.parts, **lock.before}.items() if part}
    left_out = (
        {}
        if _is_explained(lock)
        else {format_component(lock, key): ROLLED_BACK_REASON for key in list_updated_components(Lock(parts), lock)}
    )
    return replace(lock, parts=parts, release=release, before={}, left_out={**lock.left_out, **left_out})


def _is_explained(undone: Lock) -> bool:
    """True if one of its changes is known to be the reason why somebody went back."""
    return any(key in undone.parts and format_component(undone, key) in undone.left_out for key in undone.before)


def unfixed_changes(undone: Lock, new: Lock) -> tuple[str, ...]:
    """Given the lock of a release that somebody went back from, return which of its changes are still there.

    Nobody else publishes a newer version of that: it is our own, or the list names it.
    """
    return () if _is_explained(undone) else tuple(
        key for key in undone.before
        if key != BUNDLED_KEY and not key.startswith(LANGUAGES) and new.parts.get(key) == undone.parts.get(key)
    )  # fmt: skip


def component_in_error(old: Lock, new: Lock, error: str) -> str:
    """Given what PHP says, return the key of the part whose file it names, if that has changed; otherwise ""."""
    named_there = (f"{kind}/{slug}" for kind, slug in FILE.findall(error))
    return next((key for key in named_there if key in new.parts and new.parts[key] != old.parts.get(key)), "")


def find_faulty_version(old: Lock, new: Lock, error: str) -> str:
    """Given why a release failed, return the new version that PHP blames, as `plugins/hats 2.1`, or "".

    Our own parts are mended, not left out.
    """
    key = component_in_error(old, new, error)
    return format_component(new, key) if key and "://" in new.parts[key].source else ""


def format_component(lock: Lock, key: str) -> str:
    """Return a part with its version, as it is left out: `plugins/hats 2.1`."""
    return f"{key} {lock.parts[key].version}"


def list_updated_components(old: Lock, new: Lock) -> tuple[str, ...]:
    """Given two locks, return the parts that come from others, and have another version now."""
    return tuple(
        key for key, part in new.parts.items()
        if key in old.parts and "://" in part.source and old.parts[key].version != part.version
        and not key.startswith(LANGUAGES)
    )  # fmt: skip


def select_updates(old: Lock, new: Lock, taken: Collection[str]) -> Mapping[str, Locked]:
    """Given two locks, return the parts of the new one, but with the old version of what is newer and not `taken`."""
    back = {key: old.parts[key] for key in list_updated_components(old, new) if key not in taken}
    return {**new.parts, **back}


def bisect(suspects: Sequence[str], fails: Callable[[Sequence[str]], bool]) -> str:
    """Given parts of which one breaks the release, return it. `fails` tries a release with only some of them."""
    while len(suspects) > 1:
        half = suspects[: len(suspects) // 2]
        suspects = half if fails(half) else suspects[len(half) :]
    return suspects[0] if suspects else ""


def describe_changes(old: Lock, new: Lock) -> tuple[str, ...]:
    """Given two locks, return what changes, in words: `woocommerce 10.2.1 → 10.3.0`."""
    told = []
    for key in sorted({*old.parts, *new.parts}):
        before, after, name = old.parts.get(key), new.parts.get(key), key.rpartition("/")[2]
        if key.startswith(LANGUAGES):
            name += "'s translation"
        if before and after and before.version != after.version:
            told.append(f"{name} {before.version} → {after.version}")
        elif before and after and before.sha256 != after.sha256:
            told.append(f"{name} {after.version} (changed)")
        elif not before and after:
            told.append(f"{name} {after.version} (new)")
        elif before and not after:
            told.append(f"{name} {before.version} (removed)")
    return tuple(told)


def check_checksums(old: Lock, new: Lock) -> list[Refusal]:
    """Refuse archives that have other content than before under the same version and address."""
    return [
        Refusal(
            "package-altered", key, f"version {part.version} has the digest {part.sha256[:12]}",
            f"{old.parts[key].sha256[:12]}, as in the lock",
            "Find out whether its maker published it anew; if so, remove its line from the lock.",
        )
        for key, part in new.parts.items()
        if key in old.parts and "://" in part.source
        and (part.version, part.source) == (old.parts[key].version, old.parts[key].source)
        and part.sha256 != old.parts[key].sha256
    ]  # fmt: skip


def check_requirements(parts: Mapping[str, Locked]) -> list[Refusal]:
    """Refuse parts whose own requirements the others do not meet."""
    core, refusals = parts[CORE].version, list[Refusal]()
    for key, part in parts.items():
        if part.wordpress and sort_key(core) < sort_key(part.wordpress):
            refusals.append(_requirement_refusal(key, f"WordPress is {core}", f"WordPress {part.wordpress} or newer"))
        refusals += [
            _requirement_refusal(key, f"{plugin} is not on the list", f"the plugin {plugin}")
            for plugin in part.plugins
            if f"plugins/{plugin}" not in parts
        ]
    return refusals


def _requirement_refusal(key: str, measured: str, required: str) -> Refusal:
    remedy = "Change the versions in the site's list, so that they fit together."
    return Refusal("requirement-unmet", key, measured, required, remedy)


def summarize_changes(parts: Sequence[str]) -> str:
    """Given changes, return them as one short text."""
    return ", ".join(parts[:5]) + (f" and {len(parts) - 5} more" if len(parts) > 5 else "")
