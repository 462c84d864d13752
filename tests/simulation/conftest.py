"""Fixtures for the simulation tests."""

import logging

import pytest


@pytest.fixture(autouse=True)
def _quiet(caplog: pytest.LogCaptureFixture) -> None:
    """Silence the log: thousands of simulated runs fail on purpose."""
    caplog.set_level(logging.CRITICAL)
