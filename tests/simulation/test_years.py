"""Months pass: seasons of events, nights of upgrades and backups, releases, power cuts, no new template for weeks.

What grows has an end: the record, the machines, the copies. `make test` plays some weeks, the rehearsals whole years.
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
SILENT = range(5, 50)  # the days on which no template can be built: longer than one may be used
SECRETS_DAYS = 40  # from one changed password to the next
GALA = 45  # then there is an event for which only an old template is left
EVENTS = 300 / 365  # a day
RELEASES = 100 / 365
CUTS = 0.05  # of the runs


class House:
    """A shop with its databases, and those who work there: cron, a calendar and people."""

    def __init__(self, number: int) -> None:
        self.chance = random.Random(number)
        platform = with_databases(make_platform(random.Random(2)), random.Random(2))
        proxmox = replace(platform.proxmox, nodes=("pve1", "pve2", "pve3"))
        ready = {tier: replace(platform.tiers[tier], ready=1) for tier in ("web", "db")}
        platform = replace(platform, proxmox=proxmox, tiers={**platform.tiers, **ready})
        self.schedule = Schedule(platform, random.Random(number))
        tiers = self.schedule.platform.tiers
        self.schedule.furnish(tiers["web"].baseline, 2, databases=tiers["db"].baseline)
        self.schedule.with_newer_template()
        for number, vm in enumerate(self.schedule.in_use("db")):  # one after the other is due in the first weeks
            vm.certified_until = self.schedule.clock.now() + (280 + 10 * number) * DAY_S
        self.clock, self.calendar = self.schedule.clock, list[Event]()
        self.warnings = dict[str, float]()  # when each was first heard

    @property
    def record(self) -> Record:
        return read(self.schedule.world.vms[1000].description, "shop")

    def run(self, wish: Wish, closed: str = "") -> Outcome:
        """Run a command as cron or a person does, again if the power was cut. One gate may be `closed`."""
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
        """Return when a warning with these words was first heard."""
        return min(at for text, at in self.warnings.items() if words in text)

    def night(self, day: int) -> None:
        """What cron does at night."""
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
            self.run(Wish("make-ready", lambda platform, clients: warm_pool.job(
                platform, self.calendar, clients), ("web", "db")), "template-too-old")  # fmt: skip

    def plan_events(self, day: int) -> None:
        """Somebody writes what comes tomorrow into the calendar; what is over stays there, as in any calendar."""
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
        """Give the shop a release, as its update does."""
        name = f"{self.chance.getrandbits(256):064x}"
        record = replace(self.record, delivered=mark_published(self.record.delivered, name, self.clock.now()))
        self.schedule.world.vms[1000].description = write(record, "shop")
        for vm in self.schedule.in_use("web"):
            vm.releases = (*vm.releases[-3:], name)

    def change_password(self, day: int) -> None:
        """Write another password for the shop's database into its file, and bring it everywhere."""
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
def test_nothing_grows_for_ever_and_no_event_waits_for_a_template() -> None:
    house = House(seed())
    schedule, web = house.schedule, house.schedule.platform.tiers["web"]
    for day in house.days():
        claimed = sum(len(claim.name) + 200 for claim in house.record.claims)
        assert len(schedule.world.vms[1000].description) < LIMIT / 4 + claimed, f"day {day}"
        assert all(claim.event_until > house.clock.now() - DAY_S for claim in house.record.claims), f"day {day}"
        assert web.minimum <= len(schedule.in_use("web")) <= web.maximum, f"day {day}"
        assert len(schedule.world.backups) <= 45, f"day {day}"
        ends_at = min(vm.certified_until for vm in schedule.in_use("db"))
        assert ends_at > house.clock.now() + 270 * DAY_S, f"day {day}: a certificate was not renewed"
    told, taken = (house.first_heard(words) for words in ("will be too old in", "The event takes it all the same"))
    assert told + 14 * DAY_S < taken, "nobody was told that templates get too old"
    house.calendar.clear()
    house.clock.pass_by(4 * DAY_S)
    house.follow_calendar()
    assert len(schedule.in_use("web")) == web.baseline
    assert house.record.claims == ()
    ages = sorted((house.clock.now() - copy.at) / DAY_S for copy in schedule.world.backups)
    assert ages[-1] > min(DAYS, 300) - 31, "old copies are gone too early"
