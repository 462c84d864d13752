"""Log entries of runs that the log server did not accept. They wait on the control node for a later run."""

import json
import os
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from thems_jobs.core.humanize import format_iso
from thems_jobs.core.logs import QUIET

AT_ONCE = 20  # files that one run sends; it has only seconds for its log


@dataclass(frozen=True)
class RunQueue:
    """A directory with one file for each run."""

    folder: Path

    def add(self, entries: Sequence[Mapping[str, str]], at: float) -> bool:
        """Store the entries of a run from `at` (Unix time), unless it did nothing. Return whether they wait."""
        if not (kept := [{"_time": format_iso(at), **entry} for entry in entries if QUIET not in entry]):
            return False
        try:
            self.folder.mkdir(parents=True, exist_ok=True)
            new = self.folder / f"{at:.6f}-{os.getpid()}.new"
            new.write_text(json.dumps(kept))
            new.rename(new.with_suffix(".json"))
        except OSError:
            return False
        return True

    def flush(self, write: Callable[[Mapping[str, str]], None]) -> None:
        """Pass the oldest entries to `write`, and remove them. Its errors propagate."""
        for path in sorted(self.folder.glob("*.json"))[:AT_ONCE]:
            with suppress(OSError):  # another run has sent it
                with suppress(ValueError):
                    for entry in json.loads(path.read_text()):
                        write(entry)
                path.unlink()
