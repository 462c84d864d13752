"""A rolling upgrade with a canary has zero downtime. A faulty package stops at the canary or earlier.

Each fault comes in a package, as in production: from the APT repository, through a new template, to the canary.
"""

import itertools
import json
from collections.abc import Iterator
from dataclasses import replace

import pytest

from tests.lab.archived import NAME, SETTINGS, archive_of
from tests.lab.shop import Run, Shop, Visitors
from tests.lab.stages import restore
from thems_jobs.lab.apt_repository import AptRepository, Package

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(3000)]

PATIENCE_S = 1500
VERSIONS = itertools.count(2)


def runs_first(code: str) -> dict[str, str]:
    """Return package files that prepend PHP code to every page, except those that the job itself requests.

    The paths are those of the PHP version in the lab's Debian.
    """
    page = f"<?php if ($_SERVER['HTTP_USER_AGENT'] !== 'thems-jobs') {{ {code} }}\n"
    settings = "auto_prepend_file = /usr/share/shop-demo/first.php\n"
    return {"/usr/share/shop-demo/first.php": page, "/etc/php/8.4/fpm/conf.d/99-shop-demo.ini": settings}


SLEEPER = """[Unit]
DefaultDependencies=no
Before=sysinit.target
[Service]
Type=oneshot
ExecStart=/bin/sleep infinity
[Install]
WantedBy=sysinit.target
"""
# Each faulty package, and the expected text in the final message.
BAD = {
    "Apache does not start": (
        Package(NAME, "", {"/etc/apache2/conf-enabled/shop-demo.conf": "ShopDemo on\n"}),
        "Invalid command 'ShopDemo'",
    ),
    "it does not boot": (
        Package(
            NAME, "", {"/usr/lib/systemd/system/shop-demo.service": SLEEPER}, postinst="systemctl enable shop-demo"
        ),
        "it is booting, for the first time with new packages",
    ),
    "pages are slow": (Package(NAME, "", runs_first("usleep(10000);")), "longer than its peers'"),
    "errors are logged": (
        Package(NAME, "", runs_first("if (mt_rand(1, 9) === 1) { error_log('PHP Fatal error: no pictures'); }")),
        "only its logs had this error: PHP Fatal error: no pictures",
    ),
    "some pages fail": (
        Package(NAME, "", runs_first("if (mt_rand(1, 20) === 1) { http_response_code(500); exit; }")),
        "of its responses failed",
    ),
}


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    """One platform for all tests here, as for a series of nights."""
    with restore("web", tmp_path_factory.mktemp("shop")) as shop:
        yield shop


@pytest.fixture(scope="module")
def archive(shop: Shop, tmp_path_factory: pytest.TempPathFactory) -> Iterator[AptRepository]:
    with archive_of(shop, ["web"], tmp_path_factory.mktemp("archive")) as archive:
        yield archive


def builds(shop: Shop) -> dict[str, str]:
    """Return the template build that each web server is from."""
    described = {vm.name: vm.config["description"].partition("\n")[2] for vm in shop.tier("web")}
    return {name: json.loads(text)["image"] for name, text in described.items()}


def upgraded(shop: Shop) -> tuple[Run, dict[str, int]]:
    """Upgrade the web tier under traffic; return the run and the traffic statistics."""
    visitors = Visitors.enter(shop, count=24, slow=1)
    try:
        platform = shop.platform_with(soak_s=900, boot_s=60)
        run = shop.start("os-upgrade", "web", "--yes", platform=platform).wait(PATIENCE_S)
    finally:
        saw = visitors.leave()
    print(f"{run}\n{json.dumps({key: saw[key] for key in ('requests', 'failed', 'failures', 'served_by')})}")
    return run, saw


def test_all_web_servers_follow_a_good_canary_and_no_request_fails(shop: Shop, archive: AptRepository) -> None:
    """An analysis that times out is continued. The package's changed conffile causes no prompt, and the locally
    modified version stays."""
    before = builds(shop)
    archive.publish(Package(NAME, f"{next(VERSIONS)}", settings={SETTINGS: "colour = blue\n"}))
    shop.run("os-upgrade", "web", "--dry-run", "--detailed-exitcode", exit_code=3)
    impatient = shop.platform_with(soak_s=20)
    empty = shop.start("os-upgrade", "web", "--yes", platform=impatient).wait(PATIENCE_S)
    assert empty.code == 6, empty
    assert " of 1,000 responses" in empty.report["message"]
    run, saw = upgraded(shop)
    assert run.code == 0, run
    assert saw["failed"] == 0, saw
    assert len(set(builds(shop).values())) == 1
    assert not set(builds(shop).values()) & set(before.values())
    assert run.report["canary"]["finding"] == "passed"
    shop.expect_settled(web=2)
    for vm in shop.tier("web"):
        assert shop.ssh(vm, f"cat {SETTINGS}") == "colour = red\nsize = large\n"
    assert "Nothing to do" in shop.run("os-upgrade", "web", "--yes").output, "the next night brings nothing new"


@pytest.mark.parametrize("trouble", BAD)
def test_a_bad_package_stops_before_any_other_vm_has_it(shop: Shop, archive: AptRepository, trouble: str) -> None:
    """Each run also removes the canary that the previous one left."""
    package, reason = BAD[trouble]
    serving = {vm.name: vm.vmid for vm in shop.tier("web") if "phase-serving" in vm.tags}
    archive.publish(replace(package, version=f"{next(VERSIONS)}"))
    run, saw = upgraded(shop)
    assert run.code == 6, run
    assert reason in run.report["message"]
    assert {vm.name: vm.vmid for vm in shop.tier("web") if "phase-serving" in vm.tags} == serving
    assert saw["failed"] < saw["requests"] / 50, "too many requests failed before the verdict"


@pytest.mark.usefixtures("archive")
def test_the_same_packages_are_not_tried_twice(shop: Shop) -> None:
    """The run after a failed canary removes it, and all is as before."""
    shop.run("os-upgrade", "web", "--yes")
    shop.expect_settled(web=2)
