"""Months of operation: events, nightly upgrades and backups, releases, power cuts, and weeks without a new template.

The record, the VMs and the backups must stay bounded. `make test` simulates some weeks, the nightly tests a year.
"""

import random
from collections.abc import Iterator
from dataclasses import replace

import pytest

from tests.simulation.schedules import TIMEOUTS, Schedule, Wish, make_platform, provision_wish, scale_wish
from tests.simulation.schedules_databases import with_databases
from tests.simulation.session import Faults
from tests.simulation.test_os_upgrade import NIGHTLY
from tests.support.sampling import WHOLE, seed
from thems_jobs.core.outcome import ExitCode, Outcome
from thems_jobs.core.record import LIMIT, Record, read, write
from thems_jobs.core.runs.events import Event
from thems_jobs.core.shop.deploy import mark_published
from thems_jobs.jobs import backup, certificate, scale, warm_pool

HOUR_S, DAY_S = 3600.0, 86400.0
DAYS = 365 if WHOLE else 50
SILENT = range(5, 50)  # days without template builds: longer than a template's maximum age
SECRETS_DAYS = 40  # days between password rotations
GALA = 45  # day of an event for which only an outdated template exists
EVENTS = 300 / 365  # per day
RELEASES = 100 / 365
CUTS = 0.05  # fraction of the runs that are killed


class Shop:
    """A platform with a database, operated by cron, a calendar and manual runs."""

    def __init__(self, number: int) -> None:
        self.chance = random.Random(number)
        platform = with_databases(make_platform(random.Random(2)), random.Random(2))
        proxmox = replace(platform.proxmox, nodes=("pve1", "pve2", "pve3"))
        ready = {tier: replace(platform.tiers[tier], warm_pool=1) for tier in ("web", "db")}
        platform = replace(platform, proxmox=proxmox, tiers={**platform.tiers, **ready})
        self.schedule = Schedule(platform, random.Random(number))
        tiers = self.schedule.platform.tiers
        self.schedule.furnish(tiers["web"].baseline, 2, databases=tiers["db"].baseline)
        self.schedule.with_newer_template()
        for number, vm in enumerate(self.schedule.in_use("db")):  # renewals fall due in turn in the first weeks
            vm.certified_until = self.schedule.clock.now() + (280 + 10 * number) * DAY_S
        self.clock, self.calendar = self.schedule.clock, list[Event]()
        self.warnings = dict[str, float]()  # when each first appeared

    @property
    def record(self) -> Record:
        return read(self.schedule.world.vms[1000].description, "shop")

    def run(self, wish: Wish, closed: str = "") -> Outcome:
        """Run a command, and again after a simulated power cut. Only the gate `closed` may refuse it."""
        if self.chance.random() < CUTS:
            self.schedule.run(wish, Faults(kill_at=self.chance.randint(1, 20), kill_how="after"))
            self.clock.pass_by(TIMEOUTS.lease_s + 1)
        outcome = self.schedule.run(wish)
        assert outcome is not None
        refused = {refusal.reference for refusal in outcome.refusals}
        well = outcome.exit in (ExitCode.OK, ExitCode.DEGRADED) or refused == {closed}
        assert well, f"{wish.command}: {outcome.message} {refused}"
        for text in outcome.warnings:
            self.warnings.setdefault(text, self.clock.now())
        return outcome

    def first_heard(self, words: str) -> float:
        """Return when a warning with these words first appeared."""
        return min(at for text, at in self.warnings.items() if words in text)

    def night(self, day: int) -> None:
        """Run the nightly jobs."""
        since = self.clock.now()
        self.run(Wish("backup", lambda platform, clients: backup.job(
            platform, backup.Parameters(since), clients), ("db",)))  # fmt: skip
        self.run(Wish("certificate", certificate.job, ("db",)))
        if day % 10 == 0 and day not in SILENT:
            self.schedule.with_newer_template()
            for vm in self.schedule.in_use("db"):
                vm.offered = ""
        self.run(NIGHTLY)
        if WHOLE:
            self.run(Wish("warm-pool", lambda platform, clients: warm_pool.job(
                platform, self.calendar, clients), ("web", "db")), "template-too-old")  # fmt: skip

    def plan_events(self, day: int) -> None:
        """Add tomorrow's events to the calendar. Past events stay in it."""
        web = self.schedule.platform.tiers["web"]
        while self.chance.random() < EVENTS / (1 + EVENTS):
            starts_at = self.clock.now() + self.chance.uniform(0.2, 1) * DAY_S
            count = self.chance.randint(web.baseline, web.maximum)
            lasts_s = self.chance.choice((2 * HOUR_S, 10 * HOUR_S, 3 * DAY_S))
            name = f"Pokaz mody {day}-{len(self.calendar)}: jesień, zima, 40 % taniej"
            self.calendar.append(Event(name, starts_at, starts_at + lasts_s, {"web": count}, 600))
        if day == GALA:
            starts_at = self.clock.now() + 6 * HOUR_S
            self.calendar.append(Event("gala", starts_at, starts_at + DAY_S, {"web": web.maximum}, 600))

    def follow_calendar(self) -> Outcome:
        asked = scale.Parameters(calendar=tuple(self.calendar), at=self.clock.now())
        return self.run(scale_wish(self.schedule.platform, asked))

    def release(self) -> None:
        """Deploy a release, as wordpress-update does."""
        name = f"{self.chance.getrandbits(256):064x}"
        record = replace(self.record, delivered=mark_published(self.record.delivered, name, self.clock.now()))
        self.schedule.world.vms[1000].description = write(record, "shop")
        for vm in self.schedule.in_use("web"):
            vm.releases = (*vm.releases[-3:], name)

    def change_password(self, day: int) -> None:
        """Rotate the shop's database password and provision it."""
        self.schedule.world.password = f"of day {day}"
        self.run(provision_wish(self.schedule.platform))
        assert self.schedule.world.accepted == {self.schedule.world.password}, f"day {day}"

    def days(self) -> Iterator[int]:
        for day in range(DAYS):
            self.plan_events(day)
            for hours in (7, 8):
                self.clock.pass_by(hours * HOUR_S)
                self.follow_calendar()
            if self.chance.random() < RELEASES:
                self.release()
            if day % SECRETS_DAYS == SECRETS_DAYS - 1:
                self.change_password(day)
            self.clock.pass_by(7 * HOUR_S)
            self.night(day)
            yield day


@pytest.mark.timeout(3600)
@pytest.mark.nightly
def test_nothing_grows_for_ever_and_no_event_waits_for_a_template() -> None:
    shop = Shop(seed())
    schedule, web = shop.schedule, shop.schedule.platform.tiers["web"]
    for day in shop.days():
        claimed = sum(len(claim.name) + 200 for claim in shop.record.claims)
        assert len(schedule.world.vms[1000].description) < LIMIT / 4 + claimed, f"day {day}"
        assert all(claim.event_until > shop.clock.now() - DAY_S for claim in shop.record.claims), f"day {day}"
        assert web.minimum <= len(schedule.in_use("web")) <= web.maximum, f"day {day}"
        assert len(schedule.world.backups) <= 45, f"day {day}"
        ends_at = min(vm.certified_until for vm in schedule.in_use("db"))
        assert ends_at > shop.clock.now() + 270 * DAY_S, f"day {day}: a certificate was not renewed"
    told, taken = (shop.first_heard(words) for words in ("will be too old in", "It is used for the event anyway"))
    assert told + 14 * DAY_S < taken, "no timely warning about outdated templates"
    shop.calendar.clear()
    shop.clock.pass_by(4 * DAY_S)
    shop.follow_calendar()
    assert len(schedule.in_use("web")) == web.baseline
    assert shop.record.claims == ()
    ages = sorted((shop.clock.now() - copy.at) / DAY_S for copy in schedule.world.backups)
    assert ages[-1] > min(DAYS, 300) - 31, "old backups were deleted too early"
