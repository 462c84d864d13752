"""What a scheduled wordpress-update postpones."""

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


HOURLY = Parameters(Manifest("Shop", "storefront"), Lock(release=NEW), scheduled=True)


def test_a_run_without_updates_needs_no_vm() -> None:
    settled = Facts(0, Record(delivered=ReleaseState(NEW, OLD)))
    told = plan(PLATFORM, replace(HOURLY, waiting=("hats 2 is new",)), settled)
    assert not told.steps
    assert not told.refusals
    assert "no eligible updates" in told.finding
    assert told.notes == ("hats 2 is new",)


def test_a_scheduled_run_does_not_install_the_shop() -> None:
    assert "Install it manually" in plan(PLATFORM, HOURLY, sound_facts(PLATFORM, web=2)).finding


def test_a_long_blocking_migration_waits_for_a_manual_run() -> None:
    facts = sound_facts(PLATFORM, web=2)
    held = dict.fromkeys(("shop-web-1", "shop-web-2"), InstalledReleases(OLD, frozenset({OLD, NEW})))
    for locks_s, steps in ((1.0, True), (60.0, False)):
        record = Record(delivered=ReleaseState(OLD, tried=NEW, locks_s=locks_s))
        now = seeing(facts, installed=held, record=record)
        assert bool(plan(PLATFORM, HOURLY, now).steps) is steps
        assert plan(PLATFORM, replace(HOURLY, scheduled=False), now).steps, "a manual run proceeds"
    assert "waits for a manual run: its database migrations block all orders for 60 s" in told(now, "")
    assert "waits for a manual run" in plan(PLATFORM, HOURLY, now).warnings[0], "nothing else would end the wait"
    assert not told(now, "00:00-23:59"), "it runs in the maintenance window"
    assert "waits for 03:00-02:00" in told(replace(now, at=2.5 * 3600), "03:00-02:00")


def told(facts: Facts, maintenance_window: str) -> str:
    return plan(
        PLATFORM, replace(HOURLY, site=replace(HOURLY.site, maintenance_window=maintenance_window)), facts
    ).finding


def test_during_an_event_the_hourly_update_begins_nothing_but_finishes_what_it_began() -> None:
    facts = sound_facts(PLATFORM, web=2)
    claim = Claim("show", {"web": 2}, facts.at + 3600, "anna")
    held = dict.fromkeys(("shop-web-1", "shop-web-2"), InstalledReleases(OLD, frozenset({OLD, NEW})))
    facts = seeing(facts, installed=held, record=Record(delivered=ReleaseState(OLD), claims=(claim,)))
    told = plan(PLATFORM, HOURLY, facts)
    assert not told.steps
    assert "Nothing is updated during show" in told.finding
    assert plan(PLATFORM, replace(HOURLY, scheduled=False), facts).steps, "a manual run proceeds"
    begun = replace(facts, record=Record(delivered=ReleaseState(NEW, OLD), claims=(claim,)))
    assert {step.action for step in plan(PLATFORM, HOURLY, begun).steps} == {"activate-release"}


def test_the_hourly_run_warns_about_known_plugins_only_when_it_deploys() -> None:
    held = dict.fromkeys(("shop-web-1", "shop-web-2"), InstalledReleases(NEW, frozenset({NEW})))
    facts = seeing(sound_facts(PLATFORM, web=2), installed=held, record=Record(delivered=ReleaseState(NEW, OLD)))
    hourly = replace(HOURLY, conflicts=("hats conflicts",))
    assert not plan(PLATFORM, hourly, facts).warnings
    for run in (replace(hourly, changed=("hats 2",)), replace(hourly, scheduled=False)):
        assert plan(PLATFORM, run, facts).warnings == ("hats conflicts",)


def test_the_plan_names_every_change() -> None:
    held = dict.fromkeys(("shop-web-1", "shop-web-2"), InstalledReleases(OLD, frozenset({OLD})))
    facts = seeing(sound_facts(PLATFORM, web=2), installed=held, record=Record(delivered=ReleaseState(OLD)))
    changed = (*(f"hats-{number} 1 (new)" for number in range(6)), "woocommerce 11 (removed)")
    (note,) = plan(PLATFORM, replace(HOURLY, changed=changed), facts).notes
    assert all(change in note for change in changed)
