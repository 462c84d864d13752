"""A disk image made like Debian's genericcloud: kernel, GRUB, netplan and cloud-init, and none of the shop's packages.

Its APT mirror is built with it. That has the shop's packages, the guest agent, and a newer kernel than the image.
"""

import hashlib
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

from thems_jobs.lab import template
from thems_jobs.lab.apt_repository import BACKPORTS, publish_backports
from thems_jobs.lab.layout import ARCHIVE_PORT, ROUTER_ADDRESS

NAME = "debian-qemu"  # offered as local:import/NAME.qcow2
DISK, MIRROR = "disk.qcow2", "debian"  # in the image's directory
SIZE_MIB, START_MIB = 2048, 1  # of the disk; of its only partition
ROOT_UUID = "0a4d0001-0000-4000-8000-000000000001"

PACKAGES = (
    "systemd", "systemd-sysv", "udev", "dbus", "libpam-systemd", "systemd-timesyncd", "netplan.io", "iproute2",
    "iptables", "apparmor", "unattended-upgrades", "openssh-server", "sudo", "ca-certificates", "curl", "procps",
    "socat", "less", "nano", "cloud-init", "cloud-guest-utils", "cloud-initramfs-growroot", "initramfs-tools", "zstd",
    "e2fsprogs", "fdisk", "grub2-common", "grub-pc-bin", "tzdata",
)  # fmt: skip
OFFERED = ("linux-image-cloud-amd64", "qemu-guest-agent", *template.BASE_PACKAGES, *template.SHOP_PACKAGES)

# Runs inside the tree. The image gets the mirror's oldest kernel, and an empty metapackage that the real one upgrades.
# systemd-resolved comes last, because it takes /etc/resolv.conf over.
# norandmaps: with ASLR and without KVM, QEMU 7.2 translates the same libraries again for every process.
FINISH_SCRIPT = f"""\
set -e
oldest=$(apt-cache pkgnames linux-image- | grep -E '[0-9]-cloud-amd64$' | sort -V | head -n 1)
apt-get -qy install "$oldest" < /dev/null
mkdir -p /tmp/meta/DEBIAN /tmp/debs/partial
printf '%s\\n' 'Package: linux-image-cloud-amd64' 'Version: 0' 'Architecture: amd64' 'Maintainer: Lab' \\
    'Description: made by the lab' > /tmp/meta/DEBIAN/control
dpkg-deb --build /tmp/meta /tmp/meta.deb && dpkg -i /tmp/meta.deb
apt-get -qy -o Dir::Cache::Archives=/tmp/debs --download-only install {" ".join(OFFERED)} < /dev/null
mv /tmp/debs /debs
apt-get -qy install systemd-resolved < /dev/null

cmdline='console=ttyS0,115200 norandmaps'
printf 'GRUB_TIMEOUT=0\\nGRUB_TERMINAL=serial\\nGRUB_CMDLINE_LINUX="%s"\\n' "$cmdline" > /etc/default/grub
mkdir -p /boot/grub && cp -r /usr/lib/grub/i386-pc /boot/grub
grub-mkimage -O i386-pc -p '(hd0,msdos1)/boot/grub' -o /boot/grub/i386-pc/core.img biosdisk part_msdos ext2
printf 'linux %s root=UUID={ROOT_UUID} ro %s\\ninitrd %s\\nboot\\n' /boot/vmlinuz-* "$cmdline" /boot/initrd.img-* \\
    > /boot/grub/grub.cfg
echo 'UUID={ROOT_UUID} / ext4 rw,discard,errors=remount-ro,x-systemd.growfs 0 1' > /etc/fstab
systemctl -q enable systemd-networkd
echo 'apt: {{preserve_sources_list: true}}' > /etc/cloud/cloud.cfg.d/01_debian_cloud.cfg
rm -rf /etc/apt/sources.list* /etc/ssh/ssh_host_* /etc/*/*.d/99mmdebstrap /etc/hostname /var/lib/dbus/machine-id
echo 'deb [trusted=yes] http://{ROUTER_ADDRESS}:{ARCHIVE_PORT}/{MIRROR} {BACKPORTS} main' > /etc/apt/sources.list
echo uninitialized > /etc/machine-id
"""


def provide_image(cache: Path, report: Callable[[str], None]) -> Path:
    """Return the cached directory with DISK and MIRROR, building it first if necessary. Raise LabError on failure."""
    digest = hashlib.sha256(repr((PACKAGES, FINISH_SCRIPT)).encode()).hexdigest()[:16]
    return template.build_once(cache / f"cloud-{digest}", lambda folder: _build(folder, report), report)


def _build(folder: Path, report: Callable[[str], None]) -> None:
    tree, raw = folder.with_suffix(".tree.partial"), folder / "disk.raw"
    template.bootstrap(tree, template.SUITES["debian"], report, PACKAGES, FINISH_SCRIPT)
    report("cloud image: mirror and disk")
    (folder / MIRROR / "pool").mkdir(parents=True)
    publish_backports(folder / MIRROR, (tree / "debs").glob("*.deb"))
    shutil.rmtree(tree / "debs")
    with raw.open("wb") as disk:  # as grub-install does, which would need a loop device
        disk.write((tree / "boot/grub/i386-pc/boot.img").read_bytes()[:440].ljust(512, b"\0"))
        disk.write((tree / "boot/grub/i386-pc/core.img").read_bytes())
        disk.truncate(SIZE_MIB << 20)
    subprocess.run(["sfdisk", "--quiet", raw], input=f"{START_MIB}MiB,,L,*", text=True, check=True)
    place = ["-E", f"offset={START_MIB << 20},nodiscard", str(raw), f"{SIZE_MIB - START_MIB}M"]
    subprocess.run(["mkfs.ext4", "-qF", "-U", ROOT_UUID, "-d", tree, *place], check=True)
    subprocess.run(["qemu-img", "create", "-qf", "qcow2", "-F", "raw", "-b", raw.name, folder / DISK], check=True)
    shutil.rmtree(tree)
