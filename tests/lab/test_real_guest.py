"""A load balancer with its own kernel, from a cloud image without our packages.

The web server is a container: without KVM, installing PHP alone would exceed a shard's time.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest
import requests
import yaml

from tests.lab.real_lab import a_lab
from tests.lab.shop import Shop
from tests.support.waiting import eventually
from thems_jobs.lab.cloud_image import NAME
from thems_jobs.lab.hypervisor import HOST_KEY_PATH

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(3600)]

BOOT_S, RUN_S = 600, 3000  # without KVM, a boot takes minutes
DNS = "10.77.0.53"  # not that of the Proxmox nodes


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    with a_lab(tmp_path / "lab", "--qemu") as lab:
        document = yaml.safe_load(lab.layout.platform.read_text())
        document["timeouts"] |= {"boot_s": BOOT_S, "converge_s": RUN_S, "stop_s": BOOT_S, "health_check_s": BOOT_S}
        document["tiers"]["balancer"] |= {"baseline": 1, "memory_mib": 1024}
        document["tiers"]["web"] |= {"minimum": 1, "baseline": 1}
        document["tiers"]["balancer"]["template"]["image"] = f"local:import/{NAME}.qcow2"
        document["tiers"]["balancer"]["network"]["dns"] = [DNS]
        lab.layout.platform.write_text(yaml.safe_dump(document))
        yield Shop(lab.layout, lab.client, tmp_path)


def is_served(shop: Shop) -> bool:
    try:
        response = requests.get(shop.layout.shop_on_host, timeout=20)
    except requests.RequestException:
        return False
    return response.ok and "shop-web-1" in response.text


def test_a_cloud_image_becomes_a_patched_load_balancer_that_survives_a_power_cut(shop: Shop) -> None:
    for job in (("template", "build"), ("provision",)):
        run = shop.start(*job, "balancer", "web", "--yes").wait(RUN_S)
        print(run)
        assert run.code == 0
    assert is_served(shop)
    (vm,) = shop.tier("balancer")
    path = f"/nodes/{vm.node}/qemu/{vm.vmid}"
    host_key = shop.client.call("GET", f"{path}/agent/file-read", file=HOST_KEY_PATH)["content"]

    for action in ("stop", "start"):  # at once, while the configuration may be only in the guest's page cache
        shop.client.await_task(shop.client.call("POST", f"{path}/status/{action}"))
    assert not is_served(shop)
    eventually(lambda: is_served(shop), "the load balancer does not come back", BOOT_S)
    eventually(lambda: "Nothing to do" in shop.start("provision", "balancer", "web").wait().said, "not healthy", BOOT_S)

    def ask(script: str) -> str:
        return shop.run_in_guest(vm, f"set -e; {script}").strip()

    assert ask(f"cat {HOST_KEY_PATH}") == host_key.strip()
    assert DNS in ask("resolvectl dns").split()
    of_image, upgraded = ask("linux-version list | linux-version sort").split()
    assert ask("uname -r") == upgraded != of_image
    assert int(ask("findmnt --bytes --noheadings --output SIZE /")) > 3.5 * 2**30, "the image has 2 GiB, the tier 4"
    assert ask("systemctl list-units --failed --no-legend") == ""
