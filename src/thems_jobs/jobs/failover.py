"""The parts of `failover` that are no other job: reading the replica, and keeping the progress in the record."""

from dataclasses import replace
from pathlib import Path

from thems_jobs.clients.backups import Backups, Bucket
from thems_jobs.clients.certificates import install_self_signed
from thems_jobs.clients.s3 import Objects
from thems_jobs.core.planners.failover import RecoveryPoint, check_site
from thems_jobs.core.record import FailoverState, Record, ReleaseState
from thems_jobs.core.roles.balancer import BalancerFacts, list_certificate_domains
from thems_jobs.core.roles.database import archive
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.roles.database.retention import RetentionPolicy
from thems_jobs.core.roles.store import get_binlog_prefix, get_replica
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import Refused, ThemsError
from thems_jobs.jobs.store_replicate import fetch_replica_synced_at
from thems_jobs.ops.chores.sessions import observe_machines
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.release_history import find_deployment
from thems_jobs.ops.replica_writer import ReplicationPair, expect_replica_buckets


def validate(platform: Platform) -> list[str]:
    """Return a message for each setting without which the replica lacks a part of the shop."""
    cluster, shop = get_cluster_config(platform), platform.shop
    keys = {
        "store.replica": platform.store and platform.store.replica,
        "database.cluster.backup.bucket": cluster and cluster.backup and cluster.backup.bucket,
        "shop.release_bucket": shop and shop.release_bucket,
    }
    missing = [key for key, value in keys.items() if not value]
    return [f"The platform file has no {key}, so there is no shop in a replica to fail over to." for key in missing]


def find_recovery_point(platform: Platform) -> RecoveryPoint:
    """Return the end of the replica's recovery window. Nothing is written.

    Raise Refused if it lacks a bucket, or a backup that the key decrypts, and Unreachable if it is down.
    """
    cluster, replica = get_cluster_config(platform), get_replica(platform.store) if platform.store else None
    assert cluster and cluster.backup and platform.store and replica and platform.shop  # noqa: S101, PT018 - validated
    prefix, objects = f"{platform.name}-{cluster.tier}-", Objects(replica, cluster.backup.bucket, [replica.endpoint])
    bucket = Bucket(objects, prefix, Path(cluster.backup.encryption_key_file))
    backups = Backups(bucket, prefix, RetentionPolicy(), binlog_prefix=get_binlog_prefix(platform))
    try:
        expect_replica_buckets(platform)
        positions = archive.list_positions(backups.list_backups())
    except ThemsError as error:
        error.subject = f"the replica at {replica.endpoint}"
        raise
    if not positions or backups.binlogs is None:
        remedy = "Check store.replica, and that the platform has the name of the lost one. Nothing was changed."
        detail = f"bucket {objects.bucket} has no backup {prefix}…."
        raise Refused("failover-replica-unusable", "the replica", detail, remedy)
    start, backup = positions[-1]
    if not bucket.can_decrypt(backup.name):
        remedy = "Put the lost site's key into backup.encryption_key_file. Nothing was changed."
        raise Refused("backup-unreadable", backup.name, "it cannot be decrypted.", remedy)
    segments = backups.binlogs.list_segments(archive.compute_listing_start(start, backup))
    until = archive.find_reach(start, archive.join_segments(segments)).until
    live = find_deployment(backups.journal, until)
    if live and not Objects(replica, platform.shop.release_bucket, [replica.endpoint]).list_sizes(live.release):
        live = None
    latest = max((backups.binlogs.format_path(one) for one in segments), default="")
    uploads_at = fetch_replica_synced_at(platform.store, cluster.backup.bucket, latest)
    return RecoveryPoint(until, start.uuid, live.release if live else "", uploads_at)


def expect_own_store(platform: Platform) -> None:
    """Raise Refused if an external object storage is production's: a drill would write to it."""
    if platform.store is None or not platform.store.endpoint:
        return
    try:
        ReplicationPair(platform).expect_writer()
    except Refused:  # another site is the writer
        return
    remedy = "Give the DR site object storage of its own. Nothing was changed."
    raise Refused("failover-site-in-use", "store.endpoint", "it may be the one that production uses.", remedy)


def install_drill_certificates(platform: Platform, clients: Clients) -> None:
    """Give each load balancer without a certificate a self-signed one, so that staff can look at the shop."""
    facts = observe_machines(platform, clients, "balancer")
    for name, held in facts.get(BalancerFacts).certificates.items():
        if held is None:
            install_self_signed(clients.ssh, name, facts.machines[name].address, list_certificate_domains(platform))


def begin(clients: Clients, is_drill: bool) -> FailoverState:
    """Record the start, and forget the release of an earlier drill. Raise Refused if the site is in use."""
    state = FailoverState(is_drill, clients.clock.now())

    def change(record: Record) -> Record:
        for refusal in check_site(record, is_drill):
            raise Refused(refusal.reference, refusal.subject, f"{refusal.measured}.", refusal.remedy)
        return replace(record, failover=state, delivered=ReleaseState())

    clients.proxmox.change_record(change)
    return state


def save_state(clients: Clients, state: FailoverState) -> FailoverState:
    """Write the progress to the record, and return it."""
    clients.proxmox.change_record(lambda record: replace(record, failover=state))
    return state
