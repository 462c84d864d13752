"""Clients for external systems, one module or package per system."""

from typing import Protocol


class Readable(Protocol):
    """A binary stream."""

    def read(self, size: int = -1, /) -> bytes:
        """Return up to `size` bytes, b"" at EOF."""
