"""A package in the lab's APT repository that is installed on VMs and templates, so that tests can upgrade it."""

import shlex
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.lab.shop import Shop
from thems_jobs.lab.apt_repository import AptRepository, Package
from thems_jobs.lab.disks import create_disk, mount_disk
from thems_jobs.netns import use_network

NAME, SETTINGS = "shop-demo", "/etc/shop-demo.conf"
INSTALL = f"apt-get -q update; apt-get -q -y install {NAME}; echo 'size = large' >> {SETTINGS}"


@contextmanager
def archive_of(shop: Shop, tiers: Sequence[str], folder: Path) -> Iterator[AptRepository]:
    """Yield the lab's APT repository, with its package installed on the tiers' VMs and in the template image.
    The package's configuration file is modified locally."""
    image, archive = shop.layout.images / "debian", AptRepository(shop.layout.apt_repository)
    archive.publish(Package(NAME, "1", settings={SETTINGS: "colour = red\n"}))
    with ExitStack() as stack:
        stack.callback(AptRepository, shop.layout.apt_repository)  # empties the repository
        with use_network(shop.layout.netns):
            shutil.move(image, folder / "plain")
            stack.callback(shutil.move, folder / "plain", image)
            create_disk(image, folder / "plain", linked=True)
            stack.callback(shutil.rmtree, image)
            mount_disk(image, folder / "root")
            try:
                subprocess.run(["chroot", folder / "root", "sh", "-ec", INSTALL], check=True, capture_output=True)
            finally:
                subprocess.run(["umount", folder / "root"], check=True)
        for vm in [vm for tier in tiers for vm in shop.tier(tier)]:
            shop.ssh(vm, f"sudo sh -ec {shlex.quote(INSTALL)}")
        yield archive
