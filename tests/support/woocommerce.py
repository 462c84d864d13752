"""The released WooCommerce for all tests that need one. They carry the marker `woocommerce`.

WOOCOMMERCE names a folder with the unpacked `wordpress`, `woocommerce` and `storefront`. For the test of updates, it
may name several, oldest first and separated by colons. All other tests use the last.
"""

import os
from pathlib import Path

COMPONENTS = ("wordpress", "woocommerce", "storefront")
RELEASES = [str(Path(folder).absolute()) for folder in os.environ.get("WOOCOMMERCE", "").split(":") if folder]
WOOCOMMERCE = RELEASES[-1] if RELEASES else ""
MISSING = "NOT RUN: needs WOOCOMMERCE=FOLDER, with the unpacked wordpress, woocommerce and storefront"


def list_problems() -> list[str]:
    """Return a sentence for each component that WOOCOMMERCE lacks."""
    expected = [Path(folder, name) for folder in RELEASES for name in COMPONENTS]
    return [f"WOOCOMMERCE: {path} is missing. Unpack that release there." for path in expected if not path.is_dir()]
