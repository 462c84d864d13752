"""The lab's network: one bridge, and a network namespace per VM, connected to it by veth pairs."""

import ctypes
import itertools
import json
import os
import socket
import subprocess
from pathlib import Path

from thems_jobs.lab.hypervisor import GuestError, GuestSpec

BRIDGE = "vmbr0"
# Otherwise the bridge takes the lowest MAC address of its ports, which changes as VMs start and stop.
BRIDGE_MAC = "02:00:0a:4d:00:01"
CLONE_NEWNET = 0x40000000  # linux/sched.h
ROUTER_CIDR = "10.77.0.1/16"


def enter_namespace(file: Path) -> None:
    """Move the calling thread into the network namespace that `file` refers to. Raise OSError on failure."""
    with file.open("rb") as namespace:
        libc = ctypes.CDLL(None, use_errno=True)  # os.setns came with Python 3.12
        if libc.setns(namespace.fileno(), CLONE_NEWNET) != 0:
            number = ctypes.get_errno()
            raise OSError(number, os.strerror(number), str(file))


def make_bridge() -> None:
    """Create the bridge with the router's IP address in the current, empty network namespace."""
    _ip(
        "link set lo up",
        f"link add {BRIDGE} address {BRIDGE_MAC} type bridge forward_delay 0 mcast_snooping 0",
        f"address add {ROUTER_CIDR} dev {BRIDGE}",
        f"link set {BRIDGE} up",
    )


def plug(spec: GuestSpec) -> None:
    """Create the guest's network namespace, with one interface on the bridge per address."""
    namespace = format_namespace_name(spec.vmid)
    _ip(f"netns add {namespace}")
    veths = [
        f"link add {_veth_name(spec.vmid, nic)} type veth peer name eth{nic} netns {namespace}"
        + (f" address {spec.mac}" if nic == 0 and spec.mac else "")
        for nic in range(max(len(spec.addresses), 1))
    ]
    ends = [f"link set {_veth_name(spec.vmid, nic)} master {BRIDGE} up" for nic in range(max(len(spec.addresses), 1))]
    _ip(*veths, *ends)
    inside = ["link set lo up"]
    for nic, address in enumerate(spec.addresses):
        inside += [f"address add {address} dev eth{nic}", f"link set eth{nic} up"]
    if spec.gateway is not None:
        inside.append(f"route add default via {spec.gateway}")
    _ip(*inside, namespace=namespace)


def plug_tap(vmid: int) -> str:
    """Return the name of a guest's TAP device on the bridge. It is created at the guest's first start."""
    name = f"tap{vmid}"
    if name not in dict(socket.if_nameindex()).values():
        _ip(f"tuntap add {name} mode tap", f"link set {name} master {BRIDGE} up")
    return name


def unplug(vmid: int) -> None:
    """Remove the guest's veth pairs and network namespace, if they exist.

    Linux would delete the pairs with the namespace, but asynchronously, and the next boot may need their names.
    """
    for nic in itertools.count():
        command = ["ip", "link", "delete", _veth_name(vmid, nic)]
        if subprocess.run(command, capture_output=True, check=False).returncode != 0:
            break
    subprocess.run(["ip", "netns", "delete", format_namespace_name(vmid)], capture_output=True, check=False)


def cut(vmid: int, is_cut: bool) -> None:
    """Take the guest's links to the bridge down, or bring them up again."""
    links = json.loads(_read("ip", "-j", "link", "show", "type", "veth"))
    veths = [link["ifname"] for link in links if link["ifname"].startswith(f"v{vmid}.")]
    _ip(*(f"link set {veth} {'down' if is_cut else 'up'}" for veth in veths))


def list_interfaces(vmid: int) -> list[dict[str, object]]:
    """Return the guest's interfaces as the guest agent's guest-network-get-interfaces does."""
    found = json.loads(_read("ip", "-n", format_namespace_name(vmid), "-j", "-s", "address", "show"))
    return [_to_agent_format(link) for link in found]


def format_namespace_name(vmid: int) -> str:
    """Return the name of the guest's network namespace under /run/netns."""
    return f"vm{vmid}"


def _veth_name(vmid: int, nic: int) -> str:
    return f"v{vmid}.{nic}"  # 9 digits at most: fits the 15 characters of an interface name


def _to_agent_format(link: dict[str, object]) -> dict[str, object]:
    statistics = link.get("stats64", {})
    counted = {
        f"{direction}-{key}": statistics.get(direction, {}).get(ip_key, 0)  # type: ignore[attr-defined]
        for direction in ("rx", "tx")
        for key, ip_key in (("bytes", "bytes"), ("packets", "packets"), ("errs", "errors"), ("dropped", "dropped"))
    }
    addresses = [
        {
            "ip-address": entry["local"],
            "ip-address-type": "ipv4" if entry["family"] == "inet" else "ipv6",
            "prefix": entry["prefixlen"],
        }
        for entry in link["addr_info"]  # type: ignore[attr-defined]
    ]
    return {
        "name": link["ifname"],
        "hardware-address": link["address"],
        "ip-addresses": addresses,
        "statistics": counted,
    }


def _ip(*commands: str, namespace: str | None = None) -> None:
    """Run ip(8) commands as one batch. Raise GuestError with its error output on failure."""
    command = ["ip", *(("-n", namespace) if namespace else ()), "-batch", "-"]
    done = subprocess.run(command, input="\n".join(commands), capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise GuestError(f"cannot set up the guest's network: {done.stderr.strip()}")


def _read(*command: str) -> str:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise GuestError(f"cannot read the guest's network state: {done.stderr.strip()}")
    return done.stdout
