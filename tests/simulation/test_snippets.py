"""Snippets that the service's parser accepts, but that break a tier's work."""

from pathlib import Path

import pytest

from tests.simulation.schedules import Schedule, provision_wish
from tests.simulation.test_canaries import halted, open_shop
from tests.simulation.test_os_upgrade import done
from tests.simulation.world import Vm
from tests.support.custom_examples import write_custom

GOOD, BAD = {"haproxy/a.cfg": "http-response set-header A b"}, {"haproxy/a.cfg": "http-request deny"}


@pytest.fixture
def schedule(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Schedule:
    """A shop whose load balancers have GOOD."""
    (tmp_path / "ca.pem").write_text("the database's CA")
    monkeypatch.chdir(tmp_path)
    schedule = open_shop(web_servers=2)
    commit(schedule, GOOD)
    done(schedule, provision_wish(schedule.platform))
    assert list_snippets(schedule) == [GOOD, GOOD]
    return schedule


def commit(schedule: Schedule, snippets: dict[str, str], tier: str = "lb") -> None:
    write_custom(Path(), snippets)
    for vm in schedule.in_use(tier):
        schedule.restamp(vm, converged="an earlier configuration")


def list_snippets(schedule: Schedule) -> list[dict[str, str]]:
    """Return those of the standby, then those of the VIP holder."""
    return [vm.snippets for vm in sorted(schedule.in_use("lb"), key=lambda vm: vm is schedule.world.current_holder())]


def test_a_snippet_that_fails_the_smoke_test_is_rolled_back_in_every_run(schedule: Schedule) -> None:
    schedule.world.is_faulty = lambda vm: vm.snippets == BAD
    commit(schedule, BAD)
    for _ in range(2):
        outcome = halted(schedule, provision_wish(schedule.platform), "converge-failed")
        assert "previous snippets again" in outcome.message
        aborted, failed = sorted((step for step in outcome.steps if step.action == "converge"), key=lambda s: s.outcome)
        assert (aborted.outcome, failed.outcome) == ("aborted", "failed")
        assert failed.started_at < aborted.started_at == failed.ended_at
        assert list_snippets(schedule) == [GOOD, GOOD]


def test_damage_that_a_rollback_does_not_undo_reaches_no_second_vm(schedule: Schedule) -> None:
    damaged = set[str]()

    def is_faulty(vm: Vm) -> bool:
        damaged.update([vm.name] if vm.snippets == BAD else [])
        return vm.name in damaged

    schedule.world.is_faulty = is_faulty
    commit(schedule, BAD)
    for _ in range(2):
        assert "previous snippets too" in halted(schedule, provision_wish(schedule.platform), "converge-failed").message
    assert len(damaged) == 1
    assert len(halted(schedule, provision_wish(schedule.platform), "converge-failed").refusals) == 1


def test_a_tier_that_fails_everywhere_gets_the_new_snippets(schedule: Schedule) -> None:
    schedule.world.is_faulty = lambda vm: vm.snippets == GOOD
    commit(schedule, repair := {"haproxy/a.cfg": "http-response del-header A"})
    done(schedule, provision_wish(schedule.platform))
    assert list_snippets(schedule) == [repair, repair]


def test_a_faulty_web_server_has_no_traffic_until_it_is_rolled_back(schedule: Schedule) -> None:
    bad, weights = {"apache/a.conf": "Header always unset Set-Cookie"}, list[set[int]]()

    def is_faulty(vm: Vm) -> bool:
        if vm.snippets == bad:
            schedule.monitor.least = 1  # the faulty one does not count
            weights.append({balancer.table[vm.name][1] for balancer in schedule.in_use("lb")})
        return vm.snippets == bad

    schedule.world.is_faulty = is_faulty
    commit(schedule, bad, "web")
    assert "previous snippets again" in halted(schedule, provision_wish(schedule.platform), "converge-failed").message
    assert set().union(*weights[1:]) == {0}
    assert schedule.monitor.serving() == 2


def test_no_web_server_is_drained_while_its_peers_fail_too(schedule: Schedule) -> None:
    """As when the database fails. The simulation itself asserts the tier's minimum."""
    schedule.world.is_faulty = lambda vm: vm.converged == "web" and any(one.snippets for one in schedule.in_use("web"))
    commit(schedule, {"php/a.ini": "memory_limit = 512M"}, "web")
    halted(schedule, provision_wish(schedule.platform), "converge-failed")
