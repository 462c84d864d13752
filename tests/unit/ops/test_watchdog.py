"""When alerting fails, the watchdog on a load balancer and `zabbix-sync` both notice within five minutes."""

import runpy
from dataclasses import replace
from itertools import pairwise

from thems_jobs import resources
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core.routine import WINDOW_S, list_tasks
from thems_jobs.core.schema.zabbix import ZabbixConfig
from thems_jobs.jobs.alert import RESTART_GRACE_S

ROLES = resources.find_resource("ansible", "roles")
ALERTS = runpy.run_path(str(ROLES / "telegram_alerts" / "files" / "thems-alerts"))
WATCH = runpy.run_path(str(ROLES / "watchdog" / "files" / "thems-watch"))
REPORTED_S = ALERTS["HEARTBEAT_S"] + ALERTS["GRACE_S"]  # until the monitoring VM reports that Zabbix has stalled
NOTICED_S = 300


def test_the_watchdog_sends_its_email_in_time() -> None:
    polls_s = 2 * (WATCH["POLL_S"] + WATCH["TIMEOUT_S"])  # the poll that detects it, and one after the grace period
    assert REPORTED_S + polls_s + WATCH["GRACE_S"] <= NOTICED_S


def test_zabbix_sync_notifies_in_time() -> None:
    platform = read_platform(resources.find_resource("platforms", "lab.yaml"), {})
    tasks = list_tasks(replace(platform, zabbix=ZabbixConfig("key")), "events.yaml")
    (starts_s,) = [task.starts_s for task in tasks if task.name == "zabbix-sync"]
    gap_s = max(later - earlier for earlier, later in pairwise((*starts_s, starts_s[0] + WINDOW_S)))
    assert REPORTED_S + gap_s + RESTART_GRACE_S <= NOTICED_S
