"""What a run needs from the control node: the user's name and a place for crash reports."""

import os
import pwd
import socket
import tempfile
import time
import traceback
from collections.abc import Mapping
from pathlib import Path

NAME_LIMIT = 60  # characters; a name is kept in the record, which is small


def identify_user(environment: Mapping[str, str] = os.environ) -> str:
    """Return USER@HOST for this run: the user behind Jenkins or sudo if known, or else the Unix account."""
    person = next((environment[key] for key in ("BUILD_USER", "SUDO_USER", "USER") if environment.get(key)), "")
    if not person:
        try:
            person = pwd.getpwuid(os.geteuid()).pw_name
        except KeyError:
            person = f"uid {os.geteuid()}"
    return f"{person}@{socket.gethostname()}"[:NAME_LIMIT]


def get_state_dir() -> Path:
    """Return the directory for this user's non-essential state (XDG Base Directory Specification)."""
    state = os.environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state")  # noqa: PTH111 - must not raise
    return Path(state) / "thems-jobs"


def get_tamper_file(platform: str) -> Path:
    """Return the file with the time of this host's last tamper check."""
    return get_state_dir() / f"tamper-{platform}"


def write_crash(error: BaseException, folder: Path | None) -> Path | None:
    """Write an unexpected error's traceback to a file. Return its path, or None if no directory is writable."""
    stamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    for place in [folder, get_state_dir(), Path(tempfile.gettempdir())]:
        if place is None:
            continue
        path = place / f"crash-{stamp}-{os.getpid()}.log"
        try:
            place.mkdir(parents=True, exist_ok=True)
            path.write_text("".join(traceback.format_exception(error)), encoding="utf-8", errors="replace")
        except OSError:
            continue
        return path
    return None
