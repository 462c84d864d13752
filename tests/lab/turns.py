"""Tests that take minutes on lab VMs: `make test` runs a fixed sample of one, the nightly run all of them."""

import pytest

from tests.support.sampling import sample

ALL = ("a member is cut off", "the writer is replaced", "a balancer is replaced")
NOW = sample(ALL, 1)


def in_turn(what: str) -> pytest.MarkDecorator:
    """Mark a test as one of these."""
    assert what in ALL
    return pytest.mark.lab if what in NOW else pytest.mark.nightly
