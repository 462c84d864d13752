"""The `notifications` section of the platform file."""

from dataclasses import dataclass
from typing import Annotated, Literal

from thems_jobs.core.schema.local_file import STRICT, LocalFile


@dataclass(frozen=True)
class NotificationConfig:
    """Recipients of notifications, and the outcomes that trigger them."""

    urls_file: Annotated[str, LocalFile("notification URLs", "THEMS_MESSAGES_FILE")]
    """File with one Apprise URL per line, such as `tgram://TOKEN/CHAT` or `mailto://HOST?to=ADDRESS`."""
    outcomes: tuple[Literal["halted", "refused", "degraded", "done"], ...] = ("halted", "refused", "degraded")
    """Outcomes of a run that trigger a notification."""
    __pydantic_config__ = STRICT
