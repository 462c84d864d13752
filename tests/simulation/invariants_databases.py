"""Database invariants, checked after every change of the model and before every operation on a database node."""

from dataclasses import dataclass, field

from tests.simulation.world import Vm, World
from thems_jobs.core.facts import Phase
from thems_jobs.core.machines.identity import find_tier, read_stamp
from thems_jobs.core.schema.database import DatabaseCluster

UNDER_WAY_S = 30.0  # an operation that was planned before a failure completes within this time


@dataclass
class DatabaseMonitor:
    """The database part of the invariant monitor. Its checks return the violation, or "" if there is none."""

    world: World
    least: int = 0  # most synced members seen so far, capped at the tier's minimum
    struck_at: float = float("-inf")  # when an external failure last removed members
    away: int = 0  # members that may be down for a package upgrade
    served: set[str] = field(default_factory=set)  # host keys of VMs that have ever served

    @property
    def settings(self) -> DatabaseCluster | None:
        database = self.world.platform.database
        return database.cluster if database else None

    def expect_less(self) -> None:
        """Reset the minimum after an external failure. Operations that are in progress may still finish."""
        self.least, self.struck_at = 0, self.world.now()

    def check(self) -> str:
        if self.settings is None:
            return ""
        self.served |= {vm.key for vm in self.world.vms.values() if vm.protection}
        galera, whole = self.world.galera, len(self.world.galera.whole())
        if galera.trouble:
            return galera.trouble
        if whole < self.least - self.away:
            return f"{whole} members have all data, {self.least - self.away} must"
        if self.world.now() - self.struck_at > UNDER_WAY_S:
            self.least = max(self.least, min(whole, self.world.platform.tiers[self.settings.tier].minimum))
        out = [vm.name for vm in self.world.vms.values() if vm.converged == "web" and vm.protection
               and self.world.up(vm) and vm.password not in self.world.accepted]  # fmt: skip
        if out and galera.acknowledged:
            return f"the database refuses the password of {', '.join(out)}"
        newest = max((vm.database.seqno for vm in self._holders(galera.uuid)), default=0)
        if newest < galera.acknowledged:
            return f"write {galera.acknowledged} is lost: the newest that any disk has is {newest}"
        return ""

    def _holders(self, uuid: str) -> list[Vm]:
        return [vm for vm in self.world.vms.values() if vm.database.uuid == uuid]

    def before(self, what: str, vm: Vm) -> str:
        """Return why an operation (join, leave, shutdown) is unsafe on a VM, or "" if it is safe."""
        if self.settings is None or find_tier(self.world.platform, vm.name) != self.settings.tier:
            return ""
        others = [other for other in self.world.vms.values() if other is not vm and other.database.asked]
        pair = len(others) == 1 and all(map(self._was_ready, (vm, *others)))
        if what in ("join", "leave") and others and not pair:
            return f"{what} of {vm.name} while {', '.join(other.name for other in others)} joins"
        return self._used(vm) or self._not_copied(vm) if what in ("leave", "shutdown") else ""

    @staticmethod
    def _was_ready(vm: Vm) -> bool:
        """Return True for a standby VM that can rejoin by IST. Two of them may join or leave at the same time."""
        stamp = read_stamp(vm.description)
        return vm.database.slept and stamp is not None and stamp.data != ""

    def _not_copied(self, vm: Vm) -> str:
        """Check that a fresh backup existed when a member that served began to drain."""
        stamp, folder = read_stamp(vm.description), self.settings.backup if self.settings else None
        if folder is None or stamp is None or stamp.phase is not Phase.DRAINING or vm.key not in self.served:
            return ""
        ages_s = [stamp.since - backup.at for backup in self.world.backups]
        fresh = [age_s for age_s in ages_s if -UNDER_WAY_S <= age_s <= folder.max_age_s + UNDER_WAY_S]
        return "" if fresh else f"{vm.name} leaves, and the newest backup was not fresh when it began to"

    def _used(self, vm: Vm) -> str:
        for proxy in self.world.vms.values():
            if not self.world.proxies.serves(proxy):
                continue
            if self.world.proxies.writer_of(proxy) == vm.name:
                return f"{vm.name} is stopped, and is the writer of {proxy.name}"
            if self.world.proxies.connections(proxy, vm.name):
                return f"{vm.name} is stopped, and {proxy.name} has sessions on it"
        return ""
