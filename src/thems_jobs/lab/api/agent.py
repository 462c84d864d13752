"""API handlers for the guest agent. Results are nested in `result`; without an agent, calls fail after 3 s."""

import base64
import binascii
import itertools
import threading
from dataclasses import dataclass, field
from typing import Any

from thems_jobs.lab.api.cluster import Call
from thems_jobs.lab.api.errors import make_server_error
from thems_jobs.lab.api.power import is_agent_enabled, ping_agent
from thems_jobs.lab.hypervisor import GuestError

EXEC_ERROR_WAIT_S = 1.0  # time allowed for detecting a missing executable
OUTPUT_BYTES = 16 * 1024 * 1024


@dataclass
class Execution:
    """A command started in a guest."""

    ended: threading.Event = field(default_factory=threading.Event)
    result: tuple[int, bytes, bytes] | None = None
    error: str | None = None


# Keyed by (VMID, PID). PIDs are never reused, so results cannot be mixed up.
_executions: dict[tuple[int, int], Execution] = {}
_pids = itertools.count(1000)


def _check_agent(call: Call) -> None:
    vm = call.vm
    if "agent" not in vm.values:
        raise make_server_error("No QEMU guest agent configured")
    if not call.cluster.guests.is_running(vm.vmid):
        raise make_server_error(f"VM {vm.vmid} is not running")
    if not is_agent_enabled(vm.values) or not ping_agent(call.cluster, vm):
        raise make_server_error("QEMU guest agent is not running")


def ping(call: Call) -> dict[str, Any]:
    """POST agent/ping."""
    _check_agent(call)
    return {"result": {}}


def get_network_interfaces(call: Call) -> dict[str, Any]:
    """GET agent/network-get-interfaces."""
    _check_agent(call)
    return {"result": _call_agent(lambda: call.cluster.hypervisor.list_guest_interfaces(call.vmid))}


def get_host_name(call: Call) -> dict[str, Any]:
    """GET agent/get-host-name."""
    return {"result": {"host-name": _output(call, ["hostname"]).strip()}}


def get_time(call: Call) -> dict[str, Any]:
    """GET agent/get-time: return Unix time in nanoseconds."""
    return {"result": int(_output(call, ["date", "+%s%N"]))}


def get_os_info(call: Call) -> dict[str, Any]:
    """GET agent/get-osinfo."""
    _check_agent(call)
    content = _call_agent(lambda: call.cluster.hypervisor.read_guest_file(call.vmid, "/etc/os-release")).decode()
    known = dict(line.split("=", 1) for line in content.splitlines() if "=" in line)
    names = {"id": "ID", "name": "NAME", "pretty-name": "PRETTY_NAME", "version": "VERSION", "version-id": "VERSION_ID"}
    return {"result": {key: known[name].strip('"') for key, name in names.items() if name in known}}


def run_command(call: Call) -> dict[str, Any]:
    """POST agent: run the agent command named by the parameter `command`."""
    known = {
        "ping": ping,
        "network-get-interfaces": get_network_interfaces,
        "get-host-name": get_host_name,
        "get-time": get_time,
        "get-osinfo": get_os_info,
        "shutdown": shutdown,
    }
    name = call.params["command"]
    if name not in known:
        _check_agent(call)
        raise make_server_error(f"Agent error: Command {name} has been disabled")
    return known[name](call)


def shutdown(call: Call) -> dict[str, Any]:
    """POST agent command=shutdown."""
    _check_agent(call)
    call.cluster.guests.request_shutdown(call.vmid)
    return {"result": {}}


def execute(call: Call) -> dict[str, Any]:
    """POST agent/exec: start a command and return its PID. A missing executable fails immediately."""
    _check_agent(call)
    argv, stdin = call.params["command"], call.params.get("input-data", "").encode()
    execution = Execution()

    def run() -> None:
        try:
            execution.result = call.cluster.hypervisor.exec_in_guest(call.vmid, argv, stdin)
        except GuestError as error:
            execution.error = str(error)
        execution.ended.set()

    threading.Thread(target=run, name=f"exec-{call.vmid}", daemon=True).start()
    execution.ended.wait(EXEC_ERROR_WAIT_S)
    if execution.error is not None:
        raise make_server_error(f"Agent error: {execution.error}")
    pid = next(_pids)
    _executions[call.vmid, pid] = execution
    return {"pid": pid}


def get_exec_status(call: Call) -> dict[str, Any]:
    """GET agent/exec-status: the result can be fetched once."""
    _check_agent(call)
    key = (call.vmid, call.params["pid"])
    execution = _executions.get(key)
    if execution is None:
        raise make_server_error("Agent error: Invalid parameter 'pid'")
    if not execution.ended.is_set():
        return {"exited": 0}
    del _executions[key]
    if execution.result is None:
        return {"exited": 1, "signal": 9}
    code, out, err = execution.result
    status: dict[str, Any] = {"exited": 1, "exitcode": code}
    for name, data in (("out", out), ("err", err)):
        if data:
            status[f"{name}-data"] = data[:OUTPUT_BYTES].decode(errors="replace")
        if len(data) > OUTPUT_BYTES:
            status[f"{name}-truncated"] = 1
    return status


def read_file(call: Call) -> dict[str, Any]:
    """GET agent/file-read."""
    _check_agent(call)
    content = _call_agent(lambda: call.cluster.hypervisor.read_guest_file(call.vmid, call.params["file"]))
    offset, count = call.params.get("offset", 0), call.params.get("count", OUTPUT_BYTES)
    part = content[offset : offset + count]
    text = part.decode(errors="replace") if call.params.get("decode", 1) else base64.b64encode(part).decode()
    truncated = {"truncated": 1} if offset + count < len(content) else {}
    return {"content": text, "bytes-read": len(part), **truncated}


def write_file(call: Call) -> None:
    """POST agent/file-write."""
    _check_agent(call)
    content = call.params["content"].encode()
    if not call.params.get("encode", 1):
        try:
            content = base64.b64decode(content, validate=True)
        except binascii.Error as error:
            raise make_server_error("Agent error: failed to write file: invalid base64") from error
    _call_agent(lambda: call.cluster.hypervisor.write_guest_file(call.vmid, call.params["file"], content))


def _output(call: Call, argv: list[str]) -> str:
    _check_agent(call)
    code, out, err = _call_agent(lambda: call.cluster.hypervisor.exec_in_guest(call.vmid, argv, b""))
    if code != 0:
        raise make_server_error(f"Agent error: {err.decode(errors='replace')}")
    return str(out.decode())


def _call_agent(operation: Any) -> Any:
    try:
        return operation()
    except GuestError as error:
        raise make_server_error(f"Agent error: {error}") from error
