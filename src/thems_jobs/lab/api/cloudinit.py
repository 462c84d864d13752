"""A VM's cloud-init data: the NoCloud seed that Proxmox derives from its config, and the API handlers."""

import hashlib
import ipaddress
from typing import Any

import yaml

from thems_jobs.lab.api.cluster import Call, Cluster
from thems_jobs.lab.api.configs import Values, Vm
from thems_jobs.lab.api.values import CLOUD_INIT, parse_addresses, parse_nics, parse_ssh_keys

DUMPED = {"user": "user-data", "network": "network-config", "meta": "meta-data"}


def list_cloudinit(call: Call) -> list[Values]:
    """GET cloudinit."""
    vm = call.vm
    values = {key: value for key, value in vm.merged.items() if CLOUD_INIT.fullmatch(key)}
    values.update({key: "**********" for key in values if key == "cipassword"})
    return [{"key": key, "value": values[key]} for key in sorted(values)]


def regenerate(call: Call) -> None:
    """PUT cloudinit: only check the lock. The drive is rebuilt at every start and does not change before that."""
    vm = call.vm
    vm.check_lock()


def dump(call: Call) -> str:
    """GET cloudinit/dump: return the user, network or meta data."""
    values = dict(call.vm.merged)
    if "cipassword" in values and not call.has_privileges(f"/vms/{call.vmid}", "VM.Config.Cloudinit"):
        values["cipassword"] = "**********"
    return build_seed(call.cluster, call.vm, values)[DUMPED[call.params["type"]]]


def build_seed(cluster: Cluster, vm: Vm, values: Values) -> dict[str, str]:
    """Return the files of the VM's cloud-init drive by name, for the config `values`.

    The instance ID is the SHA-1 of the user data and the network data, so it changes with any of their settings. That
    includes the node's DNS settings, which are the defaults. Source: qemu-server 9, PVE::QemuServer::Cloudinit.
    """
    user = "#cloud-config\n" + yaml.safe_dump(_describe_user(vm.vmid, values), sort_keys=False, width=10_000)
    network = yaml.safe_dump(_describe_network(values, cluster.dns[vm.node]), sort_keys=False)
    instance_id = hashlib.sha1((user + network).encode(), usedforsecurity=False).hexdigest()
    meta = f"instance-id: {instance_id}\n"
    return {"user-data": user, "network-config": network, "meta-data": meta, "vendor-data": ""}


def _describe_user(vmid: int, values: Values) -> dict[str, Any]:
    name, user = values.get("name", f"VM{vmid}"), values.get("ciuser")
    has_domain = "." in name or "searchdomain" not in values
    settings = {
        "hostname": name.partition(".")[0],
        "manage_etc_hosts": True,
        "fqdn": name if has_domain else f"{name}.{values['searchdomain']}",
        "user": user,
        "disable_root": False if user == "root" else None,
        "password": values.get("cipassword"),
        "ssh_authorized_keys": list(parse_ssh_keys(values)) or None,
        "chpasswd": {"expire": False},
        "users": None if user == "root" else ["default"],
        "package_upgrade": bool(int(values.get("ciupgrade", 1))) or None,
    }
    return {key: value for key, value in settings.items() if value is not None}


def _describe_network(values: Values, node_dns: dict[str, str]) -> dict[str, Any]:
    addresses, gateway = parse_addresses(values)
    entries = list[dict[str, Any]]()
    for number, (nic, cidr) in enumerate(zip(parse_nics(values).values(), addresses, strict=False)):
        interface = ipaddress.IPv4Interface(cidr)
        subnet = {"type": "static", "address": str(interface.ip), "netmask": str(interface.netmask)}
        subnet |= {"gateway": gateway} if number == 0 and gateway else {}
        mac = nic.get("macaddr", "").lower()
        entries.append({"type": "physical", "name": f"eth{number}", "mac_address": mac, "subnets": [subnet]})
    servers, domains = values.get("nameserver", node_dns["dns1"]), values.get("searchdomain", node_dns["search"])
    entries.append({"type": "nameserver", "address": servers.split(), "search": domains.split()})
    return {"version": 1, "config": entries}
