"""The Proxmox client while nodes are down or degraded: it relies on no single source."""

import pytest

from tests.integration.clients.test_proxmox import connect, make_record
from tests.support.lab_api import Lab
from thems_jobs.core.facts import NodeDegradation
from thems_jobs.errors import Refused

VM = 202


@pytest.fixture
def cluster(lab: Lab) -> Lab:
    """A lab with a VM on pve2."""
    lab.template()
    assert lab.clone(VM, "shop-web-1", target="pve2") == "OK"
    return lab


def of(lab: Lab, *nodes: str) -> list[str]:
    """Return the nodes' own endpoints."""
    return [f"https://127.0.0.1:{lab.ports[node]}" for node in nodes]


@pytest.mark.parametrize("lost", ["statistics", "storage"])
def test_a_node_without_statistics_is_queried_directly(cluster: Lab, lost: str) -> None:
    healthy = connect(cluster).fetch_resources()
    cluster.fault("half-node", node="pve2", lost=lost)
    seen = connect(cluster).fetch_resources()
    node, vm = seen.nodes["pve2"], next(vm for vm in seen.vms if vm.vmid == VM)
    assert (node.online, node.is_reachable, node.degradation) == (True, True, NodeDegradation.GREY)
    assert (vm.name, vm.status, vm.memory_mib, vm.cores) == ("shop-web-1", "stopped", 2048, 2)
    assert node.memory_used_mib == 2048
    assert (node.cores, node.memory_mib) == (healthy.nodes["pve2"].cores, healthy.nodes["pve2"].memory_mib)
    (before,), (storage,) = ([s for s in r.storages if (s.name, s.node) == ("shared", "pve2")] for r in (healthy, seen))
    assert not storage.active, "a clone may hang"
    proxmox = connect(cluster, *of(cluster, "pve1", "pve2"))
    for _ in range(3):
        assert proxmox.fetch_storage(storage) == (before if lost == "statistics" else None)
    assert proxmox.request_count == (3 if lost == "statistics" else 1), "each would block a worker of the node"


def test_a_node_that_hangs_is_distinguished_from_a_healthy_one(cluster: Lab) -> None:
    cluster.fault("half-node", node="pve2", lost="api")
    proxmox = connect(cluster)
    assert proxmox.is_node_reachable("pve1")
    assert not proxmox.is_node_reachable("pve2")
    assert connect(cluster).fetch_resources().nodes["pve2"].online, "as Proxmox lists it"
    assert proxmox.fetch_resources().nodes["pve2"].degradation is NodeDegradation.SILENT
    cluster.fault("half-node", node="pve2", lost="statistics")
    node = connect(cluster).fetch_resources().nodes["pve2"]
    assert (node.online, node.is_reachable, node.degradation) == (False, False, NodeDegradation.SILENT)


def test_a_partitioned_node_is_detected_if_it_is_queried(cluster: Lab) -> None:
    cluster.fault("half-node", node="pve2", lost="cluster")
    proxmox = connect(cluster)
    assert proxmox.fetch_resources().nodes["pve2"].problem == "is offline"
    seen = proxmox.fetch_resources(["pve2"])
    assert (seen.nodes["pve2"].online, seen.nodes["pve2"].degradation) == (False, NodeDegradation.CUT)
    assert next(vm for vm in seen.vms if vm.vmid == VM).name == "shop-web-1"


def test_a_partitioned_endpoint_is_not_used(cluster: Lab) -> None:
    """It reports all other nodes as offline and would reject every change."""
    cluster.fault("half-node", node="pve1", lost="cluster")
    proxmox = connect(cluster, *of(cluster, "pve1", "pve2"))
    assert proxmox.is_quorate()
    assert proxmox.fetch_resources().nodes["pve2"].online


@pytest.mark.timeout(20)
def test_a_dead_first_endpoint_costs_no_time(cluster: Lab) -> None:
    """A single request to it would exceed this test's timeout."""
    cluster.fault("node", node="pve1", offline=True)
    for _ in range(20):
        assert connect(cluster, *of(cluster, "pve1", "pve2")).fetch_resources().nodes["pve2"].online


def test_the_error_names_the_hanging_node_that_has_the_record(cluster: Lab) -> None:
    make_record(cluster)
    proxmox = connect(cluster)
    proxmox.fetch_resources()
    cluster.fault("half-node", node="pve1", lost="api")
    assert not proxmox.is_node_reachable("pve1")
    with pytest.raises(Refused, match="its node pve1 does not respond"):
        proxmox.read_record()
