"""How sections of the platform file mark what is a path."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

STRICT = {"extra": "forbid"}  # for pydantic: an unknown key is a mistake


@dataclass(frozen=True)
class LocalFile:
    """Marks a field as a path on the machine that runs the jobs, relative to the platform file.

    All that is done with such paths follows from this mark: see platform_file.py.
    """

    what: str = ""  # what people call the file, which must be there; "": a folder, or a file that may be made later
    variable: str = ""  # with the path in its place, if Jenkins has the file; see resources/jenkins/casc.yaml
    used: Callable[[Any], bool] = lambda _section: True  # given the section that it is in: if not, it is left alone
