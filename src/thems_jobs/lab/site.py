"""The lab's site manifest: WooCommerce if wordpress.org is reachable, otherwise a small demo shop."""

import shutil
import subprocess
from pathlib import Path

import requests

from thems_jobs.lab.errors import LabError
from thems_jobs.lab.layout import find_resource

WORDPRESS_ORG = "https://api.wordpress.org/core/stable-check/1.0/"
TIMEOUT_S = 5.0
PARTS = {"core": "wordpress", "woocommerce": "woocommerce", "storefront": "storefront"}  # directories by manifest key
WOOCOMMERCE = "is the manifest of a WooCommerce shop"
DEPLOY = "thems-jobs wordpress-update --accept-visual-changes"


def write_site(folder: Path, parts: Path | None) -> str:
    """Write the manifest and its local components to `folder`, unless that exists: it may have been edited.

    `parts` optionally holds wordpress/, woocommerce/ and storefront/; it replaces a manifest without WooCommerce.
    Return a message to print after the path.
    """
    if missing := [name for name in PARTS.values() if parts and not (parts / name).is_dir()]:
        raise LabError(f"{parts} lacks {', '.join(missing)}: expected the unpacked {', '.join(PARTS.values())}")
    manifest = folder / "site.yaml"
    before = manifest.read_text() if manifest.exists() else ""
    if parts and folder.exists() and "woocommerce:" not in before:
        manifest.with_suffix(".before.yaml").write_text(before)
        manifest.write_text(_build_woocommerce_manifest(parts))
        return f"{WOOCOMMERCE}; the old one is site.before.yaml. Deploy it: {DEPLOY}"
    if folder.exists():
        return "already exists; nothing was changed"
    source, new = find_resource("wordpress"), folder.with_name(f".{folder.name}")
    shutil.rmtree(new, ignore_errors=True)
    shutil.copytree(source / "plugins", new / "plugins")
    if parts or _is_wordpress_org_reachable():
        (new / "site.yaml").write_text(_build_woocommerce_manifest(parts))
        message = WOOCOMMERCE
    else:
        shutil.copyfile(source / "lab-site.yaml", new / "site.yaml")
        _unpack_debian_wordpress(source / "from-debian.sh", new / "wordpress")
        message = "is the manifest of a small demo shop: wordpress.org is unreachable, so there is no WooCommerce"
    new.rename(folder)
    return message


def _build_woocommerce_manifest(parts: Path | None) -> str:
    text = (find_resource("wordpress") / "lab-woocommerce.yaml").read_text()
    for key, name in PARTS.items():
        text = text.replace(f'{key}: "*"', f"{key}: {{folder: {parts / name}}}") if parts else text
    return text


def _is_wordpress_org_reachable() -> bool:
    try:
        return requests.get(WORDPRESS_ORG, timeout=TIMEOUT_S).ok
    except requests.RequestException:
        return False


def _unpack_debian_wordpress(script: Path, folder: Path) -> None:
    done = subprocess.run(["sh", script, folder], capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise LabError(f"cannot download Debian's wordpress package: {done.stderr.strip()[-300:]}")
