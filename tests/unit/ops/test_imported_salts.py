"""Whether a site manifest has the salts of the shop that is imported."""

from dataclasses import replace
from pathlib import Path

from thems_jobs.core.importing.old_shop import OldShop, Schema
from thems_jobs.core.importing.wp_config import WpConfig
from thems_jobs.core.shop.extras import KEYS
from thems_jobs.core.shop.manifest import Manifest
from thems_jobs.ops.importing.code import has_other_salts


def test_the_salts_of_another_shop_are_found(tmp_path: Path) -> None:
    salts, key_file = {name: f" {name} of the old shop " for name in KEYS}, str(tmp_path / "shop-key")
    for name, value in salts.items():
        (tmp_path / name).write_text(f"{value}\n")
    site = Manifest("Shop", "silk", constants={name: {"file": str(tmp_path / name)} for name in KEYS})
    old = OldShop("wp_", {}, Schema(), WpConfig("wp_", salts))
    assert not has_other_salts(old, site, key_file)
    assert has_other_salts(replace(old, config=WpConfig("wp_", salts | {"NONCE_SALT": "other"})), site, key_file)
    assert has_other_salts(old, Manifest("Shop", "silk"), key_file)
    assert not has_other_salts(replace(old, config=None), site, key_file), "an export without wp-config.php"
