"""A stopped VM in another tier does not slow a scale-out down, and its report shows it."""

from collections.abc import Mapping
from typing import Any

import pytest

from tests.simulation.schedules import Schedule, Wish
from tests.simulation.session import BalancersOfRun
from tests.simulation.test_warm_pool import cluster, done, show
from tests.simulation.world import Vm
from thems_jobs.core.facts import Facts, Unknown
from thems_jobs.core.job import Job, RefreshScope
from thems_jobs.core.outcome import describe_failed_vms
from thems_jobs.core.roles.balancer import BalancerFacts
from thems_jobs.core.roles.database.members import get_proxies
from thems_jobs.core.schema.platform import Platform
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.inventory.observe import observe
from thems_jobs.output import report


def stop_one(schedule: Schedule, tier: str) -> Vm:
    vm = schedule.in_use(tier)[-1]
    schedule.monitor.expect_less()
    schedule.world.power(vm, False)
    return vm


@pytest.mark.parametrize(("tier", "counts"), [("db", (3, 2)), ("proxy", (2, 1))])
def test_the_report_does_not_show_it_as_serving(tier: str, counts: tuple[int, int]) -> None:
    schedule = cluster(0)
    healthy = done(schedule, show(schedule, 1))
    assert describe_failed_vms(healthy) == ""
    vm = stop_one(schedule, tier)
    outcome = schedule.run(show(schedule, 2))
    assert outcome
    assert describe_failed_vms(outcome) == f"Not serving: {vm.name} (switched off). See: thems-jobs status"
    assert describe_failed_vms(outcome) in report.render_html(outcome)
    assert report.count_serving_by_tier(healthy.after, outcome.after)[tier] == counts


@pytest.mark.parametrize(("tier", "query"), [("balancer", "fetch_states"), ("proxy", "fetch_proxy_states")])
def test_it_is_not_queried_until_it_has_started(tier: str, query: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """On lab VMs, SSH to a stopped proxy took 10 s to fail, in each observation."""
    schedule, queried, fetch = cluster(0), set[str](), getattr(BalancersOfRun, query)
    vm, wish = stop_one(schedule, tier), show(schedule, 0)

    def record(fake: BalancersOfRun, hosts: Mapping[str, str]) -> Any:
        queried.update(hosts)
        return fetch(fake, hosts)

    def is_known(facts: Facts) -> bool:
        return not isinstance({**facts.get(BalancerFacts).serving, **get_proxies(facts)}[vm.name], Unknown)

    def build_job(platform: Platform, clients: Clients) -> Job:
        facts = observe(platform, clients, None, RefreshScope())
        assert (len(queried), vm.name in queried, is_known(facts)) == (1, False, False)
        schedule.world.power(vm, True)
        schedule.clock.pass_by(120)
        assert is_known(observe(platform, clients, facts, RefreshScope(touched=frozenset({vm.name}))))
        return wish.job(platform, clients)

    monkeypatch.setattr(BalancersOfRun, query, record)
    assert schedule.run(Wish("scale", build_job, ("web",)))
