"""Nodes that are half there: their machines run on, but something about them is lost. Seen on a real cluster."""

from typing import Any

import pytest
import requests

from tests.support.lab_api import Lab, text_of
from tests.support.waiting import eventually

VM = 202


@pytest.fixture
def half(lab: Lab) -> Lab:
    """A lab with a machine that runs on pve2."""
    lab.template()
    assert lab.clone(VM, "shop-web-1", target="pve2") == "OK"
    assert lab.ended(lab.root.nodes("pve2").qemu(VM).status.start.post()) == "OK"
    eventually(lambda: listed(lab)["status"] == "running", "no round", 5)
    return lab


def listed(lab: Lab, node: str = "") -> dict[str, Any]:
    """Return the machine's entry in the list of the whole cluster, as one node gives it."""
    return next(row for row in rows(lab, "vm", node) if row["vmid"] == VM)


def rows(lab: Lab, kind: str, node: str = "") -> list[dict[str, Any]]:
    lab.root.access.acl.put(path="/", roles="PVEAuditor", users="thems@pve", tokens="thems@pve!jobs")
    found: list[dict[str, Any]] = lab.raw("GET", f"/cluster/resources?type={kind}", node=node).json()["data"]
    return found


def seen(lab: Lab, node: str = "") -> tuple[int, dict[str, int], dict[str, str]]:
    """Return whether there is quorum, and the nodes' state in the cluster's status and in its list."""
    status = lab.raw("GET", "/cluster/status", node=node).json()["data"]
    online = {row["name"]: row["online"] for row in status if row["type"] == "node"}
    return status[0]["quorate"], online, {row["node"]: row["status"] for row in rows(lab, "node", node)}


@pytest.mark.parametrize("lost", ["statistics", "storage"])
def test_a_node_without_statistics_has_a_grey_question_mark(half: Lab, lost: str) -> None:
    half.fault("half-node", node="pve2", lost=lost)
    assert listed(half)["status"] == "unknown"
    assert not {"name", "maxmem", "maxcpu"} & listed(half).keys()
    assert seen(half) == (1, {"pve1": 1, "pve2": 1}, {"pve1": "online", "pve2": "unknown"})
    assert {row["node"]: row["status"] for row in rows(half, "storage") if row["storage"] == "shared"} == {
        "pve1": "available", "pve2": "unknown",
    }  # fmt: skip
    assert half.root.nodes("pve2").qemu(VM).config.get()["name"] == "shop-web-1"
    asked = half.root.nodes("pve2").qemu.get()
    assert [(vm["vmid"], vm["name"], vm["status"]) for vm in asked] == [(VM, "shop-web-1", "running")]
    answer = half.raw("GET", "/nodes/pve2/storage")
    assert answer.status_code == (596 if lost == "storage" else 200)
    half.fault("half-node", node="pve2", lost=lost, back=True)
    assert listed(half)["name"] == "shop-web-1"


def test_a_node_whose_api_hangs_is_online_and_its_machines_are_listed(half: Lab) -> None:
    half.fault("half-node", node="pve2", lost="api")
    answer = half.raw("GET", f"/nodes/pve2/qemu/{VM}/config")
    assert (answer.status_code, answer.reason) == (596, "Connection timed out")
    assert seen(half)[2] == {"pve1": "online", "pve2": "online"}
    assert (listed(half)["name"], listed(half)["status"]) == ("shop-web-1", "running")
    with pytest.raises(requests.exceptions.Timeout):
        half.raw("GET", "/version", node="pve2", timeout=0.5)


def test_each_side_of_a_cut_cluster_has_its_own_view(half: Lab) -> None:
    half.fault("half-node", node="pve2", lost="cluster")
    assert seen(half) == (1, {"pve1": 1, "pve2": 0}, {"pve1": "online", "pve2": "offline"})
    assert seen(half, "pve2") == (0, {"pve1": 0, "pve2": 1}, {"pve1": "offline", "pve2": "online"})
    assert listed(half, "pve2")["status"] == "running"
    path = f"/nodes/pve2/qemu/{VM}/config"
    assert half.raw("GET", path).json()["data"]["name"] == "shop-web-1", "it answers all the same"
    assert text_of(half.raw("PUT", path, data={"description": "x"}))[:2] == (500, "cluster not ready - no quorum?")


def test_a_dead_node_s_endpoint_is_silent(lab: Lab) -> None:
    lab.fault("node", node="pve1", offline=True)
    with pytest.raises(requests.exceptions.Timeout):
        lab.raw("GET", "/version", node="pve1", timeout=0.5)
    assert lab.raw("GET", "/version", node="pve2").status_code == 200
    lab.fault("clear")
    assert lab.raw("GET", "/version", node="pve1").status_code == 200


def test_what_a_node_cannot_lose_is_told(lab: Lab) -> None:
    with pytest.raises(ValueError, match="expected one of statistics, storage, api, cluster, of pve1, pve2"):
        lab.fault("half-node", node="pve2", lost="patience")
