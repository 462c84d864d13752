"""What thems-jobs may do on a cluster: exactly the privileges that it needs, where and why. See docs/proxmox-role.md.

Names and paths are those of Proxmox VE 9, where VM.Monitor was replaced by VM.GuestAgent.*.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from thems_jobs.core.schema.platform import Platform


@dataclass(frozen=True)
class Grant:
    """A role, where it is granted, and its privileges with the reason for each."""

    role: str
    where: str
    privileges: dict[str, str]


AUDIT = Grant(
    "ThemsLook",
    "the whole cluster",
    {
        "Sys.Audit": "see which nodes are online, their size, whether there is quorum, how long tasks take",
        "VM.Audit": "see which VMs have our ids or names, and how full nodes are; read our machines' configuration",
    },
)
MACHINES = Grant(
    "ThemsMachines",
    "the pool",
    {
        "Pool.Audit": "see whether the pool exists",
        "VM.Allocate": "create and remove machines, and convert them to templates",
        "VM.Clone": "clone the templates, which are in the pool too",
        "VM.Config.CPU": "set cores",
        "VM.Config.Disk": "give templates their disk and enlarge it",
        "VM.Config.HWType": "give templates a serial console and a disk controller",
        "VM.Config.Memory": "set memory",
        "VM.Config.Network": "attach machines to the bridge; set their address, account and SSH key",
        "VM.Config.Options": "set tags, description, protection, guest agent and start at boot; write the record",
        "VM.GuestAgent.FileRead": "read a new machine's SSH host key before the first connection",
        "VM.PowerMgmt": "start machines and shut them down",
    },
)
STORAGE = Grant(
    "ThemsStorage",
    "the storages of the templates",
    {
        "Datastore.AllocateSpace": "create the disks of templates and machines",
        "Datastore.Audit": "see free space",
    },
)
IMAGES = Grant(
    "ThemsImages", "the storages of the images", {"Datastore.Audit": "import the images that templates are built from"}
)
BRIDGES = Grant("ThemsBridges", "the bridges and vnets", {"SDN.Use": "attach machines to the bridge"})
LOCAL_ZONE = "localnetwork"  # the zone of plain bridges, which are not vnets of Proxmox's SDN
ROLE = (AUDIT, MACHINES, STORAGE, IMAGES, BRIDGES)


def list_granted_paths(platform: Platform) -> Iterator[tuple[str, Grant]]:
    """Given a platform, return every access control path on which a role is needed, with that role."""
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
    """Given a platform, return the commands that an administrator runs once, on any node, to give us access."""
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
    """Given a platform, return the command that gives its token all privileges of its user."""
    user, _, token = platform.proxmox.token_id.partition("!")
    return f"pveum user token modify {user} {token} --privsep 0"


def no_expiry_command(token_id: str) -> str:
    """Given a token's id, return the command that lets it and its user never expire."""
    user, _, token = token_id.partition("!")
    return f"pveum user token modify {user} {token} --expire 0 && pveum user modify {user} --expire 0"


def format_record_command(platform: Platform) -> str:
    """Given a platform, return the command that creates its record VM: no disk, never started."""
    proxmox = platform.proxmox
    return f"qm create {proxmox.record_vmid} --name {platform.name}-record --pool {proxmox.pool} --memory 16"


def format_ha_command(platform: Platform) -> str:
    """Given a platform, return the command that has HA move its record VM if the node dies."""
    return f"ha-manager add vm:{platform.proxmox.record_vmid} --state stopped"
