"""Parts that `init` left out are added to a running shop, as the documentation says."""

import json
import re
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.lab.archiving_shop import ArchivingShop, expect_orders_of, export_orders, pass_a_second
from tests.lab.orders import writing
from tests.lab.stages import restore
from tests.lab.store_shop import move_backups_to_bucket
from tests.lab.terminal import Terminal
from tests.lab.wordpress_shop import Browser, paths_of, picture, shopping, upload
from tests.support.s3_server import KEY, add_minio_user, key_of, run_minio
from tests.support.sandbox import CHECKOUT
from tests.support.waiting import eventually
from thems_jobs.lab.apt_repository import AptRepository, publish_update
from thems_jobs.lab.first_day import change_platform
from thems_jobs.lab.layout import ROUTER_ADDRESS, LabLayout
from thems_jobs.netns import use_network

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(2400)]

PAGE = CHECKOUT / "docs" / "how-to" / "point-in-time-recovery.md"


def test_object_storage_and_monitoring_are_added_while_customers_buy(tmp_path: Path) -> None:
    with restore("wordpress", tmp_path) as shop:
        terminal = Terminal(shop.layout)
        before = {vm.vmid for vm in shop.vms() if vm.status == "running"}
        terminal.run("thems-jobs lab zabbix")  # it also offers Zabbix' packages and starts the chat
        change_platform(shop.layout, {}, "store")
        login = f"--password-file {shop.layout.root_password}"
        print(terminal.run(f"thems-jobs lab enter thems-jobs init --new-secrets {login} --yes"))
        with shopping(shop):
            print(said := terminal.run("thems-jobs up --yes"))
        assert "Zabbix alerts until there is one: run thems-jobs backup" in said
        assert before < {vm.vmid for vm in shop.vms() if vm.status == "running"}, "no VM is replaced"
        assert " in all" not in terminal.run("thems-jobs up"), "nothing is left to do"

        (editor := Browser(shop)).log_in(shop)
        path = paths_of(upload(editor, "hat.png", content := picture(600, 400)).json())["full"]
        assert {Browser(shop).visit("GET", path).content for _ in range(4)} == {content}
        assert not any(shop.ssh(vm, "sudo find /srv/shop/shared/uploads -name 'hat*'") for vm in shop.tier("web"))
        eventually(lambda: path in shop.run("logs", "--json", "hat.png").output, "the request was not logged", 120)
        shop.run("backup", "--yes")
        shop.expect_no_ringing_alert(0, but="there is no database backup")


@contextmanager
def backing_up_elsewhere(layout: LabLayout, folder: Path) -> Iterator[None]:
    """Run an S3 server beside the lab, and move the backups there. The nodes' key has the how-to's policy."""
    (statement,) = re.findall(r"(?s)```json\n(.*?)```", PAGE.read_text())
    with ExitStack() as stack:
        with use_network(layout.netns):
            endpoint = stack.enter_context(run_minio(folder, address=ROUTER_ADDRESS))
            add_minio_user(endpoint, "nodes", {"Version": "2012-10-17", "Statement": [json.loads(statement)]})
        for name, secret in (("store-key", KEY), ("binlog-key", key_of("nodes"))):
            (layout.secrets / name).touch(0o600)
            (layout.secrets / name).write_text(secret)
        move_backups_to_bucket(layout)
        store = {"endpoint": f"http://{endpoint}", "user": "thems"}
        backup = {"binlog_user": "nodes", "binlog_key_file": "secrets/binlog-key"}
        change_platform(layout, {"store": store, "database.cluster.backup": backup, "shop.uploads": None}, "store")
        yield


def test_binlogs_go_to_an_external_bucket_and_an_os_upgrade_leaves_no_gap(
    tmp_path: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    with restore("database", tmp_path) as plain, backing_up_elsewhere(plain.layout, tmp_path_factory.mktemp("s3")):
        shop = ArchivingShop(**vars(plain))
        shop.run("provision", "--yes")
        shop.run("backup", "--yes")
        publish_update(AptRepository(shop.layout.apt_repository), {})
        with writing(shop.layout, sessions=1) as orders:
            run = shop.run("os-upgrade", "db", "--yes")
            orders.wait_for_more()
            moment = pass_a_second()
        assert {name for action, name in run.steps if action == "upgrade"} >= {*shop.members()}
        shop.await_archived(moment)  # no job has collected anything
        recovery = shop.fetch_recovery()
        assert (len(recovery["windows"]), recovery["problems"]) == (1, []), recovery
        expect_orders_of(moment, orders, export_orders(shop, moment, orders, tmp_path))
