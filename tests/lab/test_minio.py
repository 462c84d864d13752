"""MinIO on lab VMs, in continuous use while its nodes die, are replaced, upgraded and get new secrets."""

import hashlib
import io
import secrets
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from minio import Minio
from minio.error import S3Error
from urllib3 import PoolManager

from tests.lab.archived import NAME, archive_of
from tests.lab.real_lab import Lab
from tests.lab.shop import Run, Shop, Vm, kill_in_turn
from tests.lab.stages import restore
from tests.lab.store_shop import Objects, in_use, new_authority, read_key, store_is_whole, store_told
from tests.lab.tutorials import follow
from tests.support.s3_server import install_minio
from tests.support.waiting import eventually
from thems_jobs.lab.apt_repository import Package
from thems_jobs.lab.first_day import change_platform
from thems_jobs.netns import use_network
from thems_jobs.tls import create_context

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(2400)]


@dataclass
class Cluster:
    """A platform with MinIO and load balancers, operated through the command line."""

    shop: Shop
    platform: Path

    def run(self, *arguments: str, exit_code: int = 0) -> Run:
        return self.shop.run(*arguments, "--yes", platform=self.platform, exit_code=exit_code)

    @property
    def vms(self) -> list[Vm]:
        return self.shop.tier("store")

    def await_heal(self) -> None:
        eventually(lambda: store_is_whole(self.shop), "the cluster does not heal", 240)

    def list_shards(self, vm: Vm) -> set[str]:
        """Return the objects of which a VM's drive has a shard."""
        drive = "/var/lib/thems-store/minio/releases"
        return {*self.shop.ssh(vm, f"sudo find {drive} -name xl.meta -printf '%P '").split()}

    def expect_all_shards(self, objects: Objects) -> None:
        """Assert on the disks, without trusting MinIO, that every VM has a shard of each object acknowledged so far."""
        wanted = {f"{name}/xl.meta" for name in objects.acknowledged}
        for vm in self.vms:
            assert not wanted - self.list_shards(vm), vm.name


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with restore("minio", tmp_path_factory.mktemp("shop")) as shop:
        yield Cluster(shop, shop.layout.platform)


@pytest.fixture
def objects(cluster: Cluster) -> Iterator[Objects]:
    """Continuous writes and reads. Afterwards, every acknowledged object must be there."""
    cluster.await_heal()
    with in_use(cluster.shop, [vm.address for vm in cluster.vms], cluster.shop.layout.store_ca) as objects:
        objects.pause_s = 1.0  # every heal reads all objects
        yield objects
    objects.expect_all()
    assert not objects.missing
    print(f"{len(objects.acknowledged)} objects, longest write stall {objects.unwritten_s:.1f} s")


def connect_as(cluster: Cluster, user: str) -> Minio:
    key = read_key(cluster.shop)
    secret = key if user == "thems" else hashlib.sha256(f"s3 {user} {key}".encode()).hexdigest()
    web = PoolManager(ssl_context=create_context(cluster.shop.layout.store_ca))
    return Minio(f"{cluster.vms[1].address}:9000", user, secret, region="us-east-1", http_client=web)


def expect_upload_is_served(cluster: Cluster) -> None:
    """Upload a new picture with the shop's key, and get it from a load balancer."""
    client, name = connect_as(cluster, "shop"), f"{secrets.token_hex(4)}.jpg"
    with use_network(cluster.shop.layout.netns):
        client.put_object("uploads", name, io.BytesIO(b"hat"), 3)
        fetch = ["curl", "-sm5", f"http://10.77.0.10/wp-content/uploads/{name}"]
        eventually(lambda: subprocess.run(fetch, capture_output=True, check=False).stdout == b"hat", "not served", 20)


def test_the_shops_key_stores_uploads_and_cannot_delete_versions(cluster: Cluster) -> None:
    expect_upload_is_served(cluster)
    shop = connect_as(cluster, "shop")
    with use_network(cluster.shop.layout.netns):
        version = shop.put_object("uploads", "hat.jpg", io.BytesIO(b"hat"), 3).version_id
        with pytest.raises(S3Error, match="AccessDenied"):
            shop.remove_object("uploads", "hat.jpg", version_id=version)
        with pytest.raises(S3Error, match="AccessDenied"):
            list(shop.list_objects("releases"))
    assert "Nothing to do" in cluster.run("provision", "store", "balancer").said


def test_a_node_that_returns_gets_what_it_missed_before_another_may_stop(cluster: Cluster, objects: Objects) -> None:
    _, away, other, _ = cluster.vms
    cluster.shop.fault(do="cut", vm=away.vmid, cut=True)
    for _ in range(3):
        objects.wait_for_more(120)
    assert "store-node-down" in cluster.run("provision", "--replace", other.name, exit_code=4).said
    cluster.shop.ssh(cluster.vms[0], "sudo touch /run/thems-heal.off")
    cluster.shop.ssh(cluster.vms[0], "sudo systemctl kill --signal STOP minio-watch")  # delays the heal
    cluster.shop.fault(do="cut", vm=away.vmid, cut=False)
    eventually(lambda: store_told(cluster.shop, away)["ready"], "the node does not return", 120)
    assert "store-not-healed" in cluster.run("provision", "--replace", other.name, exit_code=4).said
    cluster.shop.ssh(cluster.vms[0], "sudo systemctl kill --signal CONT minio-watch")
    cluster.shop.ssh(cluster.vms[0], "sudo rm /run/thems-heal.off")
    cluster.await_heal()
    cluster.expect_all_shards(objects)


def test_provision_restores_a_deleted_drive(cluster: Cluster, objects: Objects) -> None:
    vm = cluster.vms[2]
    cluster.shop.ssh(vm, "sudo mv /var/lib/thems-store/minio /var/lib/thems-store/lost")
    assert not store_told(cluster.shop, vm)["ready"]
    cluster.run("provision", "store")
    cluster.await_heal()
    cluster.expect_all_shards(objects)


def test_a_new_binary_key_and_ca_take_one_announced_restart(cluster: Cluster, objects: Objects) -> None:
    folder, layout = cluster.shop.folder, cluster.shop.layout
    (folder / "newer").write_bytes(install_minio().read_bytes() + b"\0")  # MinIO compares its peers' checksums
    pin = hashlib.sha256((folder / "newer").read_bytes()).hexdigest()
    change_platform(layout, {"binaries.minio": {"file": str(folder / "newer"), "sha256": pin}})
    layout.store_key.write_text(secrets.token_hex(20))
    objects.secrets.append(read_key(cluster.shop))
    old_ca = layout.store_ca.read_text()
    (folder / "both.pem").write_text(old_ca + new_authority(cluster.shop).read_text())
    objects.ca_file = folder / "both.pem"
    assert "store-restart-needed" in cluster.run("provision", "store", exit_code=4).said
    began = time.monotonic()
    assert "All MinIO nodes restart together" in cluster.run("provision", "store", "balancer").said
    print(f"a restart of all nodes stalled writes for {objects.measure_stall_s(began):.1f} s")
    del objects.secrets[0]
    assert {store_told(cluster.shop, vm)["version"] for vm in cluster.vms} == {pin}
    expect_upload_is_served(cluster)
    for balancer in cluster.shop.tier("balancer"):
        assert old_ca not in cluster.shop.ssh(balancer, "cat /etc/haproxy/store-ca.pem")
    assert "Nothing to do" in cluster.run("provision", "store", "balancer").said


def test_each_node_is_killed_and_replaced(cluster: Cluster, objects: Objects) -> None:
    for old in cluster.vms:
        cluster.shop.fault(do="kill", vm=old.vmid)
        objects.wait_for_more(120)
        cluster.run("provision", "--replace", old.name)
        cluster.expect_all_shards(objects)


def test_a_replacement_that_is_killed_at_every_step_finishes(cluster: Cluster, objects: Objects) -> None:
    command = ("provision", "--replace", "shop-store-3", "--yes")

    def start(kill: Callable[[Run], None]) -> Run:
        def kill_unless_done(run: Run) -> None:  # once the new VM serves, the command would replace it again
            if run.steps[-1][0] not in ("check", "serve", "clear-reservations"):
                kill(run)

        return cluster.shop.start(*command, platform=cluster.platform, on_step=kill_unless_done)

    steps = kill_in_turn(start)
    assert {"leave", "destroy", "clone", "join"} <= {action for action, _ in steps}
    cluster.await_heal()
    cluster.expect_all_shards(objects)


def test_an_os_upgrade_heals_after_each_node(cluster: Cluster, objects: Objects, tmp_path: Path) -> None:
    with archive_of(cluster.shop, ["store"], tmp_path) as archive:
        archive.publish(Package(NAME, "2"))
        run = cluster.shop.start("os-upgrade", "store", "--yes", platform=cluster.platform).wait(1800)
    assert run.code == 0, run
    assert [action for action, _ in run.steps if action in ("leave", "await-sync")] == ["leave", "await-sync"] * 4
    cluster.expect_all_shards(objects)


def test_the_commands_of_the_how_to_work(fresh_lab: Lab) -> None:
    install_minio()  # skips without micromamba
    follow("../how-to/minio.md", fresh_lab.layout, within_s=1400)
