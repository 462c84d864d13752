"""Fixtures of the integration tests."""

import shutil
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.lab_api import Lab, make_certificates, running_lab

LONG_S = 600.0


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Run files with a long timeout first, then those with most tests, so that parallel workers finish together."""
    if any(Path(__file__).parent not in item.path.parents for item in items):
        return
    sizes = Counter(item.path for item in items)
    limits = {item.path: mark.args[0] for item in items if (mark := item.get_closest_marker("timeout"))}
    items.sort(key=lambda item: (limits.get(item.path, 0) < LONG_S, -sizes[item.path], item.path))


@pytest.fixture(scope="session")
def certificates(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return make_certificates(tmp_path_factory.mktemp("certificates"))


@pytest.fixture(scope="session")
def prepared(tmp_path_factory: pytest.TempPathFactory, certificates: Path) -> Path:
    """The folder of a lab with user, token, pool and template."""
    directory = tmp_path_factory.mktemp("prepared")
    with running_lab(directory, certificates) as running:
        running.template()
    return directory


@pytest.fixture
def lab(tmp_path: Path, prepared: Path, certificates: Path) -> Iterator[Lab]:
    shutil.copytree(prepared, tmp_path, symlinks=True, dirs_exist_ok=True)
    with running_lab(tmp_path, certificates) as running:
        yield running
