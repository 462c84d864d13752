"""The db.php drop-in with WordPress on a real Galera cluster, one of whose nodes lags.

WOOCOMMERCE=FOLDER adds the cart, the checkout and Action Scheduler of the released WooCommerce.
QUERY_MONITOR=FOLDER adds that plugin.
"""
# ruff: noqa: S608

import json
import os
import shutil
import socket
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from threading import Event
from typing import Any

import pytest
import requests
import trustme

from tests.support.loopback_buyers import ADA
from tests.support.loopback_galera import LAG_TRIGGER, LoopbackGalera, Node, loopback_galera
from tests.support.loopback_shop import ADMINISTRATOR, LoopbackShop, loopback_shop
from tests.support.mysql_wire import Answer, Refusal, open_wires
from tests.support.waiting import eventually

pytestmark = [pytest.mark.timeout(900)]

QUERY_MONITOR = os.environ.get("QUERY_MONITOR", "")
WRITER, READER = "shop-db-1", "shop-db-2"
NODE = "$wpdb->get_var('SELECT node() FROM wp_users LIMIT 1')"  # @@wsrep_node_name is session state
SCHEMA = (
    "CREATE TABLE shop.notes (id INT AUTO_INCREMENT PRIMARY KEY, text VARCHAR(200))",
    LAG_TRIGGER.format("shop.notes"),
    "CREATE FUNCTION shop.node() RETURNS TEXT NO SQL RETURN @@wsrep_node_name",
    "CREATE FUNCTION shop.note() RETURNS TEXT NO SQL BEGIN INSERT INTO notes (text) VALUES ('f'); RETURN node(); END",
)


@dataclass
class Site:
    """A shop whose reads go to the second node, without a load balancer that would avoid it."""

    shop: LoopbackShop
    cluster: LoopbackGalera
    barrier_s: int = 50  # however busy the machine is, a barrier that can pass does

    @property
    def reader(self) -> Node:
        return self.cluster.nodes[1]

    def configure(self, **database: str) -> None:
        direct = {"readers": f"{self.reader.address}:{self.reader.port}"}
        self.shop.configure(database=self.cluster.build_settings() | direct | database)

    def request(self, code: str) -> requests.Response:
        """Run PHP in a web request that loads only wpdb. The response is its return value as JSON."""
        page = self.shop.release / f"test-{os.urandom(8).hex()}.php"
        load = f"<?php const SHORTINIT = true, THEMS_BARRIER_TIMEOUT_S = {self.barrier_s}; require 'wp-load.php';"
        page.write_text(f"{load} echo json_encode((function () use ($wpdb) {{ {code} }})());")
        return self.shop.ask(f"/{page.name}", "POST")

    def run(self, code: str) -> Any:
        response = self.request(code)
        assert response.status_code == 200, response.text
        return response.json()

    @contextmanager
    def lag(self) -> Iterator[None]:
        """Make the reader lag from now on."""
        self.barrier_s = 1
        with self.reader.lag():
            self.cluster.nodes[0].query("INSERT INTO shop.notes (text) VALUES ('a')")
            yield
            assert (self.count_notes(1), self.reader.read_status("wsrep_local_state_comment")) == (0, "Synced")

    def count_notes(self, node: int = 0) -> int:
        return int(self.cluster.nodes[node].query("SELECT COUNT(*) FROM shop.notes")[0][0])

    def browse(self) -> requests.Session:
        browser = requests.Session()
        browser.headers["Host"] = self.shop.address.removeprefix("http://")
        return browser

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.shop.port}"


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with loopback_galera(tmp_path_factory.mktemp("galera")) as cluster:
        for statement in SCHEMA:
            cluster.nodes[0].query(statement)
        cluster.nodes[1].query("SET GLOBAL wsrep_provider_options = 'repl.causal_read_timeout=PT50S'")
        with loopback_shop(tmp_path_factory.mktemp("shop"), cluster.build_settings()) as shop:
            yield Site(shop, cluster)


@pytest.fixture
def site(running: Site) -> Site:
    """The site with an empty table `notes`, and a reader that has caught up."""
    running.configure()
    running.barrier_s = Site.barrier_s
    running.cluster.nodes[0].query("DELETE FROM shop.notes")
    eventually(lambda: running.run(f"return {NODE};") == READER, "the reader takes no reads", within_s=60)
    return running


def await_session(node: Node, condition: str) -> int:
    """Return the id of a session of the shop that meets an SQL condition on the process list."""
    found = f"SELECT id FROM information_schema.processlist WHERE user = 'shop' AND {condition}"
    return int(eventually(lambda: node.query(found), f"no session with {condition}", within_s=60)[0][0])


def wait_in_php(site: Site) -> str:
    """Return PHP that creates the file `waiting`, and goes on when the test has removed it."""
    file = site.shop.home / "waiting"
    return f"touch('{file}'); do {{ usleep(150000); clearstatcache(); }} while (file_exists('{file}'));"


@contextmanager
def interrupt(site: Site, code: str) -> Iterator[list[requests.Response]]:
    """Run a request. The block runs where the code says PAUSE. Afterwards the list has the response."""
    responses, file = list[requests.Response](), site.shop.home / "waiting"
    with ThreadPoolExecutor(1) as pool:
        future = pool.submit(site.request, code.replace("PAUSE;", wait_in_php(site)))
        eventually(file.exists, "the request does not pause", within_s=60)
        try:
            yield responses
        finally:
            file.unlink()
        responses.append(future.result())


# Causal reads


def test_a_request_sees_what_was_committed_before_it_began(site: Site) -> None:
    with site.lag():
        assert site.run(f"return [$wpdb->get_var('SELECT text FROM notes'), {NODE}];") == ["a", WRITER]


def test_a_request_sees_its_own_writes(site: Site) -> None:
    code = f"$wpdb->insert('notes', ['text' => 'żółć']); return [$wpdb->get_var('SELECT text FROM notes'), {NODE}];"
    site.barrier_s = 1
    with site.reader.lag():
        assert site.run(code) == ["żółć", WRITER]
        assert site.count_notes(1) == 0


def test_the_barrier_waits_for_a_reader_that_catches_up(site: Site) -> None:
    code = f"$wpdb->insert('notes', ['text' => 'a']); return [$wpdb->get_var('SELECT text FROM notes'), {NODE}];"
    with ThreadPoolExecutor(1) as pool:
        with site.reader.lag():
            result = pool.submit(site.run, code)
            eventually(site.count_notes, "the request does not write", within_s=60)
            await_session(site.reader, "info LIKE '%SELECT 1'")
        assert result.result() == ["a", READER]


def test_a_new_writer_that_lags_is_awaited(site: Site) -> None:
    site.configure(address=f"{site.reader.address}:{site.reader.port}", readers="")
    with ThreadPoolExecutor(1) as pool:
        with site.lag():
            result = pool.submit(site.run, "return $wpdb->get_var('SELECT text FROM notes');")
            await_session(site.reader, "info LIKE '%SELECT 1' AND time_ms > 1500")  # longer than a reader may take
        assert result.result() == "a"


def test_a_request_that_writes_often_stays_on_the_writer(site: Site) -> None:
    code = f"for ($i = 0; $i < 34; $i++) {{ $wpdb->insert('notes', ['text' => 'a']); $at[] = {NODE}; }} return $at;"
    assert site.run(code) == [READER] * 32 + [WRITER] * 2


def test_a_login_holds_on_the_next_page(site: Site) -> None:
    browser, form = site.browse(), {"log": ADMINISTRATOR["name"], "pwd": ADMINISTRATOR["password"]}
    for_users = f"{site.url}/wp-admin/admin-ajax.php?action=rest-nonce"
    with site.lag():
        assert browser.get(for_users, timeout=120).status_code == 400
        login = browser.post(f"{site.url}/wp-login.php", data=form, allow_redirects=False, timeout=60)
        assert login.status_code == 302
        assert browser.get(for_users, timeout=120).status_code == 200


# Session state


@pytest.mark.parametrize(
    ("before", "query"),
    [
        ("", "SELECT node() FROM wp_options LIMIT 1 FOR UPDATE"),
        ("", "SELECT node() FROM wp_options LIMIT 1 LOCK IN SHARE MODE"),
        ("", "SELECT CONCAT(LEFT(GET_LOCK('a', 0), 0), node())"),
        ("", "SELECT @name := node()"),
        ("", "SELECT note()"),
        ("START TRANSACTION", "SELECT node()"),
        ("SET time_zone = '+02:00'", "SELECT node()"),
        ("CREATE TEMPORARY TABLE mine AS SELECT node() AS name", "SELECT name FROM mine"),
    ],
)
def test_locks_transactions_and_session_state_stay_on_the_writer(site: Site, before: str, query: str) -> None:
    code = f"$wpdb->query({json.dumps(before)}); return [$first, $wpdb->get_var({json.dumps(query)}), {NODE}];"
    assert site.run(f"$first = {NODE};" + code) == [READER, WRITER, WRITER]
    assert site.count_notes() == ("note()" in query)


def test_last_insert_id_is_that_of_the_writer(site: Site) -> None:
    code = f"""$wpdb->insert('notes', ['text' => 'a']); {NODE};
        return [$wpdb->insert_id, (int) $wpdb->get_var('SELECT LAST_INSERT_ID()')];"""
    found = site.run(code)
    assert found == [site.cluster.nodes[0].query("SELECT id FROM shop.notes")[0][0]] * 2


@pytest.mark.parametrize("between", ["", "DELETE FROM notes WHERE id = 0", "SET @a = 1"])
def test_found_rows_counts_the_previous_select(site: Site, between: str) -> None:
    site.cluster.nodes[0].query("INSERT INTO shop.notes (text) VALUES ('a'), ('b'), ('c')")
    code = f"""$wpdb->query('SELECT DISTINCT SQL_CALC_FOUND_ROWS text FROM notes LIMIT 1'); $wpdb->query('{between}');
        return $wpdb->get_var('SELECT FOUND_ROWS()');"""
    assert site.run(code) == "3"


def test_found_rows_counts_a_select_that_went_to_the_writer(site: Site) -> None:
    site.cluster.nodes[0].query("INSERT INTO shop.notes (text) VALUES ('a'), ('b'), ('c')")
    code = f"""{NODE}; $wpdb->query('SELECT SQL_CALC_FOUND_ROWS @n := id FROM notes LIMIT 2');
        return $wpdb->get_var('SELECT FOUND_ROWS()');"""
    assert site.run(code) == "3"


def test_a_plugin_that_uses_the_connection_gets_the_writer(site: Site) -> None:
    code = f"return [mysqli_query($wpdb->dbh, 'SELECT node()')->fetch_row()[0], {NODE}];"
    assert site.run(code) == [WRITER, WRITER]


def test_the_command_line_uses_only_the_writer(site: Site) -> None:
    assert site.shop.php(f"echo {NODE};") == WRITER


def test_a_request_that_only_reads_does_not_connect_to_the_writer(site: Site) -> None:
    site.configure(address="127.0.0.1:1")
    assert site.run(f"return {NODE};") == READER
    assert site.request("$wpdb->insert('notes', ['text' => 'a']);").status_code == 500


def test_splitting_can_be_turned_off(site: Site) -> None:
    site.shop.configure(database=site.cluster.build_settings(splitting=False))
    assert site.run(f"return {NODE};") == WRITER


# Failures


@pytest.mark.parametrize("fault", ["SET GLOBAL wsrep_reject_queries = ALL", "KILL USER shop"])
def test_a_failed_read_is_repeated_on_the_writer(site: Site, fault: str) -> None:
    site.cluster.nodes[0].query("INSERT INTO shop.notes (text) VALUES ('a'), ('b')")
    code = f"""$first = {NODE}; $wpdb->query('SELECT SQL_CALC_FOUND_ROWS * FROM notes LIMIT 1'); PAUSE;
        return [$first, $wpdb->get_var('SELECT FOUND_ROWS()'), {NODE}, $wpdb->last_error,
            $GLOBALS['EZSQL_ERROR'] ?? 0];"""
    try:
        with interrupt(site, code) as responses:
            site.reader.query(fault)
    finally:
        site.reader.query("SET GLOBAL wsrep_reject_queries = NONE")
    assert responses[0].json() == [READER, "2", WRITER, "", 0]


def test_an_invalid_query_is_reported_once(site: Site) -> None:
    result, error, count = site.run(
        "return [$wpdb->query('SELECT * FROM missing'), $wpdb->last_error, count($GLOBALS['EZSQL_ERROR'])];"
    )
    assert (result, "shop.missing" in error, count) == (False, True, 1)


def test_saved_queries_name_their_caller(site: Site) -> None:
    code = "define('SAVEQUERIES', true); function plugin($db) { $db->get_var('SELECT 1'); } plugin($wpdb);"
    assert site.run(f"{code} return $wpdb->queries[0][2];").endswith(", plugin")


@pytest.mark.parametrize("form", ["{}", "BEGIN NOT ATOMIC {}; END"])
def test_a_write_is_never_repeated(site: Site, form: str) -> None:
    """wpdb itself reconnects and sends it again, although it may have been committed."""
    writer = site.cluster.nodes[0]
    with ThreadPoolExecutor(1) as pool, writer.connect() as blocker:
        blocker.begin()
        blocker.cursor().execute("INSERT INTO shop.notes VALUES (1, 'blocker')")
        write = form.format("INSERT INTO notes VALUES (1, 'a')")
        response = pool.submit(site.request, f"$wpdb->query({json.dumps(write)}); return 1;")
        session = await_session(writer, "info LIKE 'INSERT%'")
        writer.query(f"KILL {session}")
        blocker.rollback()
        assert response.result().status_code == 500
    assert site.count_notes() == 0


@pytest.mark.parametrize("state", ["START TRANSACTION", "BEGIN", "SET autocommit = 0", "SELECT GET_LOCK(1, 0)"])
def test_a_request_does_not_go_on_after_its_session_state_is_lost(site: Site, state: str) -> None:
    insert = "$wpdb->insert('notes', ['text' => 'a']);"
    with interrupt(site, f"$wpdb->query('{state}'); PAUSE; {NODE}; {insert} $wpdb->query('COMMIT');") as responses:
        site.cluster.nodes[0].query("KILL USER shop")
    assert (responses[0].status_code, site.count_notes()) == (500, 0)


def test_a_write_goes_on_after_its_idle_connection_was_closed(site: Site) -> None:
    insert = "$wpdb->insert('notes', ['text' => 'a']);"
    with interrupt(site, f"{insert} PAUSE; return {insert}") as responses:
        site.cluster.nodes[0].query("KILL USER shop")
    assert (responses[0].text, site.count_notes()) == ("1", 2)


@pytest.mark.load_sensitive(reason="the drop-in retries for two seconds")
def test_a_connection_to_the_writer_is_retried_during_a_failover(site: Site) -> None:
    """The proxy closes the first connection, as HAProxy does until it has noticed that the writer is down."""
    with site.shop.pause_purger(), socket.create_server(("127.0.0.1", 0)) as proxy, ThreadPoolExecutor(1) as pool:
        proxy.settimeout(60)
        site.configure(address=f"127.0.0.1:{proxy.getsockname()[1]}", readers="")
        result = pool.submit(site.run, f"return {NODE};")
        proxy.accept()[0].close()
        writer = site.cluster.build_settings()["address"]
        with proxy.accept()[0] as client:
            subprocess.run(["socat", "-", f"TCP:{writer}"], stdin=client.fileno(), stdout=client.fileno(), check=False)
        assert result.result() == WRITER


def test_a_request_ends_at_once_if_proxysql_has_no_writer(site: Site, tmp_path: Path) -> None:
    """ProxySQL 2.7.2 accepts the login, then fails each statement after ten seconds. WordPress would try them all."""
    statements, settings = list[str](), site.cluster.build_settings()

    def refuse(statement: str) -> Answer:
        statements.append(statement)
        raise Refusal(9001, "Max connect timeout reached while reaching hostgroup 10 after 10000ms")

    with open_wires(tmp_path) as wires:
        proxy = wires.serve_openly(refuse, {settings["user"]: settings["password"]})
        site.configure(address=proxy.address, readers="", ca_file="")
        assert site.request(f"return {NODE};").status_code == 500
    statements = [one for one in statements if "thems_purge" not in one]  # the page cache polls in the background
    assert len(statements) == 1, statements


def test_a_request_does_not_go_on_after_proxysql_has_lost_its_writer(site: Site) -> None:
    code = (
        """$wpdb->query("SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = 9001"); $wpdb->insert('notes', ['text' => 'a']);"""
    )
    assert (site.request(code).status_code, site.count_notes()) == (500, 0)


# TLS


def test_both_connections_use_tls(site: Site) -> None:
    site.cluster.nodes[0].query("ALTER USER shop REQUIRE SSL")
    try:
        assert site.run(f"return [$wpdb->insert('notes', ['text' => 'a']), {NODE}];") == [1, READER]
        site.configure(ca_file="")
        assert site.request("return 1;").status_code == 500
    finally:
        site.cluster.nodes[0].query("ALTER USER shop REQUIRE NONE")


def test_a_certificate_of_another_ca_is_rejected(site: Site) -> None:
    trustme.CA().cert_pem.write_to_path(str(other := site.shop.home / "other-ca.pem"))
    site.configure(ca_file=str(other))
    assert site.request("return 1;").status_code == 500


# WooCommerce


@pytest.fixture(scope="module")
def product(running: Site) -> int:
    running.configure()
    return int(
        running.shop.php("""
        update_option('woocommerce_coming_soon', 'no');
        update_option('woocommerce_cod_settings', ['enabled' => 'yes']);
        $product = new WC_Product_Simple();
        $product->set_props(['name' => 'Dress', 'regular_price' => 90, 'status' => 'publish']);
        echo $product->save();""")
    )


@pytest.mark.woocommerce
def test_the_cart_and_the_checkout_hold(product: int, site: Site) -> None:
    browser, store = site.browse(), f"{site.url}/wp-json/wc/store/v1"
    browser.headers["Nonce"] = browser.get(f"{store}/cart", timeout=120).headers["Nonce"]
    with site.lag():
        for count in (1, 2):
            assert browser.post(f"{store}/cart/add-item", json={"id": product, "quantity": 1}, timeout=120).ok
            assert browser.get(f"{store}/cart", timeout=120).json()["items_count"] == count
        order = browser.post(f"{store}/checkout", json={"billing_address": ADA, "payment_method": "cod"}, timeout=120)
        assert order.status_code == 200, order.text
        received = order.json()["payment_result"]["redirect_url"].replace(site.shop.address, site.url)
        assert "180" in browser.get(received, timeout=120).text.partition("woocommerce-order-overview__total")[2][:400]


@pytest.mark.woocommerce
def test_action_scheduler_claims_its_actions(site: Site) -> None:
    (site.shop.release / "claim.php").write_text("""<?php require __DIR__ . '/wp-load.php';
        for ($i = 0; $i < 5; $i++) { as_schedule_single_action(time() - 60, 'test_hook', [$i]); }
        echo count(ActionScheduler::store()->stake_claim(10, null, ['test_hook'])->get_actions());""")
    with site.lag():
        assert site.shop.ask("/claim.php", "POST").text == "5"


@pytest.mark.skipif(not QUERY_MONITOR, reason="QUERY_MONITOR is not set to the directory of that plugin")
def test_query_monitor_lists_the_queries_of_both_nodes(site: Site) -> None:
    shutil.copytree(QUERY_MONITOR, site.shop.release / "wp-content" / "plugins" / "query-monitor")
    (site.shop.release / "monitored.php").write_text(f"""<?php
        $GLOBALS['wp_filter']['pre_option_active_plugins'][99][] = ['accepted_args' => 1,
            'function' => fn($active) => ['query-monitor/query-monitor.php', ...$active]];
        $GLOBALS['wp_filter']['determine_current_user'][99][] = ['accepted_args' => 0, 'function' => fn() => 1];
        require 'wp-load.php';
        $wpdb->insert('notes', ['text' => 'monitored']);
        $node = {NODE};
        QM_Collectors::init()->process();
        $queries = array_column(QM_Collectors::get('db_queries')->get_data()->rows, 'sql');
        echo json_encode([$node, count(preg_grep("/'monitored'|node[(]/", $queries))]);""")
    assert site.shop.ask("/monitored.php", "POST").text.startswith(f'["{READER}",2]')


# The web server's HAProxy


def list_nodes(site: Site, count: int, code: str = "") -> list[str]:
    """Return the node that served each of `count` concurrent requests."""
    with ThreadPoolExecutor(count) as pool:
        return list(pool.map(site.run, [f"$node = {NODE}; {code} return $node;"] * count))


def await_balanced(site: Site) -> None:
    """Wait until single requests read from all nodes but the writer, which is the node that has written lately."""
    write = "$wpdb->insert('notes', ['text' => 'a']);"
    find_nodes = lambda: {node for _ in range(4) for node in list_nodes(site, 1, write)}  # noqa: E731
    eventually(lambda: find_nodes() == {READER, "shop-db-3"}, "reads do not go to the two readers", within_s=120)


@pytest.fixture
def balanced(site: Site) -> Site:
    site.configure(readers=site.cluster.readers)
    site.barrier_s = 1
    await_balanced(site)
    return site


def test_the_writer_takes_reads_only_while_all_readers_are_busy(balanced: Site) -> None:
    def is_spread() -> bool:
        together = list_nodes(balanced, 6, "$wpdb->insert('notes', ['text' => 'a']); sleep(1);")
        return sorted(together) == sorted([WRITER, READER, "shop-db-3"] * 2)

    eventually(is_spread, "reads are not spread as expected", within_s=90)


@pytest.mark.parametrize(
    "fault", [Node.lock_for_backup, Node.freeze, pytest.param(Node.crash, marks=pytest.mark.nightly)]
)
def test_no_page_fails_while_a_reader_is_away(balanced: Site, fault: Any) -> None:
    done, nodes = Event(), balanced.cluster.nodes

    def read() -> set[str]:
        seen = set[str]()
        while not done.is_set():
            seen |= {*balanced.run(f"for ($i = 0; $i < 20; $i++) {{ usleep(5000); $at[] = {NODE}; }} return $at;")}
        return seen

    with ThreadPoolExecutor(2) as pool:
        visitors = [pool.submit(read) for _ in range(2)]
        try:
            with fault(nodes[2]):
                eventually(lambda: nodes[2].check("/reader").status_code == 503, "it still takes reads", within_s=30)
                eventually(lambda: "shop-db-3" not in list_nodes(balanced, 4), "it still gets reads", within_s=30)
        finally:
            done.set()
        assert all(visitor.result() for visitor in visitors)
    await_balanced(balanced)
