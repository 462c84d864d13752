"""The `autoscaling` section of the platform file."""

from dataclasses import dataclass

from thems_jobs.core.schema.local_file import STRICT


@dataclass(frozen=True)
class AutoscalingConfig:
    """Autoscaling of the web tier."""

    maximum: int | None = None
    """Number of web servers that autoscaling never exceeds. If omitted, the web tier's `maximum`."""
    cooldown_s: int = 900
    """Seconds for which demand must be lower before scaling in begins; 60 to 86400."""
    __pydantic_config__ = STRICT
