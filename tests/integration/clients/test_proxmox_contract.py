"""The Proxmox client against the recorded responses of a real cluster, as they are and damaged."""

import ast
import inspect
import json
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, get_type_hints

import pytest
import yaml
from pydantic import TypeAdapter

from tests.support.platform_files import without_database
from tests.support.pve_recordings import RECORDINGS, Recording, Replay, name_call, replaying
from tests.support.shapes import check_types, damage
from thems_jobs.clients import proxmox as package
from thems_jobs.clients.proxmox import Proxmox
from thems_jobs.clients.proxmox.admin import ProxmoxAdmin
from thems_jobs.clients.proxmox.responses import Token
from thems_jobs.core.facts import Storage, TemplateImage
from thems_jobs.core.init_choices import Bridge, Member
from thems_jobs.core.record import Claim, set_claim
from thems_jobs.core.schema.platform import ProxmoxConfig as Settings
from thems_jobs.errors import StepFailed, ThemsError, Unreachable
from thems_jobs.tls import create_context

# Calls that the client makes although no real response was recorded. Keep this short: tests/data/README.md.
UNVERIFIED = {
    "GET access/permissions?path&userid",  # only for a privilege-separated token; recorded without `userid`
}
# The same for an administrator's calls. The lab checks them against Proxmox's API schema.
UNVERIFIED_SETUP = {
    "PUT storage/*",  # was run on the real cluster, but not recorded
    "PUT access/roles/*",  # only if a role lacks a privilege
    "DELETE access/users/*/token/*",  # only before Proxmox VE 9.2, if the token's secret is lost
}
RECORD = 90000
UPID = next(str(one.body["data"]) for one in RECORDINGS if one.call == "POST nodes/*/qemu")
NEW: dict[str, Any] = {"name": "shop-web-3", "pool": "shop", "description": ""}

# For each public method, the call whose response it parses, and an example of its use.
USES: dict[str, tuple[str, Callable[[Proxmox], object]]] = {
    "fetch_version": ("GET version", Proxmox.fetch_version),
    "fetch_permissions": ("GET access/permissions?path", lambda p: p.fetch_permissions("/pool/shop")),
    "fetch_token": ("GET access/users?full", Proxmox.fetch_token),
    "list_pools": ("GET pools", Proxmox.list_pools),
    "list_bridges": ("GET nodes/*/network?type", lambda p: p.list_bridges("pve1", vnets=False)),
    "find_restricted_tags": ("GET cluster/options", lambda p: p.find_restricted_tags(["thems"])),
    "is_quorate": ("GET cluster/status", Proxmox.is_quorate),
    "fetch_backup_jobs": ("GET cluster/backup", Proxmox.fetch_backup_jobs),
    "fetch_ha_state": ("GET cluster/ha/resources", lambda p: p.fetch_ha_state(RECORD)),
    "fetch_resources": ("GET cluster/resources", Proxmox.fetch_resources),
    "fetch_storage": (
        "GET nodes/*/storage/*/status",
        lambda p: p.fetch_storage(Storage(name="ceph-vm", node="pve1", shared=True, active=False, free_mib=0)),
    ),
    "fetch_storage_history": (
        "GET nodes/*/storage/*/rrddata?timeframe",
        lambda p: p.fetch_storage_history(Storage(name="ceph-vm", node="pve1", shared=True, active=True, free_mib=0)),
    ),
    "is_node_reachable": ("GET nodes/*/qemu", lambda p: p.is_node_reachable("pve1")),
    "list_tasks": ("GET cluster/tasks", Proxmox.list_tasks),
    "is_cloning": ("GET cluster/tasks", Proxmox.is_cloning),
    "fetch_task": ("GET nodes/*/tasks/*/status", lambda p: p.fetch_task(UPID)),
    "fetch_config": ("GET nodes/*/qemu/*/config", lambda p: p.fetch_config("pve1", RECORD)),
    "is_running": ("GET nodes/*/qemu/*/status/current", lambda p: p.is_running("pve1", 1000)),
    "fetch_uptime_s": ("GET nodes/*/qemu/*/status/current", lambda p: p.fetch_uptime_s("pve1", 1000)),
    "read_guest_file": (
        "GET nodes/*/qemu/*/agent/file-read?file",
        lambda p: p.read_guest_file("pve2", 1102, "/etc/hostname"),
    ),
    "has_volume": ("GET nodes/*/storage/*/content", lambda p: p.has_volume("pve1", "local:import/a.qcow2")),
    "read_record": ("GET cluster/resources", Proxmox.read_record),
    "change_record": (
        "PUT nodes/*/qemu/*/config",
        lambda p: p.change_record(lambda record: set_claim(record, Claim("sale", {"web": 4}, 1.0, "a test"))),
    ),
    "clone": (
        "POST nodes/*/qemu/*/clone",
        lambda p: p.clone(TemplateImage("shop-web", 1199, "pve2", 0.0), vmid=1102, target_node="pve2", **NEW),
    ),
    "create": ("POST nodes/*/qemu", lambda p: p.create("pve1", 1018, options={}, **NEW)),
    "convert_to_template": ("POST nodes/*/qemu/*/template", lambda p: p.convert_to_template("pve1", 1018)),
    "configure": ("PUT nodes/*/qemu/*/config", lambda p: p.configure("pve1", 1018, "digest", {"cores": 1})),
    "resize": ("PUT nodes/*/qemu/*/resize", lambda p: p.resize("pve1", 1018, "scsi0", 4)),
    "start": ("POST nodes/*/qemu/*/status/start", lambda p: p.start("pve1", 1000)),
    "shutdown": ("POST nodes/*/qemu/*/status/shutdown", lambda p: p.shutdown("pve1", 1018, 90)),
    "destroy": ("DELETE nodes/*/qemu/*", lambda p: p.destroy("pve1", 1101)),
}
RETURNS = {method: TypeAdapter[Any](get_type_hints(getattr(Proxmox, method))["return"]) for method in USES}


@pytest.fixture
def replay(certificates: Path) -> Iterator[Replay]:
    with replaying(certificates) as server:
        yield server


@pytest.fixture
def base(tmp_path: Path, certificates: Path) -> Path:
    """A directory with the CA certificate and the secrets."""
    (tmp_path / "ca.pem").write_bytes((certificates / "ca.pem").read_bytes())
    (tmp_path / "token").write_text("secret")
    (tmp_path / "token").chmod(0o600)
    return tmp_path


def connect(base: Path, *endpoints: str) -> Proxmox:
    settings = Settings(
        endpoints=endpoints, token_id="thems@pve!jobs", token_file="token", pool="shop", record_vmid=RECORD,
        nodes=("pve1", "pve2", "pve3"), ca_file="ca.pem",
    )  # fmt: skip
    return Proxmox(settings, "shop", base, 10)


# Real responses


@pytest.mark.parametrize("recording", RECORDINGS, ids=lambda recording: f"{recording.line} {recording.call}")
def test_the_client_parses_a_real_response(recording: Recording, replay: Replay, base: Path) -> None:
    """Through each method that makes the call. A call that no method makes goes through the connection alone."""
    proxmox, data = connect(base, replay.url), recording.body["data"]
    replay.override(recording.call, recording.body, recording.status, recording.reason)

    def send() -> object:
        if recording.method == "GET":
            return proxmox._connection.read(recording.path, **recording.params)
        return proxmox._connection.write(recording.method, recording.path, recording.params)

    if recording.status != 200:
        with pytest.raises(ThemsError, match=re.escape(recording.reason.rstrip("."))):
            send()
        return
    assert send() == data
    for method, (call, use) in USES.items():
        if call == recording.call:
            check_types(use(proxmox), RETURNS[method])


def test_the_client_reads_the_right_values(replay: Replay, base: Path) -> None:
    proxmox = connect(base, replay.url)
    assert (proxmox.fetch_version(), proxmox.is_quorate(), proxmox.fetch_ha_state(RECORD)) == (
        "9.2.11",
        True,
        "stopped",
    )
    assert proxmox.fetch_token() == Token(separated=False, ends_at=0.0), "root@pam comes first, with `tokens: null`"
    resources = proxmox.fetch_resources()
    assert {name for name, node in resources.nodes.items() if node.online} == {"pve1", "pve2", "pve3"}
    assert [(vm.name, vm.lock, vm.memory_mib) for vm in resources.vms if vm.vmid == 1101] == [
        ("shop-web-2", "backup", 512)
    ]
    assert {task.user for task in proxmox.list_tasks()} == {"root@pam", "thems@pve!jobs"}
    assert proxmox.read_record()[0].seconds["await-clone"] == 9.5


def test_a_node_without_statistics_is_asked_for_its_size_and_its_storage(replay: Replay, base: Path) -> None:
    storage = {"type": "storage", "storage": "ceph-vm", "node": "pve1", "status": "unknown", "shared": 1}
    replay.override("GET cluster/resources", {"data": [{"type": "node", "node": "pve1", "status": "unknown"}, storage]})
    proxmox = connect(base, replay.url)
    resources = proxmox.fetch_resources()
    assert (resources.nodes["pve1"].cores, resources.nodes["pve1"].memory_mib) == (2, 25273536512 >> 20)
    found = proxmox.fetch_storage(resources.storages[0])
    assert found is not None
    assert (found.active, found.free_mib // 1024) == (True, 54)


def test_an_administrator_reads_the_right_values(replay: Replay, base: Path) -> None:
    admin = ProxmoxAdmin(replay.url, "root@pam", "secret", create_context(base / "ca.pem"))
    assert admin.list_members()[0] == Member("pve1", "192.0.2.201", is_online=True, is_local=True)
    assert admin.list_bridges("pve1") == (Bridge("vmbr0", "192.0.2.201/24", "192.0.2.1", ""),)
    assert admin.fetch_dns_servers("pve1") == ("127.0.0.1",)
    pem, custom_names = admin.fetch_certificates("pve1")
    assert (len(create_context(pem=pem).get_ca_certs()), custom_names) == (1, ())
    assert admin.fetch_role("ThemsLook") == {"Sys.Audit", "VM.Audit"}
    assert admin.list_users()["root@pam"] == frozenset()
    assert ("/pool/shop", "ThemsMachines") in admin.list_grants("thems@pve")
    assert admin.create_token("demo@pve", "jobs") == admin.regenerate_token("demo@pve", "jobs") != ""
    assert {*replay.calls} <= {recording.call for recording in RECORDINGS}


def test_a_lost_token_is_created_anew_where_proxmox_cannot_regenerate_it(replay: Replay, base: Path) -> None:
    unknown = {"regenerate": "property is not defined in schema and the schema does not allow additional properties"}
    replay.override(
        "PUT access/users/*/token/*", {"data": None, "errors": unknown}, 400, "Parameter verification failed."
    )
    replay.override("DELETE access/users/*/token/*", {"data": None})
    assert ProxmoxAdmin(replay.url, "root@pam", "secret", create_context(base / "ca.pem")).regenerate_token(
        "demo@pve", "jobs"
    )
    assert replay.calls[-2:] == ["DELETE access/users/*/token/*", "POST access/users/*/token/*"]


def test_no_password_is_sent_to_another_certificate_than_the_pinned_one(replay: Replay) -> None:
    with pytest.raises(Unreachable):
        ProxmoxAdmin(replay.url, "root@pam", "secret", create_context(), "AB:" * 31 + "AB")
    assert replay.calls == []


# Each call has a recorded response


def test_each_call_of_the_client_was_recorded(replay: Replay, base: Path) -> None:
    public = {name for name, _ in inspect.getmembers(Proxmox, inspect.isfunction) if not name.startswith("_")}
    assert public == set(USES), "each public method needs an entry in USES"
    for call, use in USES.values():
        before = len(replay.calls)
        use(connect(base, replay.url))
        assert call in replay.calls[before:]
    with pytest.raises(StepFailed, match="was not recorded"):
        connect(base, replay.url).fetch_permissions("/", "thems@pve")
    assert set(replay.calls) - {recording.call for recording in RECORDINGS} == UNVERIFIED


def find_calls(source: str) -> set[str]:
    """Return `METHOD path` for each API path in Python source. The method is `?` if no known function gets the path."""
    nodes = list(ast.walk(ast.parse(source)))
    parents = {child: node for node in nodes for child in ast.iter_child_nodes(node)}

    def find_methods(use: ast.AST) -> set[str]:
        parent = parents[use]
        if isinstance(parent, ast.Assign):  # follow the variable
            name, scope = ast.unparse(parent.targets[0]), ast.walk(parents[parent])
            loads = [n for n in scope if isinstance(n, ast.Name) and n.id == name and isinstance(n.ctx, ast.Load)]
            return {method for load in loads for method in find_methods(load)}
        if not isinstance(parent, ast.Call) or not isinstance(parent.func, ast.Attribute):
            return set()
        if parent.func.attr in ("write", "_write", "_start_task"):
            return {ast.unparse(parent.args[0]).strip("'")}
        return {"GET"} if parent.func.attr in ("read", "try_read", "_reading", "_first") else set()

    calls = set[str]()
    for node in nodes:
        if isinstance(node, ast.JoinedStr | ast.Constant) and not isinstance(parents[node], ast.JoinedStr):
            path = re.fullmatch(r"f?.((?:access|cluster|nodes|pools|storage)/\S+|pools|version).", ast.unparse(node))
            methods = find_methods(node) if path else set()
            if path and (methods or "/" in path[1]):  # a single word may be a key instead
                calls |= {name_call(method, path[1]) for method in methods or "?"}
    return calls


def test_each_call_in_the_source_was_recorded() -> None:
    """Also finds a call in a branch that the examples do not reach."""
    calls = {call for file in Path(package.__file__).parent.glob("*.py") for call in find_calls(file.read_text())}
    assert calls >= {call.partition("?")[0] for call, _ in USES.values()}, "this test looks for the wrong thing"
    known = {recording.call for recording in RECORDINGS} | UNVERIFIED | UNVERIFIED_SETUP
    assert calls - {call.partition("?")[0] for call in known} == set()


def test_a_call_in_the_source_has_its_method() -> None:
    source = 'self._write("DELETE", f"nodes/{node}/qemu", {}); path = "pools"; api.read(path); send("cluster/tasks")'
    assert find_calls(source) == {"DELETE nodes/*/qemu", "GET pools", "? cluster/tasks"}


# Damaged responses


@pytest.mark.parametrize("method", sorted(set(USES) - {"read_record", "is_cloning"}))  # these two parse nothing more
def test_a_damaged_response_is_parsed_or_an_error_that_names_the_call(method: str, replay: Replay, base: Path) -> None:
    (call, use), proxmox = USES[method], connect(base, replay.url)
    named = re.escape(call.partition("?")[0]).replace(r"\*", "[^/]+")
    data = next(recording.body["data"] for recording in RECORDINGS if recording.call == call)
    if call == "GET cluster/resources":  # one row of each type, and the one with most keys
        data = list({row["type"]: row for row in sorted(data, key=len)}.values())
    if method == "fetch_storage_history":
        data = [data[0], data[-1]]
    for what, damaged in damage(data):
        replay.override(call, {"data": damaged})
        proxmox._timed_out_at.clear()
        try:
            check_types(use(proxmox), RETURNS[method])
        except ThemsError as error:
            assert error.reference == "unexpected-response", what  # noqa: PT017 (either outcome is right)
            assert re.search(named, error.detail), what  # noqa: PT017


@pytest.mark.parametrize("method", ["clone", "create", "convert_to_template", "resize", "start", "shutdown", "destroy"])
def test_a_change_without_a_task_id_is_an_error(method: str, replay: Replay, base: Path) -> None:
    call, use = USES[method]
    replay.override(call, {"data": None})
    with pytest.raises(StepFailed, match=f"unexpected response to {call.split()[0]} nodes/.*found null"):
        use(connect(base, replay.url))


@pytest.mark.parametrize("body", [b"<html>Sign in</html>", b"[]", b"{}"])
def test_a_body_that_is_not_from_proxmox_names_the_call(body: bytes, replay: Replay, base: Path) -> None:
    replay.override("GET version", body)
    with pytest.raises(Unreachable, match="GET version"):
        connect(base, replay.url).fetch_version()


def test_an_html_page_is_not_json(replay: Replay, base: Path) -> None:
    replay.override("GET version", b"<html>Sign in</html>")
    with pytest.raises(Unreachable, match="is not JSON"):
        connect(base, replay.url).fetch_version()


@pytest.mark.parametrize(("status", "reason"), [(502, "Bad Gateway"), (404, "Not Found")])
def test_an_error_of_a_proxy_names_the_endpoint(status: int, reason: str, replay: Replay, base: Path) -> None:
    replay.override("GET cluster/status", b"<html>nginx</html>", status, reason)
    expected = rf"Proxmox API: 127.0.0.1:\d+ returned HTTP {status} for cluster/status: {reason}\. Check .* proxy"
    with pytest.raises(StepFailed, match=expected):
        connect(base, replay.url).is_quorate()


def override_expiry(replay: Replay, expire: object) -> None:
    user = {"userid": "thems@pve", "tokens": [{"tokenid": "jobs", "privsep": 0, "expire": expire}]}
    replay.override("GET access/users?full", {"data": [user]})


@pytest.mark.parametrize("value", [1830000000000, 1e18, -1e18, "nan", "inf"])
def test_an_impossible_time_is_unknown_or_an_error(value: object, replay: Replay, base: Path) -> None:
    proxmox = connect(base, replay.url)
    override_expiry(replay, value)
    assert proxmox.fetch_token() == Token(separated=False, ends_at=None)
    task = next(one.body["data"][0] for one in RECORDINGS if one.call == "GET cluster/tasks")
    for key in ("starttime", "endtime"):
        replay.override("GET cluster/tasks", {"data": [task | {key: value}]})
        with pytest.raises(ThemsError, match="GET cluster/tasks: expected a Unix time"):
            proxmox.list_tasks()


def test_a_damaged_cluster_status_does_not_prevent_the_choice_of_an_endpoint(replay: Replay, base: Path) -> None:
    replay.override("GET cluster/status", {"data": None})
    assert connect(base, replay.url, replay.url).fetch_version() == "9.2.11"


# Commands


def run_command(replay: Replay, base: Path, *arguments: str) -> tuple[int, Any]:
    """Run thems-jobs on the recorded cluster, with simulated VMs; return its exit code and its JSON."""
    document = yaml.safe_load(without_database())
    document["proxmox"] |= {"endpoints": [replay.url], "record_vmid": RECORD, "nodes": ["pve1", "pve2", "pve3"]}
    document["reach"] = {"simulated": "simulated"}
    document["timeouts"]["api_s"] = 60
    for number, tier in enumerate(document["tiers"].values(), 1):
        tier["template"] |= {"storage": "ceph-vm", "image": "local:import/debian-13-genericcloud-amd64.qcow2"}
        tier["network"] |= {"addresses": f"127.77.{number}.11-127.77.{number}.30", "gateway": "127.77.0.1"}
    document["balancing"]["vip"] = "127.77.0.10"
    (base / "platform.yaml").write_text(yaml.safe_dump(document, sort_keys=False))
    (base / "simulated").mkdir()
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", base / "ssh_key"], check=True)
    command = [sys.executable, "-c", "from thems_jobs.cli import main; main()", *arguments]
    done = subprocess.run(
        [*command, "--platform", "platform.yaml", "--json"], cwd=base, capture_output=True, text=True, check=False
    )
    assert done.stdout, done.stderr
    assert set(replay.calls) <= {recording.call for recording in RECORDINGS}
    return done.returncode, json.loads(done.stdout)


def test_doctor_checks_the_real_cluster(replay: Replay, base: Path) -> None:
    _, report = run_command(replay, base, "doctor")
    passed = {check["name"] for check in report if check["ok"]}
    assert {"version", "token expiry", "quorum", "privileges /pool/shop", "tags", f"record {RECORD}"} <= passed


def test_doctor_only_warns_if_it_cannot_read_the_expiry(replay: Replay, base: Path) -> None:
    replay.override("GET access/users?full", {"data": [None]})
    _, report = run_command(replay, base, "doctor")
    (check,) = [check for check in report if check["name"] == "token expiry"]
    assert (check["ok"], check["needed"]) == (False, False)
    assert "unexpected response to GET access/users" in check["measured"]


def test_doctor_only_warns_about_an_impossible_expiry(replay: Replay, base: Path) -> None:
    override_expiry(replay, 1e18)
    _, report = run_command(replay, base, "doctor")
    assert [(one["result"], one["needed"]) for one in report if one["name"] == "token expiry"] == [("unknown", False)]


def test_doctor_does_not_blame_the_token_for_damaged_resources(replay: Replay, base: Path) -> None:
    replay.override("GET cluster/resources", {"data": [None]})
    _, report = run_command(replay, base, "doctor")
    assert {check["name"] for check in report if not check["ok"]} & {"token", "cluster resources"} == {
        "cluster resources"
    }


@pytest.mark.parametrize("damaged", [(), ("GET access/users?full", "GET cluster/tasks")], ids=["real", "damaged"])
@pytest.mark.parametrize("command", ["status", "provision --dry-run"])
def test_a_command_observes_the_real_cluster_even_without_optional_information(
    command: str, damaged: tuple[str, ...], replay: Replay, base: Path
) -> None:
    for call in damaged:
        replay.override(call, {"data": [None]})
    code, report = run_command(replay, base, *command.split())
    if command == "status":
        assert code == 0
        assert "shop-balancer-1" in json.dumps(report)
        return
    assert ("repair", "shop-balancer-1") in {(one["kind"], one["machine"]) for one in report["plan"]["changes"]}
    # The configurations of two VMs and of the web template were not recorded, so these gates are closed.
    assert (code, {one["reference"] for one in report["refusals"]}) == (4, {"unmanaged-vm", "template-missing"})
