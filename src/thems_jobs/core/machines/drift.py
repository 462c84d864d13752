"""What administrators change in Proxmox: drift that costs availability, and additions that a replacement lacks."""

import math
import re
from collections import Counter
from collections.abc import Collection, Iterator, Mapping

from thems_jobs.core.facts import SWITCHED_OFF, Facts, Machine, Phase, Stamp
from thems_jobs.core.machines.identity import build_tags, describe_unreachable_vm, has_notes, merge_tags
from thems_jobs.core.rules import TierUsages
from thems_jobs.core.schema.platform import Platform, Tier, build_hardware_options

# By option of qm.conf(5), which is off unless set: the difference and its consequence.
SWITCHES = {
    "onboot": "does not start at boot, so it stays down after a reboot of its node",
    "protection": "is not protected, so it can be removed by mistake",
    "agent": "has its guest agent disabled, so its host key cannot be verified",
    "tags": "lacks one of its tags, so it is misjudged while its node is offline",
}
# By option of qm.conf(5): settings that may be deliberate, so only a person undoes them.
HAZARDS = {
    "link_down": "has its NIC disconnected. Clear Disconnect on its network device in Proxmox",
    "rate": "has a rate limit on its NIC, so it is slower than planned. Remove the limit in Proxmox",
    "boot": "has no disk in its boot order, so it stays down after a reboot. Add its disk to Boot Order in Proxmox",
    "balloon": "can lose memory to its node by ballooning. Raise its minimum memory in Proxmox",
    "cpulimit": "has a CPU limit below its cores, so it is slower than planned. Remove the limit in Proxmox",
    "mtu": "has an MTU below 1500, so large packets may be lost. Clear it on its network device in Proxmox",
    "throttle": "has a bandwidth limit on a disk, so it is slower than planned. Remove the limit in Proxmox",
    "cache": "has a disk with the cache mode unsafe, so a crash of its node corrupts it. Choose another in Proxmox",
    "ro": "has a read-only disk, so it fails after a reboot. Clear Read-only on that disk in Proxmox",
    "scsihw": "has no VirtIO SCSI controller, so it may not boot. Set its SCSI Controller back in Proxmox",
    "vcpus": "has fewer VCPUs than cores, so it is slower than planned. Clear VCPUs in Proxmox",
    "reboot": "shuts down instead of rebooting, so it stays down. Run qm set VMID --delete reboot on its node",
    "freeze": "freezes its CPU at startup, so it stays down after a reboot. Turn that option off in Proxmox",
    "kvm": "has KVM hardware virtualization disabled, so it is far too slow after a reboot. Enable it in Proxmox",
    "bios": "has UEFI firmware without an EFI disk, so it may not boot. Set its BIOS back in Proxmox",
    "disks": "has a further disk, so OS upgrades skip it. Reassign the disk to another VM in Proxmox",
    "onboot": "is off on purpose, but starts when its node boots. Turn off its Start at boot in Proxmox",
}
_DISK, _NIC = re.compile(r"(?:scsi|virtio|sata|ide)\d+"), re.compile(r"net\d+")
_DISK_LIMIT = re.compile(r"(m?bps|iops)(_rd|_wr)?")


def list_switched_off(stamp: Stamp, options: Mapping[str, str], tags: Collection[str]) -> tuple[str, ...]:
    """Return the keys of SWITCHES that are off in a serving VM's configuration. `agent` is `[enabled=]1[,…]`."""
    on = {key for key in SWITCHES if {"1", "enabled=1"} & {*options.get(key, "").split(",")}}
    on |= {"tags"} if {*build_tags(stamp)} <= {*tags} else set()
    return tuple(key for key in SWITCHES if key not in on and stamp.phase is Phase.SERVING)


def list_hazards(
    tier: Tier, stamp: Stamp | None, options: Mapping[str, str], keeps_data: bool = False
) -> tuple[str, ...]:
    """Return the keys of HAZARDS that apply to these options. A limit of 0 is off; an MTU of 1 is the bridge's."""
    order, nic = re.search(r"order=([^,]*)", options.get("boot", "")), _parse_properties(options.get("net0", ""))
    disks = [one for key in _list_disks(options) for one in _parse_properties(options[key]).items()]
    found = {
        "link_down": nic.get("link_down") == "1",
        "rate": float(nic.get("rate") or 0) > 0,
        "boot": order is not None and not {*order[1].split(";")} & {*_list_disks(options)},
        "balloon": 0 < int(options.get("balloon") or 0) < tier.memory_mib,
        "cpulimit": 0 < float(options.get("cpulimit") or 0) < tier.cores,
        "mtu": 1 < int(nic.get("mtu") or 0) < 1500,
        "throttle": any(_DISK_LIMIT.fullmatch(key) and float(value) for key, value in disks),
        "cache": ("cache", "unsafe") in disks,
        "ro": ("ro", "1") in disks,
        "scsihw": "scsi0" in options and not options.get("scsihw", "virtio").startswith("virtio"),
        "vcpus": 0 < int(options.get("vcpus") or 0) < tier.cores,
        "reboot": options.get("reboot") == "0",
        "freeze": options.get("freeze") == "1",
        "kvm": options.get("kvm") == "0",
        "bios": options.get("bios") == "ovmf" and "efidisk0" not in options,
        "disks": len(_list_disks(options)) > 1 and not keeps_data,  # those are upgraded in place
        "onboot": stamp is not None and stamp.phase in SWITCHED_OFF and options.get("onboot") == "1",
    }
    return tuple(key for key, applies in found.items() if applies)


def _list_disks(options: Mapping[str, str]) -> list[str]:
    return [key for key in options if _DISK.fullmatch(key) and "media=cdrom" not in options[key]]


def build_repaired_options(
    platform: Platform, stamp: Stamp, options: Mapping[str, str], tags: Collection[str]
) -> dict[str, str | int]:
    """Return the options that turn on what is off. Other tags and the guest agent's other properties stay."""
    agent = [part for part in options.get("agent", "").split(",") if "=" in part and not part.startswith("enabled=")]
    values = {"agent": ",".join(("enabled=1", *agent)), "tags": ";".join(merge_tags(platform, stamp, tags))}
    return {key: values.get(key, 1) for key in list_switched_off(stamp, options, tags)}


def list_additions(
    platform: Platform, stamp: Stamp, options: Mapping[str, str], tags: Collection[str], *, is_ha_resource: bool
) -> tuple[str, ...]:
    """Return what a new VM would lack of a VM with these options; see qm.conf(5)."""
    tier, has_firewall = platform.tiers[stamp.tier], _parse_nic(options.get("net0", ""))["firewall"] == "1"
    memory = re.search(r"\d+", options.get("memory", ""))  # `[current=]MIB`
    found = {
        "HA resource": is_ha_resource,
        "NIC firewall": has_firewall and not tier.network.firewall,
        f"memory above {tier.memory_mib} MiB": memory is not None and int(memory[0]) > tier.memory_mib,
        f"cores above {tier.cores}": int(options.get("cores") or 1) * int(options.get("sockets") or 1) > tier.cores,
        **{f"NIC {key}": key != "net0" for key in options if _NIC.fullmatch(key)},
        **{f"disk {key}": key not in ("scsi0", "virtio0") for key in _list_disks(options)},
        "start order": "startup" in options,
        "hookscript": "hookscript" in options,
        "snapshots": "parent" in options,
        **{f"tag {tag}": tag not in build_tags(stamp) for tag in merge_tags(platform, stamp, tags)},
        "Notes": has_notes(options.get("description", "")),
    }
    return tuple(name for name, is_there in found.items() if is_there)


def list_differences(platform: Platform, facts: Facts, usages: TierUsages) -> list[str]:
    """Return why a platform without remaining steps is still not known to be as declared; [] if it is."""
    return [*find_drift(platform, facts, usages).values(), *map(describe_unreachable_vm, facts.unreachable_vms)]


def find_drift(platform: Platform, facts: Facts, usages: TierUsages) -> dict[str, str]:
    """Return the differences of the VMs by subject. Each names its consequence, and last its remedy."""
    found = dict[str, str]()
    for node in (name for name in platform.proxmox.nodes if facts.nodes and name not in facts.nodes):
        found[f"node {node}"] = f"The cluster has no node {node}, so it gets no VMs. Correct proxmox.nodes"
    for tier in platform.tiers:
        serving = [machine for machine in facts.list_machines(tier) if machine.phase is Phase.SERVING]
        needed = usages[tier].majority or (len(serving) // 2 + 1 if usages[tier].joins else 1)
        has_traffic = usages[tier].front or any(usage.front == tier for usage in usages.values())
        found |= _check_placement(platform, tier, serving, needed, "the shop" if has_traffic else f"the tier {tier}")
        for machine in serving:
            found |= _check_settings(platform, machine)
        for machine in (*serving, *facts.list_standby(tier), *facts.list_retained(tier)):
            found |= {f"{machine.name} {key}": f"{machine.name} {HAZARDS[key]}" for key in machine.hazards}
        found |= _check_templates(platform, facts, tier)
    for vm in (vm for vm in facts.unmanaged_vms if vm.clone_of):
        fact = f"VM {vm.vmid} ({vm.name}) is a clone of {vm.clone_of} with its IP address, and runs or starts at boot"
        found[f"VM {vm.vmid} clone"] = f"{fact}. Disconnect its NIC in Proxmox"
    for vm in (vm for vm in facts.unmanaged_vms if vm.is_unread):
        fact = (
            f"VM {vm.vmid} ({vm.name}) has the tag thems and cannot be read, so it may be a clone with our IP address"
        )
        found[f"VM {vm.vmid} clone"] = f"{fact}. Check its NIC in Proxmox"
    return found


def _check_templates(platform: Platform, facts: Facts, tier: str) -> Iterator[tuple[str, str]]:
    """Report the settings of a tier's newest template that each clone would inherit."""
    for one in facts.templates.get(tier, ()):
        for key in list_hazards(platform.tiers[tier], None, one.options, keeps_data=True):
            yield f"template {one.vmid} {key}", f"Each clone of template {one.vmid} ({one.name}) {HAZARDS[key]}"


def find_original(platform: Platform, vmid: int, stamp: Stamp | None, options: Mapping[str, str], runs: bool) -> str:
    """Return the VM whose IP address an administrator's clone uses, or will when its node boots; else ""."""
    is_clone = stamp is not None and stamp.platform == platform.name and stamp.vmid != vmid
    may_run = (runs or options.get("onboot") == "1") and "link_down=1" not in options.get("net0", "")
    return stamp.machine if stamp and is_clone and may_run else ""


def _check_placement(
    platform: Platform, tier: str, serving: list[Machine], needed: int, lost: str
) -> Iterator[tuple[str, str]]:
    """Report a node that has more of a tier than necessary, if fewer than the `needed` VMs are on the others.

    `lost` is what would be down with it.
    """
    for node, count in Counter(machine.node for machine in serving).most_common(1):
        if count > math.ceil(len(serving) / len(platform.proxmox.nodes)) and len(serving) - count < needed:
            names = [machine.name for machine in serving if machine.node == node]
            fact = f"{' and '.join(names)} are on the same node: if {node} fails, {lost} is down"
            yield f"tier {tier} placement", f"{fact}. Migrate {names[-1]} to another node in Proxmox"


def _check_settings(platform: Platform, machine: Machine) -> Iterator[tuple[str, str]]:
    name, tier = machine.name, platform.tiers[machine.tier]
    when = f" once Proxmox has released its {machine.locked} lock" if machine.locked else ""
    for key in machine.switched_off:
        yield f"{name} {key}", f"{name} {SWITCHES[key]}. Run thems-jobs provision{when}"
    nic, wanted = _parse_nic(machine.nic), _parse_nic(str(build_hardware_options(tier)["net0"]))
    if machine.nic and (keys := [key for key in wanted if nic[key] != wanted[key] != ""]):
        found = ", ".join(f"{key}={nic[key] or 0} instead of {wanted[key]}" for key in keys)
        yield f"{name} NIC", f"{name} has a NIC with {found}. Run thems-jobs provision --replace {name}"
    if machine.memory_mib and (machine.memory_mib < tier.memory_mib or machine.cores < tier.cores):
        sizes = (machine.memory_mib, tier.memory_mib, "MiB"), (machine.cores, tier.cores, "cores")
        found = " and ".join(f"{has} of {needs} {unit}" for has, needs, unit in sizes if has < needs)
        yield f"{name} size", f"{name} has only {found}. Run thems-jobs provision --replace {name}"


def _parse_properties(text: str) -> dict[str, str]:
    return dict(part.partition("=")[::2] for part in text.split(","))


def _parse_nic(text: str) -> dict[str, str]:
    """Return the properties of `net0` that a tier declares. `firewall` is "" if it is off: anyone may turn it on."""
    found = _parse_properties(text)
    firewall = "1" if found.get("firewall") == "1" else ""
    return {"bridge": found.get("bridge", "none"), "tag": found.get("tag", "none"), "firewall": firewall}
