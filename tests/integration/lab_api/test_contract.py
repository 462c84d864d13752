"""The lab's API responds to the recorded requests with the same JSON types, nulls and missing keys as Proxmox VE.

The lab is set up like the recorded cluster and gets the requests in the recorded order. For each call, the types of
each field over all responses must be the same set on both sides. "missing" counts as a type.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path
from typing import Any

import pytest
import requests

from tests.support.lab_api import Lab, running_lab
from tests.support.pve_recordings import RECORDINGS, Recording
from thems_jobs.core.machines.privileges import ROLE
from thems_jobs.lab.api import Image, NodeSpec, StorageSpec
from thems_jobs.lab.hypervisor import FakeHypervisor

# No command makes these calls, and the lab rejects them.
NOT_SERVED = {
    "GET cluster/config/join", "GET cluster/firewall/options", "GET cluster/ha/rules",
    "GET cluster/sdn/zones", "GET nodes/*/time",
}  # fmt: skip
# Fields that are not compared, with all that is below them. The jobs make none of these calls.
NOT_COMPARED = {
    # The recorded cluster ran no HA manager. The lab has an active one, and no fencing entry.
    "GET cluster/ha/status/current": (".data[fencing]", ".data[lrm]", ".data[master]", ".data[service].crm_state"),
    "POST access/ticket": (".data.cap",),  # tells the web interface which buttons to show
}
KEYED_BY_DATA = ("GET access/permissions", "GET access/roles")  # their keys are paths and privileges, not fields
TYPES = {
    type(None): "null",
    bool: "boolean",
    int: "number",
    float: "number",
    str: "string",
    list: "array",
    dict: "object",
}
IMAGE = "debian-13-genericcloud-amd64.qcow2"
IMAGE_WITH_AGENT = "debian.qcow2"  # the recorded guest had an agent, and Debian's image has none
TOKEN = "thems@pve!jobs"

Responses = dict[str, list[tuple[int, Any]]]  # status and body, by call


def collect_types(values: list[Any], path: str, *, keyed_by_data: bool) -> dict[str, set[str]]:
    """Return the types of the `values` at a path and below it. Rows of an array are grouped by `type`."""
    found = {path: {TYPES[type(value)] for value in values}}
    objects, groups = [value for value in values if isinstance(value, dict)], defaultdict[str, list[Any]](list)
    for row in [row for value in values if isinstance(value, list) for row in value]:
        is_typed = isinstance(row, dict) and "id" in row and "upid" not in row
        groups[f"{path}[{row['type'] if is_typed else ''}]"].append(row)
    for one in objects:
        for key, value in one.items():
            groups[f"{path}.{'*' if keyed_by_data and path else key}"].append(value)
    for below, group in groups.items():
        found |= collect_types(group, below, keyed_by_data=keyed_by_data)
        if below.startswith(f"{path}.") and not below.endswith("*") and len(group) < len(objects):
            found[below].add("missing")
    return found


def describe(call: str, responses: Iterable[tuple[int, Any]]) -> dict[str, set[str]]:
    """Return the types of each field, by status and path, such as `200 .data[].tokens`."""
    by_status = defaultdict[int, list[Any]](list)
    for status, body in responses:
        by_status[status].append(body)
    return {
        f"{status} {path}": types
        for status, bodies in by_status.items()
        for path, types in collect_types(bodies, "", keyed_by_data=call.startswith(KEYED_BY_DATA)).items()
        if not path.startswith(NOT_COMPARED.get(call, ()))
    }


def grant_documented_role(lab: Lab) -> str:
    """Replace the token of `running_lab` with one as in the getting-started guide; return its Authorization header."""
    access = lab.root.access
    access.users("thems@pve").delete()
    access.users.post(userid="thems@pve")
    for grant in ROLE:
        access.roles.post(roleid=grant.role, privs=",".join(grant.privileges))
    for row in next(one for one in RECORDINGS if one.call == "GET access/acl").body["data"]:
        access.acl.put(path=row["path"], roles=row["roleid"], users="thems@pve")
    return f"PVEAPIToken={TOKEN}={access.users('thems@pve').token('jobs').post(privsep=0)['value']}"


def create_vms(lab: Lab) -> None:
    """Create the VMs that the recorded requests name, with the options that the jobs give them."""
    root = lab.root
    root.pools("shop").put(comment="")
    root.pools.post(poolid="two")
    created = next(one for one in RECORDINGS if one.call == "POST nodes/*/qemu").params
    created = {key: str(value).replace(IMAGE, IMAGE_WITH_AGENT) for key, value in created.items()}
    for node, vmid in (("pve1", 1000), ("pve1", 1101), ("pve2", 1199), ("pve3", 1019), ("pve3", 9011)):
        options = {**created, "vmid": vmid, "tags": "thems"}
        assert lab.ended(root.nodes(node).qemu.post(**options)) == "OK"
        if vmid in (1199, 1019, 9011):
            assert lab.ended(root.nodes(node).qemu(vmid).template.post()) == "OK"
    assert lab.ended(root.nodes("pve1").qemu.post(**{**created, "vmid": 1100, "tags": "thems"})) == "OK"
    assert lab.ended(root.nodes("pve1").qemu(1100).status.start.post()) == "OK"
    root.nodes("pve1").qemu(1101).config.put(onboot=1, protection=1)
    root.nodes("pve1").qemu(1101).config.put(lock="backup")
    record = {"vmid": 90000, "name": "shop-record", "memory": 16, "pool": "shop", "description": "record"}
    assert lab.ended(root.nodes("pve1").qemu.post(**record)) == "OK"
    assert lab.ended(root.nodes("pve3").qemu.post(vmid=300, name="erp")) == "OK"
    root.cluster.ha.resources.post(sid="vm:90000", state="stopped")


def has_running_task(recording: Recording) -> bool:
    data = recording.body["data"]
    if recording.call == "GET cluster/tasks":
        return any("endtime" not in row for row in data)
    return recording.call == "GET nodes/*/tasks/*/status" and data["status"] == "running"


class Player:
    """Sends recorded requests to the lab, with the lab's own digests, UPIDs and credentials."""

    def __init__(self, lab: Lab, token: str) -> None:
        self.lab, self.password = lab, (lab.directory / "root-password").read_text().strip()
        ticket = lab.root.access.ticket.post(username="root@pam", password=self.password)
        cookie = {"Cookie": f"PVEAuthCookie={ticket['ticket']}", "CSRFPreventionToken": ticket["CSRFPreventionToken"]}
        self.headers = {"token": {"Authorization": token}, "root@pam": cookie}
        self.upids = dict[str, str]()  # the lab's, by the recorded one

    @contextmanager
    def running_task(self) -> Iterator[str]:
        """Keep a task running during the block, and yield its UPID."""
        self.lab.fault("clone", kind="hang")
        upid = self.lab.root.nodes("pve3").qemu(9011).clone.post(newid=9012)
        self.lab.begun(9012)
        yield upid
        self.lab.root.nodes("pve3").tasks(upid).delete()
        self.lab.ended(upid)
        self.lab.fault("clear")

    def send(self, recording: Recording, running_upid: str) -> requests.Response:
        path, params = recording.path, dict(recording.params)
        if "/tasks/" in path:
            ours = running_upid or self.upids[path.split("/")[3]]
            path = f"nodes/{ours.split(':')[1]}/tasks/{ours}/{path.rpartition('/')[2]}"
        if "digest" in params:
            params["digest"] = self.lab.root(path).get()["digest"]
        if "password" in params:
            params["password"] = self.password
        where = "params" if recording.method in ("GET", "DELETE") else "data"
        options: dict[str, Any] = {where: params, "headers": self.headers[recording.by]}
        return self.lab.raw(recording.method, f"/{path}", token="", **options)

    def play(self, recording: Recording) -> tuple[int, Any]:
        """Send a request and wait for its task; return status and body."""
        self.prepare(recording)
        with self.running_task() if has_running_task(recording) else nullcontext("") as running_upid:
            response = self.send(recording, running_upid)
        body = response.json()
        if isinstance(body["data"], str) and body["data"].startswith("UPID:"):
            self.upids[recording.body["data"]] = body["data"]
            expected = "download failed: exit code 4" if "url" in recording.params else "OK"  # nothing listens there
            assert self.lab.ended(body["data"]) == expected, recording.path
        return response.status_code, body

    def prepare(self, recording: Recording) -> None:
        """Make the changes that came before a request but are not in the file: it has each call and shape once."""
        root = self.lab.root
        if recording.method == "DELETE":
            root.nodes("pve1").qemu(1101).config.put(delete="lock,protection", skiplock=1)
        if recording.path.endswith("/file-read"):
            assert self.lab.ended(root.nodes("pve2").qemu(1102).status.start.post()) == "OK"
        if recording.path.endswith("1018/status/current") and recording.body["data"]["status"] == "running":
            assert self.lab.ended(root.nodes("pve1").qemu(1018).status.start.post()) == "OK"


@pytest.fixture(scope="module")
def responses(tmp_path_factory: pytest.TempPathFactory, certificates: Path) -> Responses:
    directory, hypervisor = tmp_path_factory.mktemp("contract"), FakeHypervisor()
    settings: dict[str, Any] = {
        "nodes": tuple(NodeSpec(f"pve{number}") for number in (1, 2, 3)),
        "storages": (
            StorageSpec("local", "dir", shared=False, size_gib=200, content="iso,backup,vztmpl,import"),
            StorageSpec("ceph-vm", "dir", shared=True, size_gib=200, content="images"),
        ),
        "images": dict.fromkeys((IMAGE, IMAGE_WITH_AGENT), Image(directory / "image")),
        "vnets": {},
        "new_vnets": {"vshop": "shops"},
        "node_certificates": {"pve-root-ca.pem": certificates / "ca.pem", "pve-ssl.pem": certificates / "api.pem"},
        "stats_period_s": 3600,  # one round, at the start: VMs that are created later are listed as `unknown`
    }
    with running_lab(directory, certificates, hypervisor, **settings) as lab:
        token = grant_documented_role(lab)
        create_vms(lab)
    found: Responses = defaultdict(list)
    with running_lab(directory, certificates, hypervisor, **settings) as lab:
        player = Player(lab, token)
        for recording in RECORDINGS:
            found[recording.call].append(player.play(recording))
    return found


@pytest.mark.parametrize("call", sorted({recording.call for recording in RECORDINGS} - NOT_SERVED))
def test_the_lab_responds_with_the_same_types_as_proxmox(call: str, responses: Responses) -> None:
    real = [(recording.status, recording.body) for recording in RECORDINGS if recording.call == call]
    assert [status for status, _ in responses[call]] == [status for status, _ in real], responses[call]
    expected, found = describe(call, real), describe(call, responses[call])
    differences = [
        f"{field}: Proxmox {sorted(expected.get(field, ['missing']))}, lab {sorted(found.get(field, ['missing']))}"
        for field in sorted({*expected, *found})
        if expected.get(field) != found.get(field)
    ]
    assert not differences, "\n".join(differences)


def test_calls_that_are_not_compared_are_not_served(responses: Responses) -> None:
    assert {status for call in NOT_SERVED for status, _ in responses[call]} == {501}
