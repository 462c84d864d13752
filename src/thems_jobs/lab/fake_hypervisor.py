"""A lab without machines, for computers that cannot make any. Its API answers as always; notes say what runs."""

from dataclasses import dataclass
from pathlib import Path

from thems_jobs.lab.hypervisor import FakeHypervisor, GuestSpec


@dataclass
class FileHypervisor(FakeHypervisor):
    """Keeps a note for each guest that runs, with its address as its name. Nothing else answers there."""

    notes: Path = Path()

    def start(self, spec: GuestSpec, disk: Path) -> None:
        """Start the guest, and write its note."""
        super().start(spec, disk)
        for cidr in spec.addresses:
            note = self.notes / cidr.partition("/")[0]
            new = note.with_name(f".{note.name}")  # nobody reads half a note
            new.write_text("{}")
            new.rename(note)

    def kill(self, vmid: int) -> None:
        """Power off hard, and remove the note."""
        self._remove_file(vmid)
        super().kill(vmid)

    def shutdown(self, vmid: int) -> None:
        """Power off, and remove the note."""
        self._remove_file(vmid)
        super().shutdown(vmid)

    def _remove_file(self, vmid: int) -> None:
        for cidr in self.get_spec(vmid).addresses if self.is_running(vmid) else ():
            (self.notes / cidr.partition("/")[0]).unlink(missing_ok=True)
