"""The guests' power state and agents: the hypervisor, with latencies and faults applied."""

import contextlib
import threading
import time
from pathlib import Path

from thems_jobs.lab.api.configs import Vm
from thems_jobs.lab.api.settings import Latencies
from thems_jobs.lab.faults import Faults
from thems_jobs.lab.hypervisor import GuestError, GuestSpec, Hypervisor


class Guests:
    """The guests' power state. A guest also counts as running during a delayed or hung boot."""

    def __init__(self, hypervisor: Hypervisor, latencies: Latencies, faults: Faults) -> None:
        self._hypervisor = hypervisor
        self._latencies = latencies
        self._faults = faults
        self._lock = threading.RLock()
        self._booting: dict[int, threading.Event] = {}  # set if powered off during the boot
        self._since: dict[int, float] = {}

    def power_on(self, vm: Vm, spec: GuestSpec | None, disk: Path | None) -> None:
        """Start the guest. Without a boot disk, or with a boot fault, it is powered on but never boots."""
        cut = threading.Event()
        with self._lock:
            self._since[vm.vmid] = time.time()
            self._booting[vm.vmid] = cut
        if spec is None or disk is None or self._faults.take_boot_fault(vm.vmid, vm.values.get("name", "")):
            return
        if self._latencies.boot_s > 0:
            threading.Thread(target=self._boot_slowly, args=(spec, disk, cut), daemon=True).start()
            return
        try:
            self._boot(spec, disk, cut)
        except GuestError:
            self._cancel_boot(vm.vmid)
            raise

    def _boot_slowly(self, spec: GuestSpec, disk: Path, cut: threading.Event) -> None:
        if not cut.wait(self._latencies.boot_s):
            with contextlib.suppress(GuestError):  # the VM stays powered on without booting
                self._boot(spec, disk, cut)

    def _boot(self, spec: GuestSpec, disk: Path, cut: threading.Event) -> None:
        self._hypervisor.start(spec, disk)
        with self._lock:
            if cut.is_set():
                self._hypervisor.kill(spec.vmid)
            else:
                self._booting.pop(spec.vmid, None)

    def power_off(self, vmid: int) -> None:
        """Power the guest off hard."""
        self._cancel_boot(vmid)
        self._hypervisor.kill(vmid)

    def request_shutdown(self, vmid: int) -> None:
        """Request a clean shutdown. A guest that has not booted ignores it."""
        if vmid not in self._booting:
            self._hypervisor.shutdown(vmid)

    def is_running(self, vmid: int) -> bool:
        """Return whether the guest is powered on."""
        return vmid in self._booting or self._hypervisor.is_running(vmid)

    def get_uptime_s(self, vmid: int) -> int:
        """Return the seconds since power-on (or since the API first saw it running); 0 if it is off."""
        if not self.is_running(vmid):
            self._since.pop(vmid, None)
            return 0
        return int(time.time() - self._since.setdefault(vmid, time.time()))

    def get_memory_used(self, vmid: int) -> int:
        """Return the guest's memory use in bytes."""
        return 0 if vmid in self._booting else self._hypervisor.get_memory_used(vmid)

    def is_agent_up(self, vm: Vm) -> bool:
        """Return whether the agent responds to guest-ping."""
        if vm.vmid in self._booting or self._faults.is_silent(vm.vmid, vm.values.get("name", "")):
            return False
        return self._hypervisor.ping_agent(vm.vmid)

    def _cancel_boot(self, vmid: int) -> None:
        with self._lock:
            cut = self._booting.pop(vmid, None)
            if cut:
                cut.set()
