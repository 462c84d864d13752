"""The examples of docs/how-to/customize.md, and mistakes in them, on the platform that `init` writes."""

import shutil
import signal
import time
from collections.abc import Iterator

import pytest
import requests

from tests.lab.database_shop import DatabaseShop
from tests.lab.test_nights import TIERS
from tests.lab.wordpress_shop import Browser, shopping
from tests.support.custom_examples import EXAMPLES, write_custom

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(3600)]

PROVISION = ("provision", "--yes")


@pytest.fixture
def shop(full_shop: DatabaseShop) -> Iterator[DatabaseShop]:
    yield full_shop
    shutil.rmtree(full_shop.layout.directory / "custom")
    full_shop.start(*PROVISION).wait(1800)


def ask_all(shop: DatabaseShop, command: str, *tiers: str) -> set[str]:
    return {shop.ssh(vm, command).strip() for tier in tiers for vm in shop.tier(tier) if "phase-serving" in vm.tags}


def fetch(shop: DatabaseShop, path: str) -> requests.Response:
    with Browser(shop) as browser:
        return browser.get(f"{browser.computer}{path}", timeout=60)


def test_the_examples_are_rolled_out_under_traffic_and_reach_a_new_vm(shop: DatabaseShop) -> None:
    write_custom(shop.layout.directory, EXAMPLES)
    with shopping(shop):
        run = shop.start(*PROVISION).wait(1800)
    assert run.code == 0, run
    assert "Tier web gets php/uploads.ini, apache/headers.conf, roles/all/company." in run.said
    assert "one at a time" in run.said
    shop.run("provision", "--replace", shop.tier("web")[0].name, "--yes")  # from a template without them
    assert ask_all(shop, "sudo php-fpm8.4 -i | grep ^post_max_size", "web") == {"post_max_size => 128M => 128M"}
    assert ask_all(shop, "sudo mariadb -Ne 'SELECT @@long_query_time'", "db") == {"0.500000"}
    assert ask_all(shop, "cut -d' ' -f2- /etc/motd", *TIERS) == {"is operated by Example Hosting."}
    assert [fetch(shop, path).status_code for path in ("/wp-login.php", "//WP-%61dmin/")] == [403, 403]
    assert fetch(shop, "/wp-admin/js/password-strength-meter.min.js").ok
    assert "log out" in fetch(shop, "/wp-login.php?action=logout").text, "WordPress asks for confirmation"
    assert fetch(shop, "/?s=dress").headers["Referrer-Policy"] == "strict-origin-when-cross-origin"
    assert "Nothing to do" in shop.run(*PROVISION).said


def test_a_bad_snippet_changes_nothing(shop: DatabaseShop) -> None:
    write_custom(shop.layout.directory, {"php/a.ini": "memory_limit = 512M", "apache/b.conf": "\nHeadr set A {{ b }}"})
    run = shop.run(*PROVISION, exit_code=6)
    assert "apache/b.conf:2: Invalid command 'Headr'" in run.report["message"]
    assert "Correct that line in custom/" in run.said
    assert run.said.count(" converge failed") == 1, "only the first web server is tried"
    assert ask_all(shop, "grep -c 512M /etc/thems-php/conf.d/90-shop.ini || true", "web") == {"0"}


def test_a_snippet_that_drops_cookies_is_rolled_back_even_after_a_kill(shop: DatabaseShop) -> None:
    write_custom(shop.layout.directory, {"apache/a.conf": "Header always unset Set-Cookie"})
    killed = shop.start("provision", "web", "--yes").until_said("is drained", 900)
    killed.send(signal.SIGKILL)
    killed.wait()
    assert "quarantined" in shop.start("status").wait().output
    run = shop.start("provision", "web", "--yes")
    while run.process.poll() is None:
        assert "Set-Cookie" in fetch(shop, "/wp-login.php").headers, "it has traffic"
        time.sleep(2)
    assert run.wait().code == 6
    assert "has its traffic back" in run.said
    message = run.report["message"]
    assert "lose their cookies" in message
    assert "previous snippets again" in message


def test_a_snippet_that_closes_the_shop_is_rolled_back_at_the_standby(shop: DatabaseShop) -> None:
    write_custom(shop.layout.directory, {"haproxy/a.cfg": "http-response set-header X-Custom {{good}}"})
    shop.run(*PROVISION)
    write_custom(shop.layout.directory, {"haproxy/a.cfg": "http-request deny if METH_GET # X-Custom"})
    with shopping(shop):
        assert "previous snippets again" in shop.run(*PROVISION, exit_code=6).report["message"]
    rules = ask_all(shop, "grep X-Custom /etc/haproxy/haproxy.cfg", "balancer")
    assert rules == {"http-response set-header X-Custom {{good}}"}
