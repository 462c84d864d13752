"""The `store` section of the platform file."""

from dataclasses import dataclass, field
from typing import Annotated, Literal

from thems_jobs.core.schema.local_file import STRICT, LocalFile

DEFAULT_REGION = "us-east-1"  # what S3 servers without regions accept


@dataclass(frozen=True)
class BucketConfig:
    """Access and retention of one bucket."""

    public: bool = False
    """Whether anonymous clients may read objects by name."""
    path: str = ""
    """URL path at which the load balancers serve and cache a public bucket, such as `/wp-content/uploads/`."""
    version_retention_days: int | None = None
    """Versioning: days for which overwritten or deleted objects can be restored. If omitted, they cannot."""
    object_lock_days: int | None = None
    """Object Lock (compliance mode): days for which a new object cannot be deleted, even by the jobs."""
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class StoreCluster:
    """The managed object storage cluster."""

    tier: str
    """Tier of the storage VMs (role `store`)."""
    ca_file: Annotated[str, LocalFile("object storage CA certificate")]
    """Certificate of a dedicated CA for mTLS. Any certificate that it signs grants full access to the cluster."""
    ca_key_file: Annotated[str, LocalFile("object storage CA key", "THEMS_STORE_CA_KEY_FILE")]
    """Private key of that CA."""
    users: dict[str, tuple[str, ...]] = field(default_factory=dict)
    """S3 users by name, each with the buckets in which it may read, write and delete objects."""
    flavour: Literal["seaweedfs", "minio"] = "seaweedfs"
    """The S3 server. `minio` needs exactly four VMs and `binaries.minio`. It cannot be changed later."""
    metadata_backup_folder: Annotated[str, LocalFile()] = ""
    """Directory on the control node for nightly backups of SeaweedFS' metadata (etcd). If omitted, there are none."""
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class ReplicaConfig:
    """The offsite replica."""

    endpoint: str
    """S3 endpoint of the replica: `https://HOST[:PORT]`."""
    key_file: Annotated[str, LocalFile("replica's S3 secret key", "THEMS_STORE_COPY_KEY_FILE")]
    """File with the secret key of `user`."""
    user: str = "thems"
    """S3 access key ID. It must not be allowed to delete noncurrent versions."""
    ca_file: Annotated[str | None, LocalFile("replica's CA certificate")] = None
    """Certificate of the CA that issued the endpoint's certificate. Only for a private CA."""
    region: str = DEFAULT_REGION
    """Region for which requests are signed."""
    bucket_prefix: str = ""
    """Start of each bucket's name, such as `acme-`. At most cloud services, a name must be globally unique."""
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class Store:
    """Object storage: a managed cluster (`cluster`) or an external S3 service (`endpoint`)."""

    key_file: Annotated[str, LocalFile("S3 secret key", "THEMS_STORE_KEY_FILE")]
    """File with the jobs' S3 secret key. With `cluster`, a random secret from which the users' secrets are derived."""
    buckets: dict[str, BucketConfig] = field(default_factory=dict)
    """Buckets by name."""
    cluster: StoreCluster | None = None
    """A SeaweedFS or MinIO cluster that thems-jobs manages. Set either this or `endpoint`."""
    endpoint: str = ""
    """Endpoint of an external S3 service, such as MinIO or Ceph: `https://HOST[:PORT]`."""
    user: str = "thems"
    """The jobs' S3 access key ID at `endpoint`."""
    ca_file: Annotated[str | None, LocalFile("S3 endpoint's CA certificate")] = None
    """Certificate of the CA that issued the endpoint's certificate. Only for a private CA."""
    region: str = DEFAULT_REGION
    """Region for which requests to `endpoint` are signed."""
    replica: ReplicaConfig | None = None
    """Offsite S3 replica for disaster recovery, with the same buckets. If omitted, nothing is replicated."""
    __pydantic_config__ = STRICT

    def name_bucket(self, bucket: str) -> str:
        """Return what this S3 service calls one of `buckets`."""
        return bucket


@dataclass(frozen=True)
class Replica(Store):
    """The offsite replica, for the S3 clients. It is no section of the platform file."""

    bucket_prefix: str = ""

    def name_bucket(self, bucket: str) -> str:
        """Return what the replica calls one of `buckets`."""
        return self.bucket_prefix + bucket
