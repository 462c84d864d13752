"""The release's wp-config.php with real PHP, against a database proxy that accepts one password at a time."""

import json
import os
import subprocess
from pathlib import Path

from tests.support.bundled_files import write_bundled_files
from tests.support.mysql_wire import NONE, Wires


def page(folder: Path) -> str:
    """Load wp-config.php as a request does and return the database password in use."""
    done = subprocess.run(
        ["php", write_bundled_files(folder)],
        capture_output=True, text=True, check=False,
        env={**os.environ, "THEMS_SITE": str(folder / "settings.json"), "TMPDIR": str(folder)},
    )  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_the_old_password_is_used_until_the_proxy_accepts_the_new_one(tmp_path: Path) -> None:
    wires, known = Wires(tmp_path), {"shop": "old"}
    try:
        address = wires.serve_openly(lambda _: NONE, known).address
        (tmp_path / "wp-settings.php").write_text("<?php echo DB_PASSWORD;")
        for name, password in {"settings.json.before": "old", "settings.json": "new"}.items():
            database = {"address": address, "name": "shop", "user": "shop", "password": password}
            site = {"address": "http://shop.example.com", "key": "long", "database": database}
            (tmp_path / name).write_text(json.dumps(site))
        assert page(tmp_path) == "old"
        known["shop"] = "new"
        assert page(tmp_path) == "new"
        known["shop"] = "old"
        assert page(tmp_path) == "new", "the password is still probed after the switch"
    finally:
        wires.close()


def test_wordfence_gets_the_credentials_that_it_cannot_find_in_the_text_of_wp_config(tmp_path: Path) -> None:
    plugin = tmp_path / "wp-content" / "mu-plugins" / "thems-wordfence.php"
    (tmp_path / "wp-settings.php").write_text(
        f"<?php define('WP_PLUGIN_DIR', __DIR__); define('WFWAF_DB_NAME', 'own'); require '{plugin}';"
        "echo json_encode(get_defined_constants(true)['user']);"
    )
    database = {"address": "db:3306", "name": "shop", "user": "shop", "password": "secret", "ca_file": "/ca.pem"}
    (tmp_path / "settings.json").write_text(json.dumps({"address": "http://a", "key": "long", "database": database}))
    assert "WFWAF_DB_PASSWORD" not in json.loads(page(tmp_path))
    (tmp_path / "wordfence").mkdir()
    found = {name[6:]: value for name, value in json.loads(page(tmp_path)).items() if name.startswith("WFWAF_")}
    assert found == {
        "STORAGE_ENGINE": "mysqli", "DB_HOST": "db:3306", "DB_NAME": "own", "DB_USER": "shop", "DB_PASSWORD": "secret",
        "MYSQL_CLIENT_FLAGS": 2048, "DB_SSL_CA_CERTIFICATE": "/ca.pem",
    }  # fmt: skip
