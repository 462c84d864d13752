"""Adding a log server and Zabbix to a lab's platform file, with the packages and secrets that they need."""

import json
import re
from pathlib import Path

from thems_jobs.lab import first_day, telegram, zabbix_packages
from thems_jobs.lab.layout import LabLayout
from thems_jobs.lab.secrets import make_ca, make_password

LOGS = """\
logs:
  tier: monitor
  vip: 10.77.0.30
  router_id: 79
  ca_file: logs-ca.pem
  ca_key_file: logs-ca.key
  backup_folder: backups
"""
WATCHDOG_EMAIL = "people@shop.example"
WITHOUT_CHAT = "\nzabbix: {key_file: zabbix-key}\n"  # as older labs have it
TIER = """
  monitor:
    role: monitor
    template: {name: shop-monitor, vmid: 9015, storage: shared, image: "local:import/debian.qcow2"}
    minimum: 1
    baseline: 1
    maximum: 1
    cores: 1
    memory_mib: 1024
    disk_gib: 4
    vmids: 1500-1509
    network: {bridge: vmbr0, addresses: 10.77.6.11-10.77.6.14, prefix: 16, gateway: 10.77.0.1}
    health: {port: 8404, path: /healthz}
"""


def add_log_server(layout: LabLayout) -> bool:
    """Add the log server to the platform file. Return False if it is already there. Raise LabError on failure."""
    if layout.has_preset:
        is_missing = "monitoring" in first_day.read_platform(layout)["preset"].get("without", ())
        make_ca("logs", layout.logs_ca_key, layout.logs_ca)
        return is_missing and first_day.change_platform(layout, {"zabbix": None}, "monitoring")
    text = layout.platform.read_text()
    if "\nlogs:\n" in text:
        return False
    make_ca("logs", layout.logs_ca_key, layout.logs_ca)
    before, tiers = text.split("\ntiers:\n")
    storage = re.search(r"storage: [\w-]+", tiers)
    tier = TIER.replace("storage: shared", storage[0]) if storage else TIER
    layout.platform.write_text(f"{before}\n{LOGS}\ntiers:\n{tiers.rstrip()}\n{tier}")
    return True


def enable_zabbix(layout: LabLayout, cache: Path) -> bool:
    """Enable Zabbix, with alerts to the lab's chat and mailbox. Return False if it is already enabled.

    Raise LabError on failure.
    """
    text = layout.platform.read_text()
    if "\nzabbix:" not in text or "\nzabbix: null\n" in text:
        zabbix_packages.publish(layout, cache)
        make_password(layout.zabbix_key)
    elif WITHOUT_CHAT not in text:
        return False
    settings = {
        "key_file": str(layout.zabbix_key.relative_to(layout.directory)),
        "watchdog_email": WATCHDOG_EMAIL,
        "telegram": telegram.start(layout),
    }
    if layout.has_preset:
        return first_day.change_platform(layout, {"zabbix": settings})
    text = text.replace(WITHOUT_CHAT, "\n")
    layout.platform.write_text(text.replace("\nlogs:\n", f"\nzabbix: {json.dumps(settings)}\nlogs:\n"))
    return True
