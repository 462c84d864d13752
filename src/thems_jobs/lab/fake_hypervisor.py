"""The hypervisor of a simulated lab, for hosts that cannot run VMs. Files represent the running VMs."""

import json
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from thems_jobs.lab.hypervisor import FakeHypervisor, GuestSpec


@dataclass
class FileHypervisor(FakeHypervisor):
    """A fake hypervisor that keeps a file in `notes` for each running guest, named after its IP address."""

    notes: Path = Path()

    def start(self, spec: GuestSpec, disk: Path) -> None:
        """Start the guest and write its file."""
        super().start(spec, disk)
        for cidr in spec.addresses:
            note = self.notes / cidr.partition("/")[0]
            new = note.with_name(f".{note.name}")  # readers never see a partial file
            new.write_text("{}")
            new.rename(note)

    def ping_agent(self, vmid: int) -> bool:
        """Return whether the agent responds. The guest's file says if it has been installed since the start."""
        with suppress(KeyError, IndexError, FileNotFoundError):  # it is off or frozen, or has no IP address
            if json.loads((self.notes / self.get_spec(vmid).addresses[0].partition("/")[0]).read_text()).get("agent"):
                self.install_agent(vmid)
        return super().ping_agent(vmid)

    def kill(self, vmid: int) -> None:
        """Power the guest off hard and remove its file."""
        self._remove_file(vmid)
        super().kill(vmid)

    def shutdown(self, vmid: int) -> None:
        """Shut the guest down and remove its file."""
        self._remove_file(vmid)
        super().shutdown(vmid)

    def freeze(self, vmid: int, frozen: bool) -> None:
        """Freeze or resume the guest. A frozen one does not respond, so its file is hidden."""
        super().freeze(vmid, frozen)
        for cidr in self.get_spec(vmid).addresses:
            note = self.notes / cidr.partition("/")[0]
            hidden = note.with_name(f".{note.name}.frozen")
            source, target = (note, hidden) if frozen else (hidden, note)
            if source.exists():
                source.rename(target)

    def _remove_file(self, vmid: int) -> None:
        for cidr in self.get_spec(vmid).addresses if self.is_running(vmid) else ():
            (self.notes / cidr.partition("/")[0]).unlink(missing_ok=True)
