"""Markers that the configuration models share."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

STRICT = {"extra": "forbid"}  # pydantic configuration: an unknown key is an error


@dataclass(frozen=True)
class LocalFile:
    """Marks a field as a path on the control node, relative to the platform file; see config/platform_file.py."""

    label: str = ""  # the name of a required file in messages; "": a directory, or a file that is created later
    variable: str = ""  # the environment variable that overrides the path; see config/jenkins_files.py
    used: Callable[[Any], bool] = lambda _section: True  # takes the enclosing section; False: ignore the path
