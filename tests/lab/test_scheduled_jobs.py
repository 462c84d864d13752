"""Jenkins' scheduled jobs on two days in a row, on the platform that `init` writes, with everything on."""

import time

import pytest
import yaml

from tests.lab.database_shop import DatabaseShop
from tests.lab.shop import SCHEDULED
from tests.lab.wordpress_shop import edit, releases, shopping
from tests.support.sandbox import CHECKOUT
from thems_jobs.lab.schedule import STARTED_BY

pytestmark = [pytest.mark.timeout(2700)]

NEEDS_JENKINS = "jobs-sync"


@pytest.fixture
def shop(full_shop: DatabaseShop) -> DatabaseShop:
    return full_shop


def test_a_day_has_every_scheduled_job() -> None:
    definitions = {file.stem: yaml.safe_load(file.read_text())[0] for file in (CHECKOUT / "jobs").glob("*.yaml")}
    scheduled = {name for name, one in definitions.items() if one.get("job", {}).get("triggers")}
    assert scheduled == {*SCHEDULED, NEEDS_JENKINS}


@pytest.mark.lab
@pytest.mark.nightly
@pytest.mark.parametrize("day", [1, 2])
def test_a_day_loses_no_request_and_wakes_nobody(shop: DatabaseShop, day: int) -> None:
    machines, before, began = {vm.name for vm in shop.vms()}, releases(shop), time.time()
    edit(shop, f"1.{day}.0")
    with shopping(shop):
        runs = {job: shop.start(*words, "--started-by", STARTED_BY).wait() for job, words in SCHEDULED.items()}
    print(*runs.values(), sep="\n")
    assert [job for job, run in runs.items() if run.code] == []
    assert [job for job in ("backup", "restore-test", "hourly-update") if not runs[job].steps] == [], "they had work"
    stored = runs["backup"].report["message"].partition(" is stored")[0]
    assert runs["restore-test"].report["message"].startswith(f"{stored} is verified")
    (release,) = releases(shop) - before
    assert runs["hourly-update"].report["message"].startswith(f"Done: release {release[:12]} is deployed.")
    assert {vm.name for vm in shop.vms()} == machines, "a temporary VM is left"
    shop.expect_no_ringing_alert(began)


@pytest.mark.lab
@pytest.mark.nightly
def test_doctor_and_the_test_alert_work_with_the_secrets_of_init(shop: DatabaseShop) -> None:
    shop.run("alert", "--test")
    assert " checks passed" in shop.run("doctor").said
