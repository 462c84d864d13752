"""What to try on a lab that is up. `thems-jobs lab` and the end of the demo say it, one line each, to be copied."""

import os
import re
import shlex
import sys
from pathlib import Path

from thems_jobs.lab.layout import ADDRESS, DEFAULT_DIRECTORY, SHOP_NAME, LabLayout

# Commands for a lab with the demo's shop, and what each shows. A rehearsal runs them all, in this order.
SUGGESTIONS = {
    "thems-jobs status": "which machines serve, and how many visitors each has",
    "thems-jobs provision --replace shop-web-1 --yes": "replace a web machine while the shop is open",
    "thems-jobs lab fault dead-machine shop-web-2 && thems-jobs provision --yes": "cut its power, and repair it",
    "thems-jobs galera-health --for restart shop-db-2": "could the database do without this member for a minute?",
    "thems-jobs backup --yes && thems-jobs restore-test --yes": "prove that a backup can be used",
    "thems-jobs lab updates && thems-jobs os-upgrade balancer --yes": "an update is out: one machine has it first",
    "thems-jobs node pve2": "what to do before this Proxmox node is rebooted",
    "thems-jobs lab pages && thems-jobs provision --yes": "keep pages in the balancers' memory",
    "thems-jobs lab store && thems-jobs template build store --yes && thems-jobs provision --yes": (
        "keep uploads in an object store of three machines"
    ),
    "thems-jobs lab https && thems-jobs provision --yes; thems-jobs certificate --yes": (
        "speak HTTPS, with a certificate from an authority"
    ),
    "thems-jobs lab mail": "the mails that the shop has sent",
}
SIMULATED_SUGGESTIONS = {
    "thems-jobs status": "which machines would serve",
    "thems-jobs scale --tier web=4 --event gala --until '3 hours' --yes": "claim web machines for an event",
    "thems-jobs scale --end gala --yes": "give them back",
    "thems-jobs node pve2": "what to do before this Proxmox node is rebooted",
}


def format_shell_setup(layout: LabLayout) -> str:
    """Return the line that lets a shell find the commands and this lab."""
    found = {"PATH": f"{shlex.quote(str(Path(sys.executable).parent))}:$PATH"}
    found["THEMS_PLATFORM"] = shlex.quote(str(layout.platform))
    if layout.directory != DEFAULT_DIRECTORY or os.environ.get("THEMS_LAB_DIR"):
        found["THEMS_LAB_DIR"] = shlex.quote(str(layout.directory))
    return "export " + " ".join(f"{name}={value}" for name, value in found.items())


def format_suggestions(layout: LabLayout) -> list[str]:
    """Return what to try on a lab that is up: each command with a comment, after the settings that they need."""
    lines = SIMULATED_SUGGESTIONS if layout.fake_machines.is_dir() else SUGGESTIONS
    return [
        format_shell_setup(layout),
        *(f"{command}  # {what}" for command, what in lines.items()),
        "thems-jobs lab down  # remove all",
    ]


def enable_feature(platform: Path, what: str) -> bool:
    """Given a lab's platform file, have its lines for `pages`, `https` or `store` count. Return False if they do so."""
    text = platform.read_text()
    changed = re.sub(rf"^( *)#{what} ", r"\1", text, flags=re.MULTILINE)
    if what == "https" and (port := re.search(r"^    port: (\d+)$", changed, re.MULTILINE)):
        changed = ADDRESS.sub(f"https://{SHOP_NAME}:{port[1]}", changed)
    platform.write_text(changed)
    return changed != text
