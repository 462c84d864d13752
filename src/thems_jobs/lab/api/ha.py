"""Proxmox HA: its resources, and their recovery when a node is fenced. See ha-manager(1)."""

import hashlib
import threading
import time
from dataclasses import replace

from thems_jobs.lab.api.access import ROOT
from thems_jobs.lab.api.cluster import Call, Cluster
from thems_jobs.lab.api.configs import Values, Vm
from thems_jobs.lab.api.errors import make_server_error
from thems_jobs.lab.api.power import start_vm

RECOVERED = ("started", "enabled", "stopped")  # resources in other states are not relocated
START = ("started", "enabled")


def list_resources(call: Call) -> list[Values]:
    """GET cluster/ha/resources."""
    resources = call.cluster.ha
    digest = hashlib.sha1(repr(resources).encode(), usedforsecurity=False).hexdigest()
    return [{"sid": sid, "type": sid.partition(":")[0], "digest": digest, **entry} for sid, entry in resources.items()]


def get_current_status(call: Call) -> list[Values]:
    """GET cluster/ha/status/current: list the quorum, the master, each node's LRM and the services."""
    cluster, nodes = call.cluster, [node.name for node in call.cluster.settings.nodes]
    quorate = int(cluster.is_quorate(call.at))
    rows: list[Values] = [
        {"id": "quorum", "type": "quorum", "node": call.at, "status": "OK" if quorate else "No quorum!",
         "quorate": quorate},
        {"id": "master", "type": "master", "node": cluster.local_node, "status": f"{cluster.local_node} (active)"},
    ]  # fmt: skip
    rows += [{"id": f"lrm:{node}", "type": "lrm", "node": node, "status": f"{node} (idle)"} for node in nodes]
    for sid, entry in cluster.ha.items():
        vm = cluster.configs.find(int(sid.partition(":")[2]))
        where, state = vm.node if vm else "", entry["state"]
        rows.append({"id": f"service:{sid}", "type": "service", "sid": sid, "node": where, "state": state,
                     "crm_state": state, "request_state": state, "status": f"{sid} ({where}, {state})",
                     "failback": 1, "max_relocate": 1, "max_restart": 1})  # fmt: skip
    return rows


def read_resource(call: Call) -> Values:
    """GET cluster/ha/resources/{sid}."""
    sid = _sid(call)
    if sid not in call.cluster.ha:
        raise make_server_error(f"no such resource '{sid}'")
    return {"sid": sid, "type": sid.partition(":")[0], **call.cluster.ha[sid]}


def add_resource(call: Call) -> None:
    """POST cluster/ha/resources. The VM must exist."""
    sid = _sid(call)
    if sid in call.cluster.ha:
        raise make_server_error(f"resource ID '{sid}' already defined")
    if call.cluster.configs.find(int(sid.partition(":")[2])) is None:
        raise make_server_error(f"unable to add HA resource '{sid}': no such VM")
    call.cluster.change_ha(sid, {"state": call.params.get("state", "started")})


def remove_resource(call: Call) -> None:
    """DELETE cluster/ha/resources/{sid}."""
    read_resource(call)
    call.cluster.change_ha(_sid(call), None)


def _sid(call: Call) -> str:
    """Return the resource id. The type defaults to `vm`."""
    sid = str(call.params["sid"])
    return sid if ":" in sid else f"vm:{sid}"


def fence_later(cluster: Cluster, node: str) -> None:
    """Relocate a node's HA resources after `fence_s`, if the node is still offline."""

    def fence() -> None:
        time.sleep(cluster.latencies.fence_s)
        if node in cluster.faults.offline_nodes and not cluster.faults.quorum_lost:
            _recover(cluster, node)

    threading.Thread(target=fence, name=f"fence-{node}", daemon=True).start()


def _recover(cluster: Cluster, node: str) -> None:
    others = [spec.name for spec in cluster.settings.nodes if spec.name not in cluster.faults.offline_nodes]
    for sid, entry in cluster.ha.items():
        vm = cluster.configs.find(int(sid.partition(":")[2]))
        if vm and vm.node == node and others and entry["state"] in RECOVERED:
            moved = cluster.configs.save(replace(vm, node=others[0]))
            if entry["state"] in START:
                _start(cluster, moved)


def _start(cluster: Cluster, vm: Vm) -> None:
    cluster.tasks.fork(vm.node, "qmstart", vm.vmid, ROOT, lambda task: start_vm(cluster, vm.vmid, vm.node, task))
