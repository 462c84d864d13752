"""Behaviour observed on a real Proxmox VE 9.2 that its API documentation does not describe."""

from urllib.parse import quote

import pytest
import requests
from proxmoxer import ResourceException

from tests.support.lab_api import KEYS, TEMPLATE, Lab, text_of
from tests.support.waiting import eventually

VM = 201


@pytest.fixture
def vm(lab: Lab) -> str:
    """The API path of a VM in the platform's pool."""
    lab.template()
    assert lab.clone(VM, "shop-web-1") == "OK"
    return f"/nodes/pve1/qemu/{VM}"


def test_a_killed_worker_leaves_no_log(lab: Lab) -> None:
    lab.template()
    lab.fault("clone", kind="lost")
    upid = lab.user.nodes("pve1").qemu(TEMPLATE).clone.post(newid=VM, pool="shop")
    assert lab.ended(upid, lab.user) == "unexpected status"
    assert lab.user.nodes("pve1").tasks(upid).log.get() == [{"n": 1, "t": "no content"}]


def test_the_description_limit_counts_characters_not_bytes(lab: Lab, vm: str) -> None:
    assert lab.raw("PUT", f"{vm}/config", data={"description": "ü" * 8192}).status_code == 200
    answer = text_of(lab.raw("PUT", f"{vm}/config", data={"description": "ü" * 8193}))
    assert answer[2] == {"description": "value may only be 8192 characters long"}


def test_ssh_keys_are_checked_by_ssh_keygen(lab: Lab, vm: str) -> None:
    for keys, code in ((KEYS, 200), ("ssh-ed25519 AAAA anna", 500)):
        answer = lab.raw("PUT", f"{vm}/config", data={"sshkeys": quote(keys, safe="")})
        assert answer.status_code == code
    assert answer.reason == "SSH public key validation error"


@pytest.mark.usefixtures("vm")
def test_a_vm_under_ha_starts_and_stops_after_its_task_has_ended(lab: Lab) -> None:
    """The task only sends a request to HA, and ends before the VM changes state."""
    lab.root.cluster.ha.resources.post(sid=f"vm:{VM}", state="stopped")
    lab.fault("latencies", ha_s=1)
    power = lab.user.nodes("pve1").qemu(VM).status
    for ask, kind, before, after in (
        (power.start, "hastart", "stopped", "running"), (power.shutdown, "hastop", "running", "stopped"),
    ):  # fmt: skip
        upid = ask.post()
        assert upid.split(":")[5] == kind
        assert lab.ended(upid, lab.user) == "OK"
        assert power.current.get()["status"] == before
        eventually(lambda after=after: power.current.get()["status"] == after, "HA never does it", 15)
    assert power.current.get()["ha"]["managed"] == 1
    assert [row for row in lab.root.cluster.ha.status.current.get() if row.get("sid") == f"vm:{VM}"]


@pytest.mark.usefixtures("vm")
def test_the_tags_that_a_token_may_set_are_listed(lab: Lab) -> None:
    """These are the tags in use that it can see, or none if tags are restricted to administrators."""
    token = {"users": "thems@pve", "tokens": "thems@pve!jobs"}
    lab.root.access.acl.put(path="/", roles="PVEAuditor", **token)
    assert lab.user.cluster.options.get()["allowed-tags"] == ["a", "b", "c"]
    lab.fault("tags", free=False)
    options = lab.user.cluster.options.get()
    assert (options["allowed-tags"], options["user-tag-access"]) == ([], {"user-allow": "none"})
    with pytest.raises(ResourceException, match=r"Sys\.Modify for modifying tag 'd'"):
        lab.user.nodes("pve1").qemu(VM).config.put(tags="a;b;c;d")


def test_a_cloud_init_drive_has_a_size_once_it_was_written(lab: Lab) -> None:
    qemu = lab.root.nodes("pve1").qemu
    assert lab.ended(qemu.post(vmid=VM, name="new", memory=16, ide2="shared:cloudinit")) == "OK"
    assert "size=" not in qemu(VM).config.get()["ide2"]
    assert lab.ended(qemu(VM).status.start.post()) == "OK"
    assert qemu(VM).config.get()["ide2"].endswith("size=4M")


def test_a_trailing_slash_is_accepted(lab: Lab) -> None:
    assert lab.raw("GET", "/version/").json() == lab.raw("GET", "/version").json()


def test_a_semicolon_separates_parameters_unless_it_is_escaped(lab: Lab, vm: str) -> None:
    form = {"headers": {"Content-Type": "application/x-www-form-urlencoded"}}
    assert lab.raw("PUT", f"{vm}/config", data="tags=x;cores=3", **form).status_code == 200
    config = lab.user.nodes("pve1").qemu(VM).config.get()
    assert (config["tags"], config["cores"]) == ("x", 3)


def test_a_response_proxied_from_another_node_closes_the_connection(lab: Lab) -> None:
    def kept(path: str) -> bool:
        answer: requests.Response = lab.raw("GET", path, node="pve1")
        assert answer.status_code == 200
        return "close" not in answer.headers["Connection"]

    assert kept("/nodes/pve1/qemu")
    assert not kept("/nodes/pve2/qemu")
