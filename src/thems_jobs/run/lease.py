"""A run's lease in the platform's record: taken when it is the run's turn, renewed while it works, then released."""

import logging
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from dataclasses import dataclass, replace

from thems_jobs.clock import Clock
from thems_jobs.core.record import Approval, Lease, Record, holds_lease, smooth
from thems_jobs.core.runs import approval, queue
from thems_jobs.errors import LeaseLost, ThemsError

log = logging.getLogger(__name__)

MARGIN_S = 5.0  # do not rely on a lease that expires sooner than this
RETRY_S = 2.0  # between attempts to renew it; if the record's node is away, asking more often does not help
QUEUE_POLL_S = 3.0  # how often a run that gives way checks whether another is waiting


@dataclass
class HeldLease:
    """One run's lease on the platform. `lost` says why nothing more may be started; None while it is valid.

    `asking` is the first run that waits for it; a run that gives way checks this every LOOK_S.
    """

    change_record: Callable[[Callable[[Record], Record]], Record]
    clock: Clock
    token: str
    holder: str
    lease_s: float
    is_run_dead: Callable[[str], bool]  # whether the run with a token is certainly dead
    work: str = ""  # what it is for, shown to others
    polls_queue: bool = False  # whether it checks who is waiting
    queued_at: float = 0.0  # since when we are in the queue
    until: float = 0.0  # 0: not taken yet, or given back
    being_taken: bool = False  # taking it may hang, and still succeed late
    renewal: "Future[Record] | None" = None  # under way
    renewal_error: str = ""  # why the last renewal failed
    tried_at: float = 0.0  # when we last tried to renew it
    found: Record | None = None  # the record just before the lease was taken
    record: Record | None = None  # and just after
    first_waiter: Lease | None = None
    lost: ThemsError | None = None

    def _is_alive(self, lease: Lease) -> bool:
        """True if the run that holds or waits for a lease is alive, as far as we can tell."""
        return lease.until > self.clock.now() and not self.is_run_dead(lease.token)

    def find_run_ahead(self, record: Record) -> Lease | None:
        """Given the record, return the run that comes before ours, or None if it is our turn."""
        return queue.find_run_ahead(record, self.token, self._is_alive)

    def acquire(self, approved: Approval, gives_way: bool) -> Lease | None:
        """Given the approval, write it with our lease if it is our turn; otherwise return whose turn it is.

        In that case, join the queue, unless this is a run that gives way.
        """
        others: list[Lease] = []
        self.queued_at = self.queued_at or float(int(self.clock.now()))

        def change(record: Record) -> Record:
            self.found, now = record, self.clock.now()
            others[:] = [lease for lease in [self.find_run_ahead(record)] if lease]
            ours = Lease(self.token, self.holder, now + self.lease_s, now, self.work, gives_way)
            if not others:
                return replace(
                    queue.remove_run(record, self.token),
                    lease=ours,
                    approved=approval.inherit_leftovers(approved, record.approved),
                )
            ask = replace(ours, until=now + queue.QUEUE_ENTRY_TTL_S, since=self.queued_at)
            return record if gives_way else queue.enqueue(record, ask, self._is_alive)

        self.being_taken = True
        try:
            record = self.change_record(change)
        finally:
            self.being_taken = False
        if not others and record.lease:
            self.until, self.record = record.lease.until, record
        return others[0] if others else None

    def save_approval(self, approved: Approval) -> None:
        """Given a new approval, write it in place of the one that the lease was taken with."""

        def change(record: Record) -> Record:
            if not holds_lease(record, self.token, self.clock.now()):
                return record
            return replace(record, approved=approval.inherit_leftovers(approved, record.approved))

        self.change_record(change)

    @property
    def renew_at(self) -> float:
        """When `keep` has something to do next: renew the lease at half-time, or check the queue, but not too often."""
        if self.renewal:
            return self.until - MARGIN_S
        due = self.until - self.lease_s / 2
        return max(min(due, self.tried_at + QUEUE_POLL_S) if self.polls_queue else due, self.tried_at + RETRY_S)

    def clear_stale_lease(self, is_finished: Callable[[Approval], bool]) -> None:
        """Remove what a run that died after its last step left in the record: its lease, and its finished approval."""

        def change(record: Record) -> Record:
            if self.find_run_ahead(record):
                return record
            approved = None if record.approved and is_finished(record.approved) else record.approved
            return replace(record, lease=None, asks=(), approved=approved)

        try:
            self.change_record(change)
        except ThemsError as error:
            log.warning("What a dead run left in the record could not be removed: %s", error)

    def keep_alive(self) -> None:
        """Renew the lease at half-time, in the background. If it is lost, `lost` says so, and nothing more may start.

        Wait for the answer only if the lease is about to expire, and no longer than RETRY_S.
        """
        if self.lost or not self.until:
            return
        self._collect_renewal()
        now = self.clock.now()
        if self.renewal is None and now >= self.renew_at:
            self.tried_at = now
            self.renewal = self.clock.detach(self._renew)
        if self.renewal and not self.renewal.done() and now >= self.until - MARGIN_S:
            self.clock.wait([self.renewal], RETRY_S)
        self._collect_renewal()
        if not self.lost and self.clock.now() >= self.until - MARGIN_S:
            why = self.renewal_error or "The platform's record does not answer."
            self.lost = LeaseLost("lease", f"it could not be renewed in time: {why}", "Run the command again.")

    def _renew(self) -> Record:
        until = self.tried_at + self.lease_s

        def change(record: Record) -> Record:
            if not record.lease or record.lease.token != self.token:
                holder = record.lease.holder if record.lease else "nobody"
                raise LeaseLost(
                    "lease", f"it is held by {holder} now.", "Wait for that run to end, then run this command again."
                )
            if record.lease.until - self.tried_at > self.lease_s / 2:
                return record  # this was only to check the queue
            return replace(record, lease=replace(record.lease, until=until))

        return self.change_record(change)

    def _collect_renewal(self) -> None:
        """If the renewal has ended, note its result."""
        if self.renewal is None or not self.renewal.done():
            return
        renewal, self.renewal = self.renewal, None
        try:
            record = renewal.result()
            self.until, self.renewal_error = record.lease.until if record.lease else 0.0, ""
            self.first_waiter = self.find_run_ahead(record)
        except LeaseLost as error:
            self.lost = error
        except ThemsError as error:
            self.renewal_error = str(error)
            if self.tried_at >= self.until - self.lease_s / 2:
                log.warning("The lease could not be renewed: %s", error)

    def release(self, done: bool, measured: Mapping[str, float]) -> None:
        """Release the lease, or leave the queue, and record how long actions took.

        If the run converged (`done`), also remove its approval.
        """

        def change(record: Record) -> Record:
            if holds_lease(record, self.token, self.clock.now()):
                seconds = {a: round(smooth(record.seconds.get(a), s), 1) for a, s in measured.items()}
                approved = None if done else record.approved
                record = replace(record, seconds={**record.seconds, **seconds}, approved=approved)
            return queue.remove_run(record, self.token)

        self.until = 0.0  # whoever looks once more afterwards has nothing to renew
        try:
            self.change_record(change)
        except ThemsError as error:
            log.warning("The lease could not be released; it will expire: %s", error)
