"""A platform that an earlier commit built is upgraded as the how-to says, while customers buy and editors upload."""

import json
import os
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.lab.database_shop import DatabaseShop
from tests.lab.real_lab import connect
from tests.lab.terminal import Terminal, empty_cluster, open_with_all_parts
from tests.lab.tutorials import read_commands
from tests.lab.wordpress_shop import shopping, uploading
from tests.support.earlier_commits import install

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(3600)]

EARLIER = os.environ.get("THEMS_TEST_EARLIER", "c752bf22")  # the last commit with standalone scripts on the VMs


def drop_later_options(terminal: Terminal) -> None:
    """Remove from the lab's answers for `init` what the earlier commit does not know."""
    options = json.loads(terminal.layout.init_options.read_text())
    del options["backups"]
    terminal.layout.init_options.write_text(json.dumps(options))


@dataclass
class EarlierPlatform:
    """A platform with everything on, and the command of the earlier commit that built it."""

    terminal: Terminal
    program: str
    shop: DatabaseShop


@pytest.fixture
def earlier(tmp_path: Path) -> Iterator[EarlierPlatform]:
    program = str(install(EARLIER, tmp_path / "earlier"))
    with empty_cluster(tmp_path, "shared") as terminal:
        drop_later_options(terminal)
        open_with_all_parts(terminal, program)
        terminal.run(f"{program} backup --yes")
        yield EarlierPlatform(terminal, program, DatabaseShop(terminal.layout, connect(terminal.layout), tmp_path))


def take_over(terminal: Terminal, shop: DatabaseShop) -> None:
    """Follow the how-to. No request may fail, and no VM may be replaced."""
    steps = "".join(read_commands("how-to/upgrade-thems-jobs.md", "Upgrade steps")).splitlines()
    vms = {vm.vmid for vm in shop.vms() if vm.status == "running"}
    with shopping(shop), uploading(shop, pause_s=20) as uploads:
        for step in (one for one in steps if "jobs-sync" not in one):  # the lab has no Jenkins
            changes = step.split()[1:] in (["template", "build"], ["provision"], ["wordpress-update"])
            print(terminal.run(f"{step} --yes" if changes else step))
    assert uploads
    assert {vm.vmid for vm in shop.vms() if vm.status == "running"} == vms, "no VM is replaced"
    assert " in all" not in terminal.run("thems-jobs provision"), "nothing is left to do"
    terminal.run("thems-jobs backup --yes")
    terminal.run("thems-jobs restore-test --yes")


def test_a_running_platform_is_taken_over_without_a_failed_request(earlier: EarlierPlatform) -> None:
    try:
        take_over(earlier.terminal, earlier.shop)
    finally:  # the reason for a failed request would go with the lab
        print(earlier.terminal.run("thems-jobs logs --errors --limit 1000", exit_code=None))
