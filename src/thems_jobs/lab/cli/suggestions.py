"""Suggested commands for a running lab, printed by `thems-jobs lab` and the demo as lines to copy."""

import os
import re
import shlex
import sys
from collections.abc import Iterable
from pathlib import Path

import yaml

from thems_jobs.lab.first_day import change_platform
from thems_jobs.lab.layout import ADDRESS, DEFAULT_DIRECTORY, SHOP_NAME, LabLayout

# Command: description, for a lab with the demo's shop. A nightly test runs them all in this order.
SUGGESTIONS = {
    "thems-jobs status": "show the VMs and their traffic",
    "thems-jobs provision --replace shop-web-1 --yes": "replace a web server with zero downtime",
    "thems-jobs lab fault dead-machine shop-web-2 && thems-jobs provision --yes": "power a VM off, then repair it",
    "thems-jobs galera-health --for restart shop-db-2": "check that this Galera member can be restarted",
    "thems-jobs backup --yes && thems-jobs restore-test --yes": "back up the database and verify the backup",
    "thems-jobs lab updates && thems-jobs os-upgrade balancer --yes": "roll out an update, starting with a canary",
    "thems-jobs node-check pve2": "check that this Proxmox node can be rebooted",
    "thems-jobs lab store && thems-jobs template build store --yes && thems-jobs provision --yes": (
        "store uploads on three object storage nodes"
    ),
    "thems-jobs lab https && thems-jobs provision --yes; thems-jobs certificate --yes": (
        "enable HTTPS with a certificate from a test ACME CA"
    ),
    "thems-jobs lab mail": "show the email that the shop has sent",
    "thems-jobs lab log-server && thems-jobs template build monitor --yes && thems-jobs provision --yes": (
        "add a log server"
    ),
    "thems-jobs logs --errors": "search the logs of all VMs",
    "thems-jobs lab zabbix && thems-jobs template build --yes && thems-jobs provision --yes": (
        "add Zabbix, with alerts to a fake Telegram chat"
    ),
    "thems-jobs lab schedule": "run the scheduled jobs, until Ctrl-C",
    "thems-jobs dashboard": "open the shop's dashboard in Zabbix, until Ctrl-C",
    "thems-jobs lab fault hang-service shop-db-3 mariadb": "freeze a service; kill-service crashes one",
    "thems-jobs lab fault full-disk shop-proxy-2": "fill a disk; --off frees it",
    "thems-jobs lab telegram --follow": "show the alerts, until Ctrl-C",
}
SIMULATED_SUGGESTIONS = {
    "thems-jobs status": "show the simulated VMs",
    "thems-jobs scale --tier web=4 --event gala --until '3 hours' --yes": "scale out for an event",
    "thems-jobs scale --end gala --yes": "scale back in",
    "thems-jobs node-check pve2": "check that this Proxmox node can be rebooted",
}


def format_shell_setup(layout: LabLayout) -> str:
    """Return the `export` line that points a shell at thems-jobs and this lab."""
    found = {"PATH": f"{shlex.quote(str(Path(sys.executable).parent))}:$PATH"}
    found["THEMS_PLATFORM"] = shlex.quote(str(layout.platform))
    if layout.directory != DEFAULT_DIRECTORY or os.environ.get("THEMS_LAB_DIR"):
        found["THEMS_LAB_DIR"] = shlex.quote(str(layout.directory))
    return "export " + " ".join(f"{name}={value}" for name, value in found.items())


def format_suggestions(layout: LabLayout) -> list[str]:
    """Return shell lines: the `export` line, then each suggested command with a comment."""
    lines = SIMULATED_SUGGESTIONS if layout.fake_machines.is_dir() else SUGGESTIONS
    return [
        format_shell_setup(layout),
        *(f"{command}  # {what}" for command, what in lines.items()),
        "thems-jobs lab down  # remove the lab",
    ]


def has_serving_vms(tags: Iterable[str]) -> bool:
    """Return whether `provision` has put a VM into service. `tags` has each VM's, as Proxmox joins them."""
    return any("phase-serving" in own.split(";") for own in tags)


def enable_feature(platform: Path, what: str) -> bool:
    """Uncomment the platform file's lines marked `#https`, or with another `what`. Return False if already enabled."""
    text = platform.read_text()
    changed = re.sub(rf"^( *)#{what} ", r"\1", text, flags=re.MULTILINE)
    if what == "https" and (port := re.search(r"^    port: (\d+)$", changed, re.MULTILINE)):
        changed = ADDRESS.sub(f"https://{SHOP_NAME}:{port[1]}", changed)
    platform.write_text(changed)
    return changed != text


def enable_in_preset(layout: LabLayout, what: str) -> bool:
    """Do what `enable_feature` does, for the platform file of `thems-jobs init`."""
    enable_feature(layout.example_platform, what)
    example = yaml.safe_load(layout.example_platform.read_text())
    https = example["balancing"]["https"]
    if (layout.secrets / "acme-key").exists():  # `init` has made one
        del https["acme"]["account_key_file"]
    return change_platform(layout, {"balancing.https": https, "shop.url": example["shop"]["url"]}, "https")
