"""The anonymizer's SQL on MariaDB and MySQL, with awkward tables. `tests/payu` has it on a real shop."""

import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.anonymizing import build_anonymizer, create_database
from tests.support.loopback_shop import run_database
from tests.support.mysql_server import create_server
from tests.support.ports import free_port
from thems_jobs.clients.mysql.shell import SqlShell
from thems_jobs.core.anonymize.options import mask_option
from thems_jobs.core.importing.urls import UrlRewriter
from thems_jobs.core.schema.anonymize import Rules
from thems_jobs.errors import StepFailed

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="NOT RUN: the MySQL server of the tests needs root")

SCHEMA = r"""
SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO';
CREATE TABLE wp_options (option_id BIGINT PRIMARY KEY, option_name VARCHAR(191), option_value LONGTEXT,
    autoload VARCHAR(20)) CHARSET utf8mb4;
INSERT INTO wp_options VALUES (1, 'banner', 'a:1:{s:3:"url";s:22:"https://shop.example/a";}', 'yes'),
    (2, 'smtp_password', 'hunter2', 'no'), (3, 'own_token', 'needed', 'no'), (4, '_transient_x', 'y', 'no');
CREATE TABLE `wp_odd``; one` (id INT AUTO_INCREMENT PRIMARY KEY, `te'xt` TEXT, old VARCHAR(9) CHARSET latin1,
    bytes BLOB, flag BIT(3), at TIMESTAMP NULL, zero DATETIME, price DECIMAL(9, 2), twice INT AS (price * 2))
    CHARSET utf8mb4;
INSERT INTO `wp_odd``; one` (id, `te'xt`, old, bytes, flag, at, zero, price) VALUES
    (0, 'it''s \\ "a"\r\n\t\0; ż', 'é', X'00FF0A27', 5, '2026-03-29 01:30:00', '0000-00-00', 1.5),
    (1, '', NULL, '', NULL, NULL, NULL, NULL);
CREATE TABLE wp_letters (id INT PRIMARY KEY, email VARCHAR(99) UNIQUE, note TEXT, born DATE, list CHAR(9));
INSERT INTO wp_letters VALUES (1, 'Ada@example.com', 'private', '1990-01-02', 'news'), (2, '', NULL, NULL, 'sale');
CREATE TABLE wp_usermeta (umeta_id BIGINT PRIMARY KEY, user_id BIGINT, meta_key VARCHAR(255), meta_value LONGTEXT)
    CHARSET utf8mb4 COLLATE utf8mb4_unicode_520_ci;
INSERT INTO wp_usermeta VALUES (1, 1, 'billing_email', 'ada@example.com'), (2, 1, 'size_top', 'M'),
    (3, 1, 'sizeXtop', 'private'), (4, 1, NULL, 'private'), (5, 1, 'size_token', 'mine');
CREATE TABLE other (id INT PRIMARY KEY);
INSERT INTO other VALUES (1);
CREATE VIEW wp_all AS SELECT * FROM wp_letters;
"""
RULES = Rules(
    tables={"odd`; one": "keep", "letters": {"email": "email", "born": "blank", "list": "keep", "typo": "name"}},
    user_meta={"size_*": "keep"},
    options={"own_token": "keep"},
)
ODD = "SELECT id, HEX(`te'xt`), HEX(old), HEX(bytes), flag + 0, at, zero, price, twice FROM `wp_odd``; one`;"
FLAVOURS = ("mariadb", "mysql")


@pytest.fixture(scope="module")
def sockets(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Path]]:
    homes = {flavour: tmp_path_factory.mktemp(flavour) for flavour in FLAVOURS}
    with run_database(homes["mariadb"], free_port()), create_server(homes["mysql"]).run():
        yield {flavour: home / "socket" for flavour, home in homes.items()}


@pytest.fixture(params=FLAVOURS)
def live(request: pytest.FixtureRequest, sockets: dict[str, Path]) -> SqlShell:
    (shell := create_database(sockets[request.param], "live")).run(SCHEMA)
    return shell


def select(shell: SqlShell, query: str) -> list[list[str]]:
    return [line.decode().removesuffix("\n").split("\t") for line in shell.run(query)]


@pytest.mark.parametrize("target", FLAVOURS)
def test_a_dump_loads_into_both_servers(live: SqlShell, sockets: dict[str, Path], target: str) -> None:
    anonymizer, copy = build_anonymizer(live, RULES), create_database(sockets[target], "copy")
    list(copy.stream(anonymizer.stream_dump(UrlRewriter(["https://shop.example"], "https://try.shop.example"))))
    assert copy.run(ODD) == live.run(ODD)
    assert select(copy, "SELECT option_name, option_value FROM wp_options ORDER BY option_id") == [
        ["banner", 'a:1:{s:3:"url";s:26:"https://try.shop.example/a";}'],
        ["smtp_password", ""], ["own_token", "needed"],
    ]  # fmt: skip
    (email, *first), second = select(copy, "SELECT email, note, born, list FROM wp_letters ORDER BY id")
    assert (email[16:], first, second) == ("@example.invalid", ["", "0000-00-00", "news"], ["", "NULL", "NULL", "sale"])
    assert select(copy, "SELECT meta_value FROM wp_usermeta ORDER BY umeta_id") == [[email], ["M"], ["mine"]]
    assert copy.run("SELECT * FROM other") == []
    assert anonymizer.report.describe() == [
        "Tables without a rule are empty: other.",
        "Columns without a rule are blank: letters.note.",
        "Meta keys of users without a rule are left out: , sizeXtop.",
        "These rules of the site manifest match nothing: letters.typo.",
    ]


def test_a_waiting_list_in_a_products_meta_data_loses_its_addresses(live: SqlShell, sockets: dict[str, Path]) -> None:
    live.run("""
        CREATE TABLE wp_posts (ID BIGINT PRIMARY KEY, post_type VARCHAR(20));
        CREATE TABLE wp_postmeta (meta_id BIGINT PRIMARY KEY, post_id BIGINT, meta_key VARCHAR(255), meta_value TEXT);
        INSERT INTO wp_posts VALUES (7, 'product');
        INSERT INTO wp_postmeta VALUES (1, 7, 'waiting', 'a:1:{i:0;s:15:"ada@example.com";}'), (2, 7, 'price', NULL),
            (3, 7, 'maker', 'info@example.com'), (4, 7, 'logo', 'logo@2x.png');
    """)
    copy = create_database(sockets["mariadb"], "copy")
    list(copy.stream(build_anonymizer(live, Rules(post_meta={"maker": "keep"})).stream_dump()))
    assert select(copy, "SELECT meta_value FROM wp_postmeta WHERE post_id = 7 ORDER BY meta_id") == [
        ['a:1:{i:0;s:21:"staff@example.invalid";}'], ["NULL"], ["info@example.com"], ["logo@2x.png"]
    ]  # fmt: skip


def test_two_dumps_cannot_be_linked(live: SqlShell) -> None:
    first, second = (b"".join(build_anonymizer(live, RULES).stream_dump()) for _ in range(2))
    assert first != second


def test_a_staging_database_is_scrubbed_in_place(live: SqlShell) -> None:
    before = live.run(ODD)
    build_anonymizer(live, RULES).scrub()
    assert live.run(ODD) == before
    assert select(live, "SELECT option_value FROM wp_options WHERE option_id > 1") == [[""], ["needed"]]
    ((email, note),) = select(live, "SELECT email, note FROM wp_letters WHERE id = 1")
    assert (email[16:], note) == ("@example.invalid", "private")
    assert select(live, "SELECT meta_value FROM wp_usermeta WHERE umeta_id < 4") == [[email], ["M"], ["private"]]


def test_a_database_without_wordpress_is_refused(live: SqlShell) -> None:
    with pytest.raises(StepFailed, match="no WordPress with the table prefix shop_"):
        next(build_anonymizer(live, prefix="shop_").stream_dump())


def test_an_error_quotes_no_data(live: SqlShell) -> None:
    with pytest.raises(StepFailed, match="Duplicate entry …") as raised:
        live.run("INSERT INTO wp_letters (id, email) VALUES (3, 'Ada@example.com');")
    assert "Ada" not in str(raised.value)


def test_php_reads_a_masked_option() -> None:
    value = """['title' => 'password', 'size' => 3, 'api_key' => 'a', 7 => ['meta_key' => 'colour', 'pass' => 'b'],
        'tokens' => [1 => 'c', 'deep' => (object) ['x' => 'd']], 'after' => 'ż',
        'inner' => serialize(['pwd' => 'e'])]"""
    stored = subprocess.run(["php", "-r", f"echo serialize({value});"], capture_output=True, check=True).stdout
    read = ["php", "-r", "echo json_encode(unserialize(stream_get_contents(STDIN)));"]
    shown = subprocess.run(read, input=mask_option(b"settings", stored), capture_output=True, check=True).stdout
    assert json.loads(shown) == {
        "title": "password", "size": 3, "api_key": "", "7": {"meta_key": "colour", "pass": ""},
        "tokens": {"1": "", "deep": {"x": ""}}, "after": "ż", "inner": 'a:1:{s:3:"pwd";s:0:"";}',
    }  # fmt: skip
