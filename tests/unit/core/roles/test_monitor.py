"""Who waits for the monitoring VM in a rotation."""

from collections.abc import Collection
from dataclasses import replace

import pytest

from tests.support.fact_builders import with_machine, with_new_secrets
from tests.support.sample_platforms import make_platform, serving, sound_facts, with_logs
from thems_jobs.core.facts import Facts
from thems_jobs.core.plan import Action
from thems_jobs.core.planners.fleet import plan_tiers
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.schema.zabbix import ZabbixConfig

PLATFORM = replace(with_logs(make_platform()), zabbix=ZabbixConfig("key"))
MONITOR, OTHERS = "shop-monitor-1", {"shop-lb-1", "shop-lb-2", "shop-web-1", "shop-web-2"}


def change_secrets(tiers: Collection[str] = tuple(PLATFORM.tiers)) -> Facts:
    """Return the facts after these tiers' secrets have changed."""
    facts, monitor = sound_facts(PLATFORM), serving(PLATFORM, "monitor", 1, "pve1")
    return with_new_secrets(replace(facts, machines={**facts.machines, MONITOR: monitor}), tiers)


def list_waiting(platform: Platform, facts: Facts) -> set[str]:
    steps = plan_tiers(platform, facts, {"lb": 2, "web": 3, "monitor": 1}).steps
    assert any(step.key == "converge shop-web-1" for step in steps)
    return {step.target for step in steps if step.action is Action.CONVERGE and f"converge {MONITOR}" in step.after}


def test_a_rotation_begins_with_zabbix_but_a_new_vm_does_not_wait() -> None:
    assert list_waiting(PLATFORM, change_secrets()) == OTHERS


def test_a_secret_that_the_monitor_lacks_does_not_wait_for_it() -> None:
    assert list_waiting(PLATFORM, change_secrets(["web"])) == set()


def test_a_monitor_that_is_down_delays_no_rotation() -> None:
    assert list_waiting(PLATFORM, with_machine(change_secrets(), MONITOR, running=False)) == set()


@pytest.mark.parametrize("zabbix", [None, ZabbixConfig("key", "https://zabbix.example.com", "token")])
def test_nothing_waits_for_a_log_server_without_zabbix(zabbix: ZabbixConfig | None) -> None:
    assert list_waiting(replace(PLATFORM, zabbix=zabbix), change_secrets()) == set()
