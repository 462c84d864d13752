"""Labs for the tests here. Those with a platform are restored from the snapshots of stages.py."""

import os
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest

from tests.lab.database_shop import DatabaseShop
from tests.lab.real_lab import Lab, NewMachine, a_lab
from tests.lab.shop import Shop
from tests.lab.stages import restore


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Function, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Add the VMs' warnings to a failure."""
    report = yield
    shop = next((one for one in (item.funcargs or {}).values() if isinstance(one, Shop)), None)
    if report.failed and call.when == "call" and shop:
        report.sections.append(("the lab", shop.describe_state(call.start)))
    return report


@pytest.fixture(autouse=True)
def _needs_root(request: pytest.FixtureRequest) -> None:
    if request.node.get_closest_marker("lab") and os.geteuid() != 0:
        pytest.skip("lab VMs need root: mounts, network namespaces, control groups")


@pytest.fixture(scope="session")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    """A shared lab without VMs, for tests of the lab itself and of single roles."""
    with a_lab(tmp_path_factory.mktemp("lab")) as lab:
        yield lab


@pytest.fixture
def fresh_lab(tmp_path: Path) -> Iterator[Lab]:
    """A separate lab for one test, without cached templates."""
    with a_lab(tmp_path / "lab", "--no-templates") as lab:
        yield lab


@pytest.fixture
def lab_of_two_releases(tmp_path: Path) -> Iterator[Lab]:
    """A separate lab that also offers the previous Debian release."""
    with a_lab(tmp_path / "lab", "--previous-debian", "--no-templates") as lab:
        yield lab


@pytest.fixture
def new_machine(lab: Lab) -> Iterator[NewMachine]:
    """A factory for linked clones, which are removed after the test."""
    made = NewMachine(lab)
    yield made
    for machine in reversed(made.machines):
        lab.remove(machine)


@pytest.fixture
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    """Two load balancers and two web servers, for one test."""
    with restore("web", tmp_path_factory.mktemp("shop")) as shop:
        yield shop


@pytest.fixture
def strangers(shop: Shop) -> Iterator[None]:
    """Unmanaged VMs in another pool that resemble managed ones: same tags, similar names, even the same stamp."""
    model = shop.tier("web")[0]
    stamp, tags = model.config["description"], model.config["tags"]
    shop.plant(7001, "shop-web-1-copy", pool="theirs", tags=tags, description=stamp)
    shop.plant(7002, "shop-web-three", pool="theirs", tags="thems")
    yield
    shop.expect_foreign_untouched()


@pytest.fixture(scope="module")
def full_shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DatabaseShop]:
    """The platform with everything on, for the tests of one file."""
    with restore("everything", tmp_path_factory.mktemp("full")) as shop:
        yield shop
