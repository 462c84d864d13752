"""The `binaries` section of the platform file."""

from dataclasses import dataclass
from typing import Annotated

from thems_jobs.core.schema.local_file import STRICT, LocalFile


@dataclass(frozen=True)
class BinarySource:
    """An upstream release: a tar archive that contains the binary, or the binary itself."""

    sha256: str
    """SHA-256 of the archive or binary, as 64 lowercase hex digits. A change marks the VMs that run it as outdated."""
    url: str = ""
    """HTTP or HTTPS URL of the release, without credentials. Set either this or `file`."""
    file: Annotated[str, LocalFile()] = ""
    """Path of the release on the control node."""
    __pydantic_config__ = STRICT


@dataclass(frozen=True)
class BinariesConfig:
    """Sources of the programs that Debian does not package."""

    weed: BinarySource | None = None
    """SeaweedFS, for `store.cluster`. It must be a `large_disk` build, which has 5-byte offsets."""
    minio: BinarySource | None = None
    """MinIO or its fork Silo. Required for `store.cluster.flavour: minio`."""
    victoria_logs: BinarySource | None = None
    """VictoriaLogs, for the log server."""
    vlagent: BinarySource | None = None
    """VictoriaLogs' log shipper, for all VMs of a platform with `logs`."""
    wp_cli: BinarySource | None = None
    """WP-CLI's phar, for `thems-jobs wp`. By default, the pinned release is downloaded from its makers."""
    __pydantic_config__ = STRICT
