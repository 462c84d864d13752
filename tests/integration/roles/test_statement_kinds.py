"""Unit tests of the db.php drop-in: which statements a reader may run. They need PHP, but no database."""

import json
import subprocess

import pytest

from thems_jobs import resources

CLASSIFY = """
class wpdb {{ function __construct() {{}} }}
foreach (['USER', 'PASSWORD', 'NAME', 'HOST'] as $name) {{ define("DB_$name", ''); }}
putenv('THEMS_SITE=data:,{{"database":{{}}}}');
require '{}';
$classify = fn($query) => Thems\\Database\\classify(Thems\\Database\\strip($query))->name;
echo json_encode(array_map($classify, json_decode(stream_get_contents(STDIN))));
"""
KINDS = {
    "Read": [
        "SELECT option_value FROM wp_options WHERE option_name = 'a' LIMIT 1",
        "\n\t select 1",
        "(SELECT 1) UNION (SELECT 2)",
        "/* cached */ -- by a plugin\n# and another\nSELECT 1",
        "WITH paid AS (SELECT id FROM orders) SELECT * FROM paid",
        "SELECT SQL_CALC_FOUND_ROWS ID FROM wp_posts",
        "SELECT FOUND_ROWS()",
        "SELECT ID FROM wp_users WHERE user_email = 'ada@example.com'",
        "SELECT ID FROM wp_posts WHERE post_title LIKE '%it\\'s time for update%' OR post_title = \"GET_LOCK()\"",
        "SELECT 'it''s', 'a\\\\', '@'",
        "SELECT `row_count`, last_insert_id_of_import FROM imports",
        "SELECT '" + "long \\' text " * 200_000 + "'",
        "SHOW FULL COLUMNS FROM `wp_posts`",
        "SHOW TABLES LIKE 'wp_%'",
        "DESCRIBE wp_posts",
    ],
    "Write": [
        "INSERT INTO t (email) VALUES ('ada@example.com') ON DUPLICATE KEY UPDATE n = n + 1",
        "INSERT INTO reserved SELECT 1 FROM stock WHERE id = 1 FOR UPDATE",
        "update t set a = 'SELECT'",
        "/* SELECT */ DELETE FROM t",
        "REPLACE INTO t VALUES (1)",
    ],
    "Session": [
        "START TRANSACTION",
        "BEGIN",
        "COMMIT",
        "SET SESSION SQL_BIG_SELECTS=1",
        "CREATE TEMPORARY TABLE t (a INT)",
        "LOCK TABLES t WRITE",
        "CALL refresh()",
        "USE other",
        "SELECT * FROM t FOR UPDATE SKIP LOCKED",
        "SELECT * FROM t FOR /* the stock */\nUPDATE",
        "SELECT * FROM t FOR SHARE",
        "SELECT * FROM t LOCK IN SHARE MODE",
        "SELECT '#', '--', '/*' FROM t FOR UPDATE -- */",
        "SELECT 5--1 FROM t FOR UPDATE",
        "SELECT * FROM t /*!50000 FOR UPDATE */",
        "SELECT CONCAT(GET_LOCK('a', 0), 'b')",
        "SELECT IS_FREE_LOCK('a')",
        "SELECT LAST_INSERT_ID()",
        "SELECT ROW_COUNT()",
        "SELECT NEXTVAL(numbers)",
        "SELECT @number := 1",
        "SELECT id INTO @id FROM t",
        "UPDATE t SET n = @n := n + 1",
        "SHOW WARNINGS",
        "SHOW VARIABLES LIKE 'max_allowed_packet'",
        "",
    ],
}


@pytest.mark.parametrize("kind", KINDS)
def test_statements_are_classified(kind: str) -> None:
    code = CLASSIFY.format(resources.find_resource("wordpress", "release", "wp-content", "db.php"))
    done = subprocess.run(
        ["php", "-r", code], input=json.dumps(KINDS[kind]), capture_output=True, text=True, check=True
    )
    found = dict(zip(KINDS[kind], json.loads(done.stdout), strict=True))
    assert {query[:100]: other for query, other in found.items() if other != kind} == {}
