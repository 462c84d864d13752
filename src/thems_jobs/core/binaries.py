"""The upstream binaries that VMs run and Debian does not package, and the pins that identify them."""

import re
from dataclasses import dataclass, replace

from thems_jobs.core.schema.binaries import BinarySource
from thems_jobs.core.schema.platform import ConfigError, Platform

SHA256 = re.compile(r"[0-9a-f]{64}")
URL = re.compile(r"https?://([\w-]+(\.[\w-]+)*\.?|\[[0-9A-Fa-f:.]+\])(:\d{1,5})?/\S+")


@dataclass(frozen=True)
class GoModule:
    """One version of a Go module. `checksum` is its go.sum hash, as `go mod download -json` prints it."""

    path: str
    version: str
    checksum: str


@dataclass(frozen=True)
class Binary:
    """A binary: taken from `source` if there is one, otherwise built from `package` in `module` with `tags`."""

    name: str
    module: GoModule | None = None  # None: it is never built
    package: str = ""
    tags: str = ""
    version_argument: str = "-version"  # "": the control node cannot run it
    marker: str = ""  # text that its version output must contain
    marker_meaning: str = ""  # for errors
    other_names: tuple[str, ...] = ()  # that it may have in an archive
    source: BinarySource | None = None

    @property
    def key(self) -> str:
        """Its key in the platform file's section `binaries`."""
        return self.name.replace("-", "_")

    @property
    def pin(self) -> str:
        """What identifies it without the file: the release's SHA-256, or the module's version."""
        return self.source.sha256 if self.source else self.module.version if self.module else ""


# SeaweedFS 4.48. Its tags are not semantic versions, so Go names the commit.
_SEAWEEDFS = GoModule(
    "github.com/seaweedfs/seaweedfs", "v0.0.0-20260928155340-530be3e37337",
    "h1:bxdS//0RTj8mWGFgfW2bbShKM9XDRwas85/+BHQ0tS4=",
)  # fmt: skip
_VICTORIALOGS = GoModule(
    "github.com/VictoriaMetrics/VictoriaLogs", "v1.52.2", "h1:pQ+odZC8cyAkths0NXqgr8lXtqB8r54THEIrS8kz1ik="
)
# `weed version` prints the largest volume size: 8000GB with 5-byte offsets, 30GB with 4. Their indexes differ.
WEED = Binary(
    "weed", _SEAWEEDFS, "./weed", tags="5BytesOffset", version_argument="version", marker="8000GB",
    marker_meaning="a large_disk build, because volumes have 5-byte offsets and other builds have 4",
)  # fmt: skip
MINIO = Binary("minio", version_argument="--version", other_names=("silo",))
VICTORIA_LOGS = Binary("victoria-logs", _VICTORIALOGS, "./app/victoria-logs", other_names=("victoria-logs-prod",))
VLAGENT = Binary("vlagent", _VICTORIALOGS, "./app/vlagent", other_names=("vlagent-prod",))
_WP_CLI = BinarySource(
    "4c6a93cecae7f499ca481fa7a6d6d4299c8b93214e5e5308e26770dbfd3631df",
    "https://github.com/wp-cli/wp-cli/releases/download/v2.10.0/wp-cli-2.10.0.phar",
)
WP_CLI = Binary("wp-cli", version_argument="", source=_WP_CLI)


def select_source(platform: Platform, binary: Binary) -> Binary:
    """Return the binary with the source that the platform file names for it, if any."""
    return replace(binary, source=getattr(platform.binaries, binary.key) or binary.source)


def validate(platform: Platform) -> list[ConfigError]:
    """Return the errors in the section `binaries`."""
    found = []
    for key, source in vars(platform.binaries).items():
        if source is None:
            continue
        path = f"binaries.{key}"
        if not SHA256.fullmatch(source.sha256):
            found.append(ConfigError(f"{path}.sha256", repr(source.sha256), "64 lowercase hex digits"))
        if bool(source.url) == bool(source.file):
            found.append(ConfigError(path, "both" if source.url else "neither", "either url or file"))
        elif source.url and not URL.fullmatch(source.url):  # not quoted: it may contain a password
            found.append(ConfigError(f"{path}.url", "another form", "http(s)://HOST/PATH, without credentials"))
        if key in (VICTORIA_LOGS.key, VLAGENT.key) and platform.logs and platform.logs.binaries_folder:
            found.append(ConfigError(path, "logs.binaries_folder as well", "only one of them"))
    return found
