"""Fixtures for the lab that all tests here share, started and stopped through `thems-jobs lab`."""

import os
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.lab import percona, proxysql
from tests.lab.database_shop import DatabaseShop
from tests.lab.real_lab import Lab, NewMachine, a_lab, connect
from tests.lab.shop import Shop
from tests.lab.terminal import Terminal, empty_cluster, open_with_all_parts
from thems_jobs.lab.layout import LabLayout


@pytest.fixture(autouse=True)
def _needs_root(request: pytest.FixtureRequest) -> None:
    if request.node.get_closest_marker("lab") and os.geteuid() != 0:
        pytest.skip("lab VMs need root: mounts, network namespaces, control groups")


@pytest.fixture(scope="session")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    """A shared lab with template VM 9100."""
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


@pytest.fixture(scope="session")
def provisioned(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Shop:
    """The lab's platform, provisioned once. It includes the database tier if a selected test needs it.

    THEMS_TEST_LAB names the directory of a running lab to use instead.
    """
    folder = tmp_path_factory.mktemp("shop")
    if up := os.environ.get("THEMS_TEST_LAB"):
        layout = LabLayout(Path(up))
        return Shop(layout, connect(layout), folder)
    lab: Lab = request.getfixturevalue("lab")
    if percona.IS_SELECTED:
        percona.select_percona(lab.layout.platform)
    if proxysql.PACKAGE:
        proxysql.publish_proxysql(lab.layout)
        proxysql.select_proxysql(lab.layout)
    shop = Shop(lab.layout, lab.client, folder)
    with_database = any("database_shop" in item.fixturenames for item in request.session.items)
    tiers = ("balancer", "web", "proxy", "db") if with_database else ("balancer", "web")
    shop.run("template", "build", *tiers, "--yes")  # reuses cached templates that are current
    shop.run("provision", *tiers, "--yes")
    return shop


@pytest.fixture
def shop(provisioned: Shop) -> Iterator[Shop]:
    """The provisioned platform with two web servers, repaired if an earlier test left it broken."""
    try:
        provisioned.expect_settled(web=2)
    except AssertionError as trouble:
        print(f"repairing after an earlier test: {trouble}")
        provisioned.recover()
        provisioned.expect_settled(web=2)
    yield provisioned
    provisioned.end_runs()


@pytest.fixture(scope="module")
def strangers(provisioned: Shop) -> Iterator[None]:
    """Unmanaged VMs in another pool that resemble managed ones: same tags, similar names, even the same stamp."""
    model = provisioned.tier("web")[0]
    stamp, tags = model.config["description"], model.config["tags"]
    provisioned.plant(7001, "shop-web-1-copy", pool="theirs", tags=tags, description=stamp)
    provisioned.plant(7002, "shop-web-three", pool="theirs", tags="thems")
    yield
    provisioned.uproot(7001)
    provisioned.uproot(7002)


@pytest.fixture(scope="module")
def full_shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DatabaseShop]:
    """The platform that `init` writes, with everything on. THEMS_TEST_LAB names a running lab to use instead."""
    folder = tmp_path_factory.mktemp("full")
    with ExitStack() as stack:
        if running := os.environ.get("THEMS_TEST_LAB"):
            terminal = Terminal(LabLayout(Path(running)))
        else:
            terminal = stack.enter_context(empty_cluster(folder, "shared"))
            open_with_all_parts(terminal)
            terminal.run("thems-jobs backup --yes")  # until the first one, an alert is due
        yield DatabaseShop(terminal.layout, connect(terminal.layout), folder)
