"""A WordPress shop on lab VMs: installed, updated while customers order, and rolled back."""

import json
import signal
from urllib.parse import urlsplit

import pytest

from tests.lab.database_shop import DatabaseShop
from tests.lab.shop import SCHEDULED, Run
from tests.lab.wordpress_shop import Browser, edit, picture, releases, shopping, upload
from tests.support.waiting import eventually

pytestmark = [pytest.mark.lab, pytest.mark.timeout(900)]


@pytest.fixture
def shop(installed: DatabaseShop) -> DatabaseShop:
    return installed


@pytest.mark.usefixtures("shop")
def test_a_customer_orders_with_a_browser_on_the_lab_host(shop: DatabaseShop) -> None:
    browser = Browser(shop)
    front = browser.visit("GET", "/")
    assert front.status_code == 200
    assert "Evening dress" in front.text
    assert browser.visit("POST", "/", thems="add", product="dress").headers["Location"] == f"{shop.layout.shop}/cart/"
    cart = browser.visit("GET", "/cart/").text
    token = cart.split('name="token" value="')[1][:32]
    bought = browser.visit("POST", "/cart/", thems="order", token=token, name="Ada", email="ada@example.com")
    assert "Thank you!" in browser.visit("GET", bought.headers["Location"].removeprefix(shop.layout.shop)).text


def test_one_login_is_valid_on_every_web_server(shop: DatabaseShop) -> None:
    browser = Browser(shop)
    browser.log_in(shop)
    cookies = "; ".join(f"{cookie.name}={cookie.value}" for cookie in browser.cookies)
    for vm in shop.tier("web"):
        asked = f"curl -s -o /dev/null -w '%{{http_code}}' -H 'Host: {browser.headers['Host']}' -H 'Cookie: {cookies}'"
        assert shop.ssh(vm, f"{asked} http://127.0.0.1/wp-admin/") == "200", vm.name


def test_without_object_storage_an_upload_stays_on_the_web_server_that_received_it(shop: DatabaseShop) -> None:
    editor = Browser(shop)
    editor.log_in(shop)
    path = urlsplit(upload(editor, "hat.png", picture(600, 400)).json()["source_url"]).path
    asked = f"curl -s -o /dev/null -w '%{{http_code}}' http://127.0.0.1{path}"
    assert "200" in {shop.ssh(vm, asked) for vm in shop.tier("web")}


def test_wp_cron_runs_on_exactly_one_web_server(shop: DatabaseShop) -> None:
    def ours() -> list[bool]:
        return [json.loads(shop.ssh(vm, "sudo thems-release events"))["ours"] for vm in shop.tier("web")]

    assert sorted(ours()) == [False, True]
    assert ours() == ours()


def test_a_file_that_was_changed_by_hand_is_reported(shop: DatabaseShop) -> None:
    vm = shop.tier("web")[0]
    shop.ssh(vm, "echo '<?php evil();' | sudo tee /srv/shop/current/wp-content/cache.php")
    run = shop.run("wordpress-update", "--yes", exit_code=5)
    assert f"{vm.name}: modified by hand: wp-content/cache.php" in run.said
    shop.ssh(vm, "sudo rm /srv/shop/current/wp-content/cache.php")


@pytest.mark.nightly
def test_an_update_is_tested_on_staging_and_rolled_back_while_customers_order(shop: DatabaseShop) -> None:
    """The first update is faulty and is never deployed. The second reuses its temporary VMs."""
    (before,) = releases(shop)
    machines = {vm.name for vm in shop.vms()}
    with shopping(shop):
        edit(shop, "1.1.0", "add_action('wp_head', 'missing_function');")
        broken = shop.run("wordpress-update", "--yes", exit_code=6)
        assert "page / is truncated: TypeError: call_user_func_array()" in broken.said
        assert releases(shop) == {before}
        edit(shop, "1.2.0", "add_action('wp_head', fn() => print('<style>h2 { color: red }</style>'));")
        plan = shop.run("wordpress-update", "--dry-run")
        assert "thems-shop 1.0.0 → 1.2.0" in plan.said
        run = shop.run("wordpress-update", "--yes")
        (new,) = releases(shop)
        assert new != before
        assert "hooks" not in shop.run("wordpress-rollback", "--yes").said
        assert releases(shop) == {before}
    assert {vm.name for vm in shop.vms()} == machines, "the temporary VMs were not removed"
    front, order = next(step["screenshots"] for step in run.report["steps"] if step["action"] == "test-release")
    assert 0 < front["differs_ratio"] < 0.1, "its heading is red now"
    assert order["page"] == "an order"
    refused = shop.run("wordpress-update", "--yes", exit_code=4)
    assert "it was rolled back, and plugins/thems-shop would be deployed again" in " ".join(refused.said.split())


@pytest.mark.nightly
def test_a_killed_update_is_watched_by_the_next_hourly_run_and_raises_no_tamper_alert(shop: DatabaseShop) -> None:
    shop.run("tamper")
    (old,) = releases(shop)
    edit(
        shop,
        "4.0.0",
        """add_action('wp_head', fn() => print '<script src="https://new.example.net/a.js"></script>');""",
    )

    def kill(run: Run) -> None:
        if run.steps[-1][0] == "activate-release":
            run.send(signal.SIGKILL)

    shop.start("wordpress-update", "--skip-staging", "--yes", on_step=kill).wait()
    for vm in shop.tier("web"):  # as if the kill had come a moment earlier
        shop.ssh(vm, f"sudo thems-release switch {old} --known")
    eventually(lambda: "not all web servers" in shop.start("tamper").wait().said, "the lease does not expire", 300)
    shop.run("scale", "--expire", "--yes")
    assert old not in releases(shop)
    assert "new.example.net" in Browser(shop).visit("GET", "/cart/").text
    assert shop.run("tamper").report["message"] == "No suspicious change."
    hourly = [[action for action, _ in shop.run(*SCHEDULED["hourly-update"]).steps] for _ in range(2)]
    assert hourly == [["watch-errors"], []]


@pytest.mark.nightly
def test_without_object_storage_an_upload_outlives_all_web_servers(shop: DatabaseShop) -> None:
    editor = Browser(shop)
    editor.log_in(shop)
    path = urlsplit(upload(editor, "coat.png", picture(600, 400)).json()["source_url"]).path
    for vm in shop.tier("web"):
        shop.run("provision", "--replace", vm.name, "--yes")
    asked = f"curl -s -o /dev/null -w '%{{http_code}}' http://127.0.0.1{path}"
    assert {shop.ssh(vm, asked) for vm in shop.tier("web")} == {"200"}
