"""MinIO and SeaweedFS on lab VMs: a photo with ten sizes, and the longest write stall when a node goes away."""

import io
import random
import statistics
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.bench.bench_lab import NOISE, Tell
from tests.lab.shop import Shop, Vm
from tests.lab.stages import restore
from tests.lab.store_shop import Objects, in_use, store_is_whole
from tests.support.waiting import eventually
from thems_jobs.netns import use_network

pytestmark = [pytest.mark.lab, pytest.mark.timeout(2400)]
SIZES_KB = (3000, 900, 500, 300, 150, 90, 50, 30, 15, 8, 5)  # the original and its ten sizes
PHOTOS = 15
# SeaweedFS misses the target: an election takes up to 4 s, and a new leader refuses writes for 15. See README.md.
PLANNED_STALL_S = {"minio": 2.0, "seaweedfs": 19.0}
RESTART = {"minio": "sudo thems-store leave && sudo thems-store join", "seaweedfs": "sudo thems-store restart"}


def measure_photo_s(shop: Shop, objects: Objects) -> tuple[float, float]:
    """Return the median seconds to upload, and to download, all files of a photo one after the other."""
    client, uploads, downloads = next(objects.clients()), [], []
    with use_network(shop.layout.netns):
        for photo in range(PHOTOS):
            files = {f"{photo}-{size}.jpg": random.randbytes(size * 1000) for size in SIZES_KB}
            began = time.monotonic()
            for name, data in files.items():
                client.put_object("uploads", name, io.BytesIO(data), len(data))
            uploaded = time.monotonic()
            assert {name: client.get_object("uploads", name).data for name in files} == files
            uploads.append(uploaded - began)
            downloads.append(time.monotonic() - uploaded)
    return statistics.median(uploads), statistics.median(downloads)


def measure_stalls_s(shop: Shop, objects: Objects, flavour: str) -> dict[str, float]:
    """Return the longest write stall by event. Each hits every SeaweedFS node in turn, so also its leader."""

    def kill(vm: Vm) -> None:
        shop.ssh(vm, "sudo systemctl kill --signal KILL", "minio" if flavour == "minio" else "'store@*'")

    def unplug(vm: Vm) -> None:
        shop.fault(do="cut", vm=vm.vmid, cut=True)
        objects.wait_for_more(180)
        shop.fault(do="cut", vm=vm.vmid, cut=False)

    def measure(event: Callable[[Vm], object], vm: Vm) -> float:
        began = time.monotonic()
        event(vm)
        objects.wait_for_more(180)
        eventually(lambda: store_is_whole(shop), "the store does not recover", 300)
        objects.wait_for_more(180)
        return objects.measure_stall_s(began)

    events = {"restarted": lambda vm: shop.ssh(vm, RESTART[flavour]), "killed": kill, "unplugged": unplug}
    vms = shop.tier("store")[1:2] if flavour == "minio" else shop.tier("store")  # MinIO has no leader
    return {name: max(measure(event, vm) for vm in vms) for name, event in events.items()}


@pytest.mark.parametrize("flavour", ["minio", "seaweedfs"])
def test_a_planned_restart_stalls_writes_no_longer_than_published(flavour: str, tmp_path: Path, tell: Tell) -> None:
    with restore(flavour, tmp_path) as shop:
        ca_file = shop.layout.store_ca if flavour == "minio" else None
        with in_use(shop, [vm.address for vm in shop.tier("store")], ca_file) as objects:
            upload_s, download_s = measure_photo_s(shop, objects)
            tell(f"{flavour}: a photo with ten sizes is uploaded in {upload_s:.2f} s, downloaded in {download_s:.2f} s")
            stalls = measure_stalls_s(shop, objects, flavour)
        objects.expect_all()
    tell(f"{flavour}: longest write stall: " + ", ".join(f"{name} {s:.1f} s" for name, s in stalls.items()))
    assert stalls["restarted"] <= NOISE * PLANNED_STALL_S[flavour]
