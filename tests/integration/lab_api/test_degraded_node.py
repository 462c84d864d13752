"""Degraded nodes, as seen on a real cluster: their VMs keep running, but one of the node's services fails."""

from typing import Any

import pytest
import requests

from tests.support.lab_api import Lab, text_of
from tests.support.waiting import eventually

VM = 202


@pytest.fixture
def cluster(lab: Lab) -> Lab:
    """A lab with a VM running on pve2."""
    lab.template()
    assert lab.clone(VM, "shop-web-1", target="pve2") == "OK"
    assert lab.ended(lab.root.nodes("pve2").qemu(VM).status.start.post()) == "OK"
    eventually(lambda: listed(lab)["status"] == "running", "the statistics were not updated", 30)
    return lab


def listed(lab: Lab, node: str = "") -> dict[str, Any]:
    """Return the VM's row in the cluster resources, as one node reports it."""
    return next(row for row in rows(lab, "vm", node) if row["vmid"] == VM)


def rows(lab: Lab, kind: str, node: str = "") -> list[dict[str, Any]]:
    lab.root.access.acl.put(path="/", roles="PVEAuditor", users="thems@pve", tokens="thems@pve!jobs")
    found: list[dict[str, Any]] = lab.raw("GET", f"/cluster/resources?type={kind}", node=node).json()["data"]
    return found


def seen(lab: Lab, node: str = "") -> tuple[int, dict[str, int], dict[str, str]]:
    """Return the quorum flag, and the nodes' states in /cluster/status and in /cluster/resources."""
    status = lab.raw("GET", "/cluster/status", node=node).json()["data"]
    online = {row["name"]: row["online"] for row in status if row["type"] == "node"}
    return status[0]["quorate"], online, {row["node"]: row["status"] for row in rows(lab, "node", node)}


@pytest.mark.parametrize("lost", ["statistics", "storage"])
def test_a_node_without_statistics_has_a_grey_question_mark(cluster: Lab, lost: str) -> None:
    cluster.fault("half-node", node="pve2", lost=lost)
    assert listed(cluster)["status"] == "unknown"
    assert not {"name", "maxmem", "maxcpu"} & listed(cluster).keys()
    assert seen(cluster) == (1, {"pve1": 1, "pve2": 1}, {"pve1": "online", "pve2": "unknown"})
    assert {row["node"]: row["status"] for row in rows(cluster, "storage") if row["storage"] == "shared"} == {
        "pve1": "available", "pve2": "unknown",
    }  # fmt: skip
    assert cluster.root.nodes("pve2").qemu(VM).config.get()["name"] == "shop-web-1"
    asked = cluster.root.nodes("pve2").qemu.get()
    assert [(vm["vmid"], vm["name"], vm["status"]) for vm in asked] == [(VM, "shop-web-1", "running")]
    answer = cluster.raw("GET", "/nodes/pve2/storage")
    assert answer.status_code == (596 if lost == "storage" else 200)
    cluster.fault("half-node", node="pve2", lost=lost, back=True)
    assert listed(cluster)["name"] == "shop-web-1"


def test_a_node_whose_api_hangs_is_online_and_its_vms_are_listed(cluster: Lab) -> None:
    cluster.fault("half-node", node="pve2", lost="api")
    answer = cluster.raw("GET", f"/nodes/pve2/qemu/{VM}/config")
    assert (answer.status_code, answer.reason) == (596, "Connection timed out")
    assert seen(cluster)[2] == {"pve1": "online", "pve2": "online"}
    assert (listed(cluster)["name"], listed(cluster)["status"]) == ("shop-web-1", "running")
    with pytest.raises(requests.exceptions.Timeout):
        cluster.raw("GET", "/version", node="pve2", timeout=0.5)


def test_each_side_of_a_partitioned_cluster_has_its_own_view(cluster: Lab) -> None:
    cluster.fault("half-node", node="pve2", lost="cluster")
    assert seen(cluster) == (1, {"pve1": 1, "pve2": 0}, {"pve1": "online", "pve2": "offline"})
    assert seen(cluster, "pve2") == (0, {"pve1": 0, "pve2": 1}, {"pve1": "offline", "pve2": "online"})
    assert listed(cluster, "pve2")["status"] == "running"
    path = f"/nodes/pve2/qemu/{VM}/config"
    assert cluster.raw("GET", path).json()["data"]["name"] == "shop-web-1", "reads still work"
    assert text_of(cluster.raw("PUT", path, data={"description": "x"}))[:2] == (500, "cluster not ready - no quorum?")


def test_a_dead_node_s_endpoint_does_not_respond(lab: Lab) -> None:
    lab.fault("node", node="pve1", offline=True)
    with pytest.raises(requests.exceptions.Timeout):
        lab.raw("GET", "/version", node="pve1", timeout=0.5)
    assert lab.raw("GET", "/version", node="pve2").status_code == 200
    lab.fault("clear")
    assert lab.raw("GET", "/version", node="pve1").status_code == 200


def test_an_unknown_kind_of_degradation_is_rejected(lab: Lab) -> None:
    with pytest.raises(ValueError, match="expected one of statistics, storage, api, cluster, of pve1, pve2"):
        lab.fault("half-node", node="pve2", lost="patience")
