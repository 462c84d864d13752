"""Synchronization with a running database and its uploads, through the agent."""

import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import IO

import pytest

from tests.integration.importing.conftest import NEW_URL, OLD_URL, expect_equal
from tests.support.local_database import LocalDatabase
from tests.support.old_site import PREFIX, OldSite
from thems_jobs.clients.mysql.shop_database import ShopDatabase
from thems_jobs.clients.old_shop.server import Server
from thems_jobs.core.roles.database.orders import PREFIX_QUERY
from thems_jobs.errors import StepFailed, Unreachable
from thems_jobs.ops.importing.checkpoints import Checkpoints
from thems_jobs.ops.importing.source import survey_server
from thems_jobs.ops.importing.sync import DatabaseSync, await_requests
from thems_jobs.ops.importing.uploads import check_media_library, sync_uploads

OTHER_COLLATION = "The cluster lacks a collation of the old shop. Those tables use unicode_520_ci."


@pytest.fixture
def server(site: OldSite) -> Iterator[Server]:
    with closing(Server(site.address)) as opened:
        yield opened


def sync(server: Server, database: ShopDatabase, steps: int = -1) -> DatabaseSync:
    """Run a pass. Interrupt it after that many progress reports."""
    left = iter(range(steps if steps >= 0 else 10**9))

    def report(_: str) -> None:
        if next(left, None) is None:
            raise InterruptedError

    work = DatabaseSync(server, database, survey_server(server), NEW_URL, report)
    work.run(is_final=True)
    return work


def test_a_later_pass_copies_only_what_either_side_has_changed(
    site: OldSite, server: Server, database: ShopDatabase, new: LocalDatabase
) -> None:
    site.run_sql("CREATE TABLE weights (id INT PRIMARY KEY, kg FLOAT); INSERT INTO weights VALUES (1, 1234.5678)")
    new.query("CREATE TABLE shop.wp_posts (id INT)")
    first = sync(server, database)
    expect_equal(site, new)
    ((collation,),) = site.database.query(f"SELECT DISTINCT COLLATION(option_name) FROM old.{PREFIX}options")
    is_known = "0900" not in collation or new.query(f"SHOW COLLATION LIKE '{collation}'")  # MariaDB 10.11 lacks it
    assert (first.warnings, first.copied) == ([] if is_known else [OTHER_COLLATION], first.verified)
    assert new.query("SELECT ROUND(kg, 3) FROM shop.weights") == [(1234.568,)]
    assert (sync(server, database).copied, first.list_changed_tables()) == (0, [])

    site.run_sql(
        f"DELETE FROM {PREFIX}posts WHERE ID = 900000; UPDATE {PREFIX}posts SET post_status = NULL WHERE ID = 5000;"
        f"UPDATE {PREFIX}options SET option_id = 70000 WHERE option_name = 'widget';"
    )
    assert first.list_changed_tables() == [f"{PREFIX}options", f"{PREFIX}posts"]
    site.run_sql("ALTER TABLE labels ADD colour INT; DROP TABLE weights; CREATE TABLE later (id INT)")
    new.query(f"INSERT INTO shop.{PREFIX}users (ID) VALUES (20000)")
    assert 0 < sync(server, database).copied < first.copied
    expect_equal(site, new)


@pytest.mark.nightly
def test_the_ids_of_deleted_orders_are_not_used_again(
    site: OldSite, server: Server, database: ShopDatabase, new: LocalDatabase
) -> None:
    sync(server, database)
    site.run_sql(f"INSERT INTO {PREFIX}posts (ID) VALUES (900009); DELETE FROM {PREFIX}posts WHERE ID = 900009")
    sync(server, database)
    new.query(f"INSERT INTO shop.{PREFIX}posts () VALUES ()")
    assert new.query(f"SELECT MAX(ID) FROM shop.{PREFIX}posts") == [(900010,)]


@pytest.mark.nightly
def test_a_pass_goes_on_wherever_it_was_interrupted(
    site: OldSite, server: Server, database: ShopDatabase, new: LocalDatabase
) -> None:
    for steps in range(1, 100):
        try:
            sync(server, database, steps)
        except InterruptedError:
            continue
        break
    assert steps > 5
    expect_equal(site, new)


@pytest.mark.nightly
def test_a_url_that_no_longer_fits_its_column_is_an_error(
    site: OldSite, server: Server, database: ShopDatabase
) -> None:
    site.run_sql(f"UPDATE labels SET text = '{OLD_URL}'")
    with pytest.raises(StepFailed, match="table labels: the cluster has stored other values"):
        sync(server, database)


@pytest.mark.nightly
def test_uploads_follow_the_old_shop_without_its_executable_files(
    site: OldSite, server: Server, database: ShopDatabase, tmp_path: Path
) -> None:
    def write(command: str, given: str | IO[bytes]) -> None:
        data = given.encode() if isinstance(given, str) else given.read()
        subprocess.run(["sh", "-c", command], input=data, cwd=tmp_path, check=True)

    def list_copies() -> dict[str, str]:
        return {str(one.relative_to(tmp_path)): one.read_text() for one in tmp_path.rglob("*") if one.is_file()}

    (site.root / "wp-content/uploads/link.jpg").symlink_to(site.root / "ads.txt")
    (checkpoints := Checkpoints(database)).begin("")
    run = partial(sync_uploads, server, checkpoints, write, lambda _: None)
    assert (run(), run()) == (3, 0)
    rules = {"invoices/.htaccess": "deny from all"}
    assert list_copies() == {"2019/01/żółć hat.jpg": "a hat", "invoices/1.pdf": "an invoice", **rules}
    (site.root / "wp-content/uploads/invoices/1.pdf").unlink()
    site.write({"wp-content/uploads/2019/01/żółć hat.jpg": "a new hat", "wp-content/uploads/empty": ""})
    assert run() == 2
    assert list_copies() == {"2019/01/żółć hat.jpg": "a new hat", "empty": "", **rules}
    database.execute(f"CREATE TABLE {PREFIX}postmeta (meta_key TEXT, meta_value TEXT CHARSET utf8mb4)")
    for name, count in (("2019/01/żółć hat.jpg", 0), ("https://cdn.example/a.jpg", 0), ("invoices/1.pdf", 1)):
        database.execute(f"INSERT INTO {PREFIX}postmeta VALUES ('_wp_attached_file', '{name}')")
        assert ["lacks 1 of the 2 files" in one for one in check_media_library(database, PREFIX)] == [True] * count


@pytest.mark.nightly
def test_the_agent_cannot_write_to_the_database(server: Server) -> None:
    with pytest.raises(Unreachable, match="READ ONLY"):
        server.query(f"DELETE FROM {PREFIX}posts")


def test_tables_of_an_earlier_prefix_hide_no_order(site: OldSite, server: Server, database: ShopDatabase) -> None:
    site.run_sql(f"CREATE TABLE wp_usermeta LIKE {PREFIX}usermeta; CREATE TABLE wp_options LIKE {PREFIX}options")
    site.run_sql("DROP TABLE blog_usermeta")
    DatabaseSync(server, database, survey_server(server), NEW_URL, lambda _: None).run(is_final=True)
    assert database.count_orders() == (2, 900000)
    assert database.query(PREFIX_QUERY) == server.query(PREFIX_QUERY) == [[PREFIX]]


def test_maintenance_mode_is_one_file_that_ends_every_request(site: OldSite, server: Server) -> None:
    before = set(site.root.rglob("*"))
    assert [server.set_maintenance(on) for on in (None, True, None)] == [(False, True), (True, True), (True, True)]
    assert set(site.root.rglob("*")) - before == {site.root / ".maintenance"}
    done = subprocess.run(
        ["php", "-r", "require '.maintenance'; exit(0);"], cwd=site.root, capture_output=True, check=False
    )
    assert (done.returncode, b"unavailable" in done.stdout) == (1, True)
    twice = "$file = realpath('.maintenance'); register_shutdown_function(fn() => require $file); require $file;"
    assert subprocess.run(["php", "-r", twice], cwd=site.root, capture_output=True, check=False).stdout == done.stdout
    in_flight = "$wpdb = 1; require '.maintenance'; echo $upgrading;"  # WordPress reads it again at shutdown
    assert subprocess.run(["php", "-r", in_flight], cwd=site.root, capture_output=True, check=True).stdout == b"0"
    server.set_maintenance(False)
    assert set(site.root.rglob("*")) == before

    site.write({".maintenance": "<?php $upgrading = 1;"})  # WordPress' own
    assert server.set_maintenance(False) == (False, True)
    with pytest.raises(Unreachable, match=r"it has a \.maintenance file"):
        server.set_maintenance(True)


@pytest.mark.nightly
def test_a_request_in_flight_is_awaited(server: Server, site: OldSite) -> None:
    with closing(Server(site.address)) as request:
        request.query("SELECT 1")
        assert await_requests(server.query, 0.5) == 1
    assert await_requests(server.query, 30) == 0


@pytest.mark.nightly
def test_a_server_that_stops_responding_is_an_error_and_the_next_call_reconnects(site: OldSite) -> None:
    with closing(Server(site.address, timeout_s=3)) as server:
        server.query("SELECT 1")
        os.kill(server._process.pid, signal.SIGSTOP)  # type: ignore[union-attr]
        with pytest.raises(Unreachable, match="no response within 3 s"):
            server.query("SELECT 1")
        assert server.query("SELECT 2") == [["2"]]


@pytest.mark.nightly
def test_a_wrong_directory_is_named(site: OldSite) -> None:
    with pytest.raises(Unreachable, match=r"wp-content has no wp-load\.php"):
        Server(f"{site.address}/wp-content").fetch_config()
