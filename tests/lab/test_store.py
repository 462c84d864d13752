"""Object storage on lab VMs: provisioned from scratch, and in continuous use while services and nodes fail."""

import hashlib
import io
import json
import re
import secrets
import subprocess
import tarfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from tests.lab.archived import NAME, archive_of
from tests.lab.database_shop import DatabaseShop
from tests.lab.shop import Vm, kill_in_turn
from tests.lab.stages import restore
from tests.lab.store_shop import Objects, in_use, new_authority, read_key, store_is_whole, store_told
from tests.support.balancer_lab import BalancerLab
from tests.support.ports import free_port
from tests.support.uploads_machines import machine_with_uploads
from tests.support.waiting import eventually
from thems_jobs.lab.apt_repository import Package
from thems_jobs.lab.errors import LabError
from thems_jobs.lab.first_day import change_platform
from thems_jobs.netns import use_network

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(1700)]
PROGRAMS = ("etcd", "master", "volume", "filer", "s3")
BACK_S = 60  # from killing a service until its node reads and writes objects again


class StoreShop(DatabaseShop):
    """A platform's object storage, operated through the command line."""

    def machines(self) -> list[Vm]:
        return self.tier("store")

    def show(self, vm: Vm) -> dict[str, Any]:
        """Return the output of `thems-store show` on a node."""
        return store_told(self, vm)

    def power(self, vm: Vm, how: str) -> None:
        """Start a VM or power it off."""
        path = f"/nodes/{vm.node}/qemu/{vm.vmid}/status/{how}"
        self.client.await_task(self.client.call("POST", path))

    def starts(self, vm: Vm) -> bool:
        """Start a VM; return False if the lab refuses, as it may right after a stop."""
        with suppress(LabError):
            self.power(vm, "start")
            return True
        return False

    def memory_mib(self, vm: Vm) -> float:
        """Return the resident memory of the storage services on a node, in MiB."""
        units = " ".join(f"store@{program}.service" for program in PROGRAMS)
        processes = f"$(systemctl show --value --property MainPID {units} | xargs)"
        return sum(map(int, self.ssh(vm, f'ps -o rss= -p "{processes}"').split())) / 1024

    def started(self) -> list[str]:
        """Return the start times of the SeaweedFS services."""
        units = [f"store@{program}" for program in PROGRAMS if program != "etcd"]
        asked = ("systemctl", "show", "--property=ExecMainStartTimestampMonotonic", *units)
        return [self.ssh(vm, *asked) for vm in self.machines()]

    def is_whole(self) -> bool:
        """Return whether all nodes are ready and every volume has two replicas."""
        return store_is_whole(self)


@pytest.fixture
def store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[StoreShop]:
    """Object storage with three nodes."""
    with restore("seaweedfs", tmp_path_factory.mktemp("shop")) as shop:
        yield StoreShop(**vars(shop))


def test_no_acknowledged_object_is_lost_whatever_dies_joins_or_leaves(store: StoreShop) -> None:
    with in_use(store, [vm.address for vm in store.machines()]) as objects:
        kill_every_program(store, objects)
        kill_a_machine(store, objects)
        grow_and_shrink(store, objects)
    objects.expect_all()
    told(objects, "in all")


def test_objects_outlive_their_vms_and_upgrades(store: StoreShop, tmp_path: Path) -> None:
    with in_use(store, [vm.address for vm in store.machines()]) as objects:
        objects.wait_for_more()
        replace_a_dead_machine(store, objects)
        upgrade_packages(store, objects, tmp_path)
    objects.expect_all()
    told(objects, "in all")


def test_objects_survive_a_power_failure_and_the_loss_of_all_metadata(store: StoreShop, tmp_path: Path) -> None:
    with in_use(store, [vm.address for vm in store.machines()]) as objects:
        objects.wait_for_more()
        expect_written_through(objects, tmp_path)
    print("memory of a VM's five programs:", *(f"{store.memory_mib(vm):.0f} MiB" for vm in store.machines()))
    switch_everything_off(store, objects)
    lose_all_names(store, objects)
    let_old_versions_expire(store, objects)
    fill_a_disk(store)


def test_admitting_a_node_removes_a_member_only_if_its_etcd_is_down(store: StoreShop) -> None:
    """etcd 3.5 refuses a new member while another is down, but also for five seconds after one has connected."""
    first, second, third = store.machines()

    def admit(vm: Vm) -> set[str]:
        options = ("--name", "shop-store-6", "--address", "10.77.0.34", "--gone", vm.address)
        return set(json.loads(store.ssh(first, "sudo", "thems-store", "admit", *options))["machines"].values())

    store.ssh(second, "sudo", "systemctl", "restart", "store@etcd")
    store.ssh(second, "until curl --fail --silent http://127.0.0.1:2379/health; do sleep 0.1; done")
    assert admit(second) == {first.address, second.address, third.address, "10.77.0.34"}
    store.ssh(first, "sudo", "thems-store", "forget", "--address", "10.77.0.34")
    store.power(third, "stop")
    peers = "curl --silent http://127.0.0.1:2379/metrics | grep --count '^etcd_network_active_peers.* 1$'"
    eventually(lambda: store.ssh(first, peers).strip() == "1", "etcd does not notice the lost member", 60)
    assert admit(third) == {first.address, second.address, "10.77.0.34"}


def test_provision_admits_a_node_whose_etcd_member_was_removed(store: StoreShop) -> None:
    first, _, removed = store.machines()
    store.ssh(first, "sudo", "thems-store", "forget", "--address", removed.address)
    eventually(lambda: not store.show(removed)["joined"], "the removed member keeps running", 60)
    store.run("provision", "store", "--yes")
    eventually(store.is_whole, "the store is not healthy after a node was admitted again", 180)


def test_the_key_and_the_ca_are_rotated_while_objects_are_written_and_read(store: StoreShop) -> None:
    first, started = store.machines()[0], store.started()
    with in_use(store, [vm.address for vm in store.machines()]) as objects:
        store.layout.store_key.write_text(secrets.token_hex(20))
        objects.secrets.append(read_key(store))  # clients know both, as web servers do
        store.run("provision", "store", "--yes")
        del objects.secrets[0]
        objects.wait_for_more()
        told(objects, "another key")
        authority = new_authority(store)
        store.run("provision", "store", "--yes")
        objects.wait_for_more()
        told(objects, "another authority")
    objects.expect_all()
    assert store.ssh(first, "sudo", "cat", "/etc/thems-store/ca.pem") == authority.read_text()
    assert store.started() == started, "SeaweedFS was restarted"
    assert store.is_whole()
    assert "Nothing to do" in store.run("provision", "store", "--yes").said
    # The cluster accepts a node that has only ever had the new CA.
    store.run("provision", "store", "--replace", first.name, "--yes")
    eventually(store.is_whole, "the store is not healthy after a VM was replaced", 180)


# Uploads files until the stop file exists. fsync() tells PHP whether a file was stored.
UPLOADING = """
    for ($number = 1; !file_exists('{end}'); $number++) {{
        $began = microtime(true);
        $file = fopen($name = UPLOADS . "/2026/12/{who}-$number.zip", 'w');
        fwrite($file, str_repeat("{who} $number ", 400000));
        $kept[basename($name)] = fsync($file) ? round(microtime(true) - $began, 1) : null;
        fclose($file);
    }}
    return $kept;
"""
SAME = "return md5(str_repeat('{who} {number} ', 400000)) === md5_file(UPLOADS . '/2026/12/{name}');"


def test_each_upload_is_kept_while_a_vm_of_the_store_dies(store: StoreShop, tmp_path: Path) -> None:
    """Web servers write through a load balancer. The storage nodes die in turn, including the leader."""
    secret = hashlib.sha256(f"s3 shop {read_key(store)}".encode()).hexdigest()
    addresses, machines = [f"{vm.address}:8333" for vm in store.machines()], store.machines()
    with ExitStack() as running:
        with use_network(store.layout.netns):
            (tmp_path / "balancer").mkdir()
            balancer = BalancerLab(
                tmp_path / "balancer", balancer_media={"/wp-content/uploads/": "uploads"},
                balancer_store_nodes=addresses, balancer_uploads_port=(port := free_port()),
                balancer_uploads_for=["127.0.0.1"],
            )  # fmt: skip
            running.callback(balancer.stop)
            balancer.start()
            one, other = (
                running.enter_context(machine_with_uploads(tmp_path / name, f"http://127.0.0.1:{port}", secret))
                for name in ("one", "other")
            )
        for dead in machines:
            end = tmp_path / dead.name
            with ThreadPoolExecutor(3) as people:
                uploads = [people.submit(one.php, UPLOADING.format(who=f"{dead.name}-{who}", end=end)) for who in "abc"]
                time.sleep(4)  # so that a write is in progress
                store.power(dead, "stop")
                time.sleep(10)
                end.touch()
                took = {name: seconds for future in uploads for name, seconds in future.result(110).items()}
            print(f"{dead.name} died: {len(took)} uploads, the longest took {max(map(float, took.values()))} s")
            # A request that only reads does not wait for the failover.
            eventually(lambda: other.php("return @scandir(UPLOADS . '/2026/12');"), "listings still stall", BACK_S)
            for name in took:
                who, _, number = name.removesuffix(".zip").rpartition("-")
                assert other.php(SAME.format(who=who, number=number, name=name)), name
            eventually(lambda dead=dead: store.starts(dead), f"{dead.name} does not start", 30)
            eventually(store.is_whole, f"the store is not healthy after {dead.name} was off", 180)


def told(objects: Objects, what: str) -> None:
    gaps = f"longest time without a write {objects.unwritten_s:.0f} s, without a read {objects.unread_s:.0f} s"
    counts = f"{len(objects.acknowledged)} objects written, {objects.refused} writes tried again"
    print(f"{what}: {counts}, {gaps}, {len(objects.missing)} not found")


def kill_every_program(store: StoreShop, objects: Objects) -> None:
    for number, program in enumerate(PROGRAMS):
        vm = store.machines()[number % 3]
        store.ssh(vm, "sudo", "systemctl", "kill", "--signal", "KILL", f"store@{program}.service")
        objects.wait_for_more()
        eventually(store.is_whole, f"the store is not healthy after {program} was killed", BACK_S)
        told(objects, f"{program} killed")


def kill_a_machine(store: StoreShop, objects: Objects) -> None:
    dead, other, _ = store.machines()
    store.power(dead, "stop")
    objects.wait_for_more()
    refused = store.run("provision", "store", "--replace", other.name, "--yes", exit_code=4)
    assert "store-node-down" in refused.said or "store-under-replicated" in refused.said, refused.said
    store.run("provision", "store", "--yes")
    eventually(store.is_whole, "the store is not healthy after a VM was off", 180)
    told(objects, "a VM off")


def grow_and_shrink(store: StoreShop, objects: Objects) -> None:
    """Add a node and remove one, killing the run after every kind of step."""
    provision = partial(store.start, "provision", "store", "--yes")
    for count in (4, 3):
        change_platform(store.layout, {"tiers.store.baseline": count})
        steps = kill_in_turn(lambda kill: provision(on_step=kill))
        assert len({action for action, _ in steps}) >= 4, f"killed only after {steps}"
        assert len(store.machines()) == count
    objects.addresses[:] = [vm.address for vm in store.machines()]
    assert len(objects.addresses) == 3
    eventually(store.is_whole, "the store is not healthy after it has shrunk", 120)
    told(objects, "3 to 4 to 3 VMs")


def replace_a_dead_machine(store: StoreShop, objects: Objects) -> None:
    dead, began = store.machines()[0], time.monotonic()
    store.power(dead, "stop")
    store.run("provision", "store", "--replace", dead.name, "--yes")
    assert dead.name not in {vm.name for vm in store.machines()}
    objects.addresses[:] = [vm.address for vm in store.machines()]
    eventually(store.is_whole, "the store is not healthy after a dead VM was replaced", 180)
    told(objects, f"a dead VM replaced, all copies there after {time.monotonic() - began:.0f} s")


def upgrade_packages(store: StoreShop, objects: Objects, folder: Path) -> None:
    """Upgrade every storage node in place. The leader goes last, because each election stalls writes."""
    before = {vm.vmid for vm in store.machines()}
    with archive_of(store, ["store"], folder) as archive:
        archive.publish(Package(NAME, "2"))
        run = store.start("os-upgrade", "store", "--yes")
        run.until_step("leave", within_s=600)
        staying = [vm for vm in store.machines() if ("leave", vm.name) not in run.steps]
        (leader,) = (vm.name for vm in staying if store.show(vm)["leader"])
        assert run.wait(1200).code == 0, run
    assert [name for action, name in run.steps if action == "leave"][2:] == [leader]
    assert {vm.vmid for vm in store.machines()} == before
    versions = {store.ssh(vm, f"dpkg-query -W -f '${{Version}}' {NAME}").strip() for vm in store.machines()}
    assert versions == {"2"}
    eventually(store.is_whole, "the store is not healthy after an OS upgrade", 180)
    told(objects, "new packages on all VMs")


def expect_written_through(objects: Objects, folder: Path) -> None:
    """Assert at least two fsync calls per object. In the lab, the page cache survives a power failure."""
    volumes = subprocess.run(["pgrep", "--full", "weed .*volume"], capture_output=True, text=True, check=True).stdout
    watch = ["strace", "-f", "-e", "trace=fsync,fdatasync", "-o", folder / "calls"]
    with subprocess.Popen([*watch, "-p", ",".join(volumes.split())], stderr=subprocess.DEVNULL) as tracing:
        time.sleep(2)
        before = len(objects.acknowledged)
        for _ in range(3):
            objects.wait_for_more()
        written = len(objects.acknowledged) - before
        tracing.terminate()
    calls = len(re.findall(r"f(?:data)?sync\(", (folder / "calls").read_text()))
    print(f"{calls} calls that write through, for {written} objects")
    assert calls >= 2 * written


def switch_everything_off(store: StoreShop, objects: Objects) -> None:
    for vm in store.machines():
        store.power(vm, "stop")
    began = time.monotonic()
    for vm in store.machines():
        eventually(lambda vm=vm: store.starts(vm), f"{vm.name} does not start", 30)
    eventually(store.is_whole, "the store does not come back by itself", 120)
    print(f"back {time.monotonic() - began:.0f} s after the power")
    objects.expect_all()
    assert "Nothing to do" in store.run("provision", "store", "--yes").said


def lose_all_names(store: StoreShop, objects: Objects) -> None:
    """Follow the metadata recovery in docs/how-to/object-store.md."""
    store.run("backup", "--yes")
    (saved,) = store.layout.backups.glob("*.tar.gz")
    first, *_ = vms = store.machines()
    for vm in vms:
        store.ssh(vm, "sudo", "thems-store", "rejoin")
    store.ssh(first, "sudo", "thems-store", "join", "--new")
    eventually(lambda: store.show(first)["ready"], "the first VM does not start", 60)
    store.run("provision", "store", "--yes")
    store.ssh(first, "sudo", "thems-store", "load-names", given=saved)
    eventually(store.is_whole, "the store is not healthy", 120)
    objects.expect_all()


def let_old_versions_expire(store: StoreShop, objects: Objects) -> None:
    """Assert that noncurrent versions expire after 30 days, by backdating the metadata."""
    first, client = store.machines()[0], next(objects.clients())

    def versions() -> list[bytes]:
        store.ssh(first, "sudo", "thems-store", "expire")
        with use_network(store.layout.netns):
            found = client.list_objects("uploads", include_version=True)
            return [client.get_object("uploads", "hat.jpg", version_id=version.version_id).data for version in found]

    with use_network(store.layout.netns):
        for content in (b"old", b"new"):
            client.put_object("uploads", "hat.jpg", io.BytesIO(content), len(content))
    assert versions() == [b"new", b"old"]
    store.run("backup", "--yes")
    *_, saved = sorted(store.layout.backups.glob("*.tar.gz"))
    store.ssh(first, "sudo", "thems-store", "load-names", "--force", given=backdate(saved))
    assert versions() == [b"new"]
    objects.expect_all()


def backdate(saved: Path) -> Path:
    """Return a copy of a metadata backup with the last hour's timestamps moved back 40 days.

    SeaweedFS has the time of an entry as a number of protobuf's field 2, and that of the newest version as text.
    """
    with tarfile.open(saved) as archive:
        (member,) = archive.getmembers()
        names = archive.extractfile(member)
        assert names
        content = names.read()
    now = int(time.time())
    for second in range(now - 3600, now + 1):
        for form in (field_2, lambda number: str(number).encode()):
            content = content.replace(form(second), form(second - 40 * 86400))
    older = saved.with_name("older.tar.gz")
    member.size = len(content)
    with tarfile.open(older, "w:gz") as archive:
        archive.addfile(member, io.BytesIO(content))
    return older


def field_2(number: int) -> bytes:
    """Return protobuf's field 2 with a number of 29 to 35 bits: seven bits in each byte, the lowest first."""
    return b"\x10" + bytes(number >> shift & 127 | 128 for shift in (0, 7, 14, 21)) + bytes([number >> 28])


def fill_a_disk(store: StoreShop) -> None:
    """Fill one node's disk (a small tmpfs) and assert that the others take new objects."""
    vm, (own, old) = store.machines()[0], ("/var/lib/thems-store/volumes", "/var/lib/thems-store/before")
    commands = (
        "systemctl stop store@volume", f"mv {own} {old}", f"install -d -o thems-store {own}",
        f"mount -t tmpfs -o size=$(($(du -sm {old} | cut -f1) + 4))m tmpfs {own}", f"cp -a {old}/. {own}/",
        f"chown thems-store {own}", "systemctl start store@volume",
    )  # fmt: skip
    store.ssh(vm, f"sudo sh -ec '{'; '.join(commands)}'")
    with in_use(store, [vm.address for vm in store.machines()]) as objects:
        for _ in range(20):
            objects.wait_for_more()
    told(objects, "a full disk")
    used = store.ssh(vm, f"sudo df --output=pcent {own}").split()[-1]
    assert int(used.rstrip("%")) >= 95, f"the disk is not full: {used}"
    objects.expect_all()
