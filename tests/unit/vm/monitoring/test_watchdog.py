"""When alerting fails, the watchdog on a load balancer and `zabbix-sync` both notice within five minutes."""

from dataclasses import replace
from itertools import pairwise

from thems_jobs import resources
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core.routine import WINDOW_S, list_tasks
from thems_jobs.core.schema.zabbix import ZabbixConfig
from thems_jobs.jobs.alert import RESTART_GRACE_S
from thems_vm.monitoring import watchdog
from thems_vm.monitoring.alerts import sender

REPORTED_S = sender.HEARTBEAT_S + sender.GRACE_S  # until the monitoring VM reports that Zabbix has stalled
NOTICED_S = 300


def test_the_watchdog_sends_its_email_in_time() -> None:
    polls_s = 2 * (watchdog.POLL_S + watchdog.TIMEOUT_S)  # the poll that detects it, and one after the grace period
    assert REPORTED_S + polls_s + watchdog.GRACE_S <= NOTICED_S


def test_zabbix_sync_notifies_in_time() -> None:
    platform = read_platform(resources.find_resource("platforms", "lab.yaml"), {})
    tasks = list_tasks(replace(platform, zabbix=ZabbixConfig("key")), "events.yaml")
    (starts_s,) = [task.starts_s for task in tasks if task.name == "zabbix-sync"]
    gap_s = max(later - earlier for earlier, later in pairwise((*starts_s, starts_s[0] + WINDOW_S)))
    assert REPORTED_S + gap_s + RESTART_GRACE_S <= NOTICED_S
