"""When alerting fails, the watchdog on a load balancer and Jenkins both notice within five minutes."""

import re
import runpy

from thems_jobs import resources
from thems_jobs.jobs.alert import RESTART_GRACE_S

ROLES = resources.find_resource("ansible", "roles")
ALERTS = runpy.run_path(str(ROLES / "telegram_alerts" / "files" / "thems-alerts"))
WATCH = runpy.run_path(str(ROLES / "watchdog" / "files" / "thems-watch"))
REPORTED_S = ALERTS["HEARTBEAT_S"] + ALERTS["GRACE_S"]  # until the monitoring VM reports that Zabbix has stalled
NOTICED_S = 300


def test_the_watchdog_sends_its_email_in_time() -> None:
    polls_s = 2 * (WATCH["POLL_S"] + WATCH["TIMEOUT_S"])  # the poll that detects it, and one after the grace period
    assert REPORTED_S + polls_s + WATCH["GRACE_S"] <= NOTICED_S


def test_jenkins_turns_red_in_time() -> None:
    timer = re.search(r"timed: H/(\d+) ", (resources.find_jobs_dir() / "zabbix-sync.yaml").read_text())
    assert timer
    assert REPORTED_S + 60 * int(timer[1]) + RESTART_GRACE_S <= NOTICED_S
