"""One lab with real machines for all tests here, brought up by its own command line and taken down at the end."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.lab.real_lab import Lab, NewMachine, a_lab, connect
from tests.lab.shop import Shop
from thems_jobs.lab.layout import LabLayout


@pytest.fixture(autouse=True)
def _needs_root(request: pytest.FixtureRequest) -> None:
    if request.node.get_closest_marker("lab") and os.geteuid() != 0:
        pytest.skip("lab machines need root: mounts, network namespaces, control groups")


@pytest.fixture(scope="session")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    """A lab with a template VM 9100, for all tests together."""
    with a_lab(tmp_path_factory.mktemp("lab")) as lab:
        yield lab


@pytest.fixture
def fresh_lab(tmp_path: Path) -> Iterator[Lab]:
    """A lab of the test's own, without anything that another test made, nor templates that were kept."""
    with a_lab(tmp_path / "lab", "--no-templates") as lab:
        yield lab


@pytest.fixture
def lab_of_two_releases(tmp_path: Path) -> Iterator[Lab]:
    """A lab of the test's own that offers the image of the release before, too."""
    with a_lab(tmp_path / "lab", "--previous-debian", "--no-templates") as lab:
        yield lab


@pytest.fixture
def new_machine(lab: Lab) -> Iterator[NewMachine]:
    """Makes linked clones of the template (or of what is given) and removes them after the test."""
    made = NewMachine(lab)
    yield made
    for machine in reversed(made.machines):
        lab.remove(machine)


@pytest.fixture(scope="session")
def provisioned(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Shop:
    """The lab's platform, made once, with its database if the tests of that, which are the first, are in this session.

    THEMS_TEST_LAB names the folder of one that is up already.
    """
    folder = tmp_path_factory.mktemp("shop")
    if up := os.environ.get("THEMS_TEST_LAB"):
        layout = LabLayout(Path(up))
        return Shop(layout, connect(layout), folder)
    lab: Lab = request.getfixturevalue("lab")
    shop = Shop(lab.layout, lab.client, folder)
    with_database = any("database_shop" in item.fixturenames for item in request.session.items)
    tiers = ("balancer", "web", "proxy", "db") if with_database else ("balancer", "web")
    shop.run("template", "build", *tiers, "--yes")  # kept ones are good while nothing has changed
    shop.run("provision", *tiers, "--yes")
    return shop


@pytest.fixture
def shop(provisioned: Shop) -> Iterator[Shop]:
    """The provisioned platform with two web machines and nothing wrong, whatever the test before left."""
    try:
        provisioned.expect_settled(web=2)
    except AssertionError as trouble:
        print(f"mending what an earlier test left: {trouble}")
        provisioned.recover()
        provisioned.expect_settled(web=2)
    yield provisioned
    provisioned.end_runs()


@pytest.fixture(scope="module")
def strangers(provisioned: Shop) -> Iterator[None]:
    """Somebody else's VMs that look like ours: our tags, nearly our names, even our stamp, in another pool."""
    model = provisioned.vm("shop-web-1")
    assert model is not None
    stamp, tags = model.config["description"], model.config["tags"]
    provisioned.plant(7001, "shop-web-1-copy", pool="theirs", tags=tags, description=stamp)
    provisioned.plant(7002, "shop-web-three", pool="theirs", tags="thems")
    yield
    provisioned.uproot(7001)
    provisioned.uproot(7002)
