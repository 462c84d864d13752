"""Debian's cloud images: the latest build and its checksum. The Proxmox nodes download the image themselves.

Each build has a directory such as 20260623-2518, with the images and SHA512SUMS.
"""

import re

import requests

from thems_jobs.errors import Unreachable
from thems_jobs.tls import create_session

MIRROR = "https://cloud.debian.org/images/cloud/trixie"
BUILD = r"\d{8}-\d+"
IMAGE = re.compile(rf"debian-13-genericcloud-amd64-({BUILD})\.qcow2")
TIMEOUT_S = 30.0
REMEDY = "Name another --image-mirror, or upload an image to the nodes and name its volume with --image."


def find_latest_image(mirror: str) -> str:
    """Return the file name of the latest build. Raise Unreachable if the mirror lists none."""
    builds = re.findall(rf'href="(?:[^"]*/)?({BUILD})/"', _fetch_text(f"{mirror}/"))
    if not builds:
        raise Unreachable(mirror, "it lists no build, such as 20260623-2518/.", REMEDY)
    return f"debian-13-genericcloud-amd64-{max(builds)}.qcow2"


def locate_image(mirror: str, name: str) -> tuple[str, str]:
    """Return the URL and the SHA-512 of a file whose name matches IMAGE. Raise Unreachable if it is not listed."""
    folder = f"{mirror}/{IMAGE.sub(lambda found: found[1], name)}"
    listed = re.search(rf"^([0-9a-f]{{128}}) [ *]{re.escape(name)}$", _fetch_text(f"{folder}/SHA512SUMS"), re.MULTILINE)
    if not listed:
        raise Unreachable(f"{folder}/SHA512SUMS", f"it does not list {name}.", REMEDY)
    return f"{folder}/{name}", listed[1]


def _fetch_text(url: str) -> str:
    try:
        response = create_session().get(url, timeout=TIMEOUT_S)
    except requests.RequestException as error:
        raise Unreachable(url, f"it cannot be reached from this host ({type(error).__name__}).", REMEDY) from error
    if not response.ok:
        raise Unreachable(url, f"it returned HTTP {response.status_code}.", REMEDY)
    return response.text
