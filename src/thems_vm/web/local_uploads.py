"""Copy the uploads on a web server's own disk to another one. thems-jobs sends this program over SSH, as `shop`.

Each command reads one line of JSON. A listing is {path below /srv/shop/shared: SHA-256}.

  list      print the listing of all regular files
  missing   print the part of a listing that is not here
  send      print the files of a listing as a tar archive
  receive   store the files of a listing from the tar archive that follows it. Nothing is ever overwritten
"""

import hashlib
import json
import os
import shutil
import sys
import tarfile
import tempfile
from contextlib import suppress
from pathlib import Path

SHARED = Path(os.environ.get("THEMS_SHOP", "/srv/shop")) / "shared"
PARTIAL = ".thems-partial-"  # Apache serves no file whose name starts with a dot

Listing = dict[str, str]


def list_roots() -> list[Path]:
    """Return the uploads directory, and the site manifest's shared directories as thems-mounts has made them."""
    return [SHARED / "uploads", *SHARED.glob("content/*")]


def compute_checksum(path: Path) -> str:
    """Return a regular file's SHA-256, or "" if there is no such file."""
    if path.is_symlink() or not path.is_file():
        return ""
    with suppress(FileNotFoundError), path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()
    return ""


def list_files() -> Listing:
    def fail(error: OSError) -> None:
        if not isinstance(error, FileNotFoundError):
            raise error

    folders = [entry for root in list_roots() for entry in os.walk(root, onerror=fail)]
    paths = [Path(folder, name) for folder, _, names in folders for name in names if not name.startswith(PARTIAL)]
    return {str(path.relative_to(SHARED)): checksum for path in paths if (checksum := compute_checksum(path))}


def list_places(name: str, checksum: str) -> tuple[Path, Path]:
    """Return a file's path, and the one for when another file has that. Apache's rules by name apply to both."""
    path = SHARED / name
    return path, path.with_name(f"{path.stem[:50]}.{checksum[:12]}{path.suffix}")


def find_missing(listing: Listing) -> Listing:
    """Return the files that are in neither place. A shared directory that the release no longer has is left out."""
    roots = list_roots()
    return {
        name: checksum
        for name, checksum in listing.items()
        if ".." not in Path(name).parts
        and any(root in (SHARED / name).parents for root in roots)
        and checksum not in map(compute_checksum, list_places(name, checksum))
    }


def send(listing: Listing) -> None:
    with tarfile.open(fileobj=sys.stdout.buffer, mode="w|", dereference=True) as archive:  # hard links become files
        for name in listing:
            with suppress(FileNotFoundError):
                archive.add(SHARED / name, name, recursive=False)


def receive(listing: Listing) -> None:
    """Store each file whole or not at all. One that has changed since it was listed is left for the next round."""
    wanted = find_missing(listing)
    with tarfile.open(fileobj=sys.stdin.buffer, mode="r|") as archive:
        for member in archive:
            if member.name not in wanted or not member.isfile() or not (content := archive.extractfile(member)):
                continue
            places = list_places(member.name, wanted[member.name])
            places[0].parent.mkdir(parents=True, exist_ok=True)
            with tempfile.NamedTemporaryFile(dir=places[0].parent, prefix=PARTIAL) as new:
                shutil.copyfileobj(content, new)
                new.flush()
                os.fchmod(new.fileno(), member.mode & 0o666 | 0o600)
                os.utime(new.fileno(), (member.mtime, member.mtime))
                if compute_checksum(Path(new.name)) == wanted[member.name]:
                    os.fsync(new.fileno())
                    link(Path(new.name), places, wanted[member.name])


def link(new: Path, places: tuple[Path, Path], checksum: str) -> None:
    """Give a file the first free name, unless another web server has just sent the same."""
    for place in places:
        with suppress(FileExistsError):
            os.link(new, place)
        if compute_checksum(place) == checksum:
            return


def main() -> None:
    os.umask(0o022)
    command, listing = sys.argv[1], json.loads(sys.stdin.buffer.readline())
    if command == "send":
        send(listing)
    elif command == "receive":
        receive(listing)
    else:
        print(json.dumps(list_files() if command == "list" else find_missing(listing)))
