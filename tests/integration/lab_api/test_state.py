"""Restarts, node and response faults, counters, certificates, storages and pools."""

import datetime
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import requests
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from proxmoxer import ResourceException

from tests.support.lab_api import TEMPLATE, Lab, make_certificates, running_lab, text_of
from tests.support.waiting import eventually


def test_state_survives_a_restart_and_running_tasks_do_not(tmp_path: Path, certificates: Path) -> None:
    with running_lab(tmp_path, certificates) as first:
        first.template()
        first.clone(201, "shop-web-1")
        first.start(201)
        config = first.user.nodes("pve1").qemu(201).config.get()
        ended = first.user.nodes("pve1").tasks.get()
        first.fault("clone", kind="hang")
        hanging = first.user.nodes("pve1").qemu(9000).clone.post(newid=202, pool="shop")
        assert first.begun(202)["lock"] == "clone"
    with running_lab(tmp_path, certificates, first.hypervisor) as second:
        vm = second.user.nodes("pve1").qemu(201)
        assert vm.config.get() == config
        assert vm.status.current.get()["status"] == "running"
        tasks = second.user.nodes("pve1").tasks
        assert tasks(hanging).status.get()["exitstatus"] == "unexpected status"
        assert [task for task in tasks.get() if task["upid"] != hanging] == ended
        assert second.root.nodes("pve1").qemu(202).config.get()["lock"] == "clone"
        assert [m["vmid"] for m in second.user.pools("shop").get()["members"]] == [201]
        assert second.clone(203, "new") == "OK"


def test_lists_lag_behind(tmp_path: Path, certificates: Path) -> None:
    with running_lab(tmp_path, certificates, stats_period_s=3600) as lab:  # or a sample may fall into the clone
        lab.template()
        lab.clone(201, "shop-web-1")

        def entry() -> dict[str, object]:
            return next(vm for vm in lab.user.cluster.resources.get(type="vm") if vm["vmid"] == 201)

        fresh = entry()
        assert (fresh["status"], fresh.get("name")) == ("unknown", None)
        assert (fresh["pool"], fresh["tags"]) == ("shop", "a;b;c")
        lab.fault("forget", node="pve1")  # a healthy node is sampled again at once
        lab.start(201)
        assert lab.user.nodes("pve1").qemu(201).status.current.get()["status"] == "running"
        assert (entry()["status"], entry()["name"]) == ("stopped", "shop-web-1")


def test_lists_catch_up(lab: Lab) -> None:
    lab.template()
    lab.clone(201, "shop-web-1")
    lab.start(201)

    def list_running() -> list[str]:
        return [vm["name"] for vm in lab.user.cluster.resources.get(type="vm") if vm["status"] == "running"]

    eventually(lambda: list_running() == ["shop-web-1"], "the statistics were not updated", 30)


def test_a_response_lost_after_the_effect_and_before_it(lab: Lab) -> None:
    lab.fault("foreign-vm", vmid=500, pool="shop")
    lab.fault("answer", path="/config$", method="PUT", status=596, text="Broken pipe", executed=True)
    lab.fault("answer", path="/config$", method="PUT", status=595, text="Connection refused", executed=False)
    path = "/nodes/pve1/qemu/500/config"
    first = lab.raw("PUT", path, data={"description": "written"})
    assert (first.status_code, first.reason, first.content) == (596, "Broken pipe", b"")
    second = lab.raw("PUT", path, data={"description": "not written"})
    assert (second.status_code, second.reason) == (595, "Connection refused")
    assert lab.user.nodes("pve1").qemu(500).config.get()["description"] == "written"
    lab.fault("answer", path="/config$", status=0, delay_s=0.3)
    assert lab.raw("GET", path).elapsed.total_seconds() >= 0.3


def test_a_node_without_power(lab: Lab) -> None:
    lab.template()
    lab.clone(201, "a")
    lab.clone(202, "b", target="pve2")
    lab.start(201)
    lab.clone(203, "c", target="pve2")
    lab.root.nodes("pve2").qemu(203).config.put(onboot=1)
    assert lab.ended(lab.root.nodes("pve2").qemu(202).status.start.post()) == "OK"

    def listed() -> dict[str, object]:
        return next(vm for vm in lab.user.cluster.resources.get(type="vm") if vm["vmid"] == 202)

    eventually(lambda: listed()["status"] == "running", "the statistics were not updated", 30)
    lab.fault("node", node="pve2", offline=True)
    answer = lab.raw("GET", "/nodes/pve2/qemu/202/config")
    assert (answer.status_code, answer.reason) == (595, "No route to host")
    assert {node["node"]: node["status"] for node in lab.user.nodes.get()} == {"pve1": "online", "pve2": "offline"}
    assert (listed()["status"], listed()["name"]) == ("running", "b"), "the cluster remembers it for five minutes"
    lab.fault("forget", node="pve2")
    assert listed()["status"] == "unknown"
    assert "name" not in listed()
    assert lab.user.nodes("pve1").qemu(201).status.current.get()["status"] == "running"
    lab.fault("node", node="pve2", offline=False)
    vms = lab.root.nodes("pve2").qemu
    eventually(lambda: vms(203).status.current.get()["status"] == "running", "the `onboot` VM does not start", 10)
    assert vms(202).status.current.get()["status"] == "stopped"


def test_a_node_knows_when_it_booted(lab: Lab) -> None:
    def uptime_s(node: str) -> int:
        return int(lab.root.nodes(node).status.get()["uptime"])

    eventually(lambda: uptime_s("pve2") >= 2, "time stands still", 30)
    lab.fault("node", node="pve2", offline=True)
    lab.fault("node", node="pve2", offline=False)
    assert uptime_s("pve2") < 2 <= uptime_s("pve1")


def test_ha_moves_its_resources_off_a_dead_node(lab: Lab) -> None:
    """HA also moves stopped VMs, such as the record, and templates. VMs that are `disabled` or not under HA stay."""
    lab.template()
    for vmid in (500, 501, 502):
        lab.fault("foreign-vm", vmid=vmid, node="pve1", pool="shop")
    ha = lab.root.cluster.ha.resources
    for vmid, state in ((500, "stopped"), (501, "disabled"), (TEMPLATE, "stopped")):
        ha.post(sid=f"vm:{vmid}", state=state)
    assert {entry["sid"]: entry["state"] for entry in ha.get()}["vm:500"] == "stopped"
    assert lab.raw("POST", "/cluster/ha/resources", data={"sid": "502"}).status_code == 403
    lab.fault("node", node="pve1", offline=True)
    assert lab.raw("GET", "/nodes/pve1/qemu/500/config").status_code == 595

    def homes() -> dict[int, str]:
        return {vm["vmid"]: vm["node"] for vm in lab.root.cluster.resources.get(type="vm")}

    eventually(lambda: homes()[500] == "pve2", "the node is not fenced", 10)
    assert homes() == {500: "pve2", 501: "pve1", 502: "pve1", TEMPLATE: "pve2"}
    assert lab.root.nodes("pve2").qemu(500).config.get()["name"] == "foreign"
    assert lab.clone(503, "made-from-the-moved-template", node="pve2") == "OK"


def test_a_node_that_comes_back_in_time_keeps_its_resources(lab: Lab) -> None:
    lab.fault("foreign-vm", vmid=500, node="pve2", pool="shop")
    lab.root.cluster.ha.resources.post(sid="500", state="stopped")
    lab.fault("latencies", fence_s=1)
    lab.fault("node", node="pve2", offline=True)
    lab.fault("node", node="pve2", offline=False)
    time.sleep(1.3)
    assert lab.root.nodes("pve2").qemu(500).config.get()["name"] == "foreign"
    assert lab.ended(lab.root.nodes("pve2").qemu(500).delete(purge=1)) == "OK"
    assert lab.root.cluster.ha.resources.get() == []


def test_without_quorum_nothing_is_written(lab: Lab) -> None:
    lab.template()
    lab.fault("quorum", lost=True)
    assert lab.root.cluster.status.get()[0]["quorate"] == 0
    with pytest.raises(ResourceException, match=r"cluster not ready - no quorum\?"):
        lab.clone(201, "x")
    assert lab.user.nodes("pve1").qemu.get()
    lab.fault("clear")
    assert lab.clone(201, "x") == "OK"


def test_the_api_can_be_slow_and_invalid_faults_are_rejected(lab: Lab) -> None:
    lab.template()
    assert lab.fault("latencies", api_s=0.2)["latencies"]["api_s"] == 0.2
    assert lab.raw("GET", "/version").elapsed.total_seconds() >= 0.2
    with pytest.raises(ValueError, match="expected one of clone_s"):
        lab.fault("latencies", sleep_s=1)
    with pytest.raises(ValueError, match="do: expected one of agent, answer, boot"):
        lab.fault("nonsense")


def test_a_daemon_busy_with_slow_calls_makes_other_requests_time_out(tmp_path: Path, certificates: Path) -> None:
    with running_lab(tmp_path, certificates, daemon_workers=1, agent_wait_s=2, proxy_wait_s=0.2) as lab:
        lab.template()
        lab.clone(201, "x")
        lab.fault("agent", vm="x", silent=True)
        lab.start(201)
        path = "/nodes/pve1/qemu/201/agent/ping"
        with ThreadPoolExecutor() as clients:
            answers = [f.result() for f in [clients.submit(lab.raw, "POST", path) for _ in range(2)]]
        texts = sorted((answer.status_code, answer.reason) for answer in answers)
        assert texts == [(500, "QEMU guest agent is not running"), (596, "Connection timed out")]


def test_a_storage_locked_for_too_long_ends_the_clone(lab: Lab) -> None:
    assert lab.fault("storage-lock", storage="shared", seconds=4)["held"]
    assert lab.clone(201, "x") == "clone failed: cfs-lock 'storage-shared' error: got lock request timeout"
    eventually(lambda: lab.clone(201, "x") == "OK", "the lock stays", 20)


def test_requests_are_counted(lab: Lab) -> None:
    lab.fault("requests", reset=True)
    lab.user.version.get()
    lab.user.version.get()
    lab.raw("GET", "/nodes/pve1/qemu/4711/config")
    counts = lab.fault("requests")
    assert counts == {"total": 3, "requests": {"GET /version": 2, "GET /nodes/{node}/qemu/{vmid}/config": 1}}


def expired(directory: Path) -> bytes:
    """Return the API's certificate, reissued to have expired two days ago."""
    old = x509.load_pem_x509_certificate((directory / "api.pem").read_bytes())
    key = serialization.load_pem_private_key((directory / "ca.key").read_bytes(), None)
    now = datetime.datetime.now(datetime.UTC)
    new = x509.CertificateBuilder(old.issuer, old.subject, old.public_key(), old.serial_number)
    new = new.not_valid_before(now - datetime.timedelta(days=9)).not_valid_after(now - datetime.timedelta(days=2))
    for extension in old.extensions:
        new = new.add_extension(extension.value, extension.critical)
    return new.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


def test_the_certificate_is_checked_and_can_expire(tmp_path: Path) -> None:
    certificates = make_certificates(tmp_path)
    with running_lab(tmp_path, certificates) as lab:
        assert lab.raw("GET", "/version").ok
        with pytest.raises(requests.exceptions.SSLError):
            requests.get(f"https://127.0.0.1:{lab.port}/api2/json/version", timeout=5)
        (tmp_path / "api.pem").write_bytes(expired(tmp_path))
        lab.fault("certificate")
        with pytest.raises(requests.exceptions.SSLError, match="certificate has expired"):
            lab.raw("GET", "/version")


def test_storages(lab: Lab) -> None:
    found = {(e["node"], e["storage"]): e for e in lab.root.cluster.resources.get(type="storage")}
    assert set(found) == {(n, s) for n in ("pve1", "pve2") for s in ("local", "shared")}
    assert found["pve1", "shared"]["shared"] == 1
    images = lab.root.nodes("pve2").storage("local").content.get(content="import")
    assert [image["volid"] for image in images] == ["local:import/debian.qcow2"]
    status = lab.root.nodes("pve1").storage("shared").status.get()
    assert status["total"] == status["used"] + status["avail"]
    assert [s["storage"] for s in lab.root.storage.get(type="nfs")] == ["shared"]
    with pytest.raises(ResourceException, match="storage 'nope' does not exist"):
        lab.root.nodes("pve1").storage("nope").status.get()


def test_pools(lab: Lab) -> None:
    root = lab.root
    lab.fault("foreign-vm", vmid=503, pool="other")
    with pytest.raises(ResourceException, match="create pool failed: pool 'shop' already exists"):
        root.pools.post(poolid="shop")
    with pytest.raises(ResourceException, match="update pools failed: VM 503 is already a pool member"):
        root.pools.put(poolid="other", vms="503")
    with pytest.raises(ResourceException, match="update pools failed: VM 503 belongs to pool 'other'"):
        root.pools("shop").put(vms="503")
    root.pools("shop").put(**{"vms": "503", "allow-move": 1})
    assert root.pools.get(poolid="shop")[0]["members"][0]["vmid"] == 503
    with pytest.raises(ResourceException, match=r"pool 'shop' is not empty \(contains VM 503\)"):
        root.pools.delete(poolid="shop")
    root.pools.put(poolid="shop", vms="503", delete=1)
    assert root.pools.delete(poolid="shop") is None
    refused = lab.raw("PUT", "/pools/other", data={"vms": "503"})
    assert text_of(refused)[:2] == (403, "Permission check failed (/pool/other, Pool.Allocate)")
