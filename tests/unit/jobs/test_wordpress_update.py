"""What an update by the clock leaves for later."""

from dataclasses import replace

from tests.support.fact_builders import seeing
from tests.support.sample_platforms import make_platform, sound_facts
from thems_jobs.core.facts import Facts
from thems_jobs.core.record import Claim, Record, ReleaseState
from thems_jobs.core.shop.deploy import InstalledReleases
from thems_jobs.core.shop.lockfile import Lock
from thems_jobs.core.shop.manifest import Manifest
from thems_jobs.jobs.wordpress_update import Parameters, plan

PLATFORM = make_platform()
OLD, NEW = "a" * 64, "b" * 64


HOURLY = Parameters(Manifest("Shop", "storefront"), Lock(release=NEW), hourly=True)


def test_an_hour_without_anything_new_needs_no_machine() -> None:
    settled = Facts(0, Record(delivered=ReleaseState(NEW, OLD)))
    told = plan(PLATFORM, replace(HOURLY, waiting=("hats 2 is new",)), settled)
    assert not told.steps
    assert not told.refusals
    assert "no newer version" in told.finding
    assert told.notes == ("hats 2 is new",)


def test_the_clock_installs_no_shop() -> None:
    assert "A person installs it" in plan(PLATFORM, HOURLY, sound_facts(PLATFORM, web=2)).finding


def test_what_would_hold_up_orders_for_long_waits_for_a_person() -> None:
    facts = sound_facts(PLATFORM, web=2)
    held = dict.fromkeys(("shop-web-1", "shop-web-2"), InstalledReleases(OLD, frozenset({OLD, NEW})))
    for locks_s, steps in ((1.0, True), (60.0, False)):
        record = Record(delivered=ReleaseState(OLD, tried=NEW, locks_s=locks_s))
        now = seeing(facts, installed=held, record=record)
        assert bool(plan(PLATFORM, HOURLY, now).steps) is steps
        assert plan(PLATFORM, replace(HOURLY, hourly=False), now).steps, "a person may"
    assert "waits for a person: bringing the database up to date stops all orders for 60 s" in told(now, "")
    assert not told(now, "00:00-23:59"), "it is done in quiet hours"
    assert "waits for 03:00-02:00" in told(replace(now, at=2.5 * 3600), "03:00-02:00")


def told(facts: Facts, quiet_hours: str) -> str:
    return plan(PLATFORM, replace(HOURLY, site=replace(HOURLY.site, quiet_hours=quiet_hours)), facts).finding


def test_during_an_event_the_hourly_update_begins_nothing_but_finishes_what_it_began() -> None:
    facts = sound_facts(PLATFORM, web=2)
    claim = Claim("show", {"web": 2}, facts.at + 3600, "anna")
    held = dict.fromkeys(("shop-web-1", "shop-web-2"), InstalledReleases(OLD, frozenset({OLD, NEW})))
    facts = seeing(facts, installed=held, record=Record(delivered=ReleaseState(OLD), claims=(claim,)))
    told = plan(PLATFORM, HOURLY, facts)
    assert not told.steps
    assert "Nothing is updated during show" in told.finding
    assert plan(PLATFORM, replace(HOURLY, hourly=False), facts).steps, "a person may"
    begun = replace(facts, record=Record(delivered=ReleaseState(NEW, OLD), claims=(claim,)))
    assert {step.action for step in plan(PLATFORM, HOURLY, begun).steps} == {"switch"}
