"""The Proxmox VE API. The only package that uses proxmoxer."""

from thems_jobs.clients.proxmox.cluster import Proxmox
from thems_jobs.clients.proxmox.responses import Resources, Task, VmConfig, VmRow

__all__ = ["Proxmox", "Resources", "Task", "VmConfig", "VmRow"]
