"""Black-box tests of the jobs on a real Jenkins controller: `make test-jenkins JENKINS_URL=…`.

Set up the controller by docs/getting-started/jenkins.md, through step 2, with a fork's `git-url` in
jobs/defaults.yaml and the credentials that THEMS_SECRETS names. Its agent runs as root on the host of a
provisioned lab, with THEMS_PLATFORM naming the lab's platform file. THEMS_JENKINS_USER must be an administrator,
because the controller is restarted. THEMS_JENKINS_TOKEN_FILE holds that user's token.
"""

import json
import os
import subprocess
import time

import jenkins
import pytest

from tests.support.jenkins_controller import BUTTON, PAGE, Controller
from tests.support.waiting import eventually

URL = os.environ.get("JENKINS_URL", "")

pytestmark = [pytest.mark.timeout(1800)]
if not URL:
    pytest.skip("NOT RUN: no controller; run: make test-jenkins JENKINS_URL=https://…", allow_module_level=True)


@pytest.fixture(scope="module")
def controller() -> Controller:
    return Controller(URL)


def sync(*words: str) -> int:
    command = [".venv/bin/thems-jobs", "jobs-sync", *words, "--jenkins-url", URL]
    return subprocess.run(command, check=False, timeout=300).returncode


def test_the_jobs_are_made_from_git(controller: Controller) -> None:
    assert sync("apply", "--yes") == 0
    assert sync("plan", "--detailed-exitcode") == 0
    assert controller.api.job_exists(BUTTON)
    parameters = [p for p in controller.api.get_job_info(BUTTON)["property"] if p.get("parameterDefinitions")]
    assert parameters, "parameters exist before the first build"


def test_a_dry_run_shows_and_changes_nothing(controller: Controller) -> None:
    number = controller.press(3, "dry", dry_run=True)
    assert controller.result(number) == "SUCCESS"
    report = controller.report(number, "plan")
    assert report["outcome"] in ("changes", "ok")
    assert controller.user.lower() in report["started_by"].lower()
    assert "nothing was changed" in controller.api.get_build_info(BUTTON, number)["description"]


def test_an_approval_applies_the_plan_and_no_agent_is_held_while_waiting(controller: Controller) -> None:
    number = controller.press(3, "first")
    controller.waits(number)
    busy = controller.ask("computer/api/json?tree=computer[executors[currentExecutable[url]]]")
    assert f"scale-for-event/{number}/" not in json.dumps(busy)
    controller.post(f"{PAGE}/{number}/input/Approval/proceedEmpty")
    assert controller.result(number) == "SUCCESS"
    planned, done = controller.report(number, "plan"), controller.report(number)
    assert done["plan"]["digest"] == planned["plan"]["digest"]
    assert done["outcome"] == "ok"
    assert done["approved_by"].lower() == controller.user.lower()


def test_a_rejection_changes_nothing(controller: Controller) -> None:
    number = controller.press(4, "refused")
    controller.waits(number)
    assert "Create shop-web-4. refused: web=4 until" in controller.log(number)
    assert "Waiting for approval" in controller.api.get_build_info(BUTTON, number)["description"]
    controller.post(f"{PAGE}/{number}/input/Approval/abort")
    assert controller.result(number) == "ABORTED"
    with pytest.raises(jenkins.NotFoundException):
        controller.report(number)


def test_an_abort_in_the_middle_is_finished_by_the_next_build(controller: Controller) -> None:
    number = controller.press(4, "middle")
    controller.waits(number)
    controller.post(f"{PAGE}/{number}/input/Approval/proceedEmpty")
    eventually(lambda: " clone ok" in controller.log(number), "a VM is cloned", 300)
    controller.api.stop_build(BUTTON, number)
    asked_at = time.monotonic()
    assert controller.result(number) == "ABORTED"
    assert time.monotonic() - asked_at < 60, "Jenkins gives up after 20 s, and the report is kept"
    assert controller.report(number)["outcome"] == "aborted"
    again = controller.press(4, "middle")
    controller.waits(again)
    controller.post(f"{PAGE}/{again}/input/Approval/proceedEmpty")
    assert controller.result(again) == "SUCCESS"


def test_of_two_pending_plans_the_outdated_one_needs_a_new_approval(controller: Controller) -> None:
    first, second = controller.press(5, "one"), controller.press(5, "two")
    controller.waits(first)
    controller.waits(second)
    assert controller.result(controller.press(5, "three", dry_run=True)) == "SUCCESS"
    controller.post(f"{PAGE}/{second}/input/Approval/proceedEmpty")
    assert controller.result(second) == "SUCCESS"
    controller.post(f"{PAGE}/{first}/input/Approval/proceedEmpty")
    controller.waits(first, time=2)
    assert "the approved plan is out of date" in controller.log(first)
    controller.post(f"{PAGE}/{first}/input/Approval/abort")
    assert controller.result(first) == "ABORTED"


def test_a_restart_while_it_waits_changes_nothing(controller: Controller) -> None:
    number = controller.press(5, "restart")
    controller.waits(number)
    controller.restart()
    controller.post(f"{PAGE}/{number}/input/Approval/proceedEmpty")
    assert controller.result(number) == "SUCCESS"
    assert controller.report(number)["outcome"] == "ok"
    assert sync("plan", "--detailed-exitcode") == 0, "a restart is no drift"
