"""VM config options: the privileges that they require, and which ones are hot-pluggable."""

import re
import subprocess
from urllib.parse import unquote

from thems_jobs.lab.api.access import ROOT
from thems_jobs.lab.api.cluster import Call
from thems_jobs.lab.api.configs import Values
from thems_jobs.lab.api.errors import make_permission_error, make_server_error
from thems_jobs.lab.api.values import CLOUD_INIT, DRIVE, normalize_tags, parse_drive, parse_nic

CPU = {"cores", "sockets", "cpu", "cpulimit", "cpuunits", "numa", "vcpus", "affinity", "smp"}
MEMORY = {"memory", "balloon", "shares", "hugepages", "keephugepages", "allow-ksm"}
ROOT_ONLY = {"args", "lock", "hookscript", "vmstate"}
GENERAL = {
    "name", "description", "onboot", "ostype", "boot", "bootdisk", "agent", "startup", "protection", "tags", "acpi",
    "autostart", "freeze", "hotplug", "keyboard", "localtime", "migrate_downtime", "migrate_speed", "smbios1",
    "startdate", "template", "tdf", "reboot", "kvm", "spice_enhancements", "tablet", "vmgenid", "vmstatestorage",
}  # fmt: skip
HOTPLUGGABLE = {
    "name", "description", "tags", "onboot", "startup", "protection", "shares", "hotplug", "lock", "hookscript",
    "template", "vmstatestorage", "autostart", "migrate_downtime", "migrate_speed",
}  # fmt: skip
NOT_OPTIONS = {
    "node", "vmid", "digest", "delete", "revert", "force", "skiplock", "background_delay", "pool", "start", "archive",
    "storage", "unique", "bwlimit", "live-restore", "import-working-storage",
}  # fmt: skip


def check_option_rights(call: Call, vmid: int, pool: str | None, options: Values) -> None:
    """Raise 403 (or 500 for root's options) unless the caller may set these options. None deletes one."""
    for option, value in options.items():
        if call.who == ROOT:
            return
        if option in ROOT_ONLY:
            raise make_server_error(f"only root can set '{option}' config")
        if CLOUD_INIT.fullmatch(option):
            call.require_vm(vmid, pool, "VM.Config.Cloudinit", "VM.Config.Network", any_of=True)
        else:
            call.require_vm(vmid, pool, _privilege(option, value))
        if option.startswith("net") and value is not None:
            _check_bridge(call, value)


def check_ssh_keys(options: Values) -> None:
    """Raise a 500 unless ssh-keygen finds a valid public key in `sshkeys`."""
    if keys := options.get("sshkeys"):
        command = ["ssh-keygen", "-l", "-f", "-"]
        if subprocess.run(command, input=unquote(keys).encode(), capture_output=True, check=False).returncode:
            raise make_server_error("SSH public key validation error")


def check_tags(call: Call, vmid: int, old: str, new: str) -> None:
    """Raise 403 unless the caller may change these tags. A new VM's pool does not count yet."""
    changed = sorted({*normalize_tags(old).split(";")} ^ {*normalize_tags(new).split(";")})
    changed = [tag for tag in changed if tag.strip()]
    if not changed or call.has_privileges("/", "Sys.Modify"):
        return
    call.require(f"/vms/{vmid}", "VM.Config.Options")
    if not call.cluster.access.free_tags:
        raise make_permission_error(f"Sys.Modify for modifying tag '{changed[0]}'")


def list_allowed_tags(call: Call) -> list[str]:
    """Return the tags of the VMs that the caller can see; none if tagging is restricted to administrators."""
    if not (call.cluster.access.free_tags or call.has_privileges("/", "Sys.Modify")):
        return []
    seen = [vm for vm in call.cluster.configs.list_all() if call.has_privileges(f"/vms/{vm.vmid}", "VM.Audit")]
    return sorted({tag for vm in seen for tag in str(vm.values.get("tags", "")).split(";") if tag.strip()})


def check_bridges(call: Call, values: Values) -> None:
    """Raise 403 unless the caller may use the bridges of a config that is cloned."""
    for option, value in values.items():
        if re.fullmatch(r"net\d+", option):
            _check_bridge(call, value)


def _check_bridge(call: Call, value: str) -> None:
    bridge = parse_nic(value).get("bridge")
    if bridge:
        zone = call.cluster.settings.vnets.get(bridge, "localnetwork")
        call.require(f"/sdn/zones/{zone}/{bridge}", "SDN.Use")


def _privilege(option: str, value: str | None) -> str:
    if option in CPU or re.fullmatch(r"numa\d+", option):
        return "VM.Config.CPU"
    if option in MEMORY:
        return "VM.Config.Memory"
    if DRIVE.fullmatch(option) or option.startswith("unused"):
        is_cd = value is not None and parse_drive(option, value).get("media") == "cdrom"
        return "VM.Config.CDROM" if is_cd else "VM.Config.Disk"
    if re.fullmatch(r"net\d+", option):
        return "VM.Config.Network"
    return "VM.Config.Options" if option in GENERAL else "VM.Config.HWType"


def is_hotpluggable(option: str) -> bool:
    """Return whether this option can change in a running VM without a cold start (hotplug=network,disk,usb)."""
    if option in HOTPLUGGABLE or CLOUD_INIT.fullmatch(option):
        return True
    return bool(re.fullmatch(r"(?:net|scsi|virtio|unused|usb)\d+", option))
