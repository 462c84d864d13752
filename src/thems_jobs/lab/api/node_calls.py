"""API handlers for the cluster and its nodes."""

import hashlib
import time
from typing import Any

from thems_jobs.lab.api.cluster import Call
from thems_jobs.lab.api.errors import make_parameter_error
from thems_jobs.lab.api.options import list_allowed_tags
from thems_jobs.lab.api.settings import CLUSTER_NAME, GIB, NodeSpec

VERSION = {"version": "9.1.3", "release": "9.1", "repoid": "5d1a7a1c24c8e0ff"}
CPU = {"model": "lab", "vendor": "lab", "family": "6", "flags": "", "hvm": "1", "mhz": "2000.000", "user_hz": 100}
ROOT_FS = 32 * GIB
PLAIN_BRIDGES = ("bridge", "any_bridge", "any_local_bridge", "include_sdn")  # values of `type` that include them
VNETS = ("vnet", "any_bridge", "include_sdn")
FIRST_VMID, LAST_VMID = 100, 999_999


def get_version(_call: Call) -> dict[str, str]:
    """GET version."""
    return VERSION


def get_cluster_status(call: Call) -> list[dict[str, Any]]:
    """GET cluster/status: list quorum and nodes as seen by the node that received the request."""
    nodes, members = call.cluster.settings.nodes, call.cluster.list_members(call.at)
    quorate = int(call.cluster.is_quorate(call.at))
    entries: list[dict[str, Any]] = [
        {"type": "cluster", "id": "cluster", "name": CLUSTER_NAME, "version": 2, "nodes": len(nodes),
         "quorate": quorate}
    ]  # fmt: skip
    for number, node in enumerate(nodes, 1):
        online, local = int(node.name in members), int(node.name == call.at)
        address = call.cluster.settings.node_address.format(number)
        entries.append(
            {"type": "node", "id": f"node/{node.name}", "name": node.name, "nodeid": number, "ip": address,
             "online": online, "local": local, "level": ""}
        )  # fmt: skip
    return entries


def get_next_id(call: Call) -> str:
    """GET cluster/nextid: the lowest free id. It is not reserved."""
    find = call.cluster.configs.find
    if "vmid" in call.params:
        vmid = call.params["vmid"]
        if find(vmid):
            raise make_parameter_error({"vmid": f"VM {vmid} already exists"})
        return str(vmid)
    return str(next(vmid for vmid in range(FIRST_VMID, LAST_VMID + 1) if not find(vmid)))


def list_resources(call: Call) -> list[dict[str, Any]]:
    """GET cluster/resources: VMs, nodes, storages and pools the caller may see. Status lags behind."""
    makers = {"vm": _vms, "node": _nodes, "storage": _storages, "sdn": _zones}
    wanted = call.params.get("type")
    if wanted:
        return makers[wanted](call)
    return [*_pools(call), *(entry for maker in makers.values() for entry in maker(call))]


def _vms(call: Call) -> list[dict[str, Any]]:
    entries = []
    for vm in call.cluster.configs.list_all():
        if not call.has_privileges(f"/vms/{vm.vmid}", "VM.Audit"):
            continue
        entry: dict[str, Any] = {"id": f"qemu/{vm.vmid}", "type": "qemu", "vmid": vm.vmid, "node": vm.node}
        pool = call.cluster.access.find_pool(vm.vmid)
        if pool:
            entry["pool"] = pool
        if managed := call.cluster.ha.get(f"vm:{vm.vmid}"):
            entry["hastate"] = managed["state"]
        entries.append({**entry, **call.cluster.stats.get_vm_stats(vm, call.at), **vm.uncached_fields})
    return entries


def _nodes(call: Call) -> list[dict[str, Any]]:
    return [{**entry, "cgroup-mode": 2} for entry in _describe_nodes(call)]


def _storages(call: Call) -> list[dict[str, Any]]:
    cluster = call.cluster
    entries = []
    for spec in cluster.settings.storages:
        if not call.has_privileges(
            f"/storage/{spec.name}", "Datastore.Audit"
        ):  # for this list, Proxmox requires exactly this
            continue
        for node in cluster.settings.nodes:
            entry = {
                "id": f"storage/{node.name}/{spec.name}",
                "type": "storage",
                "storage": spec.name,
                "node": node.name,
                "shared": int(spec.shared),
                "plugintype": spec.kind,
                "content": cluster.contents[spec.name],
            }
            if not cluster.stats.has_node_stats(node.name, call.at):
                entries.append({**entry, "status": "unknown"})
            else:
                used = cluster.volumes.count_used_bytes(spec.name, node.name)
                entries.append({**entry, "status": "available", "disk": used, "maxdisk": spec.size_gib * GIB})
    return entries


def _pools(call: Call) -> list[dict[str, Any]]:
    pools = sorted(call.cluster.access.entries["pools"])
    seen = [pool for pool in pools if call.has_privileges(f"/pool/{pool}", "Pool.Audit")]
    running = [vm for vm in _vms(call) if vm["status"] == "running"]
    return [
        {
            "id": f"/pool/{pool}",
            "type": "pool",
            "pool": pool,
            **_sum_usage([vm for vm in running if vm.get("pool") == pool]),
        }
        for pool in seen
    ]


def _sum_usage(vms: list[dict[str, Any]]) -> dict[str, Any]:
    """Return the total usage of a pool's running VMs. Like Proxmox, return no fields if there are none."""
    if not vms:
        return {}
    sums = {key: sum(vm[key] for vm in vms) for key in ("maxcpu", "maxmem", "mem")}
    return {**sums, "cpu": sum(vm["cpu"] for vm in vms) / len(vms), "uptime": max(vm["uptime"] for vm in vms)}


def _zones(call: Call) -> list[dict[str, Any]]:
    if not call.has_privileges("/sdn/zones/localnetwork", "SDN.Audit", "SDN.Use", any_of=True):
        return []
    return [
        {"id": f"network/{node.name}/zone/localnetwork", "type": "network", "network": "localnetwork",
         "network-type": "zone", "node": node.name, "status": "ok"}
        for node in call.cluster.settings.nodes
    ]  # fmt: skip


def list_nodes(call: Call) -> list[dict[str, Any]]:
    """GET nodes. The fingerprints are dummies: all nodes of the lab share one certificate."""
    return [
        {**entry, "ssl_fingerprint": hashlib.sha256(entry["node"].encode()).digest().hex(":").upper()}
        for entry in _describe_nodes(call)
    ]


def _describe_nodes(call: Call) -> list[dict[str, Any]]:
    """Return the nodes: sizes and usage only for callers with Sys.Audit, and only while there are statistics."""
    entries, members = [], call.cluster.list_members(call.at)
    for node in call.cluster.settings.nodes:
        has_stats = call.cluster.stats.has_node_stats(node.name, call.at)
        status = "offline" if node.name not in members else "online" if has_stats else "unknown"
        entry: dict[str, Any] = {"id": f"node/{node.name}", "type": "node", "node": node.name, "status": status}
        if has_stats and call.has_privileges(f"/nodes/{node.name}", "Sys.Audit"):
            usage = _node_usage(call, node)
            entry.update({key: usage[key] for key in usage if status == "online" or key.startswith("max")}, level="")
        entries.append(entry)
    return entries


def _node_usage(call: Call, node: NodeSpec) -> dict[str, Any]:
    return {
        "maxcpu": node.cores,
        "cpu": 0.02,
        "maxmem": node.memory_gib * GIB,
        "mem": call.cluster.stats.get_node_memory_used(node.name),
        "maxdisk": ROOT_FS,
        "disk": ROOT_FS // 4,
        "uptime": int(time.time() - call.cluster.booted_at[node.name]),
    }


def get_node_index(_call: Call) -> list[dict[str, str]]:
    """GET nodes/{node}: list the subpaths."""
    return [{"name": name} for name in ("network", "qemu", "status", "storage", "tasks", "version")]


def get_node_status(call: Call) -> dict[str, Any]:
    """GET nodes/{node}/status."""
    node = next(node for node in call.cluster.settings.nodes if node.name == call.node)
    usage = _node_usage(call, node)
    free = usage["maxmem"] - usage["mem"]
    return {
        "uptime": usage["uptime"],
        "cpu": usage["cpu"],
        "wait": 0,
        "idle": 0,
        "loadavg": ["0.10", "0.10", "0.10"],
        "cpuinfo": {"cpus": node.cores, "cores": node.cores, "sockets": 1, **CPU},
        "boot-info": {"mode": "legacy-bios"},
        "current-kernel": {"sysname": "Linux", "release": "6.17.2-1-pve", "version": "#1 SMP", "machine": "x86_64"},
        "memory": {"total": usage["maxmem"], "used": usage["mem"], "free": free, "available": free},
        "swap": {"total": 0, "used": 0, "free": 0},
        "rootfs": {
            "total": ROOT_FS,
            "used": usage["disk"],
            "free": ROOT_FS - usage["disk"],
            "avail": ROOT_FS - usage["disk"],
        },
        "ksm": {"shared": 0},
        "pveversion": f"pve-manager/{VERSION['version']}/{VERSION['repoid']}",
        "kversion": "Linux 6.17.2-1-pve",
    }


def list_networks(call: Call) -> list[dict[str, Any]]:
    """GET nodes/{node}/network: the bridges, and the vnets of the SDN."""
    settings, wanted = call.cluster.settings, call.params.get("type", "bridge")
    bridges = next(node for node in settings.nodes if node.name == call.node).bridges
    found = [("localnetwork", name, "bridge") for name in bridges if wanted in PLAIN_BRIDGES]
    found += [(zone, name, "vnet") for name, zone in settings.vnets.items() if wanted in VNETS]
    address = f"10.77.0.{[node.name for node in settings.nodes].index(call.node) + 1}"
    of_bridge = {
        "address": address, "netmask": "16", "cidr": f"{address}/16", "gateway": "10.77.0.1", "method6": "manual",
        "bridge_ports": "eth0", "bridge_stp": "off", "bridge_fd": "0", "priority": 4,
    }  # fmt: skip
    return [
        {"iface": name, "type": kind, "active": 1, "autostart": 1, "method": "static", "families": ["inet"]}
        | (of_bridge if kind == "bridge" else {})
        for zone, name, kind in found
        if call.has_privileges(f"/sdn/zones/{zone}/{name}", "SDN.Audit", "SDN.Use", any_of=True)
        or call.has_privileges(f"/nodes/{call.node}", "Sys.Audit")
    ]


def get_cluster_options(call: Call) -> dict[str, Any]:
    """GET cluster/options. Only user-tag-access can differ from the default."""
    access = {} if call.cluster.access.free_tags else {"user-tag-access": {"user-allow": "none"}}
    return {**access, "allowed-tags": list_allowed_tags(call), "description": "", "mac_prefix": "BC:24:11"}
