"""Temporary access to the lab's network namespace."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from thems_jobs.run.host import enter_network


@contextmanager
def network_of(namespace: Path) -> Iterator[None]:
    """Move this thread and its new children into the lab's network. The API is unreachable meanwhile."""
    home = os.open("/proc/self/ns/net", os.O_RDONLY)
    enter_network(str(namespace))
    try:
        yield
    finally:
        enter_network(f"/proc/self/fd/{home}")
        os.close(home)
