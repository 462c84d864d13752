"""The explanations of `init`'s questions, and its plan."""

from collections.abc import Collection, Sequence
from ipaddress import IPv4Interface

from rich.console import Group, RenderableType
from rich.padding import Padding
from rich.text import Text

from thems_jobs.core.facts import Storage
from thems_jobs.core.humanize import format_mib
from thems_jobs.core.init_choices import BLOCK_HINT, SUBNET_HINT, Bridge, describe_size
from thems_jobs.core.machines.sizing import compute_totals
from thems_jobs.core.preset import MIN_ADDRESSES
from thems_jobs.core.schema.platform import Platform
from thems_jobs.output.terminal import make_table, make_text

BACKUPS_QUESTION = (
    "Backups that are not in object storage, and the audit log, need a directory that outlives this host and Jenkins'\n"
    "agents: a share that all of them mount at the same path, such as /mnt/backups/shop. For a trial, enter: backups"
)


def describe_block_question(bridges: Sequence[Bridge]) -> str:
    """Return what the address block is for, and the subnets of the nodes."""
    known = ", ".join(f"{IPv4Interface(one.cidr).network} on {one.name}" for one in bridges if one.cidr) or "none"
    return (
        f"The VMs need at least {MIN_ADDRESSES} consecutive IP addresses that this host can reach, outside DHCP.\n"
        f"The nodes' subnets: {known}.\nEnter {BLOCK_HINT};\n{SUBNET_HINT}"
    )


def describe_sizes(without: Collection[str]) -> str:
    """Return one line for each size, with its totals."""
    return "\n".join(f"{name}: {describe_size(name, without)}" for name in ("small", "large"))


def describe_storages(storages: Sequence[Storage]) -> str:
    """Return one line for each storage."""
    return "\n".join(
        f"{one.name}: {one.kind}, {format_mib(one.free_mib)} free{', shared' if one.shared else ' on each node'}"
        for one in storages
    )


def render_plan(
    platform: Platform, text: str, rows: Sequence[tuple[str, str]], warnings: Sequence[str]
) -> RenderableType:
    """Render the plan. `text` is a new platform file, or "". `rows` say what is created, each with a detail."""
    notes = [make_text(f"Warning: {warning}", "yellow") for warning in warnings]
    if not rows:
        return Group(*notes, Text(f"Platform {platform.name} is set up: nothing is missing."))
    parts = list[RenderableType]()
    if text:
        keys = "\n".join(line for line in text.splitlines() if line and not line.startswith("#"))
        parts += [Text("\nThe platform file:", "bold"), Padding(make_text(keys), (0, 0, 1, 2), expand=False)]
        parts += [Text("`thems-jobs up` will create:", "bold"), _render_tiers(platform), Text()]
    table = make_table("create now", "")
    for subject, detail in rows:
        table.add_row(make_text(subject, "bold"), make_text(detail))
    return Group(*parts, table, Text(), *notes)


def _render_tiers(platform: Platform) -> RenderableType:
    numbers = ("VMs", "up to", "cores", "memory", "disk")
    table, totals = make_table("tier", *numbers, "IP addresses", right=numbers), compute_totals(platform)
    for name, tier in platform.tiers.items():
        table.add_row(
            name, str(tier.baseline), str(tier.maximum), str(tier.cores), format_mib(tier.memory_mib),
            f"{tier.disk_gib} GiB", tier.network.addresses,
        )  # fmt: skip
    table.add_row(
        "total", str(totals.vms), "", str(totals.cores), format_mib(totals.memory_mib), f"{totals.disk_gib:,} GiB",
        f"the shop: {platform.balancing.vip}", style="bold",
    )  # fmt: skip
    return table
