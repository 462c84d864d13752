"""The commands of docs/how-to/load-test.md and autoscaling.md, and the cases in which no web server is added."""

import re
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from tests.lab.crowd import crowding, list_backends
from tests.lab.database_shop import DatabaseShop
from tests.lab.shop import later
from tests.lab.wordpress_shop import Browser, edit
from tests.support.waiting import eventually

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(1800)]

PAGE = Path(__file__).parents[3] / "docs" / "how-to" / "load-test.md"
SLOW = (
    "add_action('init', fn() => match ($_GET['wait'] ?? '') {"
    " 'database' => $GLOBALS['wpdb']->query('SELECT SLEEP(4)'), 'service' => sleep(4), '' => 0 });"
)


def test_a_load_test_with_the_documented_scenario_sizes_an_event(installed: DatabaseShop) -> None:
    shop, event = installed, ("--event", "gala", "--until", later(2), "--dry-run")
    platform = shop.platform_with()
    scenario = platform.with_name("locustfile.py")
    scenario.write_text(re.findall(r"(?s)```python\n(.*?)```", PAGE.read_text())[0].replace("5, 15", "0.1, 0.3"))
    for command in (["init", "--quiet"], ["add", scenario.name]):
        subprocess.run(["git", *command], cwd=platform.parent, check=True)
    assert "load-test-missing" in shop.run("scale", "--shoppers", "9", *event, exit_code=4).said
    shop.run("backup", "--yes")
    page_s = max(Browser(shop).visit("GET", "/").elapsed.total_seconds() for _ in range(10))
    limits = ("--max-p95", f"{max(1, 5 * page_s):.1f}", "--stage-seconds", "10")  # one shopper passes on any host
    run = shop.run("load-test", "--scenario", str(scenario), *limits, "--yes", platform=platform)
    shutil.rmtree(platform.with_name(".git"))
    each = run.report["load_test"]["tiers"]["web"]["shoppers"]
    assert len(shop.tier("web")) == 2, "a temporary VM is left"
    said = shop.run("scale", "--shoppers", str(2 * each), *event).said
    assert f"One web server handles {each:,} shopper" in said
    assert "too-many-shoppers" in shop.run("scale", "--shoppers", "999999", *event, exit_code=4).said

    calendar = shop.folder / "events.yaml"
    calendar.write_text(f"- {{name: gala, start: {later(0.5)}, end: {later(2)}, shoppers: {2 * each}}}")
    shop.run("scale", "--calendar", str(calendar), "--yes")
    assert len(list_backends(shop)) > 2, "two web servers leave no headroom"
    calendar.write_text("[]")
    shop.run("scale", "--calendar", str(calendar), "--yes")
    assert len(list_backends(shop)) == 2


def test_no_web_server_is_added_while_the_workers_only_wait(installed: DatabaseShop) -> None:
    shop, platform = installed, installed.platform_with({"autoscaling": {}})
    assert "Nothing to do" in shop.run("autoscale", "--loop-minutes", "0", "--dry-run", platform=platform).said
    edit(shop, "1.5.0", SLOW)
    shop.run("wordpress-update", "--skip-staging", "--yes", platform=platform)
    for cause, words in (("database", "waiting for the database"), ("service", "a service that a plugin calls")):
        with crowding(shop, f"/?wait={cause}") as crowd:
            crowd.grow_to(10, click_s=0.1)
            # Until then, the workers compile the new release, and do need more CPU.
            eventually(lambda crowd=crowd: crowd.statuses[200] >= 10, "the shop serves no page", within_s=120)
            run = shop.start("autoscale", "--yes", platform=platform).until_said("No web server is added")
            run.send(signal.SIGTERM)
        assert words in " ".join(run.wait().said.split())
        assert (run.steps, len(list_backends(shop))) == ([], 2)
