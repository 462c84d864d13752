"""Snippets that the service's parser accepts, but that break a tier's work."""

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.simulation.schedules import Schedule, provision_wish, scale_wish
from tests.simulation.session import Killed
from tests.simulation.test_canaries import halted, open_shop
from tests.simulation.test_os_upgrade import done
from tests.simulation.world import Vm
from tests.support.custom_examples import write_custom
from thems_jobs.jobs import scale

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


def commit(schedule: Schedule, snippets: dict[str, str], tier: str = "balancer") -> None:
    write_custom(Path(), snippets)
    for vm in schedule.in_use(tier):
        schedule.restamp(vm, converged="an earlier configuration")
        vm.stored_snippets["an earlier configuration"] = vm.snippets


def list_snippets(schedule: Schedule) -> list[dict[str, str]]:
    """Return those of the standby, then those of the VIP holder."""
    return [
        vm.snippets for vm in sorted(schedule.in_use("balancer"), key=lambda vm: vm is schedule.world.current_holder())
    ]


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
            weights.append(list_weights(schedule, vm))
        return vm.snippets == bad

    schedule.world.is_faulty = is_faulty
    commit(schedule, bad, "web")
    assert "previous snippets again" in halted(schedule, provision_wish(schedule.platform), "converge-failed").message
    assert set().union(*weights[1:]) == {0}
    assert schedule.monitor.serving() == 2


def list_weights(schedule: Schedule, vm: Vm) -> set[int]:
    return {balancer.table[vm.name][1] for balancer in schedule.in_use("balancer")}


@pytest.mark.parametrize("is_corrected", [False, True])
def test_a_web_server_that_a_killed_run_drained_is_repaired_first(schedule: Schedule, is_corrected: bool) -> None:
    bad, weights = {"apache/a.conf": "Header always unset Set-Cookie"}, set[int]()

    def kill_when_drained(vm: Vm) -> bool:
        schedule.monitor.least = 1
        if vm.snippets == bad and list_weights(schedule, vm) == {0}:
            schedule.last.dead = True
            raise Killed
        return vm.snippets == bad

    def watch(check: Callable[[], None] = schedule.world.check) -> None:
        check()
        weights.update(*(list_weights(schedule, vm) for vm in schedule.in_use("web") if vm.snippets == bad))

    schedule.world.is_faulty = kill_when_drained
    commit(schedule, bad, "web")
    assert schedule.run(provision_wish(schedule.platform)) is None
    schedule.dead_tokens.add(f"run-{schedule.runs}")
    schedule.world.is_faulty = lambda vm: vm.snippets == bad
    schedule.world.check = watch
    watch()
    if is_corrected:
        Path("custom/apache/a.conf").unlink()
    outcome = schedule.run(provision_wish(schedule.platform))
    assert outcome
    assert outcome.exit == 0 if is_corrected else "previous snippets again" in outcome.message
    assert (weights, schedule.monitor.serving()) == ({0}, 2)


def test_a_web_server_that_a_rollback_does_not_repair_stays_drained(schedule: Schedule) -> None:
    damaged = dict[str, Vm]()

    def is_faulty(vm: Vm) -> bool:
        if vm.converged == "web" and vm.snippets and not damaged:
            damaged[vm.name], schedule.monitor.least = vm, 1
        return vm.name in damaged

    schedule.world.is_faulty = is_faulty
    commit(schedule, {"php/a.ini": "memory_limit = 512M"}, "web")
    for _ in range(2):  # the second time without the snippet
        assert "stays drained" in halted(schedule, provision_wish(schedule.platform), "converge-failed").message
        assert [list_weights(schedule, vm) for vm in damaged.values()] == [{0}]
        Path("custom/php/a.ini").unlink(missing_ok=True)
    event = scale.Parameters({"web": 3}, schedule.clock.now() + 3600, "show", by="anna")
    assert (outcome := schedule.run(scale_wish(schedule.platform, event)))
    assert (outcome.exit, [list_weights(schedule, vm) for vm in damaged.values()]) == (0, [{0}])
    schedule.clock.wait([], 7200)
    done(schedule, scale_wish(schedule.platform, scale.Parameters()))
    assert not damaged.keys() & {vm.name for vm in schedule.in_use("web")}, "a working one was removed instead"


def test_a_web_server_that_needs_its_weight_back_still_waits_for_its_turn(schedule: Schedule) -> None:
    bad, reached, drained = {"apache/a.conf": "Header always unset Set-Cookie"}, set[str](), schedule.in_use("web")[0]

    def is_faulty(vm: Vm) -> bool:
        reached.update(one.name for one in schedule.in_use("web") if one.snippets == bad)
        schedule.monitor.least = 0
        return vm.snippets == bad

    schedule.world.is_faulty, schedule.monitor.least = is_faulty, 0
    for balancer in schedule.in_use("balancer"):
        balancer.table[drained.name] = (balancer.table[drained.name][0], 0)
    commit(schedule, bad, "web")
    halted(schedule, provision_wish(schedule.platform), "converge-failed")
    assert len(reached) == 1


def test_no_web_server_is_drained_while_its_peers_fail_too(schedule: Schedule) -> None:
    """As when the database fails. The simulation itself asserts the tier's minimum."""
    schedule.world.is_faulty = lambda vm: vm.converged == "web" and any(one.snippets for one in schedule.in_use("web"))
    commit(schedule, {"php/a.ini": "memory_limit = 512M"}, "web")
    halted(schedule, provision_wish(schedule.platform), "converge-failed")
