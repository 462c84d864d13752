"""Faults that the staging test finds although every page works: refused writes, and pages that cannot be cached."""

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field

from thems_jobs.core.shop.directories import validate_writable

# The responses that HAProxy keeps out of the page cache: `mark_uncacheable` in the load balancer role.
UNCACHEABLE = {
    "cache-control": "private|no-cache|no-store",
    "vary": r"(^|,)\s*(?!(accept-encoding|user-agent|accept|content-type)\s*(,|$))[^\s,]",
}
# What to do about a refused write, by path. The first match counts.
REMEDIES = {
    r"\.htaccess": "Apache ignores that file here; for redirects, use `redirects` in the site manifest",
    r"(.*/)?(\.user\.ini|php\.ini|web\.config|nginx\.conf)": "That file has no effect here; turn this feature off",
    r"wp-config\.php": "Set its constants under `constants` in the site manifest",
    r"wp-content/mu-plugins(/.*)?": "List its file under `mu_plugins` in the site manifest",
    r"wp-content/[^/]+\.php": "List its file under `drop_ins` in the site manifest",
    r"wp-content/languages(/.*)?": "Translations come with the release: see `languages` in the site manifest",
    r"wp-content/.*\.php": "Generated PHP never runs here; turn this feature off",
    r"[^/]*": "If the web root needs a file, list it under `root_files` in the site manifest",
}
UNCACHED = (
    "The page cache cannot keep {}: with the new release, the response {}. "
    "PHP then builds the page for every visitor. Find the plugin that does it, and turn that feature off."
)
BYPASSED = (
    "With the new release, every visitor gets the cookie {}, and then bypasses the page cache. "
    "Find the plugin that sets it, and turn that feature off."
)
MAX_PATHS = 3  # named for each component and remedy


@dataclass(frozen=True, order=True)
class RefusedWrite:
    """A place where a `component`, such as `plugins/hats`, cannot write.

    `path` is relative to the release, or absolute. `kind` is "file", "directory", or "check" if the code only asked.
    """

    component: str
    path: str
    kind: str


@dataclass(frozen=True)
class Inspection:
    """What a release did on staging. `uncached` maps each URL path to why it cannot be cached, or to ""."""

    writes: frozenset[RefusedWrite] = frozenset()
    uncached: Mapping[str, str] = field(default_factory=dict)


def explain_uncached(status: int, headers: Sequence[Sequence[str]]) -> str:
    """Return why the page cache does not keep a response with these (name, value) headers, or ""."""
    if cookies := [value.partition("=")[0] for name, value in headers if name.lower() == "set-cookie"]:
        return f"sets the cookie {', '.join(sorted({*cookies}))}"
    for name, value in headers:
        if name.lower() in UNCACHEABLE and re.search(UNCACHEABLE[name.lower()], value, re.IGNORECASE):
            return f"sends {name}: {value}"
    return f"returns {status}" if status in (302, 303, 307) or (status >= 400 and status != 404) else ""


def warn_uncached(before: Inspection, after: Inspection) -> list[str]:
    """Return a warning for each reason why pages can no longer be cached, or why none of them can."""
    pages = dict[str, list[str]]()
    for page, reason in after.uncached.items():
        if reason and (not before.uncached.get(page) or all(after.uncached.values())):
            pages.setdefault(reason, []).append(page)
    return [UNCACHED.format(", ".join(paths), reason) for reason, paths in pages.items()]


def warn_bypass_cookies(before: Collection[str], after: Collection[str]) -> list[str]:
    """Return a warning if visitors who only read pages get new cookies, by name, that bypass the page cache."""
    new = sorted({*after} - {*before})
    return [BYPASSED.format(", ".join(new))] if new else []


def warn_refused_writes(before: Inspection, after: Inspection, harmless: Mapping[str, Collection[str]]) -> list[str]:
    """Return a warning for each component and remedy. `harmless` has the paths to ignore, by component; `*` is any.

    Writes below a directory that is reported are left out.
    A failed write that a writable directory would cure is reported every time, anything else only when it is new.
    """
    paths = dict[tuple[str, str], list[str]]()
    curable = list[str]()  # the reported paths that a writable directory cures; they sort before their contents
    for write in sorted(after.writes):
        is_curable = bool(_suggest_directory(write))
        is_due = (is_curable and write.kind != "check") or write not in before.writes
        is_harmless = not {write.path, "*"}.isdisjoint(harmless.get(write.component, ()))
        if is_due and not is_harmless and not f"{write.component}:{write.path}".startswith(tuple(curable)):
            paths.setdefault((write.component, _find_remedy(write)), []).append(write.path or "the web root")
            curable += [f"{write.component}:{write.path}/"] if is_curable else []
    return [
        f"{component.partition('/')[2]} cannot write to {', '.join([*dict.fromkeys(found)][:MAX_PATHS])}. {remedy}."
        for (component, remedy), found in paths.items()
    ]


def _find_special_remedy(write: RefusedWrite) -> str:
    found = (remedy for pattern, remedy in REMEDIES.items() if re.fullmatch(pattern, write.path))
    return "" if write.path == "wp-content" else next(found, "")


def _suggest_directory(write: RefusedWrite) -> str:
    """Return the directory in wp-content that must be writable for this write, or "" if none can be."""
    is_file = write.kind == "file" or (write.kind == "check" and "." in write.path.rpartition("/")[2])
    top, *parts = (write.path.rpartition("/")[0] if is_file else write.path).split("/")
    if top != "wp-content" or not parts or _find_special_remedy(write):
        return ""
    directory = "/".join(parts[: 3 if parts[0] in ("plugins", "themes") else 1])
    return "" if any(validate_writable({directory: "shared"})) else directory


def _find_remedy(write: RefusedWrite) -> str:
    if directory := _suggest_directory(write):
        return f"Add `{directory}: shared` to `writable_directories` in the site manifest"
    other = "If it needs to, set it to use uploads, or a directory from `writable_directories` in the site manifest"
    return _find_special_remedy(write) or other
