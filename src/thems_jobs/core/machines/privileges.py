"""The minimal Proxmox privileges of thems-jobs, with scope and reason. See docs/reference/proxmox.md.

Names and paths are those of Proxmox VE 9, where VM.Monitor was replaced by VM.GuestAgent.*.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from thems_jobs.core.schema.platform import Platform


@dataclass(frozen=True)
class Grant:
    """A Proxmox role, the scope on which it is granted, and its privileges with the reason for each."""

    role: str
    where: str
    privileges: dict[str, str]


AUDIT = Grant(
    "ThemsLook",
    "the cluster",
    {
        "Sys.Audit": "read node status and size, quorum and task durations",
        "VM.Audit": "detect VMID and name conflicts, compute free node capacity, read VM configurations",
    },
)
MACHINES = Grant(
    "ThemsMachines",
    "the pool",
    {
        "Pool.Audit": "check that the pool exists",
        "VM.Allocate": "create and destroy VMs, and convert them to templates",
        "VM.Clone": "clone the templates, which are in the pool too",
        "VM.Config.CPU": "set cores",
        "VM.Config.Disk": "attach and resize the disks of templates",
        "VM.Config.HWType": "give templates a serial console and a disk controller",
        "VM.Config.Memory": "set memory",
        "VM.Config.Network": "attach VMs to the bridge; set their IP address, user and SSH key",
        "VM.Config.Options": "set tags, description, protection, guest agent and start at boot; write the record",
        "VM.GuestAgent.FileRead": "read a new VM's SSH host key before the first connection",
        "VM.PowerMgmt": "start and shut down VMs",
    },
)
STORAGE = Grant(
    "ThemsStorage",
    "the storages of the templates",
    {
        "Datastore.AllocateSpace": "create the disks of templates and VMs",
        "Datastore.Audit": "read free space",
    },
)
IMAGES = Grant(
    "ThemsImages", "the storages of the images", {"Datastore.Audit": "import the images that templates are built from"}
)
BRIDGES = Grant("ThemsBridges", "the bridges and vnets", {"SDN.Use": "attach VMs to the bridge"})
LOCAL_ZONE = "localnetwork"  # the zone of plain bridges, which are not vnets of Proxmox's SDN
ROLE = (AUDIT, MACHINES, STORAGE, IMAGES, BRIDGES)


def list_granted_paths(platform: Platform) -> Iterator[tuple[str, Grant]]:
    """Yield each ACL path on which the platform needs a role, with that role."""
    yield "/", AUDIT
    yield f"/pool/{platform.proxmox.pool}", MACHINES
    tiers = platform.tiers.values()
    storages = sorted({tier.template.storage for tier in tiers})
    images = {tier.template.image.partition(":")[0] for tier in tiers if tier.template.image}
    for storage in storages:
        yield f"/storage/{storage}", STORAGE
    for storage in sorted(images.difference(storages)):
        yield f"/storage/{storage}", IMAGES
    for zone, bridge in sorted({(tier.network.zone or LOCAL_ZONE, tier.network.bridge) for tier in tiers}):
        yield f"/sdn/zones/{zone}/{bridge}", BRIDGES


def build_setup_commands(platform: Platform) -> list[str]:
    """Return the commands that an administrator runs once, on any node, to give thems-jobs access."""
    user, _, token = platform.proxmox.token_id.partition("!")
    lines = [f"pveum pool add {platform.proxmox.pool}"]
    lines += [f'pveum role add {grant.role} --privs "{" ".join(sorted(grant.privileges))}"' for grant in ROLE]
    lines.append(f"pveum user add {user}")
    lines += [
        f"pveum acl modify {path} --users {user} --roles {grant.role}" for path, grant in list_granted_paths(platform)
    ]
    lines += [
        f"pveum user token add {user} {token} --privsep 0",
        format_record_command(platform),
        format_ha_command(platform),
    ]
    return lines


def format_privsep_command(platform: Platform) -> str:
    """Return the command that gives the API token all privileges of its user."""
    user, _, token = platform.proxmox.token_id.partition("!")
    return f"pveum user token modify {user} {token} --privsep 0"


def no_expiry_command(token_id: str) -> str:
    """Return the command that removes the expiry date of an API token and its user."""
    user, _, token = token_id.partition("!")
    return f"pveum user token modify {user} {token} --expire 0 && pveum user modify {user} --expire 0"


def format_record_command(platform: Platform) -> str:
    """Return the command that creates the record VM, which has no disk and is never started."""
    proxmox = platform.proxmox
    return f"qm create {proxmox.record_vmid} --name {platform.name}-record --pool {proxmox.pool} --memory 16"


def format_ha_command(platform: Platform) -> str:
    """Return the command that makes Proxmox HA move the record VM if its node fails."""
    return f"ha-manager add vm:{platform.proxmox.record_vmid} --state stopped"
