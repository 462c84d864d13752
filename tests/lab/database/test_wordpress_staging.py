"""Of two plugin updates, one has a JavaScript error that PHP cannot see. The staging test blocks that one.

The staging test also pays an order through the fake PayU.
"""

import re
import subprocess
from pathlib import Path

import pytest
import yaml

from tests.lab.database_shop import DatabaseShop
from tests.lab.wordpress_shop import Browser, releases, shopping
from thems_jobs.config.site_file import get_lock_path, read_lock
from thems_jobs.ops.shop.staging import PAYMENT

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(1500)]

MAIN = """<?php
/*
Plugin Name: {name}
Version: {version}
*/
add_action('wp_footer', fn() => print('{name} {version}{more}'));
"""


def publish(folder: Path, name: str, version: str, more: str = "") -> str:
    """Tag a version in a plugin's repository; return the repository's URL."""
    folder = folder / name
    folder.mkdir(exist_ok=True)
    (folder / f"{name}.php").write_text(MAIN.format(name=name, version=version, more=more))
    who = ["-c", "user.name=Ada", "-c", "user.email=ada@example.com"]
    for command in (["init", "-q"], ["add", "."], [*who, "commit", "-qm", version], ["tag", f"v{version}"]):
        subprocess.run(["git", "-C", folder, *command], check=True)
    return f"file://{folder}"


def test_the_version_that_breaks_the_shop_is_blocked_and_the_other_is_deployed(
    installed: DatabaseShop, tmp_path: Path
) -> None:
    shop, path = installed, installed.layout.site / "site.yaml"
    site = yaml.safe_load(path.read_text())
    for name in ("hats", "bags"):
        site["plugins"][name] = {"git": publish(tmp_path, name, "1.0")}
    site["plugins"]["thems-payu"] = {"folder": "plugins/thems-payu"}
    path.write_text(yaml.safe_dump(site))
    with shopping(shop):
        shop.run("wordpress-update", "--yes")
        before = releases(shop)
        publish(tmp_path, "hats", "2.0", "<script>missingFunction()</script>")
        publish(tmp_path, "bags", "2.0")
        run = shop.run("wordpress-update", "--yes", exit_code=6)
        assert "missingFunction is not defined" in run.said
        assert re.search(r"still running: .* test-release \(.*: bisecting, with . of 2 updates\)", run.said)
        assert "The cause is hats 2.0, which is now blocked" in run.said
        assert releases(shop) == before
        run = shop.run("wordpress-update", "--yes")
    tried = [page["page"] for step in run.report["steps"] for page in step["screenshots"]]
    assert tried[-1] == PAYMENT, "the staging test paid no order"
    assert not run.report["warnings"]
    assert {key: read_lock(get_lock_path(path)).parts[f"plugins/{key}"].version for key in ("hats", "bags")} == {
        "hats": "1.0", "bags": "2.0"
    }  # fmt: skip
    page = Browser(shop).visit("GET", "/").text
    assert "hats 1.0" in page
    assert "bags 2.0" in page
