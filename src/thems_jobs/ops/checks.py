"""The result type of `doctor`'s checks."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Check:
    """The result of one check. `remedy` is "" if it passed. A failure that is not `needed` is only a warning."""

    name: str
    ok: bool
    measured: str
    required: str
    remedy: str = ""
    needed: bool = True
