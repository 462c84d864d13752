"""API handlers for power operations. All run as tasks. A successful start does not mean that the guest has booted."""

import re
import threading
import time
from collections.abc import Callable
from functools import partial

from thems_jobs.lab.api.access import ROOT
from thems_jobs.lab.api.cloudinit import build_seed
from thems_jobs.lab.api.cluster import Call, Cluster
from thems_jobs.lab.api.configs import Values, Vm
from thems_jobs.lab.api.errors import ApiError, make_server_error
from thems_jobs.lab.api.tasks import Task
from thems_jobs.lab.api.values import (
    count_cores,
    find_boot_disk,
    format_drive,
    get_memory_mib,
    has_cloudinit_drive,
    parse_addresses,
    parse_drives,
    parse_nics,
)
from thems_jobs.lab.hypervisor import GuestError, GuestSpec

SHUTDOWN_S = 60
POLL_S = 0.25


def get_current_status(call: Call) -> Values:
    """GET status/current: return the live state, which lists show only after a delay."""
    vm = call.vm
    status = call.cluster.stats.describe_on_node(vm)
    status |= {"qmpstatus": status["status"], "ha": {"managed": int(_under_ha(call))}}
    if status["status"] == "running":
        memory = status["maxmem"]
        status |= {
            "running-qemu": "10.1.2", "running-machine": "pc-i440fx-10.1+pve0", "proxmox-support": {},
            "balloon": memory, "ballooninfo": {"actual": memory, "max_mem": memory}, "diskread": 0, "diskwrite": 0,
        }  # fmt: skip
    if is_agent_enabled(vm.values):
        status["agent"] = 1
    return status


def is_agent_enabled(values: Values) -> bool:
    """Return whether the guest agent is enabled in the config."""
    return bool(re.match(r"(?:enabled=)?(?:1|on|yes|true)\b", str(values.get("agent", "0"))))


def start(call: Call) -> str:
    """POST start."""
    cluster, vmid, node, skiplock = call.cluster, call.vmid, call.node, call.check_skiplock()

    def work(task: Task) -> None:
        start_vm(cluster, vmid, node, task, skiplock=skiplock)

    return _request_ha_state(call, "hastart", "started", work) if _under_ha(call) else call.fork("qmstart", vmid, work)


def start_vm(cluster: Cluster, vmid: int, node: str, task: Task, *, skiplock: bool = False) -> None:
    """Apply pending changes and power the VM on. Raise a 500 with the reason on failure."""
    with cluster.lock_vm(vmid, log=task.log):
        vm = cluster.configs.get(vmid, node)
        if vm.is_template:
            raise make_server_error("you can't start a vm if it's a template")
        if not skiplock:
            vm.check_lock()
        if cluster.guests.is_running(vmid):
            raise make_server_error(f"VM {vmid} already running")
        vm = cluster.configs.save(vm.apply_pending())
        vm = _with_cloudinit_written(cluster, vm)
        _check_hardware(cluster, vm, task)
        switch_on(cluster, vm, task)


def _with_cloudinit_written(cluster: Cluster, vm: Vm) -> Vm:
    """Add the size to a starting VM's cloud-init drive, which Proxmox writes at this point."""
    drives = {option: drive for option, drive in parse_drives(vm.values).items() if "cloudinit" in drive["file"]}
    sizes = {option: format_drive({**drive, "size": "4M"}) for option, drive in drives.items() if "size" not in drive}
    return cluster.configs.change(vm, **sizes) if sizes else vm


def _under_ha(call: Call) -> bool:
    return f"vm:{call.vmid}" in call.cluster.ha


def _request_ha_state(call: Call, kind: str, state: str, action: Callable[[Task], None]) -> str:
    """Start a task that only requests an HA state. HA starts or stops the VM `ha_s` later."""
    cluster, vmid, node, sid = call.cluster, call.vmid, call.node, f"vm:{call.vmid}"

    def later() -> None:
        time.sleep(cluster.latencies.ha_s)
        cluster.tasks.fork(node, "qmstart" if state == "started" else "qmshutdown", vmid, ROOT, action)

    def work(task: Task) -> None:
        cluster.change_ha(sid, {**cluster.ha[sid], "state": state})
        task.log(f"Requesting HA {state.removesuffix('ed').removesuffix('p')} for VM {vmid}")
        threading.Thread(target=later, name=f"ha-{vmid}", daemon=True).start()

    return call.fork(kind, vmid, work)


def start_after_boot(cluster: Cluster, node: str) -> None:
    """Start the VMs with `onboot` on a node that has just booted, except those managed by HA."""
    for vm in cluster.configs.list_all():
        if vm.node == node and int(vm.values.get("onboot", 0)) and f"vm:{vm.vmid}" not in cluster.ha:
            cluster.tasks.fork(node, "qmstart", vm.vmid, ROOT, partial(start_vm, cluster, vm.vmid, node))


def _check_hardware(cluster: Cluster, vm: Vm, task: Task) -> None:
    node = cluster.settings.find_node(vm.node)
    for nic in parse_nics(vm.values).values():
        bridge = nic.get("bridge")
        if node and bridge and bridge not in (*node.bridges, *cluster.settings.vnets):
            raise make_server_error(f"bridge '{bridge}' does not exist")
    for drive in parse_drives(vm.values).values():
        if ":" in drive["file"]:
            cluster.volumes.get(drive["file"], vm.node)
    if node and get_memory_mib(vm.values) > node.memory_gib * 1024:
        task.log("kvm: cannot set up guest memory 'pc.ram': Cannot allocate memory")
        raise make_server_error("start failed: QEMU exited with code 1")


def switch_on(cluster: Cluster, vm: Vm, task: Task) -> None:
    """Start the guest with the hardware and cloud-init data of its config."""
    volid = find_boot_disk(vm.values)
    volume = cluster.volumes.find(volid, vm.node) if volid else None
    boots = volume is not None and not volume.blank
    if has_cloudinit_drive(vm.values):
        task.log("generating cloud-init ISO")
    disk = cluster.volumes.get_path(volume) if boots and volume else None
    try:
        cluster.guests.power_on(vm, _build_guest_spec(cluster, vm, volume.size if volume else 0), disk)
    except GuestError as error:
        task.log(str(error))
        raise make_server_error("start failed: QEMU exited with code 1") from error


def _build_guest_spec(cluster: Cluster, vm: Vm, disk_bytes: int) -> GuestSpec:
    """Return the guest settings of a config. Without a cloud-init drive, there is no IP address, user or key."""
    values = vm.values
    nic = next(iter(parse_nics(values).values()), {})
    initialised = has_cloudinit_drive(values)
    addresses, gateway = parse_addresses(values) if initialised else ((), None)
    return GuestSpec(
        vmid=vm.vmid,
        name=values.get("name", f"VM{vm.vmid}"),
        cores=count_cores(values),
        memory_mib=get_memory_mib(values),
        addresses=addresses,
        gateway=gateway,
        mac=nic.get("macaddr", ""),
        seed=build_seed(cluster, vm, values) if initialised else {},
        disk_bytes=disk_bytes,
    )


def _is_running_on_node(cluster: Cluster, vmid: int, node: str) -> bool:
    vm = cluster.configs.find(vmid)
    if vm is None or vm.node != node:
        raise make_server_error(f"unable to find configuration file for VM {vmid} on node '{node}'")
    return cluster.guests.is_running(vmid)


def stop(call: Call) -> str:
    """POST stop: power the VM off hard."""
    cluster, vmid, node, skiplock = call.cluster, call.vmid, call.node, call.check_skiplock()
    overrule = call.params.get("overrule-shutdown")

    def work(task: Task) -> None:
        if overrule:
            for other in cluster.tasks.list_active():
                if other.kind == "qmshutdown" and other.subject == str(vmid):
                    other.stop()
        with cluster.lock_vm(vmid, log=task.log):
            if not _is_running_on_node(cluster, vmid, node):
                return
            if not skiplock:
                cluster.configs.get(vmid, node).check_lock()
            cluster.guests.power_off(vmid)
        _clean_up_later(cluster, vmid, node)

    return _request_ha_state(call, "hastop", "stopped", work) if _under_ha(call) else call.fork("qmstop", vmid, work)


def shutdown(call: Call) -> str:
    """POST shutdown: request a clean shutdown and wait. On timeout, power off hard only with forceStop."""
    cluster, vmid, node, skiplock = call.cluster, call.vmid, call.node, call.check_skiplock()
    timeout_s, force = call.params.get("timeout", SHUTDOWN_S), bool(call.params.get("forceStop"))

    def work(task: Task) -> None:
        with cluster.lock_vm(vmid, log=task.log):
            if not _is_running_on_node(cluster, vmid, node):
                return
            if not skiplock:
                cluster.configs.get(vmid, node).check_lock()
            _wait_until_off(cluster, vmid, task, timeout_s, force=force)
        _clean_up_later(cluster, vmid, node)

    return (
        _request_ha_state(call, "hastop", "stopped", work) if _under_ha(call) else call.fork("qmshutdown", vmid, work)
    )


def _wait_until_off(cluster: Cluster, vmid: int, task: Task, timeout_s: float, *, force: bool) -> None:
    vm = cluster.configs.find(vmid)
    if vm and is_agent_enabled(vm.values):
        ping_agent(cluster, vm)
    cluster.guests.request_shutdown(vmid)
    deadline = time.monotonic() + timeout_s
    while cluster.guests.is_running(vmid):
        if time.monotonic() > deadline:
            if not force:
                raise make_server_error("VM quit/powerdown failed - got timeout")
            task.log("VM quit/powerdown failed - terminating now with SIGTERM")
            cluster.guests.power_off(vmid)
            return
        task.sleep(POLL_S)


def ping_agent(cluster: Cluster, vm: Vm) -> bool:
    """Return whether the agent responds to a ping. A failure takes the full timeout."""
    deadline = time.monotonic() + cluster.settings.agent_wait_s
    while not cluster.guests.is_agent_up(vm):
        if time.monotonic() > deadline or not cluster.guests.is_running(vm.vmid):
            return False
        time.sleep(POLL_S)
    return True


def reboot(call: Call) -> str:
    """POST reboot: shutdown, then a start by the cleanup hook, which applies pending changes."""
    cluster, vmid, node = call.cluster, call.vmid, call.node
    _check_running(call)
    timeout_s = call.params.get("timeout", SHUTDOWN_S)

    def work(task: Task) -> None:
        with cluster.lock_vm(vmid, log=task.log):
            cluster.configs.get(vmid, node).check_lock()
            _wait_until_off(cluster, vmid, task, timeout_s, force=False)
        _clean_up_later(cluster, vmid, node, start_again=True)

    return call.fork("qmreboot", vmid, work)


def reset(call: Call) -> str:
    """POST reset: reset the VM without applying pending changes."""
    cluster, vmid, node, skiplock = call.cluster, call.vmid, call.node, call.check_skiplock()
    _check_running(call)

    def work(task: Task) -> None:
        with cluster.lock_vm(vmid, log=task.log):
            vm = cluster.configs.get(vmid, node)
            if not skiplock:
                vm.check_lock()
            cluster.guests.power_off(vmid)
            switch_on(cluster, vm, task)

    return call.fork("qmreset", vmid, work)


def _check_running(call: Call) -> None:
    vm = call.vm
    if not call.cluster.guests.is_running(vm.vmid):
        raise make_server_error(f"VM {vm.vmid} not running")


def _clean_up_later(cluster: Cluster, vmid: int, node: str, *, start_again: bool = False) -> None:
    """Imitate `qm cleanup`, which runs after a guest exits. If the guest was restarted in the meantime, it waits for
    another exit while holding the VM's lock."""

    def clean_up() -> None:
        time.sleep(cluster.settings.cleanup_delay_s)
        try:
            with cluster.lock_vm(vmid):
                deadline = time.monotonic() + cluster.settings.cleanup_hold_s
                while cluster.guests.is_running(vmid) and time.monotonic() < deadline:
                    time.sleep(POLL_S)
        except ApiError:
            return  # like the real hook, which only writes this to the system log
        if start_again:
            cluster.tasks.fork(node, "qmstart", vmid, ROOT, lambda task: start_vm(cluster, vmid, node, task))

    threading.Thread(target=clean_up, name=f"cleanup-{vmid}", daemon=True).start()
