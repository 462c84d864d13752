"""A small old shop with awkward tables, and an empty database to import it into."""

import os
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pymysql
import pytest

from tests.support import fake_wordpress_org as org
from tests.support.local_database import LocalDatabase
from tests.support.loopback_shop import run_database
from tests.support.old_site import ODD_TABLES, PREFIX, OldSite, build_ssh_command, run_old_site
from tests.support.ports import free_port
from thems_jobs.clients.mysql.shop_database import SETTINGS, ShopDatabase

OLD_URL, NEW_URL = "http://old.example", "https://www.maison.example"
WIDGET = f'a:1:{{s:4:"link";s:22:"{OLD_URL}/hat";}}'
WORDPRESS = f"""
CREATE TABLE {PREFIX}options (
    option_id BIGINT AUTO_INCREMENT PRIMARY KEY, option_name VARCHAR(191) UNIQUE, option_value LONGTEXT
) DEFAULT CHARSET=utf8mb4;
INSERT INTO {PREFIX}options (option_name, option_value) VALUES ('home', '{OLD_URL}'), ('siteurl', '{OLD_URL}'),
    ('blogname', 'Maison'), ('template', 'silk'), ('stylesheet', 'silk'), ('widget', '{WIDGET}'), ('active_plugins',
    'a:4:{{i:0;s:13:"hats/hats.php";i:1;s:13:"bags/bags.php";i:2;s:7:"erp.php";i:3;s:27:"updraftplus/updraftplus.php";}}');
CREATE TABLE {PREFIX}users (ID INT PRIMARY KEY, user_login TEXT, user_pass TEXT, user_nicename TEXT, user_email TEXT);
INSERT INTO {PREFIX}users VALUES (1, 'owner', '', '', 'owner@old.example'), (2, 'ada', '', '', 'ada@example.com');
CREATE TABLE {PREFIX}usermeta (umeta_id INT PRIMARY KEY, user_id INT, meta_key TEXT, meta_value TEXT);
INSERT INTO {PREFIX}usermeta VALUES (1, 1, '{PREFIX}capabilities', 'a:1:{{s:13:"administrator";b:1;}}'),
    (2, 2, 'description', '"administrator"');
CREATE TABLE {PREFIX}postmeta (meta_id INT PRIMARY KEY, post_id INT, meta_key TEXT, meta_value TEXT);
CREATE TABLE {PREFIX}posts (
    ID BIGINT AUTO_INCREMENT PRIMARY KEY, post_type TEXT, post_status TEXT, post_date_gmt DATE, post_modified_gmt DATE
);
INSERT INTO {PREFIX}posts (ID, post_type, post_status) VALUES (1, 'page', 'publish'),
    (5000, 'shop_order', 'wc-completed'), (900000, 'shop_order', 'wc-on-hold');
CREATE TABLE blog_options (id INT); CREATE TABLE blog_posts (id INT); CREATE TABLE blog_usermeta (id INT);
CREATE TRIGGER count_labels BEFORE DELETE ON {PREFIX}posts FOR EACH ROW SET @deleted = 1;
"""
PUBLISHED = {
    "wordpress": ("6.9.1", org.core("6.9.1")), "plugins/hats": ("1.0", org.plugin("hats", "1.0")),
    "plugins/bags": ("2.0", org.plugin("bags", "2.0")), "themes/silk": ("3.0", org.theme("silk", "3.0")),
    "plugins/updraftplus": ("1.0", org.plugin("updraftplus", "1.0")),
}  # fmt: skip
OWN_FILES = {
    "wp-content/plugins/bags/tweak.php": "<?php // ours", "wp-content/plugins/hats/error_log": "a log",
    "wp-content/plugins/erp.php": org.plugin("erp", "0.3")["erp.php"], "wp-content/plugins/unused/unused.php": "<?php",
    "wp-content/mu-plugins/tweaks.php": "<?php", "ads.txt": "none", "wp-content/uploads/2019/01/żółć hat.jpg": "a hat",
    "wp-content/uploads/2019/tool.php": "<?php echo 'harmless';", "wp-content/uploads/invoices/index.php": "<?php",
    "wp-content/uploads/invoices/.htaccess": "deny from all", "wp-content/uploads/invoices/1.pdf": "an invoice",
}  # fmt: skip


@pytest.fixture(scope="package", params=["mariadb", pytest.param("mysql", marks=pytest.mark.nightly)])
def old_server(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[OldSite]:
    if not shutil.which("php") or not shutil.which("mariadbd") or (request.param == "mysql" and os.geteuid()):
        pytest.skip("not run: it needs php, mariadbd, and root for MySQL")
    home = tmp_path_factory.mktemp("old")
    with run_old_site(home, OLD_URL, request.param) as site, pytest.MonkeyPatch.context() as patch:
        patch.setenv("THEMS_IMPORT_SSH", build_ssh_command(home))
        yield site


@pytest.fixture
def site(old_server: OldSite) -> OldSite:
    """The old shop, as new for each test."""
    old_server.run_sql("DROP DATABASE old; CREATE DATABASE old")
    old_server.run_sql(WORDPRESS + ODD_TABLES.format(prefix=PREFIX, url=OLD_URL))
    shutil.rmtree(old_server.root)
    old_server.write_config()
    for key, (_, files) in PUBLISHED.items():
        old_server.write({name if key == "wordpress" else f"wp-content/{key}/{name}": files[name] for name in files})
    old_server.write(OWN_FILES)
    return old_server


@pytest.fixture(scope="package")
def new_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Path, int]]:
    folder, port = tmp_path_factory.mktemp("new"), free_port()
    with run_database(folder, port):
        yield folder, port


@pytest.fixture
def new(new_server: tuple[Path, int]) -> LocalDatabase:
    """The server with the empty database `shop`."""
    server = LocalDatabase(new_server[0])
    server.query("DROP DATABASE shop")
    server.query("CREATE DATABASE shop")
    return server


@pytest.fixture
def database(new: LocalDatabase, new_server: tuple[Path, int]) -> Iterator[ShopDatabase]:  # noqa: ARG001
    """A session of the shop's account."""
    connection: pymysql.Connection[Any] = pymysql.connect(
        host="127.0.0.1", port=new_server[1], user="shop", password="secret", database="shop", use_unicode=False,
        conv={}, autocommit=True, init_command=SETTINGS,
    )  # fmt: skip
    with connection:
        yield ShopDatabase(connection)


def expect_equal(site: OldSite, new: LocalDatabase) -> None:
    """Assert that the new database has the old one's rows with the new URL, all in InnoDB tables with a primary key."""

    def adapt(value: object) -> object:
        if not isinstance(value, str):
            return value
        return value.replace('s:22:"http', f's:{len(NEW_URL) + 4}:"http').replace(OLD_URL, NEW_URL)

    names = [name for (name,) in site.database.query("SHOW TABLES FROM old") if not name.startswith("blog_")]
    assert {name for (name,) in new.query("SHOW TABLES FROM shop")} == {*names, "thems_import"}
    for name in names:
        rows = [tuple(map(adapt, row)) for row in site.database.query(f"SELECT * FROM old.{name}")]
        assert sorted(new.query(f"SELECT * FROM shop.{name}"), key=repr) == sorted(rows, key=repr), name
    unfit = new.query(
        "SELECT table_name FROM information_schema.tables t WHERE table_schema = 'shop' AND table_type <> 'VIEW' AND"
        " (engine <> 'InnoDB' OR NOT EXISTS (SELECT 1 FROM information_schema.columns c WHERE c.table_schema = 'shop'"
        " AND c.table_name = t.table_name AND column_key = 'PRI'))"
    )
    assert not unfit
