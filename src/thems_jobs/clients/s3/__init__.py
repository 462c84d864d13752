"""S3 clients, for the platform's object storage or an external S3 service."""

from thems_jobs.clients.s3.buckets import Buckets
from thems_jobs.clients.s3.connection import find_reachable_endpoint
from thems_jobs.clients.s3.objects import Objects
from thems_jobs.clients.s3.replication import ReplicationEndpoint

__all__ = ["Buckets", "Objects", "ReplicationEndpoint", "find_reachable_endpoint"]
