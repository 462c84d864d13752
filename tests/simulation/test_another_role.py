"""A new role needs only its rules and effects. The generic code handles it unchanged."""

import random
from collections.abc import Callable
from dataclasses import replace

import pytest

from tests.simulation import relay, schedules
from tests.simulation.schedules import Schedule, Wish, make_platform, provision_wish, scale_wish
from tests.simulation.session import Faults
from tests.simulation.world import Vm
from thems_jobs.core.outcome import ExitCode
from thems_jobs.core.roles.registry import RULES
from thems_jobs.core.rules import RoleRules
from thems_jobs.core.schema.platform import Health, Network, Template, Tier
from thems_jobs.jobs import scale
from thems_jobs.ops.effects import Effects
from thems_jobs.ops.roles.registry import EFFECTS

MAIL = Tier("relay", Template("debian", 900, "shared"), 1, 2, 4, 1, 512, 4, "1500-1509",  # type: ignore[arg-type]
            Network("vmbr0", "10.77.5.11-10.77.5.19", 16), Health(8025))  # fmt: skip


@pytest.fixture
def begin(monkeypatch: pytest.MonkeyPatch) -> Callable[[], Schedule]:
    """Return a factory for a serving platform that declares two relays, which do not exist yet."""

    def make() -> Schedule:
        bare = make_platform(random.Random(2))
        schedule = Schedule(replace(bare, tiers={**bare.tiers, "mail": MAIL}), random.Random(0))
        monkeypatch.setitem(schedules.ROLES, "mail", "role-of-mail")
        monkeypatch.setitem(RULES, "relay", relay.RULES)
        monkeypatch.setitem(EFFECTS, "relay", relay.effects_in(schedule.world))
        schedule.furnish(2, 2)
        expect_no_mail_lost(schedule)
        return schedule

    return make


def expect_no_mail_lost(schedule: Schedule) -> None:
    before = schedule.world.before

    def check(what: str, vm: Vm) -> None:
        before(what, vm)
        if what == "shutdown" and int(vm.options.get("mails", 0)):
            raise schedules.Broken(f"{vm.name} is stopped, and mail waits on it")

    schedule.world.before = check


def relays(schedule: Schedule) -> dict[str, Vm]:
    return {vm.name: vm for vm in schedule.world.vms.values() if vm.name.startswith("shop-mail")}


def done(schedule: Schedule, wish: Wish) -> None:
    outcome = schedule.run(wish)
    assert outcome is not None
    assert outcome.exit is ExitCode.OK, outcome.message
    schedule.assert_converged(wish)


def test_a_new_role_is_provisioned_scaled_drained_and_replaced(begin: Callable[[], Schedule]) -> None:
    schedule = begin()
    done(schedule, provision_wish(schedule.platform))
    assert relays(schedule).keys() == {"shop-mail-1", "shop-mail-2"}
    until = schedule.clock.now() + 3600
    done(schedule, scale_wish(schedule.platform, scale.Parameters({"mail": 4}, until, "sale", by="anna")))
    busy = relays(schedule)["shop-mail-1"]
    busy.options["mails"] = "7"
    schedule.clock.later(40, lambda: busy.options.pop("mails"))
    done(schedule, provision_wish(schedule.platform, "shop-mail-1"))
    assert "shop-mail-1" not in relays(schedule)
    schedule.clock.pass_by(7200)
    done(schedule, scale_wish(schedule.platform, scale.Parameters()))
    assert len(relays(schedule)) == 2


def test_a_gate_of_the_new_role_refuses_and_is_reported(begin: Callable[[], Schedule]) -> None:
    schedule = begin()
    done(schedule, provision_wish(schedule.platform))
    relays(schedule)["shop-mail-2"].options["mails"] = str(relay.FULL)
    outcome = schedule.run(provision_wish(schedule.platform, "shop-mail-1"))
    assert outcome is not None
    assert outcome.exit is ExitCode.REFUSED
    assert {(refusal.reference, refusal.subject) for refusal in outcome.refusals} == {("relay-full", "shop-mail-2")}
    assert "shop-mail-1" in relays(schedule)


def test_killed_at_any_effect_the_same_command_finishes(begin: Callable[[], Schedule]) -> None:
    def played(faults: Faults | None) -> tuple[Schedule, Wish]:
        schedule = begin()
        done(schedule, provision_wish(schedule.platform))
        wish = provision_wish(schedule.platform, "shop-mail-2")
        killed = schedule.run(wish, faults)
        assert (killed is None) is bool(faults)
        return schedule, wish

    whole, _ = played(None)
    assert whole.last is not None
    assert len(whole.last.writes) > 10
    for index in whole.last.writes:
        schedule, wish = played(Faults(kill_at=index, kill_how="after"))
        schedule.clock.pass_by(schedules.TIMEOUTS.lease_s + 1)
        done(schedule, wish)


def test_a_role_without_special_behaviour_needs_no_rules(
    begin: Callable[[], Schedule], monkeypatch: pytest.MonkeyPatch
) -> None:
    schedule = begin()
    monkeypatch.setitem(RULES, "relay", RoleRules())
    monkeypatch.setitem(EFFECTS, "relay", Effects())
    done(schedule, provision_wish(schedule.platform))
    done(schedule, provision_wish(schedule.platform, "shop-mail-1"))
    assert relays(schedule).keys() == {"shop-mail-2", "shop-mail-3"}
