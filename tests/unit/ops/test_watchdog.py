"""When nobody hears of problems any more, a balancer and Jenkins notice within five minutes."""

import re
import runpy

from thems_jobs import resources
from thems_jobs.jobs.alert import STEADY_S

ROLES = resources.find_resource("ansible", "roles")
ALERTS = runpy.run_path(str(ROLES / "alerts" / "files" / "thems-alerts"))
WATCH = runpy.run_path(str(ROLES / "watch" / "files" / "thems-watch"))
SAID_S = ALERTS["AT_WORK_S"] + ALERTS["PATIENCE_S"]  # until the monitoring machine itself says that Zabbix stands still
NOTICED_S = 300


def test_a_balancer_writes_in_time() -> None:
    looks_s = 2 * (WATCH["LOOK_S"] + WATCH["TIMEOUT_S"])  # the first that sees it, and the first after all patience
    assert SAID_S + looks_s + WATCH["PATIENCE_S"] <= NOTICED_S


def test_jenkins_turns_red_in_time() -> None:
    timer = re.search(r"timed: H/(\d+) ", (resources.find_jobs_dir() / "zabbix-sync.yaml").read_text())
    assert timer
    assert SAID_S + 60 * int(timer[1]) + STEADY_S <= NOTICED_S
