"""WordPress behind HAProxy and Apache as the roles configure them: behaviour that users and plugins rely on."""

import base64
import gzip
import json
import os
import re
import shutil
import socket
import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
import trustme

from tests.support.balancer_lab import ROLES
from tests.support.look_alikes import DOWNLOADS, LANGUAGES, run_plugin
from tests.support.loopback_shop import ADMINISTRATOR, LoopbackShop, loopback_shop
from tests.support.ports import free_port
from tests.support.smtp_relay import Relay, smtp_relay
from tests.support.uploads_machines import machine_with_uploads, place, store_of_uploads, way_to
from tests.support.vm_programs import install_program
from tests.support.woocommerce import WOOCOMMERCE
from thems_jobs import resources
from thems_jobs.clients.shop_check import check_shop
from thems_jobs.core.monitoring.shop import judge_health
from thems_jobs.errors import StepFailed
from thems_jobs.ops.chores.dump import build_dump_command, save_dump, stream_dump
from thems_jobs.ops.shop.php_scripts import build_php_script

pytestmark = pytest.mark.timeout(600)
NEEDS_FUSE = pytest.mark.skipif(os.geteuid() != 0 or not Path("/dev/fuse").exists(), reason="needs root and /dev/fuse")
REQUEST = re.compile(rb"^([A-Z]+) (\S+) HTTP/1\.1\r\n", re.MULTILINE)


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LoopbackShop]:
    with loopback_shop(tmp_path_factory.mktemp("shop"), balancer_client_scheme="https") as shop:
        yield shop


@pytest.fixture(scope="module")
def key(shop: LoopbackShop) -> tuple[str, str]:
    """An application password of the administrator."""
    made = "echo WP_Application_Passwords::create_new_application_password(1, ['name' => 'accounting'])[0];"
    return ADMINISTRATOR["name"], shop.php(made)


@pytest.mark.nightly
@pytest.mark.woocommerce
def test_the_synthetic_check_notices_a_read_only_database(shop: LoopbackShop) -> None:
    def check_after(statement: str) -> str:
        unthrottle = "DELETE FROM shop.wp_options WHERE option_name = 'thems_shop_check'"
        client = ["mariadb", "--no-defaults", "--user=root", f"--socket={shop.home}/database/socket"]
        subprocess.run(client, input=f"{unthrottle}; {statement}", text=True, check=True)
        return check_shop({"url": shop.address, "vip": "127.0.0.1", "port": shop.port, "tls": False, "timeout_s": 60})

    shop.php("wp_insert_post(['post_type' => 'product', 'post_status' => 'publish', 'post_title' => 'Hat']);")
    try:
        assert re.fullmatch(r"cannot buy: .* the database is read-only", check_after("SET GLOBAL read_only = 1"))
    finally:
        assert check_after("SET GLOBAL read_only = 0") == ""
    shop.php("update_option('woocommerce_cod_settings', ['enabled' => 'no']);")
    assert shop.ask("/thems-shop-check?payments").json()["payments"] == "no payment method is enabled"
    assert check_after("DO 0") == "", "jobs do not depend on payments"
    shop.php("update_option('woocommerce_cod_settings', ['enabled' => 'yes']);")
    assert shop.ask("/thems-shop-check?payments").json()["payments"] == ""
    response = shop.ask("/thems-shop-check")
    assert response.json()["cart"].endswith("/cart/")
    assert not {"X-Orders", "Set-Cookie"} & {*map(str.title, response.headers)}


def test_an_api_client_with_a_valid_key_is_not_rate_limited(shop: LoopbackShop, key: tuple[str, str]) -> None:
    for number in range(30):  # the login rate limit is 20
        customer = {"username": f"ann{number}", "password": "x" * 20, "email": f"ann{number}@example.com"}
        answer = shop.ask("/wp-json/wp/v2/users", "POST", "192.0.2.1", auth=key, json=customer)
        assert answer.status_code == 201, answer.text
    guesses = [shop.ask("/wp-json/wp/v2/users/me", visitor="192.0.2.2", auth=("admin", str(n))) for n in range(25)]
    assert [guess.status_code for guess in guesses] == [401] * 21 + [429] * 4
    assert guesses[-1].json()["code"] == "rate_limited"


CALL = """<methodCall><methodName>wp.getPosts</methodName><params><param><value><int>{}</int></value></param>
<param><value>{}</value></param><param><value>{}</value></param></params></methodCall>"""


def test_staff_are_not_rate_limited_on_xml_rpc(shop: LoopbackShop, key: tuple[str, str]) -> None:
    shop.wear(json.loads((shop.release / ".release.json").read_text())["template"], xmlrpc=True)
    anna = [shop.ask("/xmlrpc.php", "POST", "192.0.2.3", data=CALL.format(number, *key)) for number in range(24)]
    assert {answer.status_code for answer in anna} == {200}
    assert "faultCode" not in anna[-1].text
    assert "X-Known" not in anna[0].headers
    guesses = [shop.ask("/xmlrpc.php", "POST", "192.0.2.3", data=CALL.format(0, "anna", n)) for n in range(24)]
    assert guesses[-1].status_code == 429, "guesses from the same IP address must be limited"


def test_plugins_write_files_without_an_ftp_password(shop: LoopbackShop) -> None:
    assert shop.php("echo WP_Filesystem() ? 'may' : 'asks';") == "may"


def test_downloads_work_with_the_redirect_download_method(shop: LoopbackShop) -> None:
    """Purchased files have no public URL, unless they are on another host."""
    ask = "echo apply_filters('woocommerce_file_download_method', 'redirect', 1, 'https://{}');"
    assert shop.php(ask.format("shop.localhost/wp-content/uploads/woocommerce_uploads/2026/12/book.pdf")) == "force"
    assert shop.php(ask.format("files.example/woocommerce_uploads/book.pdf")) == "redirect"
    assert shop.php(ask.format("files.example/book.pdf")) == "redirect"


def test_a_multilingual_plugin_knows_of_the_page_cache(shop: LoopbackShop) -> None:
    shop.php("wp_insert_post(['post_type' => 'page', 'post_status' => 'publish', 'post_title' => 'Languages']);")
    with run_plugin(shop, "languages", LANGUAGES):
        visits = [shop.ask("/languages/", headers={"Cookie": cookie}) for cookie in ("", "pll_language=en")]
    assert [visit.headers.get("X-Cache-Status") for visit in visits] == ["MISS", "HIT"]


TOKENS = """
add_action('init', function () {
    [, $is_token, $how] = explode('/', "{$_SERVER['REQUEST_URI']}//");
    if ($is_token !== 'token') return;
    $how === 'early' && define('DONOTCACHEPAGE', true);
    echo random_int(0, PHP_INT_MAX), str_repeat(' ', 100000);
    $how === 'flushed' && wp_ob_end_flush_all();
    in_array($how, ['late', 'flushed']) && define('DONOTCACHEPAGE', 1);
    $how === 'false' && define('DONOTCACHEPAGE', false);
    $how === 'headers' && nocache_headers();
    $how === 'vary' && header('Vary: Cookie');
    $how === 'country' && apply_filters('woocommerce_geolocate_ip', false);
    exit;
});
"""


def test_a_page_is_cached_unless_a_plugin_objects_even_at_its_end(shop: LoopbackShop) -> None:
    with run_plugin(shop, "tokens", TOKENS):
        ways = ("plain", "false", "early", "late", "flushed", "headers", "vary", "country")
        cached = [how for how in ways if shop.ask(f"/token/{how}/").text == shop.ask(f"/token/{how}/").text]
    assert cached == ["plain", "false"]


# Like WooCommerce's "Geolocate (with page caching support)". The last byte of an IP address is its country.
LOCATIONS = """
add_filter('pre_option_woocommerce_default_customer_address', fn() =>
    str_starts_with($_SERVER['REQUEST_URI'], '/located/') ? 'geolocation_ajax' : 'base');
add_action('wp_loaded', function () {
    $country = substr(strrchr($_SERVER['REMOTE_ADDR'], '.'), 1);
    $hash = str_pad($country, 12, 'a');
    $is_elsewhere = get_option('woocommerce_default_customer_address') !== 'base' && ($_GET['v'] ?? '') !== $hash;
    $is_elsewhere && header("Location: /located/?v=$hash", true, 307);
    exit("prices for $country");
});
"""


def test_pages_with_a_location_hash_are_cached_for_that_location_only(shop: LoopbackShop) -> None:
    with run_plugin(shop, "locations", LOCATIONS):
        for country in ("48", "49"):
            url = shop.ask("/located/", visitor=f"192.0.2.{country}").headers["Location"]
            visits = [shop.ask(url, visitor=f"{network}.{country}") for network in ("192.0.2", "198.51.100")]
            assert [visit.text for visit in visits] == [f"prices for {country}"] * 2
            assert visits[1].headers["X-Cache-Status"] == "HIT"
        assert shop.ask("/located/?v=50aaaaaaaaaa", visitor="192.0.2.48").status_code == 307
        assert shop.ask("/located/?v=50aaaaaaaaaa", visitor="192.0.2.50").text == "prices for 50"
        unchecked = [shop.ask("/other/?v=48aaaaaaaaaa", visitor=f"192.0.2.{country}").text for country in (48, 49)]
        assert unchecked == ["prices for 48", "prices for 49"]


def use_uploads_on_disk(shop: LoopbackShop) -> tuple[Path, str]:
    """Return the test's uploads directory, and PHP code that makes WordPress use it."""
    uploads = shop.home / "srv" / "shared" / "uploads"
    (uploads / "woocommerce_uploads").mkdir(exist_ok=True)
    return uploads, f"add_filter('upload_dir', fn($dir) => ['basedir' => '{uploads}'] + $dir, 99);"


@pytest.mark.skipif(bool(WOOCOMMERCE), reason="test_downloads.py uses the real WooCommerce")
def test_the_load_balancer_sends_a_paid_download_and_resumes_it(shop: LoopbackShop) -> None:
    (uploads, code), book = use_uploads_on_disk(shop), os.urandom(5 << 20)
    (uploads / "woocommerce_uploads" / "Größe 1+1.zip").write_bytes(book)
    (uploads / "woocommerce_uploads" / ".htaccess").write_text("deny from all")  # as WooCommerce writes it
    os.utime(uploads / "woocommerce_uploads" / "Größe 1+1.zip", (1e9, 1e9))  # a new file's ETag is weak
    url = "/?download_file=woocommerce_uploads/Größe 1%2B1.zip"
    with run_plugin(shop, "downloads", code + DOWNLOADS):
        whole = shop.ask(url)
        rest = shop.ask(url, headers={"Range": "bytes=3000000-", "If-Range": whole.headers["ETag"]})
        changed = shop.ask(url, headers={"Range": "bytes=3000000-", "If-Range": '"another"'})
    assert [(one.status_code, one.content) for one in (whole, rest, changed)] == [
        (200, book), (206, book[3_000_000:]), (200, book)
    ]  # fmt: skip
    assert whole.headers["Content-Disposition"] == 'attachment; filename="book.zip"'
    assert (whole.headers["Content-Type"], whole.headers["Accept-Ranges"]) == ("application/zip", "bytes")
    assert "public" not in whole.headers["Cache-Control"]
    assert not [name for name in whole.headers if name.lower().startswith(("x-download", "x-accel"))]


@pytest.mark.skipif(bool(WOOCOMMERCE), reason="the plugin stands in for WooCommerce")
def test_the_load_balancer_sends_only_uploads_and_only_if_wordpress_says_so(shop: LoopbackShop) -> None:
    uploads, code = use_uploads_on_disk(shop)
    (uploads / "woocommerce_uploads" / "paid.zip").write_text("paid")
    (uploads.parent / "outside.zip").write_text("outside")
    (uploads / "link.zip").symlink_to(uploads.parent / "outside.zip")
    code += """if (isset($_GET['path'])) {
        header('X-Accel-Redirect: /thems-download/from-web-server');
        header('X-Download-Host: localhost');
        exit(header("X-Download-Path: {$_GET['path']}") ?? '');
    }"""
    with run_plugin(shop, "outside", code + DOWNLOADS):
        assert {shop.ask(f"/?download_file={path}").text for path in ("../outside.zip", "link.zip")} == {"sent by PHP"}
        paths = ("/woocommerce_uploads/paid.zip", "/../outside.zip", "/link.zip")
        assert [shop.ask(f"/?download_file=1&path={path}").status_code for path in paths] == [200, 404, 403]
    for query in ("", "?download_file=1"):
        direct = shop.ask(f"/thems-download/woocommerce_uploads/paid.zip{query}", headers={"X-Download": "yes"})
        assert direct.status_code == 403
    assert shop.ask("/thems-download/from-web-server?download_file=1").status_code == 404


def test_a_must_use_plugin_can_skip_plugins_for_a_request(shop: LoopbackShop) -> None:
    plugin = shop.release / "wp-content" / "mu-plugins" / "zz-skip.php"
    plugin.write_text(
        "<?php add_filter('option_active_plugins', fn() => ['a']); exit(get_option('active_plugins')[0]);"
    )
    try:
        assert shop.ask("/wp-login.php").text == "a"
    finally:
        plugin.unlink()


def test_php_sessions_are_shared_between_web_servers(shop: LoopbackShop) -> None:
    begin = "ini_set('session.save_path', '/nowhere'); session_id('one'); session_start();"
    shop.php(f"{begin} $_SESSION['points'] = 7;")
    assert shop.php(f"{begin} echo $_SESSION['points'];") == "7"


def test_the_sitemap_is_found_although_the_shop_has_no_blog_post(shop: LoopbackShop) -> None:
    assert shop.php("echo wp_count_posts()->publish;") == "0"
    assert [shop.ask(path).status_code for path in ("/wp-sitemap.xml", "/wp-sitemap-posts-page-9.xml")] == [200, 404]


def test_redirects_are_the_same_with_and_without_the_page_cache(shop: LoopbackShop) -> None:
    for path in (
        "/cart",
        "/cart?gclid=1",
        "/CART/?utm_source=mail&gad_source=1",
        "/?p=1",
        "/nothing-here/",
        "/wp-admin",
    ):
        own = {"Cookie": "wp_woocommerce_session_1=x"}  # bypasses the page cache
        first, again, plain = shop.ask(path), shop.ask(path), shop.ask(path, headers=own)
        for answer in (first, again):
            assert answer.status_code == plain.status_code, path
            assert answer.headers.get("Location") == plain.headers.get("Location"), path


def test_the_manifests_redirects_keep_the_query_string_and_stay_on_their_host(shop: LoopbackShop) -> None:
    redirects = {
        "/stare/żółte": ["/new/?a=1#top", 302],
        "/stare/*": ["/*", 301],
        "/ads.php": ["https://a.example", 308],
    }
    (file := shop.release / ".redirects.json").write_text(json.dumps(redirects))
    try:
        for path, status, location in (
            ("/stare/żółte/?b=2", 302, f"{shop.address}/new/?a=1&b=2#top"),
            ("/stare/a b/c/?utm_source=mail", 301, f"{shop.address}/a%20b/c/?utm_source=mail"),
            ("/stare/a b/c/", 301, f"{shop.address}/a%20b/c/"),
            ("/stare//hats", 301, f"{shop.address}/hats"),
            ("/stare", 301, f"{shop.address}/"),
            ("/ads.php", 308, "https://a.example"),
            ("/starej/", 404, None),
        ):
            response = shop.ask(path)
            assert (response.status_code, response.headers.get("Location")) == (status, location), path
    finally:
        file.unlink()


def test_email_is_sent_over_tls_or_queued(shop: LoopbackShop) -> None:
    port, relay = free_port(), Relay()
    shop.configure(mail_relay=f"127.0.0.1:{port}")
    send = """
        file_put_contents($file = sys_get_temp_dir() . '/invoice-' . getmypid() . '.pdf', 'an invoice');
        echo wp_mail(['ann@example.com', 'bob@example.com'], '%s', 'Dziękujemy', '', [$file]) ? 'sent' : 'lost';
        unlink($file);
    """
    with smtp_relay(port, relay):
        assert shop.php(send % "Order 1") == "sent"
        ((_, people, encrypted),) = relay.mails
        assert encrypted
        assert people == ["ann@example.com", "bob@example.com"]
        relay.refuses = {"bob@example.com"}
        assert shop.php(send % "Order 2") == "sent"
        assert relay.mails.pop()[1] == ["ann@example.com"]
    relay.refuses = set()
    with smtp_relay(port, relay, can_encrypt=False):
        assert shop.php(send % "Order 0") == "sent"
        assert not relay.mails.pop()[2]
    assert shop.php(send % "Order 3") == "sent"
    queue = shop.run("mails")
    assert queue["waiting"] == 2
    assert queue["why"]

    due = (
        "UPDATE wp_options SET option_name = CONCAT('thems_mail_1_', option_id) WHERE option_name LIKE 'thems_mail_1%'"
    )
    shop.php(f'$wpdb->query("{due}");')
    relay.mails = []
    with smtp_relay(port, relay):
        assert shop.run("events") == {"ours": True}
    assert {(mail["Subject"], *people) for mail, people, _ in relay.mails} == {
        ("Order 2", "bob@example.com"), ("Order 3", "ann@example.com", "bob@example.com")
    }  # fmt: skip
    assert [part.get_payload(decode=True) for part in relay.mails[0][0].walk()][-1] == b"an invoice"
    assert shop.run("mails")["waiting"] == 0
    assert shop.run("payments")["orders"] == 0


def test_the_smtp_password_is_only_sent_to_a_trusted_relay(
    shop: LoopbackShop, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    port, relay, authority = free_port(), Relay(), trustme.CA()
    authority.cert_pem.write_to_path(str(tmp_path / "ca.pem"))
    shop.configure(mail_relay=f"localhost:{port}", mail_login={"user": "shop", "password": "secret"})
    send = "echo wp_mail('ann@example.com', 'Order', 'x') ? 'sent' : 'lost'; delete_transient('thems_mail_trouble');"
    with smtp_relay(port, relay, authority=authority):
        assert shop.php(send) == "sent"
        assert relay.mails == [], "the password went to a relay with an untrusted certificate"
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
        assert shop.php(send) == "sent"
        assert [encrypted for _, _, encrypted in relay.mails] == [True]
    shop.configure(mail_relay="", mail_login=None)


SENDMAIL = ROLES / "web" / "files" / "sendmail"
HEAD = 'To: "Doe, Ann (x@y.example)" <ann@example.com>,\r\n bob@example.com (Bob)\r\nBcc: eve@example.com\r\n'
SMTP = "EHLO a\r\nMAIL FROM:<a@example.com>\r\nRCPT TO:<b@example.com>\r\nDATA\r\nSubject: a\r\n\r\n..\r\n.\r\nQUIT\r\n"


def run_sendmail(shop: LoopbackShop, arguments: str, message: str) -> int:
    place = {**os.environ, "THEMS_SITE": str(shop.home / "settings.json"), "THEMS_SHOP": str(shop.home / "srv")}
    return subprocess.run([SENDMAIL, *arguments.split()], input=message.encode(), env=place, check=False).returncode


def test_sendmail_finds_the_sender_and_the_recipients(shop: LoopbackShop) -> None:
    port, relay, three = free_port(), Relay(), ["ann@example.com", "bob@example.com", "eve@example.com"]
    shop.configure(mail_relay=f"127.0.0.1:{port}")
    shop.php("delete_transient('thems_mail_trouble');")
    with smtp_relay(port, relay):
        for arguments, message, sender, recipients, body in (
            ("-t -i", f"{HEAD}\r\n.\r\nEnd", "wordpress@shop.localhost", three, ".\r\nEnd"),
            ("-oi -fback@example.com -t", f"From: a@example.com\n{HEAD}\nHat", "back@example.com", three, "Hat"),
            ("-f back@example.com -- c@example.com", f"{HEAD}\nHat\n.\nNo", "back@example.com",
             ["c@example.com"], "Hat"),
            ("-ti", "From: A <a@example.com>\nCc: Us: c@example.com;\n\nTo: d@example.com", "a@example.com",
             ["c@example.com"], "To: d@example.com"),
            ("-bs", SMTP, "a@example.com", ["b@example.com"], "."),
        ):  # fmt: skip
            assert run_sendmail(shop, arguments, message) == 0, arguments
            mail, people, _ = relay.mails.pop()
            assert (relay.senders.pop(), people, str(mail.get_payload()).strip()) == (sender, recipients, body)
            assert {"From", "Date", "Message-ID", "Bcc"} - {*mail.keys()} == {"Bcc"}
        assert run_sendmail(shop, "-t root", "Subject: nobody\n\n") == 64
        shop.configure(trial=True)
        assert run_sendmail(shop, "-t", HEAD) == 0
        shop.configure(trial=False, database={"address": "127.0.0.1:1", "name": "", "user": "", "password": ""})
        code = run_sendmail(shop, "-t", HEAD)
        del shop.more["database"]
        shop.configure(mail_relay="")
        assert (code, run_sendmail(shop, "-t", HEAD), relay.mails) == (75, 69, [])


def test_staging_runs_without_the_object_cache_drop_in(shop: LoopbackShop) -> None:
    drop_in = shop.release / "wp-content" / "object-cache.php"
    drop_in.write_text("<?php exit('no cache server');")
    try:
        live = shop.php("echo 'loaded';")
        shop.configure(trial=True)
        assert (live, shop.php("echo 'loaded';")) == ("no cache server", "loaded")
    finally:
        shop.configure(trial=False)
        drop_in.unlink()


def test_mail_and_a_plugin_s_own_phpmailer_use_the_queue(shop: LoopbackShop, monkeypatch: pytest.MonkeyPatch) -> None:
    (shop.home / "sendmail.ini").write_text(f'sendmail_path = "{SENDMAIL} -t -i"')
    monkeypatch.setenv("PHP_INI_SCAN_DIR", f":{shop.home}")
    monkeypatch.setenv("THEMS_SHOP", str(shop.home / "srv"))
    shop.configure(mail_relay=f"127.0.0.1:{free_port()}", mail_login={"user": "shop", "password": "secret"})
    sent = shop.php("""
        add_filter('wp_mail_from', fn() => 'shop@example.com');
        $sent = [wp_mail('ann@example.com', 'Ours', 'x'), $phpmailer->Password];
        $phpmailer = new PHPMailer\\PHPMailer\\PHPMailer(true);
        array_push($sent, wp_mail('bob@example.com', 'Own', 'x', 'Bcc: eve@example.com'));
        $sent[] = mail('c@example.com', 'Plain', 'x');
        $queue = "FROM wp_options WHERE option_name LIKE 'thems_mail_1%'";
        $rows = $wpdb->get_col("SELECT option_value $queue ORDER BY option_id");
        $queued = array_map(fn($one) => json_decode($one)->to, $rows);
        $wpdb->query("DELETE $queue");
        echo json_encode([$sent, array_slice($queued, -3)]);
    """)
    shop.configure(mail_relay="", mail_login=None)
    queued = [["ann@example.com"], ["bob@example.com", "eve@example.com"], ["c@example.com"]]
    assert json.loads(sent) == [[True, "", True, True], queued]


PICTURE = base64.b64decode(
    "iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mNk+M9QDwADhgGAWjR9awAAAABJRU5ErkJggg=="
)


PHOTO = """
foreach (range(1, 4) as $n) add_image_size("size-$n", 100 + 90 * $n, 200, true);
$photo = imagecreatetruecolor(2600, 1800);
for ($n = 0; $n < 2000; $n++) {
    imagefilledellipse($photo, rand(0, 2600), rand(0, 1800), rand(5, 60), rand(5, 60), rand(0, 0xffffff));
}
imagejpeg($photo, $file = tempnam('/var/tmp', 'photo'), 92);
$given = ['name' => 'hat.jpg', 'type' => 'image/jpeg', 'tmp_name' => $file, 'error' => 0, 'size' => filesize($file)];
$id = media_handle_sideload($given, 0);
echo json_encode([basename(wp_get_original_image_path($id)), count(wp_get_attachment_metadata($id)['sizes'])]);
"""


@NEEDS_FUSE
def test_a_photo_with_ten_sizes_is_sent_once_and_never_read_back(shop: LoopbackShop, tmp_path: Path) -> None:
    asked = list[str]()

    def goes_on(_passed: int, data: bytes, _client: socket.socket) -> bool:
        asked.extend(f"{method.decode()} {path.decode()}" for method, path in REQUEST.findall(data))
        return True

    # On a busy host, resizing can outlast the mount's cache of the original.
    patient = install_program("thems-uploads", tmp_path, {"CONTENT_S = 10.0": "CONTENT_S = 600.0"})
    with (
        store_of_uploads(tmp_path / "s3") as store,
        way_to(store, goes_on) as way,
        machine_with_uploads(tmp_path / "web", f"http://{way}", program=patient) as machine,
    ):
        shop.configure(uploads={**place(f"http://{store}"), "folder": str(machine.folder)})
        shop.php("wp_upload_dir();")  # creates this month's directory
        asked.clear()
        original, sizes = json.loads(shop.php(PHOTO))
    shop.configure(uploads=None)
    assert (original, sizes >= 10) == ("hat.jpg", True)
    uploads = {one for one in asked if one.startswith("PUT")}
    assert len(uploads) == sizes + 2, "the original, its scaled copy, and each size; WooCommerce adds three"
    assert len(asked) - len(uploads) <= (7 if WOOCOMMERCE else 5), "\n".join(asked)  # the search for a free name
    assert [one for one in asked if one.startswith("GET") and one.endswith(original)] == []


@NEEDS_FUSE
def test_uploads_keep_their_names_unless_taken(shop: LoopbackShop, tmp_path: Path) -> None:
    name = "wp_unique_filename(wp_upload_dir()['path'], %s)"
    with (
        store_of_uploads(tmp_path / "s3") as store,
        machine_with_uploads(tmp_path / "web", f"http://{store}") as machine,
    ):
        shop.configure(uploads={**place(f"http://{store}"), "folder": str(machine.folder)})
        (tmp_path / "other.php").write_text(
            f"<?php require '{shop.release}/wp-load.php'; echo {name % '$argv[1]'};"
        )  # a request that chooses a name while the first has not yet written its file
        names = {
            "hat-1001.jpg": "hat-1001.jpg", "cap.jpg": "cap-2.jpg", "cap.png": "cap.png",
            "coat.jpg": "coat-1.jpg", "coat-3.jpg": "coat-3.jpg", "LICENSE": "LICENSE",
        }  # fmt: skip
        chosen, same, others, own, left = json.loads(shop.php(f"""
            foreach (['cap.jpg', 'cap-1-150x150.jpg', 'coat-scaled.jpg'] as $old) {{
                file_put_contents(wp_upload_dir()['path'] . "/$old", 'x');
            }}
            $chosen = array_map(fn($one) => {name % "$one"}, {[*names]});
            echo json_encode([
                $chosen, {name % "'hat-1001.jpg'"}, `php {tmp_path}/other.php hat-1001.jpg`,
                wp_unique_filename(wp_upload_dir()['path'], 'cap.jpg', fn() => 'cap.jpg'),
                wp_unique_filename('/', 'a.jpg'),
            ]);
        """))  # fmt: skip
        assert shop.php(f"echo {name % repr('hat-1001.jpg')};") == "hat-1001.jpg", "the reservation has ended"
    shop.configure(uploads=None)
    assert chosen == [*names.values()]
    assert (same, others, own, left) == ("hat-1001.jpg", "hat-1001-1.jpg", "cap.jpg", "a.jpg")


def test_the_uploads_directory_is_in_wp_content_if_the_web_server_has_it(shop: LoopbackShop) -> None:
    uploads = shop.release / "wp-content" / "uploads"
    uploads.mkdir()
    found = shop.php("echo wp_get_upload_dir()['basedir'];")
    shutil.rmtree(uploads)
    assert found == str(uploads)


@NEEDS_FUSE
def test_uploads_of_an_earlier_version_are_taken_over_while_the_shop_serves(
    shop: LoopbackShop, key: tuple[str, str], tmp_path: Path
) -> None:
    """Until `provision` has run, web servers have no uploads mount. PHP uses S3 directly, with uploads:// paths."""

    def upload(name: str) -> int:
        headers = {"Content-Type": "image/png", "Content-Disposition": f"attachment; filename={name}"}
        answer = shop.ask("/wp-json/wp/v2/media", "POST", "192.0.2.4", auth=key, data=PICTURE, headers=headers)
        assert answer.status_code == 201, answer.text
        return int(answer.json()["id"])

    with (
        store_of_uploads(tmp_path / "s3") as store,
        machine_with_uploads(tmp_path / "web", f"http://{store}") as machine,
    ):
        before = place(f"http://{store}")
        shop.configure(uploads=before)
        hat = upload("hat.png")
        written = shop.php(f"echo get_attached_file({hat});")
        assert written.startswith("uploads://")
        shop.configure(uploads={**before, "folder": str(machine.folder)})
        coat = upload("coat.png")
        names = [written, written.replace("://all/", "://"), f"{machine.folder}/{written.partition('all/')[2]}"]
        size = "echo is_file('{0}') ? filesize('{0}') : 'missing';"
        assert [shop.php(size.format(name)) for name in names] == [str(len(PICTURE))] * 3
        assert shop.php(f"echo get_attached_file({hat});") == names[2]
        assert machine.php(f"return scandir('{Path(names[2]).parent}');")[2:] == sorted(
            Path(shop.php(f"echo get_attached_file({number});")).name for number in (hat, coat)
        )
        shop.php(f"wp_delete_file('{names[1]}');")
        assert shop.php(size.format(names[2])) == "missing"
    shop.configure(uploads=None)


def test_the_schema_check_accepts_changed_indexes_but_not_missing_columns(shop: LoopbackShop) -> None:
    def change(sql: str) -> None:
        assert shop.php(f"echo $wpdb->query('{sql}') === false ? $wpdb->last_error : 'done';") == "done"

    change("ALTER TABLE wp_postmeta DROP KEY meta_key, ADD KEY meta_key (meta_key(100), post_id)")
    change("ALTER TABLE wp_postmeta ADD UNIQUE KEY one (meta_id), DROP PRIMARY KEY, ADD PRIMARY KEY (post_id, meta_id)")
    change("ALTER TABLE wp_comments DROP KEY comment_author_email")
    assert "error" not in (result := shop.run("schema")), result
    change("ALTER TABLE wp_links DROP COLUMN link_notes")
    assert "wp_links.link_notes" in shop.run("schema")["error"]
    change("ALTER TABLE wp_links ADD COLUMN link_notes mediumtext NOT NULL")


def test_all_tables_use_innodb_so_that_galera_replicates_them(shop: LoopbackShop) -> None:
    engine = "echo $wpdb->get_var(\"SELECT engine FROM information_schema.tables WHERE table_name = '%s'\");"
    for kind in ("MyISAM ROW_FORMAT=FIXED", "'Aria' TRANSACTIONAL=1 PAGE_CHECKSUM=1 ROW_FORMAT=PAGE"):
        text = f"/* statistics */\n-- of hats\nCREATE TABLE wp_hats (id INT PRIMARY KEY) ENGINE = {kind}"
        shop.php(f'$wpdb->query("DROP TABLE IF EXISTS wp_hats"); $wpdb->query("{text}");')
        assert shop.php(engine % "wp_hats") == "InnoDB", kind
    shop.php("mysqli_query($wpdb->dbh, 'CREATE TABLE wp_coats (id INT PRIMARY KEY) ENGINE=MyISAM');")  # as if imported
    shop.php("mysqli_query($wpdb->dbh, 'CREATE TABLE `wp_back``tick` (id INT PRIMARY KEY) ENGINE=MyISAM');")
    shop.run("plugins")
    assert [shop.php(engine % name) for name in ("wp_coats", "wp_back`tick")] == ["InnoDB"] * 2


# «» marks what becomes InnoDB, and {} what becomes DYNAMIC.
STATEMENTS = (
    "CREATE TABLE t (id int primary key, engine varchar(20), `row_format` fixed, row_format2 int)",
    "CREATE TABLE t (engine enum('ENGINE=MyISAM') COMMENT 'engine csv', KEY engine (engine)) ENGINE=«MyISAM»",
    "CREATE TABLE engine (id int, CHECK (engine = 'v8')) COMMENT 'it\\'s ENGINE=Aria' engine «memory» # ENGINE=CSV",
    "CREATE TABLE t (id int) /*!50100 ENGINE = «`Aria`» */, ROW_FORMAT={FIXED}, CHARSET=utf8mb4",
    "CREATE TABLE t (id int) ENGINE=«MyISAM» AS SELECT engine memory FROM cars WHERE engine = 'v8'",
    "CREATE TABLE t (id int) ENGINE=«Aria» PARTITION BY HASH (id) (PARTITION a ENGINE=«Aria»)",
    "CREATE TABLE t (id int) ENGINE=innodb ROW_FORMAT=COMPRESSED",
    "CREATE TEMPORARY TABLE t (id int) ENGINE=MEMORY",
    "ALTER TABLE t ADD engine varchar(9), ADD row_format fixed AFTER engine, CHANGE engine memory int, DROP engine",
    "ALTER TABLE t RENAME COLUMN engine TO motor, ADD INDEX engine USING BTREE (motor)",
    "ALTER IGNORE TABLE t ENGINE «MyISAM»",
    "INSERT INTO notes VALUES ('CREATE TABLE t (id int) ENGINE=MyISAM')",
    "UPDATE cars SET engine = 'v8'",
)


def test_only_the_table_options_are_rewritten(shop: LoopbackShop) -> None:
    given = base64.b64encode(json.dumps([re.sub("[«»{}]", "", one) for one in STATEMENTS]).encode()).decode()
    code = (
        f"echo json_encode(array_map(fn($one) => apply_filters('query', $one), json_decode(base64_decode('{given}'))));"
    )
    assert json.loads(shop.php(code)) == [
        re.sub("«.*?»", "InnoDB", one).replace("{FIXED}", "DYNAMIC") for one in STATEMENTS
    ]


@pytest.mark.nightly
def test_a_new_theme_takes_over_menus_and_widgets(shop: LoopbackShop) -> None:
    """A manual theme switch does the same. A rollback must do so too."""
    before = (shop.release / ".release.json").read_text()
    for theme in ("red", "blue"):
        folder = shop.release / "wp-content" / "themes" / theme
        folder.mkdir()
        (folder / "style.css").write_text(f"/*\nTheme Name: {theme}\n*/")
        (folder / "index.php").write_text("<?php")
        (folder / "functions.php").write_text(
            "<?php register_nav_menus(['primary' => 'Main']);"
            f"add_action('widgets_init', fn() => register_sidebar(['id' => '{theme}-side', 'name' => 'Side']));"
            f"add_action('after_switch_theme', fn() => update_option('is_ready', '{theme}'));"
        )
    shop.wear("red")
    shop.run("plugins")
    menu = "$menu = wp_create_nav_menu('Menu'); set_theme_mod('nav_menu_locations', ['primary' => $menu]);"
    shop.php(f"{menu} update_option('sidebars_widgets', ['red-side' => ['search-2'], 'array_version' => 3]);")
    menu = "echo get_option('is_ready'), ' ', get_nav_menu_locations()['primary'] ? 'menu' : 'pages', ' ', "
    menu += "json_encode(get_option('sidebars_widgets')[get_stylesheet() . '-side'] ?? []);"
    for theme in ("blue", "red"):
        shop.wear(theme)
        shop.run("plugins")
        assert shop.php(menu).startswith(f"{theme} menu"), theme
    (shop.release / ".release.json").write_text(before)


def test_wp_admin_explains_where_plugins_come_from(shop: LoopbackShop) -> None:
    form = {"log": ADMINISTRATOR["name"], "pwd": ADMINISTRATOR["password"], "testcookie": "1"}
    answer = shop.ask(
        "/wp-login.php", "POST", data=form, headers={"Cookie": "wordpress_test_cookie=WP%20Cookie%20check"}
    )
    assert answer.status_code == 302
    page = shop.ask(
        "/wp-admin/plugins.php", headers={"Cookie": "; ".join(f"{one.name}={one.value}" for one in answer.cookies)}
    )
    assert "are managed in git" in page.text


def set_maintenance(shop: LoopbackShop, on: bool | None) -> float:
    script = resources.find_resource("web", "maintenance.php").read_text()
    program = build_php_script(script, {"on": on, "release": str(shop.release)})
    environment = {**os.environ, "THEMS_SITE": str(shop.home / "settings.json")}
    return float(json.loads(subprocess.check_output(["php"], input=program, text=True, env=environment))["since"])


def test_maintenance_mode_stops_customers_but_not_staff_or_notifications(
    shop: LoopbackShop, key: tuple[str, str]
) -> None:
    plugin = shop.release / "wp-content" / "mu-plugins" / "gateway.php"
    plugin.write_text("""<?php
        add_action('parse_request', fn() => ($_GET['wc-api'] ?? '') === 'bank' && exit('paid'));
        add_action('woocommerce_api_bank', fn() => exit('paid'));
        add_action('rest_api_init', fn() => register_rest_route('bank/v1', '/notifications/(?P<id>\\d+)', [
            'methods' => 'POST', 'callback' => fn() => 'paid', 'permission_callback' => '__return_true']));""")
    ask, settings = partial(shop.ask, visitor="8.8.4.4"), {"vip": "127.0.0.1", "port": shop.port, "tls": False}
    make_cookie = "echo LOGGED_IN_COOKIE, '=', wp_generate_auth_cookie({}, time() + 600, 'logged_in'), '\n';"
    users = ("1", "wp_create_user('buyer', 'x')")
    staff, buyer = ({"Cookie": cookie} for cookie in shop.php("".join(map(make_cookie.format, users))).split())
    since = set_maintenance(shop, True)
    try:
        assert set_maintenance(shop, True) == since > 0
        page = ask("/never-cached/")
        assert (page.status_code, page.headers["Retry-After"]) == (503, "300")
        for path in ("/?s=hat", "/?rest_route=/wp/v2/posts", "/wp-admin/admin-ajax.php?action=x"):
            assert ask(path).status_code == 503, path
        unknown = ask("/?wc-api=unknown")  # WooCommerce refuses it before there is a page
        assert (unknown.status_code, unknown.text) == (400, "-1") if WOOCOMMERCE else unknown.status_code == 503
        for headers in (buyer, {"User-Agent": "thems-jobs"}):
            assert ask("/?s=hat", headers=headers).status_code == 503, headers
        assert ask("/?s=hat", headers=staff).status_code == ask("/wp-login.php").status_code == 200
        assert "wp-login.php" in ask("/wp-admin/").headers["Location"]
        assert ask("/?rest_route=/wp/v2/users/me", auth=key).status_code == 200
        assert ask("/?wc-api=bank", "POST").text == "paid"
        assert ask("/index.php?rest_route=/bank/v1/notifications/1", "POST").json() == "paid"
        assert shop.ask("/?s=hat", headers={"User-Agent": "thems-jobs"}).status_code == 200, "the smoke test"
        result = check_shop({**settings, "url": shop.address, "timeout_s": 60})
        assert judge_health(result, {}).text.startswith("Maintenance mode is on since")
    finally:
        assert set_maintenance(shop, False) == 0
        plugin.unlink()
    assert ask("/?s=hat").status_code == 200


def test_a_dump_can_be_loaded_and_a_broken_one_leaves_no_file(shop: LoopbackShop, tmp_path: Path) -> None:
    login = ["--no-defaults", "--user=root", f"--socket={shop.home}/database/socket"]
    program, *options = build_dump_command("mariadb", "shop")
    start = partial(subprocess.Popen, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    save_dump(partial(stream_dump, "db", partial(start, [program, *login, *options])), file := tmp_path / "shop.sql.gz")
    assert file.stat().st_mode & 0o777 == 0o600
    check = b"CHECKSUM TABLE shop.wp_users, loaded.wp_users; DROP DATABASE loaded;"
    script = b"CREATE DATABASE loaded; USE loaded;\n" + gzip.decompress(file.read_bytes()) + check
    _, original, _, loaded = subprocess.check_output(["mariadb", *login, "--skip-column-names"], input=script).split()
    assert original == loaded != b"0"
    with pytest.raises(StepFailed, match="broke off after 2000 bytes"):
        save_dump(
            partial(stream_dump, "db", partial(start, ["sh", "-c", f"zcat {file} | head -c 2000"])),
            tmp_path / "cut.sql",
        )
    assert list(tmp_path.iterdir()) == [file]
