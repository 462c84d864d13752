"""The released WooCommerce for all tests that need one. They carry the marker `woocommerce`.

WOOCOMMERCE names a folder with the unpacked `wordpress`, `woocommerce` and `storefront`. For the test of updates, it
may name several, oldest first and separated by colons. All other tests use the last.
"""

import os
import re
from pathlib import Path

# Each with the file that names its version.
COMPONENTS = {"wordpress": "wp-includes/version.php", "woocommerce": "woocommerce.php", "storefront": "style.css"}
VERSION = re.compile(r"^(?:[ *]*Version:\s*|\$wp_version = ')([\w.-]+)", re.MULTILINE)
RELEASES = [
    str(Path(folder).expanduser().absolute()) for folder in os.environ.get("WOOCOMMERCE", "").split(":") if folder
]
WOOCOMMERCE = RELEASES[-1] if RELEASES else ""
MISSING = "NOT RUN: needs WOOCOMMERCE=FOLDER, with the unpacked wordpress, woocommerce and storefront"


def _read_version(folder: Path) -> str:
    file = folder / COMPONENTS[folder.name]
    return found[1] if file.is_file() and (found := VERSION.search(file.read_text(errors="replace"))) else ""


def _read_versions() -> dict[Path, str]:
    return {(path := Path(folder, name)): _read_version(path) for folder in RELEASES for name in COMPONENTS}


def describe_releases() -> str:
    """Return the components and their versions; "" without WOOCOMMERCE."""
    return ", ".join(f"{path.name} {version}" for path, version in _read_versions().items())


def list_problems() -> list[str]:
    """Return a sentence for each component that WOOCOMMERCE lacks."""
    return [
        f"WOOCOMMERCE: {path} has no {COMPONENTS[path.name]} with a version. Unpack that release there."
        for path, version in _read_versions().items()
        if not version
    ]
