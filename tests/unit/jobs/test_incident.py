"""What an incident response cannot rotate."""

from pathlib import Path

import yaml

from thems_jobs.core.schema.shop import Administrator, ShopConfig
from thems_jobs.core.shop.lockfile import Lock, Locked
from thems_jobs.jobs.incident import warn_of_own_salts


def list_warnings(folder: Path, constants: dict[str, object] | None, live: Lock | None = None) -> list[str]:
    manifest, owner = folder / "site.yaml", Administrator("anna", "a@example.com", "password")
    if constants is not None:
        site = {"title": "Shop", "core": "*", "theme": "astra", "themes": {"astra": "*"}, "constants": constants}
        manifest.write_text(yaml.safe_dump(site))
    return warn_of_own_salts(ShopConfig("http://shop", str(manifest), "key", owner, str(folder)), live or Lock())


def test_the_salts_of_an_imported_shop_are_named(tmp_path: Path) -> None:
    (warning,) = list_warnings(tmp_path, {"NONCE_SALT": {"file": "/salt"}, "ERP_TOKEN": {"file": "/token"}})
    assert "sets NONCE_SALT. Remove" in warning


def test_salts_that_a_restore_has_brought_back_are_named(tmp_path: Path) -> None:
    live = Lock({f"site/constants/{name}": Locked("", "", "c" * 64) for name in ("AUTH_KEY", "ERP_TOKEN")})
    (warning,) = list_warnings(tmp_path, {}, live)
    assert "the live release sets AUTH_KEY. Deploy" in warning


def test_salts_that_derive_from_the_shop_key_need_no_warning(tmp_path: Path) -> None:
    assert list_warnings(tmp_path, {"WP_POST_REVISIONS": 10}) == []


def test_a_manifest_that_cannot_be_read_is_no_proof(tmp_path: Path) -> None:
    assert "cannot be read" in list_warnings(tmp_path, None)[0]
