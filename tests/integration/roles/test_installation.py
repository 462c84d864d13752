"""WordPress' installation is killed before one of its writes, as by a power cut. The next run must finish it."""

import json
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import pytest

from tests.support.local_database import LocalDatabase
from tests.support.loopback_shop import ADMINISTRATOR, LoopbackShop, run_database
from tests.support.sampling import sample

pytestmark = pytest.mark.timeout(1800)

# Logs each write, and dies before the one whose number is in the file `kill-at`.
KILLER = r"""<?php
add_filter('query', function ($query) {
    static $writes = 0;
    if (preg_match('/^\s*(CREATE|ALTER|INSERT|UPDATE|DELETE|REPLACE)\b/i', $query)) {
        if (++$writes === (int) file_get_contents(ABSPATH . '../kill-at')) {
            posix_kill(getmypid(), 9);
        }
        file_put_contents(ABSPATH . '../writes', json_encode($query) . "\n", FILE_APPEND);
    }
    return $query;
});
"""
DESCRIBE = """
global $wpdb;
$options = ['blogname', 'admin_email', 'permalink_structure', 'default_role', 'db_version', 'thems_installing'];
$tables = ['users', 'posts', 'comments', 'terms', 'term_taxonomy', 'term_relationships'];
echo json_encode([
    'options' => array_combine($options, array_map('get_option', $options)),
    'rows' => array_combine($tables, array_map(fn($t) => $wpdb->get_var("SELECT COUNT(*) FROM wp_$t"), $tables)),
    'roles' => array_map(fn($role) => count($role['capabilities']), wp_roles()->roles),
    'is_admin' => user_can(wp_authenticate('admin', 'PASSWORD'), 'manage_options'),
]);
""".replace("PASSWORD", ADMINISTRATOR["password"])


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LoopbackShop]:
    shop = LoopbackShop(tmp_path_factory.mktemp("shop"))
    with run_database(shop.home / "database", shop.database_port):
        shop.configure()
        shop.make_release()
        manifest = shop.release / ".release.json"  # WooCommerce would add its own pages as soon as it is loaded
        manifest.write_text(json.dumps(json.loads(manifest.read_text()) | {"plugins": []}))
        (shop.release / "wp-content" / "mu-plugins" / "killer.php").write_text(KILLER)
        yield shop


def run_sql(shop: LoopbackShop, *statements: str) -> Any:
    """Return the rows of the last statement."""
    with LocalDatabase(shop.home / "database").connect() as link:
        cursor = link.cursor()
        for statement in statements:
            cursor.execute(statement)
        return cursor.fetchall()


def install(shop: LoopbackShop, kill_at: int = 0) -> dict[str, Any]:
    """Install into an empty database. Return the result; {} if PHP was killed before its write number `kill_at`."""
    run_sql(shop, "DROP DATABASE shop", "CREATE DATABASE shop")
    (shop.home / "writes").unlink(missing_ok=True)
    (shop.home / "kill-at").write_text(str(kill_at))
    result = {}
    with suppress(IndexError):  # it has printed nothing
        result = shop.run("schema")
    (shop.home / "kill-at").write_text("0")
    return result


def test_a_killed_installation_is_finished_by_the_next_run(
    shop: LoopbackShop, capsys: pytest.CaptureFixture[str]
) -> None:
    assert install(shop)["installed"]
    assert "WordPress database error" not in capsys.readouterr().err
    writes = [json.loads(line) for line in (shop.home / "writes").read_text().splitlines()]
    clean = json.loads(shop.php(DESCRIBE))
    assert (clean["is_admin"], clean["rows"]["posts"], clean["options"]["blogname"]) == (True, "0", "Shop")
    # Always: between two tables, before the roles, and before the sample content is removed.
    marks = ("CREATE TABLE wp_options", "wp_user_roles", "DELETE FROM `wp_posts`")
    chosen = {next(number for number, query in enumerate(writes, 1) if mark in query) for mark in marks}
    for number in sorted({*chosen, *sample(range(1, len(writes) + 1), 3)}):
        where = f"killed before write {number}: {writes[number - 1][:80]}"
        assert install(shop, kill_at=number) == {}, where
        assert "error" not in (result := shop.run("schema")), f"{where}: {result}"
        assert json.loads(shop.php(DESCRIBE)) == clean, where
    assert not shop.run("schema")["installed"], "a finished installation was repeated"


def test_the_error_is_the_message_of_wordpress_page_without_its_styles(shop: LoopbackShop) -> None:
    (plugin := shop.release / "wp-content" / "mu-plugins" / "dies.php").write_text("<?php wp_die('No licence key.');")
    try:
        assert "No licence key." in shop.run("schema")["error"]
    finally:
        plugin.unlink()


@pytest.mark.parametrize("damage", ["DROP TABLE wp_options", "DELETE FROM wp_options WHERE option_name = 'siteurl'"])
def test_a_damaged_shop_is_not_taken_for_an_unfinished_installation(shop: LoopbackShop, damage: str) -> None:
    install(shop)
    shop.php("wp_insert_post(['post_title' => 'Terms', 'post_type' => 'page']);")
    run_sql(shop, "USE shop", damage)
    assert "thems-jobs restore" in shop.run("schema")["error"]
    assert run_sql(shop, "SELECT post_title FROM shop.wp_posts") == (("Terms",),)
