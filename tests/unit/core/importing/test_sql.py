"""Splitting dumps, replacing URLs and reading wp-config.php."""

import io

import pytest

from thems_jobs.core.importing import sql, wp_config
from thems_jobs.core.importing.sql import Rows
from thems_jobs.core.importing.urls import UrlRewriter

DUMP = rb"""/*M!999999\- enable the sandbox mode */
-- it's a comment;
# another's
/*!40101 SET NAMES utf8mb4 */;
CREATE TABLE `a;b` (`c` int DEFAULT -1 COMMENT 'it''s; -- not') /* ; */;
INSERT INTO `a;b` VALUES (1,'x;\';'),(2,"y;");
DELIMITER ;;
CREATE TRIGGER t BEFORE DELETE ON a FOR EACH ROW BEGIN SET @a = 1; END;;
DELIMITER ;
INSERT INTO b (`x)`, y) VALUES
(3, 'two
lines;');
-- the end"""
STATEMENTS = [
    b"/*!40101 SET NAMES utf8mb4 */",
    b"CREATE TABLE `a;b` (`c` int DEFAULT -1 COMMENT 'it''s; -- not') /* ; */",
    Rows("a;b", b"", rb"""(1,'x;\';'),(2,"y;")"""),
    DUMP[DUMP.index(b"DELIMITER") : DUMP.index(b"INSERT INTO b")],
    Rows("b", b"(`x)`, y)", b"(3, 'two\nlines;')"),
]
REWRITER = UrlRewriter(["http://old.example", "http://old.example/wp"], "https://new.test", "/var/www")


@pytest.mark.parametrize("size", [1, 2, 3, 7, 10_000])
def test_a_dump_is_split_the_same_way_wherever_a_read_ends(size: int) -> None:
    stream = io.BytesIO(DUMP)
    assert [*sql.split_dump(lambda _: stream.read(size))] == STATEMENTS


def test_statements_with_one_row_each_are_joined() -> None:
    rows = [b"(1,'a')", rb"(2,';\nINSERT INTO `t` VALUES ')", b"(3,'b;\nINSERT INTO `t` VALUES ')", b"(4,NULL)"]
    found = [*sql.split_dump(io.BytesIO(b"".join(b"INSERT INTO `t` VALUES %s;\n" % row for row in rows)).read)]
    assert found == [Rows("t", b"", b",".join(rows[:2])), Rows("t", b"", b",".join(rows[2:]))]


def test_a_dump_that_ends_within_a_statement_is_an_error() -> None:
    with pytest.raises(ValueError, match="within a statement"):
        [*sql.split_dump(io.BytesIO(b"INSERT INTO t VALUES ('a;").read)]


def test_every_byte_survives_quoting() -> None:
    value = bytes(range(256)) + b"''\\\\"
    assert [*sql.parse_rows(b"(1, %s, NULL)" % sql.quote(value))] == [[b"1", value, b"NULL"]]


@pytest.mark.parametrize(("old", "new"), [
    (") ENGINE=Aria PAGE_CHECKSUM=1 ROW_FORMAT=PAGE", ") ENGINE=InnoDB  "),
    ("(`ENGINE=a` text COMMENT 'ENGINE=b') ENGINE=MyISAM", "(`ENGINE=a` text COMMENT 'ENGINE=b') ENGINE=InnoDB"),
    (") DEFAULT CHARSET=utf8mb4", ") DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci"),
    (") DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_0900_ai_ci", ") DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_0900_ai_ci"),
    ("(`my_row_id` bigint /*!80023 INVISIBLE */)", "(`my_row_id` bigint INVISIBLE)"),
])  # fmt: skip
def test_a_table_is_converted(old: str, new: str) -> None:
    assert sql.convert_table(old.encode()).decode() == new


@pytest.mark.parametrize(("old", "new"), [
    ("See http://old.example.", "See https://new.test."),
    ("https://old.example/hat //old.example/wp/wp-admin", "https://new.test/hat //new.test/wp-admin"),
    ("http://old.example/wp-content/a.jpg", "https://new.test/wp-content/a.jpg"),
    ("http://old.example.org http://old.example:8080 http://my.old.example ada@old.example", None),
    (r'{"a":"http:\/\/old.example\/hat"}', r'{"a":"https:\/\/new.test\/hat"}'),
    ("?to=http%3A%2F%2Fold.example%2Fhat", "?to=https%3A%2F%2Fnew.test%2Fhat"),
    ("/var/www/wp-content/uploads/a.pdf /var/www/other", "/srv/shop/current/wp-content/uploads/a.pdf /var/www/other"),
    ('O:3:"Hat":1:{s:1:"a";s:23:"é";http://old.example;";}', 'O:3:"Hat":1:{s:1:"a";s:21:"é";https://new.test;";}'),
    ('s:36:"a:1:{i:0;s:18:"http://old.example";}";', 's:34:"a:1:{i:0;s:16:"https://new.test";}";'),
    ('C:3:"Hat":26:{s:18:"http://old.example";}', 'C:3:"Hat":24:{s:16:"https://new.test";}'),
    (r'a:1:{i:0;s:22:""http:\/\/old.example"";}', r'a:1:{i:0;s:20:""https:\/\/new.test"";}'),
    ('a:1:{i:0;s:20:"€ http://old.example";}', 'a:1:{i:0;s:18:"€ https://new.test";}'),  # counted in latin1
    ('a:1:{i:0;s:5:"http://old.example";}', None),
])  # fmt: skip
def test_a_url_is_replaced(old: str, new: str | None) -> None:
    before, after = old.encode(), (new or old).encode()
    assert REWRITER.rewrite_value(before) == after
    for write in (sql.quote, lambda value: b"X'%s'" % value.hex().upper().encode()):
        rows = b"(1,'it''s',%s),(2,'\\\\',%s)"
        assert REWRITER.rewrite_rows(rows % (write(before), write(before))) == rows % (write(after), write(after))


def test_constants_are_read_and_sorted() -> None:
    config = wp_config.parse(r"""<?php
        define( 'AUTH_KEY', 'a\'b // c\n' ); define("TOKEN", "x\$y"); /* define('OFF', 1); */ # define('OFF', 2);
        define('REVISIONS', 5); define('SSL', TRUE); define('WP_MEMORY_LIMIT', '256M'); define('DB_PASSWORD', 'p');
        define('API', getenv('API')); define('JOINED', 'a' . 'b'); define('LOG', '/var/www/log');
        if ($a) define('MODE', 1); else define('MODE', 2);
        $table_prefix = 'shp7_';""")
    found = wp_config.sort_constants(config, "/var/www")
    assert (config.prefix, found.plain) == ("shp7_", {"REVISIONS": 5, "SSL": True, "WP_MEMORY_LIMIT": "256M"})
    assert (found.secret["AUTH_KEY"], found.secret["TOKEN"]) == (r"a'b // c\n", "x$y")
    assert found.secret["NONCE_SALT"] == wp_config.UNSET_KEY
    assert (found.dropped, found.manual) == (("DB_PASSWORD",), ("API", "JOINED", "MODE", "LOG"))
