"""Staging sites. Each is a pair of temporary VMs, whose stamps say all about it."""

from dataclasses import dataclass

from thems_jobs.core.facts import Facts, Machine, Phase, Stamp
from thems_jobs.core.times import format_time


@dataclass(frozen=True)
class StagingSite:
    """The VMs that were cloned for the site at `url`, and the stamp of the one that was changed last."""

    url: str
    machines: tuple[Machine, ...]
    stamp: Stamp

    def get_machine(self, tier: str) -> Machine | None:
        """Return its VM in a tier, or None."""
        return next((machine for machine in self.machines if machine.tier == tier), None)

    def is_open(self, now: float) -> bool:
        """Return whether both VMs are finished and running, and the site has not expired at `now` (Unix time)."""
        ready = [m for m in self.machines if m.phase is Phase.STAGING and m.running and m.complete and not m.power]
        return len({machine.tier for machine in ready}) == 2 and self.stamp.until > now

    def describe(self, zone: str) -> str:
        """Return its URL, branch, commit and expiry."""
        branch = " at ".join(filter(None, (self.stamp.branch, self.stamp.commit)))
        return f"{self.url} has {branch} until {format_time(self.stamp.until, zone)}"


def list_sites(facts: Facts) -> list[StagingSite]:
    """Return the staging sites by URL, including unfinished and expired ones."""
    pairs = dict[str, list[tuple[Machine, Stamp]]]()
    for _, machine in sorted(facts.machines.items()):
        if machine.stamp and machine.stamp.site:
            pairs.setdefault(machine.stamp.site, []).append((machine, machine.stamp))
    return [
        StagingSite(url, tuple(vm for vm, _ in own), max((stamp for _, stamp in own), key=_rank))
        for url, own in sorted(pairs.items())
    ]


def _rank(stamp: Stamp) -> tuple[float, str]:
    return stamp.until, stamp.commit


def list_open_vms(facts: Facts) -> frozenset[str]:
    """Return the names of the open sites' VMs."""
    return frozenset(machine.name for site in list_sites(facts) if site.is_open(facts.at) for machine in site.machines)


def describe_site(site: StagingSite, facts: Facts, zone: str) -> str:
    """Return a line about a site, for `status` and `staging list`."""
    if site.is_open(facts.at):
        return site.describe(zone)
    state = "has expired, and Routine removes it" if 0 < site.stamp.until <= facts.at else "is incomplete"
    return f"{site.url} {state}"
