"""Nights of OS upgrades on the platform that `init` writes, with everything on: good packages, and bad ones."""

import subprocess
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress

import pytest
import requests

from tests.lab.database_shop import DatabaseShop
from tests.lab.real_lab import lab_command
from tests.lab.shop import SCHEDULED, Run
from tests.lab.wordpress_shop import Browser, shopping, uploading
from thems_jobs.clients.http_check import CART_CHECK
from thems_jobs.lab.apt_repository import UPDATE_PACKAGE, AptRepository, publish_update
from thems_jobs.lab.layout import BALANCERS

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(7200)]

NIGHT_S = 5400
TIERS = ("balancer", "proxy", "web", "db", "store", "monitor")
UNITS, SHARE = "/usr/lib/systemd/system", f"/usr/share/{UPDATE_PACKAGE}"
RUNS_SCRIPT = f"[Service]\nExecStartPost=-+/bin/sh {SHARE}/started\n"
FILTER = (
    "nft 'add table ip fault; add chain ip fault in {{ type filter hook input priority 0; }}; add rule ip fault in {}'"
)
# Every service starts and passes its health check. HAProxy's TLS setting breaks the log server's ingestion too.
BREAKS_EACH_TIER = {
    f"{UNITS}/haproxy.service.d/fault.conf": f"{RUNS_SCRIPT}Environment=OPENSSL_CONF={SHARE}/tls.cnf\n",
    f"{SHARE}/tls.cnf": "openssl_conf = a\n[a]\nssl_conf = b\n[b]\nsystem_default = c\n"
    "[c]\nSignatureAlgorithms = ed448\n",
    f"{UNITS}/mariadb.service.d/fault.conf": RUNS_SCRIPT,
    f"{UNITS}/store@etcd.service.d/fault.conf": "[Service]\nEnvironment=ETCD_MAX_REQUEST_BYTES=200\n",
    f"{SHARE}/started": f"""case $(hostname) in
        *-proxy-*) {FILTER.format("tcp dport 3306 reject")};;
        *-db-*) mariadb -e 'SET GLOBAL read_only = ON';;
    esac\n""",
    "/etc/php/8.4/fpm/conf.d/99-fault.ini": f"auto_prepend_file = {SHARE}/first.php\n",
    f"{SHARE}/first.php": "<?php if (!in_array($_SERVER['REQUEST_URI'] ?? '/', ['/', '/healthz'])) "
    "{ http_response_code(500); exit; }",
}  # fmt: skip


@pytest.fixture
def shop(full_shop: DatabaseShop) -> DatabaseShop:
    return full_shop


def read_versions(shop: DatabaseShop, *tiers: str) -> set[str]:
    serving = [vm for tier in tiers for vm in shop.tier(tier) if "phase-serving" in vm.tags]
    return {shop.ssh(vm, f"dpkg-query -W -f '${{Version}}' {UPDATE_PACKAGE}").strip() for vm in serving}


def run_night(shop: DatabaseShop, files: Mapping[str, str], *tiers: str) -> Run:
    """Publish an update with these files, and run the Jenkins job's command beside the other scheduled jobs."""
    publish_update(AptRepository(shop.layout.apt_repository), files)
    with subprocess.Popen(lab_command("schedule", "--dir", shop.layout.directory)) as others:
        try:
            run = shop.start(*SCHEDULED["os-upgrade"], *tiers).wait(NIGHT_S)
        finally:
            others.terminate()
    print(run)
    return run


@contextmanager
def probing(shop: DatabaseShop) -> Iterator[list[float]]:
    """Store a cart twice a second. Yield the start times of the requests that fail or take two seconds."""
    stop, failed = threading.Event(), list[float]()

    def probe() -> None:
        while not stop.wait(0.5):
            began = time.time()
            with Browser(shop) as browser, suppress(requests.RequestException):
                if browser.get(f"{browser.computer}{CART_CHECK}", timeout=2).ok:
                    continue
            failed.append(began)

    thread = threading.Thread(target=probe)
    thread.start()
    try:
        yield failed
    finally:
        stop.set()
        thread.join()


def test_a_package_that_breaks_a_tiers_work_stops_at_its_canary(shop: DatabaseShop) -> None:
    before = read_versions(shop, *TIERS)
    run = run_night(shop, BREAKS_EACH_TIER)
    assert run.code == 6, run
    failed = [one["subject"] for one in run.report["refusals"] if one["reference"] == "canary-failed"]
    assert tuple(name.split("-")[1] for name in failed) == TIERS
    assert read_versions(shop, *TIERS) == before
    assert run.report["message"].endswith("Customers can buy.")


@pytest.mark.parametrize("tier", ["balancer", "proxy"])
def test_the_vip_moves_back_from_a_package_that_fails_only_with_it(shop: DatabaseShop, tier: str) -> None:
    before, vip = read_versions(shop, tier), BALANCERS[0] if tier == "balancer" else shop.layout.database_vip
    files = {
        f"{UNITS}/haproxy.service.d/fault.conf": RUNS_SCRIPT,
        f"{SHARE}/started": FILTER.format(f"ip daddr {vip} drop"),
    }
    with probing(shop) as failed:
        run = run_night(shop, files, tier)
    print(f"Requests failed at these seconds: {[round(at - failed[0], 1) for at in failed]}")
    assert failed, "the probe did not notice the outage"
    assert [one["reference"] for one in run.report["refusals"]] == ["failover-failed"], run
    assert read_versions(shop, tier) == before
    assert run.report["message"].endswith("Customers can buy.")


@pytest.mark.parametrize("night", [1, 2, 3])
def test_a_night_loses_no_request_and_wakes_nobody(shop: DatabaseShop, night: int) -> None:
    before, began = read_versions(shop, *TIERS), time.time()
    with shopping(shop), uploading(shop, pause_s=20) as uploads:  # at 30 s, the keep-alive timeout races each upload
        run = run_night(shop, {})
    print(f"{len(uploads)} uploads, all of them served.")
    assert run.code == 0, f"night {night}: {run}"
    assert uploads
    assert run.said.count(" in all") == 1, "one plan"
    assert run.said.count(f"it brings {UPDATE_PACKAGE} ") == len(TIERS)
    assert read_versions(shop, *TIERS).isdisjoint(before)
    shop.expect_no_ringing_alert(began)
