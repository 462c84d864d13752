"""Pages stay cached until WordPress changes them: real WordPress, HAProxy, nginx and thems-purge."""

import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import count

import pytest

from tests.support.look_alikes import run_plugin
from tests.support.loopback_shop import LoopbackShop, loopback_shop
from tests.support.storefront import install_recorder, take_php_requests
from tests.support.waiting import eventually

pytestmark = pytest.mark.timeout(600)
WORKERS = 4
# /note/NAME/ shows the option NAME. With the file `hold`, it then waits until that is gone, and so does /busy/.
NOTES = """
add_action('init', function () {
    if (!preg_match('~^/(note|busy)/(\\w*)~', $_SERVER['REQUEST_URI'], $found)) return;
    $found[2] === 'brief' && add_filter('nonce_life', fn() => 8) && wp_create_nonce();
    echo get_option($found[2], 'none');
    is_file(ABSPATH . '../hold') && touch(ABSPATH . '../holding');
    for (; is_file(ABSPATH . '../hold'); clearstatcache()) usleep(20000);
    exit;
});
"""
NUMBERS = count()


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LoopbackShop]:
    folder = tmp_path_factory.mktemp("shop")
    with loopback_shop(folder, balancer_server_maxconn=WORKERS) as shop, run_plugin(shop, "notes", NOTES):
        install_recorder(shop.release)
        shop.php("update_option('woocommerce_coming_soon', 'no');")
        yield shop


def await_text(shop: LoopbackShop, path: str, text: str) -> None:
    """Wait until the cache has a page with this text. An unpurged page would stay for an hour."""

    def is_cached() -> bool:
        response = shop.ask(path)
        return text in response.text and response.headers.get("X-Cache-Status") == "HIT"

    eventually(is_cached, f"{path} does not show {text!r}", within_s=8)  # untagged pages expire after 10 s


def await_purges(shop: LoopbackShop) -> None:
    """Wait until the cache has applied all changes so far."""
    await_text(shop, "/note/marker/", "")
    shop.php(f"update_option('marker', '{(value := f'marker {next(NUMBERS)}.')}');")
    await_text(shop, "/note/marker/", value)


@contextmanager
def holding(shop: LoopbackShop) -> Iterator[ThreadPoolExecutor]:
    (shop.home / "holding").unlink(missing_ok=True)
    with ThreadPoolExecutor(32) as threads:
        (shop.home / "hold").touch()
        try:
            yield threads
        finally:
            (shop.home / "hold").unlink()


def run_sql(shop: LoopbackShop, statement: str) -> None:
    client = ["mariadb", "--no-defaults", "--user=root", f"--socket={shop.home}/database/socket", "shop"]
    subprocess.run(client, input=statement, text=True, check=True)


def test_changes_of_content_menus_and_settings_purge_the_page(shop: LoopbackShop) -> None:
    menu = "wp_insert_post(['post_type' => 'wp_navigation', 'post_status' => 'publish', 'post_content' => %s])"
    link = """'<!-- wp:navigation-link {"label":"%s","url":"/"} /-->'"""
    ids = shop.php(f"""
        $menu = {menu % (link % "Old menu")};
        $text = "Old<!-- wp:navigation {{\\"ref\\":$menu}} /--><!-- wp:latest-comments /--><!-- wp:categories /-->";
        echo "$menu ", wp_insert_post(['post_status' => 'publish', 'post_title' => 'News', 'post_content' => $text]);
    """).split()
    await_text(shop, "/news/", "Old menu")
    for change, shown in (
        (f"wp_update_post(['ID' => {ids[0]}, 'post_content' => {link % 'New menu'}]);", "New menu"),
        ("update_option('blogname', 'New name');", "New name"),
        (f"wp_insert_comment(['comment_post_ID' => {ids[1]}, 'comment_content' => 'New words']);", "New words"),
        ("wp_update_term(1, 'category', ['name' => 'New category']);", "New category"),
        ("wp_update_user(['ID' => 1, 'display_name' => 'New author']);", "New author"),
        (f"wp_update_post(['ID' => {ids[1]}, 'post_content' => 'New text']);", "New text"),
    ):
        shop.php(change)
        await_text(shop, "/news/", shown)
    assert not {"X-Cache-Tags", "X-Accel-Expires"} & {*shop.ask("/news/").headers}
    shop.php(f"wp_trash_post({ids[1]});")
    eventually(lambda: shop.ask("/news/").status_code == 404, "the deleted post is still served", within_s=8)


def test_a_404_page_is_cached_unless_a_plugin_forbids_it(shop: LoopbackShop) -> None:
    await_text(shop, "/launch/", "</html>")
    assert shop.ask("/launch/").status_code == 404
    shop.php("wp_insert_post(['post_status' => 'publish', 'post_title' => 'Launch', 'post_content' => 'Out now']);")
    await_text(shop, "/launch/", "Out now")
    for hook in ("init", "wp_footer"):
        with run_plugin(shop, f"private-{hook}", f"add_action('{hook}', 'nocache_headers');"):
            assert [shop.ask(f"/missing-{hook}/").headers.get("X-Cache-Status") for _ in range(2)] == [None, None]


def test_a_page_outlasts_the_short_ttl_and_changes_that_it_does_not_show(shop: LoopbackShop) -> None:
    await_purges(shop)
    await_text(shop, "/", "</html>")
    await_text(shop, "/note/brief/", "none")
    take_php_requests(shop.release)
    shop.php("""
        update_option('unread', 1); set_transient('a', 1); wp_schedule_single_event(time() + 999, 'a');
        wp_insert_post(['post_title' => 'Draft']); wp_insert_attachment(['post_title' => 'Picture']);
    """)
    await_purges(shop)
    time.sleep(11)
    statuses = [shop.ask(path).headers["X-Cache-Status"] for path in ("/", "/note/brief/")]
    assert statuses == ["HIT", "EXPIRED"], "only a page with a short-lived nonce may expire"
    assert "/" not in [request.url for request in take_php_requests(shop.release)]


def test_concurrent_misses_render_once_and_a_purge_is_not_lost_to_them(shop: LoopbackShop) -> None:
    shop.php("update_option('price', 'old');")
    await_purges(shop)
    take_php_requests(shop.release)
    with holding(shop) as threads:
        waiting = [threads.submit(shop.ask, "/note/price/") for _ in range(16)]
        eventually((shop.home / "holding").exists, "the page is not rendered", within_s=30)
        shop.php("update_option('price', 'new');")
        time.sleep(2)  # the cache reads the change while it has no page to purge
    assert "old" in {one.result().text for one in waiting}
    await_text(shop, "/note/price/", "new")
    assert [one.url for one in take_php_requests(shop.release)] == ["/note/price/"] * 2


@pytest.mark.parametrize("loss", ["", "DELETE FROM wp_options WHERE option_name LIKE 'thems\\_purge\\_%'"])
def test_a_cache_that_was_away_catches_up_even_if_the_log_is_gone(shop: LoopbackShop, loss: str) -> None:
    shop.php("update_option('away', 'old');")
    await_text(shop, "/note/away/", "old")
    with shop.pause_purger():
        shop.php("update_option('away', 'new'); foreach (range(1, 450) as $n) Thems\\PageCache\\append(['p0']);")
        run_sql(shop, loss)
        assert shop.ask("/note/away/").text == "old"
    await_text(shop, "/note/away/", "new")


def test_a_long_command_purges_while_it_runs_but_never_within_a_transaction(shop: LoopbackShop) -> None:
    await_text(shop, "/note/long/", "none")
    command = """
        $wpdb->query('START TRANSACTION');
        update_option('long', 'committed');
        $before = Thems\\PageCache\\read_position();
        usleep(600000);
        $wpdb->get_var('SELECT 1');
        echo Thems\\PageCache\\read_position() - $before;
        $wpdb->query('COMMIT');
        for (; is_file(ABSPATH . '../busy'); clearstatcache()) $wpdb->get_var('SELECT SLEEP(0.1)');
    """
    (shop.home / "busy").touch()
    with ThreadPoolExecutor(1) as thread:
        running = thread.submit(shop.php, command)
        try:
            eventually(lambda: shop.ask("/note/long/").text == "committed", "nothing is purged", within_s=60)
        finally:
            (shop.home / "busy").unlink()
    assert running.result() == "0"


def test_a_new_release_purges_all_pages(shop: LoopbackShop) -> None:
    await_text(shop, "/note/release/", "none")
    run_sql(shop, "INSERT INTO wp_options (option_name, option_value) VALUES ('release', 'new')")
    other, link = shop.home / "other-release", shop.home / "srv" / "current"
    subprocess.run(["cp", "--archive", "--link", shop.release, other], check=True)
    try:
        subprocess.run(["ln", "-sfn", other, link], check=True)
        shop.web.restart_php()
        await_text(shop, "/note/release/", "new")
    finally:
        subprocess.run(["ln", "-sfn", shop.release, link], check=True)
        shop.web.restart_php()


def test_pages_are_served_while_the_database_is_down(shop: LoopbackShop) -> None:
    """WordPress' error page forbids caching. It must not displace an expired page."""
    await_purges(shop)
    for path in ("/note/kept/", "/note/brief/"):
        await_text(shop, path, "none")
    shop.configure(database={"address": "127.0.0.1:1", "name": "", "user": "", "password": ""})
    try:
        time.sleep(3)  # the brief page expires
        with ThreadPoolExecutor(12) as threads:
            responses = [*threads.map(shop.ask, ["/note/kept/", "/note/brief/", "/note/never/"] * 4)]
    finally:
        del shop.more["database"]
        shop.configure()
    assert [one.status_code for one in responses] == [200, 200, 500] * 4


def test_static_files_and_purges_do_not_wait_for_php(shop: LoopbackShop) -> None:
    script = "/wp-includes/js/jquery/jquery.min.js"
    await_text(shop, "/note/queue/", "none")
    with holding(shop) as threads:
        busy = [threads.submit(shop.ask, f"/busy/?{number}") for number in range(WORKERS + 1)]
        eventually(lambda: shop.balancer.show()["servers"]["shop-web-1"]["connections"] == WORKERS, "PHP is idle", 30)
        kinds = [{}, {"Cookie": "woocommerce_items_in_cart=1"}, {"Range": "bytes=0-9"}] * 10
        files = [*threads.map(lambda n: shop.ask(f"{script}?ver={n}", headers=kinds[n]), range(len(kinds)))]
        assert [one.status_code for one in files] == [200, 200, 206] * 10
        assert shop.ask(f"{script}?ver=1").headers["X-Cache-Status"] == "HIT"
        assert not any(one.done() for one in busy)
        pages = (shop.home / "front" / "pages").iterdir()
        [cached] = [file for file in pages if b" /note/queue/\n" in file.read_bytes() and b"gzip" in file.read_bytes()]
        shop.php("do_action('thems_purge_page_cache');")
        eventually(lambda: not cached.exists(), "nothing is purged", within_s=8)
    page = shop.ask("/note/queue/?x", headers={"Accept": "text/html"})
    assert "shop_turn" not in page.cookies, "static files have opened the waiting room"


def test_the_favicon_is_cached(shop: LoopbackShop) -> None:
    accept = {"Accept": "image/avif,image/webp,image/*,*/*;q=0.8"}
    first, second = (shop.ask("/favicon.ico", headers=accept) for _ in range(2))
    assert (first.status_code, first.content[:4], second.headers["X-Cache-Status"]) == (200, b"\x89PNG", "HIT")


def test_visitors_cannot_read_the_purge_log(shop: LoopbackShop) -> None:
    """This load balancer trusts 127.0.0.1, as it would an edge, so ask the web server as a visitor's request does."""
    assert "release" in shop.ask("/thems-purges").json()
    for path in ("/thems-purges/", "/thems-purges/x?since=1"):
        assert shop.ask(path, headers={"X-Purge-Log": "yes", "User-Agent": "thems-purge"}).status_code == 403
