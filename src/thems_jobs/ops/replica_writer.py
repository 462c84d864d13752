"""The two sides of offsite replication, and the rule that only one site changes the replica: its writer."""

import secrets
from collections.abc import Iterable
from io import BytesIO

from thems_jobs.clients.s3 import ReplicationEndpoint
from thems_jobs.core import replication
from thems_jobs.core.replication import SITE_KEY, WRITER_KEY, Writer
from thems_jobs.core.roles.store import get_replica, list_endpoints
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.schema.store import Store
from thems_jobs.errors import Refused


def open_replica(store: Store) -> ReplicationEndpoint:
    """Return the endpoint of `store.replica`, which must be set. Raise Unreachable if it is down."""
    replica = get_replica(store)
    assert replica  # noqa: S101 - validated
    return ReplicationEndpoint(replica, [replica.endpoint])


class ReplicationPair:
    """The endpoints of the primary object storage and its replica. Raise Unreachable if either is down.

    Methods raise Transient if a request fails.
    """

    def __init__(self, platform: Platform) -> None:
        store = platform.store
        if store is None or store.replica is None:
            raise ValueError("replication on a platform without a replica")
        self.platform, self.store = platform, store
        self.primary = ReplicationEndpoint(store, list_endpoints(platform))
        self.replica = open_replica(store)

    def expect_writer(self, buckets: Iterable[str] = ()) -> list[str]:
        """Raise Refused unless this site may change these buckets of the replica (default: all).

        Return those that name no writer.
        """
        found = {name: self.replica.read_internal(name, WRITER_KEY) for name in buckets or self.store.buckets}
        site = self._read_site()
        for name, text in found.items():
            replication.expect_writer(self.replica.name_bucket(name), text, site)
        return [name for name, text in found.items() if text is None]

    def name_writer(self, buckets: Iterable[str], now: float, ready: bool = True) -> None:
        """Name this site as the writer in these buckets of the replica, if they exist. `now` is Unix time."""
        for name in buckets:
            if self.replica.has_bucket(name):
                text = replication.serialize_writer(Writer(self._ensure_site(), int(now), ready))
                self.replica.write_internal(name, WRITER_KEY, BytesIO(text), len(text))

    def _read_site(self) -> str:
        """Return this site's ID, or "" if it has none. A bucket that was added later may precede the one with it."""
        texts = (self.primary.read_internal(name, SITE_KEY) for name in replication.sort_buckets(self.store))
        return next(filter(None, texts), b"").decode(errors="replace").strip()

    def _ensure_site(self) -> str:
        if not (site := self._read_site()):
            site = secrets.token_hex(16)
            buckets = replication.sort_buckets(self.store)
            bucket = next(filter(self.primary.has_bucket, buckets), buckets[0])
            self.primary.write_internal(bucket, SITE_KEY, BytesIO(site.encode()), len(site))
        return site


def expect_replica_buckets(platform: Platform) -> None:
    """Raise Refused if the replica lacks a bucket, which would be restored as empty; Unreachable if it is down."""
    assert platform.store  # noqa: S101 - validated
    replica = open_replica(platform.store)
    if missing := [replica.name_bucket(name) for name in platform.store.buckets if not replica.has_bucket(name)]:
        detail = f"it has no bucket {', '.join(missing)}."
        remedy = "Check store.replica.bucket_prefix. Create a bucket that was never replicated. Nothing was changed."
        raise Refused("failover-replica-unusable", f"the replica at {replica.endpoint}", detail, remedy)
