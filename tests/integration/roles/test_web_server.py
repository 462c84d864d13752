"""A web server with real Apache and PHP, including the rules that replace WordPress' .htaccess."""

import os
import re
from collections.abc import Iterator

import pytest
import requests

from tests.support.balancer_lab import WebMachine
from tests.support.ports import free_port
from tests.support.web_lab import WebLab

PAGE = """<?php
header('Content-Type: application/json');
echo json_encode([
    'asked' => $_SERVER['REQUEST_URI'], 'more' => $_SERVER['PATH_INFO'] ?? '', 'fields' => count($_POST),
    'user' => $_SERVER['PHP_AUTH_USER'] ?? '', 'secret' => $_SERVER['PHP_AUTH_PW'] ?? '',
    'authorization' => $_SERVER['HTTP_AUTHORIZATION'] ?? '', 'temporary' => sys_get_temp_dir(),
]);
"""


@pytest.fixture(scope="module")
def web(tmp_path_factory: pytest.TempPathFactory) -> Iterator[WebLab]:
    home = tmp_path_factory.mktemp("web")
    release = home / "release"
    for path, text in {
        "index.php": PAGE, ".release.json": "{}", "wp-content/plugins/hats/hats.css": "a {}",
        "wp-content/plugins/hats/.git/config": "secret",
    }.items():  # fmt: skip
        (release / path).parent.mkdir(parents=True, exist_ok=True)
        (release / path).write_text(text)
    balancers = WebMachine("balancers")
    own = {"host": "shop.localhost", "address": "127.0.0.1", "port": free_port(), "balancers": balancers.address}
    web = WebLab(home, release, web_own_address=own, zabbix_agent_server="10.0.0.1", web_status_port=free_port())
    web.start()
    yield web
    web.stop()
    balancers.close()


def test_the_authorization_header_reaches_php(web: WebLab) -> None:
    seen = requests.get(f"{web.url}/wp-json/wc/v3/orders", auth=("ck_1", "cs_2"), timeout=9).json()
    assert (seen["user"], seen["secret"]) == ("ck_1", "cs_2")
    seen = requests.get(f"{web.url}/wp-json/", headers={"Authorization": "Bearer x.y.z"}, timeout=9).json()
    assert seen["authorization"] == "Bearer x.y.z"


@pytest.mark.parametrize(
    "path",
    [
        "/hats/red/",
        "/.well-known/apple-developer-merchantid-domain-association",
        "/.well-known/",
        "/a.b/c.txt",
        "/old.php",
        "/old/shop.php/x",
        "/sitemap.xml",
        "/wp-json",
        "/%C5%82/",
        "/a%20b/",
    ],
)
def test_paths_without_a_file_go_to_wordpress(web: WebLab, path: str) -> None:
    assert requests.get(web.url + path, timeout=9).json()["asked"] == path


def test_path_info_works_after_index_php(web: WebLab) -> None:
    assert requests.get(f"{web.url}/index.php/hats/", timeout=9).json()["more"] == "/hats/"
    assert requests.get(f"{web.url}/wp-content/plugins/hats/hats.css/x", timeout=9).status_code == 404


def test_dotfiles_are_denied_except_well_known(web: WebLab) -> None:
    for path in ("/.release.json", "/.env", "/wp-content/plugins/hats/.git/config", "/.well-known/.htpasswd"):
        assert requests.get(web.url + path, timeout=9).status_code == 403, path
    folder = web.home / "release" / ".well-known"
    folder.mkdir()
    (folder / "security.txt").write_text("Contact: us")
    assert requests.get(f"{web.url}/.well-known/security.txt", timeout=9).text == "Contact: us"
    (folder / "security.txt").unlink()
    folder.rmdir()


def test_htaccess_deny_rules_in_uploads_are_enforced(web: WebLab) -> None:
    uploads = web.home / "srv" / "shared" / "uploads"
    rules = {
        "forms": "Order deny,allow\nDeny from all",
        "new": "Require all denied",
        "all": "<Files *.php>\nDeny from all\n</Files>",
    }
    for folder, text in rules.items():
        (uploads / folder).mkdir()
        (uploads / folder / ".htaccess").write_text(f"php_flag engine off\nOptions -Indexes\n{text}\n")
        (uploads / folder / "passport.jpg").write_text("x")
    asked = {folder: requests.get(f"{web.url}/wp-content/uploads/{folder}/passport.jpg", timeout=9) for folder in rules}
    assert {folder: answer.status_code for folder, answer in asked.items()} == {"forms": 403, "new": 403, "all": 200}


@pytest.mark.parametrize(
    ("path", "max_age_s"),
    [
        ("plugins/hats/a.js?ver=3.7.1", 2592000), ("plugins/hats/b.js", 3600), ("plugins/hats/a.svg", 604800),
        ("uploads/styles/a.css?ver=2", 2592000), ("uploads/styles/b.css", 60), ("uploads/2026/12/a.json", 60),
        ("uploads/2026/12/a.svg", 604800),
    ],
)  # fmt: skip
def test_static_files_are_compressed_cached_and_revalidated(web: WebLab, path: str, max_age_s: int) -> None:
    folder = web.home / "srv" / "shared" if path.startswith("uploads") else web.home / "release" / "wp-content"
    (file := folder / path.partition("?")[0]).parent.mkdir(parents=True, exist_ok=True)
    file.write_text("a {}\n" * 1000)
    os.utime(file, (1e9, 1e9))
    first = requests.get(f"{web.url}/wp-content/{path}", timeout=9)
    again = requests.get(first.url, headers={"If-None-Match": first.headers["ETag"]}, timeout=9)
    assert (first.headers["Content-Encoding"], again.status_code) == ("gzip", 304)
    assert first.headers["Cache-Control"] == again.headers["Cache-Control"] == f"public, max-age={max_age_s}"


def test_the_etag_of_a_release_s_file_depends_only_on_its_content(web: WebLab) -> None:
    def ask(text: str, mtime: float, **headers: str) -> requests.Response:
        (file := web.home / "release" / "style.css").write_text(text)
        os.utime(file, (mtime, mtime))
        return requests.get(f"{web.url}/style.css", headers=headers, timeout=9)

    since = {"If-Modified-Since": "Sun, 01 Jan 2012 00:00:00 GMT"}
    known = {"If-None-Match": ask("red", 1e9).headers["ETag"], **since}
    assert ask("red", 1.5e9, **known).status_code == 304
    assert ask("tan", 1e9, **known).text == ask("tan", 1e9, **since).text == "tan"
    assert "Cache-Control" not in requests.get(f"{web.url}/made-by-php.css?ver=1", timeout=9).headers


def test_writable_directories_serve_only_static_assets(web: WebLab) -> None:
    release = web.home / "release"
    statuses = {
        "cache/min/a.css": 200, "cache/a.woff2": 200, "cache/a.php": 403, "cache/backup.zip": 403,
        "cache/page.html": 403, "cache/config": 403, "cache/closed/passport.jpg": 403, "cache/open/a.log": 403,
        "plugins/hats/var/tmp/a.json": 403, "plugins/hats/var/a.json": 200, "cache-notes/a.txt": 200,
    }  # fmt: skip
    files = {f"wp-content/{name}": PAGE for name in statuses} | {
        ".writable/cache": "", ".writable/plugins/hats/var/tmp": "",
        "wp-content/cache/closed/.htaccess": "Require all denied",
        "wp-content/cache/open/.htaccess": "Require all granted\nSatisfy Any\nAllow from all",
    }  # fmt: skip
    for name, text in files.items():
        (release / name).parent.mkdir(parents=True, exist_ok=True)
        (release / name).write_text(text)
    statuses |= {"cache/a.php/a.css": 403, "/cache//backup.zip": 403, "cache/missing.css": 404}
    assert {name: requests.get(f"{web.url}/wp-content/{name}", timeout=9).status_code for name in statuses} == statuses


def test_long_forms_arrive_intact(web: WebLab) -> None:
    """A large menu or a product with many variations is one form of thousands of fields."""
    form = {f"menu-item-{number}": "1" for number in range(5000)}
    assert requests.post(web.url, form, timeout=9).json()["fields"] == 5000


def test_large_uploads_and_exports_do_not_fill_the_ram(web: WebLab) -> None:
    """On Debian 13, /tmp is a tmpfs."""
    assert requests.get(web.url, timeout=9).json()["temporary"] == "/var/tmp"  # noqa: S108 - nothing is written there


def test_loopback_requests_to_the_shop_s_url_go_to_the_load_balancers(web: WebLab) -> None:
    own = web.variables["web_own_address"]
    seen = requests.get(f"http://127.0.0.1:{own['port']}/headers", headers={"Host": "shop:8077"}, timeout=9).text
    assert "Host: shop:8077" in seen


def test_the_health_check_detects_that_php_could_execute_uploads(web: WebLab) -> None:
    health = requests.get(f"{web.url}/healthz", timeout=9)
    assert (health.status_code, health.json()["missing"]) == (200, [])
    settings = web.home / "php.d" / "90-shop.ini"
    guarded = settings.read_text()
    settings.write_text(re.sub(r"^extension = .*", "extension = missing", guarded, flags=re.MULTILINE))
    try:
        web.restart_php()
        missing = requests.get(f"{web.url}/healthz", timeout=9).json()["missing"]
        assert missing == ["the PHP extension installed_only is not loaded, so uploads could be executed"]
    finally:
        settings.write_text(guarded)
        web.restart_php()


def test_status_pages_are_open_to_zabbix_but_not_to_visitors(web: WebLab) -> None:
    figures = f"http://127.0.0.1:{web.variables['web_status_port']}"
    assert "BusyWorkers: " in requests.get(f"{figures}/apache?auto", timeout=9).text
    assert requests.get(f"{figures}/apache", timeout=9).status_code == 403, "it lists client requests"
    assert requests.get(f"{figures}/php?json", timeout=9).json()["pool"] == "shop"
    assert requests.get(f"{figures}/php-ping", timeout=9).text == "pong"
    for path in ("/apache?auto", "/php?json", "/php-ping", "/server-status?auto"):
        assert requests.get(web.url + path, timeout=9).json()["asked"] == path, "WordPress should handle it"
