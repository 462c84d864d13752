"""WordPress deployments under faults: killed runs, VMs that die or are added meanwhile, an unreachable database."""

from collections.abc import Iterator

import pytest

from tests.lab.database_shop import DatabaseShop
from tests.lab.shop import Run, kill_in_turn, later
from tests.lab.wordpress_shop import Browser, edit, expect_no_visitor_gets, releases, shopping, told_of
from tests.support.waiting import eventually
from thems_jobs.clients.http_check import CART_CHECK

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(2400)]

UPDATE = ("wordpress-update", "--yes")
EVENT = ("scale", "--tier", "web=3", "--event", "test", "--until", later(4), "--yes")


@pytest.fixture
def shop(installed: DatabaseShop) -> Iterator[DatabaseShop]:
    yield installed
    installed.run("scale", "--end", "test", "--yes")


def test_killed_at_any_step_the_same_command_finishes(shop: DatabaseShop) -> None:
    """First during the installation, then during an update under orders."""
    shop.forget_shop()
    steps = kill_in_turn(lambda kill: shop.start(*UPDATE, on_step=kill))
    assert {action for action, _ in steps} == {"unpack-release", "publish", "activate-release"}
    assert "Evening dress" in Browser(shop).visit("GET", "/").text
    (before,) = releases(shop)
    edit(shop, "2.0.0")
    with shopping(shop):
        kill_in_turn(lambda kill: shop.start(*UPDATE, on_step=kill))
        (new,) = releases(shop)
        assert new != before
        kill_in_turn(lambda kill: shop.start("wordpress-rollback", "--yes", on_step=kill))
        assert releases(shop) == {before}


def test_a_vm_that_dies_before_activation_is_repaired_with_the_new_release(shop: DatabaseShop) -> None:
    before = releases(shop)
    edit(shop, "2.1.0")
    victim = shop.tier("web")[1]

    def die(run: Run) -> None:
        if run.steps[-1][0] == "publish":
            shop.fault(do="kill", vm=victim.vmid)

    run = shop.start(*UPDATE, on_step=die).wait()
    assert run.code in (5, 6), run
    assert victim.name in run.said
    shop.run("provision", "--yes")
    assert len(after := releases(shop)) == 1
    assert after != before


def test_an_event_and_an_update_at_once_end_with_one_release(shop: DatabaseShop) -> None:
    edit(shop, "2.2.0")
    with shopping(shop):
        update = shop.start(*UPDATE).until_step("unpack-release")
        event = shop.start(*EVENT)
        assert (update.wait().code, event.wait().code) == (0, 0), f"{update}\n{event}"
        assert len(shop.tier("web")) == 3
        (new,) = releases(shop)
        shop.run("wordpress-rollback", "--yes")
        assert releases(shop) != {new}


def test_a_scheduled_staging_test_yields_to_an_event_and_leaves_no_vm(shop: DatabaseShop) -> None:
    before = releases(shop)
    edit(shop, "2.2.1")
    update = shop.start(*UPDATE, "--scheduled").until_step("converge", within_s=600)
    shop.run(*EVENT)
    assert (update.wait().code, "Yielded to" in update.output) == (0, True), update
    assert releases(shop) == before
    assert [len(shop.tier(tier)) for tier in ("web", "db")] == [3, 3], "a temporary VM is left"


def test_a_hook_that_dies_is_reported_and_does_not_stop_a_rollback(shop: DatabaseShop) -> None:
    """The hook belongs to the earlier release, and dies only once the later one has run."""
    edit(shop, "2.2.2", "add_action('upgrader_process_complete', fn() => get_option('later') && missing_hook());")
    shop.run(*UPDATE, "--skip-staging")
    before = releases(shop)
    edit(shop, "2.2.3", "add_action('upgrader_process_complete', fn() => update_option('later', 1));")
    shop.run(*UPDATE, "--skip-staging")
    with shopping(shop):
        assert "missing_hook" in shop.run("wordpress-rollback", "--yes", exit_code=5).said
    assert releases(shop) == before


def test_two_updates_at_once_end_with_one_release(shop: DatabaseShop) -> None:
    before = releases(shop)
    edit(shop, "2.3.0")
    with shopping(shop):
        updates = [shop.start(*UPDATE) for _ in range(2)]
        assert [update.wait().code for update in updates] == [0, 0], updates
    (new,) = releases(shop)
    assert {new} != before


def test_a_release_that_fails_only_in_production_is_rolled_back_automatically(shop: DatabaseShop) -> None:
    before = releases(shop)
    edit(shop, "2.4.0", "if (isset($_GET['hat']) || isset($_GET['thems-shop-check'])) missing_function();")
    run, answers = shop.start(*UPDATE), list[int]()
    while run.let_run(0.5).process.poll() is None:
        answers.append(Browser(shop).visit("GET", "/?hat=1").status_code)
    assert run.wait().code == 6, run
    assert "the front page returns 500, and PHP logs 'PHP Fatal error" in " ".join(run.said.split())
    assert set(answers) == {200, 500}, "the release never went live"
    assert releases(shop) == before
    assert Browser(shop).visit("GET", "/?hat=1").status_code == 200
    refused = shop.run("wordpress-update", "--yes", exit_code=4)
    assert "plugins/thems-shop would be deployed again" in " ".join(refused.said.split())


def test_errors_that_only_a_visitor_causes_warn_and_roll_nothing_back(shop: DatabaseShop) -> None:
    before = releases(shop)
    edit(shop, "2.5.0", "if (isset($_GET['cap'])) missing_cap();")  # an error of the last hour would not be new
    run = shop.start(*UPDATE)
    while run.let_run(0.5).process.poll() is None:
        Browser(shop).visit("GET", "/?cap=1")
    assert run.wait().code == 5, run
    assert "The new release stays live" in " ".join(run.said.split())
    assert not releases(shop) & before


def test_web_servers_stay_in_the_backend_list_without_a_database(shop: DatabaseShop) -> None:
    """Nobody has the VIP, so a connection to it is not refused: it hangs. The front page needs only a reader."""
    proxies = shop.tier("proxy")
    for vm in proxies:
        shop.ssh(vm, "sudo systemctl stop thems.target; sudo systemctl stop keepalived haproxy")
    try:
        eventually(lambda: Browser(shop).visit("GET", CART_CHECK).status_code == 500, "a cart needs no writer", 30)
        assert [told_of(shop, vm)["ready"] for vm in shop.tier("web")] == [True, True]
        assert all(told_of(shop, vm)["database"] != "answers" for vm in shop.tier("web"))
    finally:
        for vm in proxies:
            shop.ssh(vm, "sudo systemctl start thems.target")
    eventually(lambda: Browser(shop).visit("GET", CART_CHECK).status_code == 200, "the shop is not back", 60)


def test_a_plugin_that_php_cannot_parse_reaches_no_visitor(shop: DatabaseShop) -> None:
    said = "PHP cannot parse 1 files: wp-content/plugins/thems-shop/thems-shop.php line"
    expect_no_visitor_gets(shop, "function (", said)
