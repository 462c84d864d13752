"""Validation of the site manifest's writable directories and public upload directories."""

import pytest

from thems_jobs.core.shop.directories import PRIVATE
from thems_jobs.core.shop.manifest import Component, Manifest, validate
from thems_vm.web.uploads import names


def list_errors(writable: dict[str, str] | None = None, public: tuple[str, ...] = ()) -> list[str]:
    site = Manifest(
        "Shop", "a", themes={"a": Component()}, writable_directories=writable or {}, public_upload_directories=public
    )
    return [str(error) for error in validate(site)]


def test_directories_for_data_are_accepted() -> None:
    writable = {"wflogs": "shared", "cache/min": "local", "uploads-webpc": "shared", "plugins/pdf/var/tmp": "local"}
    assert list_errors(writable | {"languages/wpml": "shared"}, ("guides", "elementor/lottie", "catalogs")) == []


@pytest.mark.parametrize(
    "path",
    ["", ".", "../wp-admin", "a/../b", "/cache", "cache/", "a b", "a+b", "a/b/c/d/e", "wp-content/cache", "uploads",
     "uploads/a", "plugins", "plugins/hats", "themes/a", "mu-plugins/a", "languages", "db.php", "wflogs/inner"],
)  # fmt: skip
def test_other_writable_directories_are_refused(path: str) -> None:
    assert len(list_errors({"wflogs": "shared", path: "local"})) == 1


def test_a_writable_directory_is_shared_or_local() -> None:
    assert "shared or local" in list_errors({"cache": "disk"})[0]


@pytest.mark.parametrize(
    "path", ["", ".", "*", "..", ".thems", "uploads/a", "a/Logs", "woocommerce_uploads/a", *PRIVATE]
)
def test_private_upload_directories_cannot_be_listed(path: str) -> None:
    assert len(list_errors(public=(path,))) == 1


def test_the_uploads_mount_keeps_the_same_directories_private() -> None:
    assert (*PRIVATE, names.OWN) == names.PRIVATE
