"""Speaks S3 with the object store, whoever runs it."""

from thems_jobs.clients.s3.buckets import Buckets
from thems_jobs.clients.s3.connection import find_reachable_endpoint
from thems_jobs.clients.s3.objects import Objects
from thems_jobs.clients.s3.replication import ReplicationEndpoint

__all__ = ["Buckets", "Objects", "ReplicationEndpoint", "find_reachable_endpoint"]
