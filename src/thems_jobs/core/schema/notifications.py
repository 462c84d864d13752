"""Who is told how runs end, as the platform file says it."""

from dataclasses import dataclass
from typing import Annotated, Literal

from thems_jobs.core.schema.local_file import STRICT, LocalFile


@dataclass(frozen=True)
class NotificationConfig:
    """Whom the jobs tell how their runs ended, and of which endings."""

    # An address in each line, as Apprise writes them: tgram://TOKEN/CHAT, mailto://HOST?to=PERSON
    addresses_file: Annotated[str, LocalFile("addresses for messages", "THEMS_MESSAGES_FILE")]
    about: tuple[Literal["halted", "refused", "degraded", "done"], ...] = ("halted", "refused", "degraded")
    __pydantic_config__ = STRICT
