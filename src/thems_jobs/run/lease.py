"""A run's lease (the run lock) in the platform's record: acquiring, renewing and releasing it."""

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
RETRY_S = 2.0  # between renewal attempts; if the record's node is down, faster retries do not help
QUEUE_POLL_S = 3.0  # how often a scheduled run checks whether another run is queued


@dataclass
class HeldLease:
    """One run's lease on the platform. `lost` is the reason why no more steps may start; None while it is valid.

    `first_waiter` is the first queued run. With `polls_queue`, it is refreshed every QUEUE_POLL_S.
    """

    change_record: Callable[[Callable[[Record], Record]], Record]
    clock: Clock
    token: str
    holder: str
    lease_s: float
    is_run_dead: Callable[[str], bool]  # whether the run with a token is certainly dead
    work: str = ""  # the job's name, shown to other runs
    polls_queue: bool = False
    queued_at: float = 0.0  # when this run joined the queue
    until: float = 0.0  # 0: not acquired yet, or released
    being_taken: bool = False  # the request to acquire it may hang, and still succeed late
    renewal: "Future[Record] | None" = None  # in progress
    renewal_error: str = ""  # why the last renewal failed
    tried_at: float = 0.0  # when the last renewal started
    found: Record | None = None  # the record just before the lease was acquired
    record: Record | None = None  # the record just after
    first_waiter: Lease | None = None
    lost: ThemsError | None = None

    def _is_alive(self, lease: Lease) -> bool:
        """Return False if the lease or queue entry has expired, or its run is known to be dead."""
        return lease.until > self.clock.now() and not self.is_run_dead(lease.token)

    def find_run_ahead(self, record: Record) -> Lease | None:
        """Return the run ahead of this one, or None if this one may take the lease."""
        return queue.find_run_ahead(record, self.token, self._is_alive)

    def acquire(self, approved: Approval, gives_way: bool) -> Lease | None:
        """Write the lease and the approval to the record and return None, or return the run that is ahead.

        In the latter case, join the queue unless `gives_way` is set.
        """
        others: list[Lease] = []
        self.queued_at = self.queued_at or float(int(self.clock.now()))

        def change(record: Record) -> Record:
            self.found, now = record, self.clock.now()
            others[:] = [lease for lease in [self.find_run_ahead(record)] if lease]
            own = Lease(self.token, self.holder, now + self.lease_s, now, self.work, gives_way)
            if not others:
                return replace(
                    queue.remove_run(record, self.token),
                    lease=own,
                    approved=approval.inherit_leftovers(approved, record.approved),
                )
            ask = replace(own, until=now + queue.QUEUE_ENTRY_TTL_S, since=self.queued_at)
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
        """Replace the approval that was written with the lease."""

        def change(record: Record) -> Record:
            if not holds_lease(record, self.token, self.clock.now()):
                return record
            return replace(record, approved=approval.inherit_leftovers(approved, record.approved))

        self.change_record(change)

    @property
    def renew_at(self) -> float:
        """When `keep_alive` is next due: to renew the lease at half its lifetime, or to poll the queue."""
        if self.renewal:
            return self.until - MARGIN_S
        due = self.until - self.lease_s / 2
        return max(min(due, self.tried_at + QUEUE_POLL_S) if self.polls_queue else due, self.tried_at + RETRY_S)

    def clear_stale_lease(self, is_finished: Callable[[Approval], bool]) -> None:
        """Clean up after a run that died after its last step: remove its lease, and its approval if finished."""

        def change(record: Record) -> Record:
            if self.find_run_ahead(record):
                return record
            approved = None if record.approved and is_finished(record.approved) else record.approved
            return replace(record, lease=None, asks=(), approved=approved)

        try:
            self.change_record(change)
        except ThemsError as error:
            log.warning("A dead run's lease could not be removed from the record: %s", error)

    def keep_alive(self) -> None:
        """Renew the lease in the background at half its lifetime. If it is lost, set `lost`.

        Block only if the lease is about to expire, and for at most RETRY_S.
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
            why = self.renewal_error or "The platform's record is unreachable."
            self.lost = LeaseLost("lease", f"it could not be renewed in time: {why}", "Run the command again.")

    def _renew(self) -> Record:
        until = self.tried_at + self.lease_s

        def change(record: Record) -> Record:
            if not record.lease or record.lease.token != self.token:
                holder = record.lease.holder if record.lease else "no run"
                raise LeaseLost(
                    "lease", f"it is held by {holder} now.", "Wait for that run to end, then run this command again."
                )
            if record.lease.until - self.tried_at > self.lease_s / 2:
                return record  # this was only to check the queue
            return replace(record, lease=replace(record.lease, until=until))

        return self.change_record(change)

    def _collect_renewal(self) -> None:
        """Store the result of a finished renewal."""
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

        self.until = 0.0  # the final observation must not renew it
        try:
            self.change_record(change)
        except ThemsError as error:
            log.warning("The lease could not be released; it will expire: %s", error)
