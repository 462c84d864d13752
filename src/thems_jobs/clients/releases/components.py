"""The files of one part of a shop: from a folder of ours, or from a zip archive that nobody needs to trust."""

import hashlib
import re
import stat
import zipfile
from collections.abc import Iterator, Mapping
from pathlib import Path, PurePosixPath

from thems_jobs.core.shop.lockfile import Locked
from thems_jobs.core.shop.manifest import CORE
from thems_jobs.errors import StepFailed, UsageError
from thems_jobs.resources import is_stray

Content = Mapping[str, bytes]  # by path below the part's folder

SIZE_LIMIT = 1 << 30  # bytes, unpacked; WooCommerce has 120 MB
FILES_LIMIT = 100_000
HEADERS = 8192  # WordPress reads no more of a file to find its headers
EXCLUDED_NAMES = {".git", ".svn", "node_modules", ".DS_Store"}
CORE_VERSIONS = {"version": "wp_version", "php": "required_php_version"}


def read_folder(folder: Path, keep_stray: bool = False) -> Content:
    """Return a directory's files, without editor backups and the like; `keep_stray` is for a fresh git checkout.

    Raise UsageError if it is missing, or has links: they would lead nowhere.
    """
    if not folder.is_dir():
        raise UsageError("wrong-file", str(folder), ["there is no such folder."], "Nothing was changed.")
    content = dict[str, bytes]()
    for path in sorted(folder.rglob("*")):
        name = path.relative_to(folder)
        if EXCLUDED_NAMES.isdisjoint(name.parts) and (keep_stray or not is_stray(name)):
            if path.is_symlink():
                raise UsageError("wrong-file", str(path), ["this is a link: put the file itself there."])
            if path.is_file():
                content[name.as_posix()] = path.read_bytes()
    return content


def read_zip(path: Path, key: str, flat: bool = False) -> Content:
    """Given an archive with one folder in it, return that folder's files; `flat`: it has no folder.

    Raise EffectFailed if it is damaged or has anything that could leave its folder or fill a disk.
    """
    try:
        with zipfile.ZipFile(path) as archive:
            entries = [entry for entry in archive.infolist() if not entry.is_dir()]
            if sum(entry.file_size for entry in entries) > SIZE_LIMIT or len(entries) > FILES_LIMIT:
                raise _bad(key, "it is too large to be true")
            return dict(_unpacked(archive, entries, key, 0 if flat else 1))
    except (zipfile.BadZipFile, OSError, RuntimeError, ValueError, EOFError) as error:
        raise _bad(key, f"it cannot be unpacked ({error})") from error


def _unpacked(
    archive: zipfile.ZipFile, entries: list[zipfile.ZipInfo], key: str, skipped: int
) -> Iterator[tuple[str, bytes]]:
    tops = {PurePosixPath(entry.filename).parts[0] for entry in entries}
    if skipped and len(tops) != 1:
        raise _bad(key, f"it has {len(tops)} entries at its top, where one folder was expected")
    for entry in entries:
        name = PurePosixPath(entry.filename.replace("\\", "/"))
        if name.is_absolute() or ".." in name.parts or len(name.parts) <= skipped:
            raise _bad(key, f"it has a file outside of its folder: {entry.filename!r}")
        if stat.S_ISLNK(entry.external_attr >> 16):
            raise _bad(key, f"it has a link: {entry.filename!r}")
        with archive.open(entry) as file:
            data = file.read(entry.file_size + 1)
        if len(data) != entry.file_size:
            raise _bad(key, f"{entry.filename!r} is not as large as it says")
        yield "/".join(name.parts[skipped:]), data


def _bad(key: str, why: str) -> StepFailed:
    return StepFailed(key, f"its archive was not used: {why}.", "Ask its maker.", "package-altered")


def compute_checksum(content: Content) -> str:
    """Return a digest of all names and files."""
    total = hashlib.sha256()
    for name, data in sorted(content.items()):
        total.update(f"{name}\0{len(data)}\0".encode() + data)
    return total.hexdigest()


def describe_component(key: str, content: Content, source: str, sha256: str = "") -> Locked:
    """Given a part's files, return its version and what it needs, as its own headers say.

    Raise UsageError if it is not a WordPress, a plugin or a theme.
    """
    sha256 = sha256 or compute_checksum(content)
    if key == CORE:
        text = content.get("wp-includes/version.php", b"").decode(errors="replace")
        told = {name: re.search(rf"\${variable} = '([^']+)'", text) for name, variable in CORE_VERSIONS.items()}
        if told["version"]:
            return Locked(told["version"][1], source, sha256, php=told["php"][1] if told["php"] else "")
        raise UsageError("wrong-file", source, ["this is not WordPress: wp-includes/version.php is missing."])
    main = find_main_file(key, content)
    if not main:
        kind = "plugin" if key.startswith("plugins/") else "theme"
        raise UsageError("wrong-file", source, [f"this is not a {kind}: no file of it has its headers."])
    headers = parse_headers(content[main])
    needs = tuple(slug.strip() for slug in headers.get("Requires Plugins", "").split(",") if slug.strip())
    return Locked(
        headers.get("Version", "0"), source, sha256, headers.get("Requires at least", ""),
        headers.get("Requires PHP", ""), needs,
    )  # fmt: skip


def find_main_file(key: str, content: Content) -> str:
    """Return the file with the headers of a plugin or theme, or "" if there is none."""
    if key.startswith("themes/"):
        return "style.css" if parse_headers(content.get("style.css", b"")).get("Theme Name") else ""
    named = [name for name in content if "/" not in name and name.endswith(".php")]
    return next((name for name in sorted(named) if parse_headers(content[name]).get("Plugin Name")), "")


def parse_headers(data: bytes) -> dict[str, str]:
    """Given a file, return the headers in its first comment, as WordPress finds them."""
    text = data[:HEADERS].decode(errors="replace")
    found = re.findall(r"^[ \t/*#@]*([A-Z][A-Za-z ]+):(.*)$", text, re.MULTILINE)
    return {name: re.sub(r"\s*(?:\*/|\?>).*", "", value).strip() for name, value in reversed(found)}
