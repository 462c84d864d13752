"""What thems-store prints."""

from dataclasses import dataclass


@dataclass(frozen=True)
class SeaweedStatus:
    """A SeaweedFS node. `members` are IP addresses. `copies` has the required replicas by volume ID."""

    joined: bool
    ready: bool
    members: list[str]
    copies: dict[str, int]
    leaving: bool  # its evacuation has started
    empty: bool  # and has ended
    data: bool  # it has been a member before
    version: str = ""
    leader: bool = False  # its master is the Raft leader


@dataclass(frozen=True)
class MinioStatus:
    """A MinIO node. Only the first node knows `healed` and `problem`, which concern the whole cluster."""

    joined: bool
    ready: bool
    healed: bool
    problem: str
    generation: str  # of the settings that it runs with; "" before it has joined
    ca: str  # PEM, likewise
    version: str = ""
    flavour: str = "minio"
