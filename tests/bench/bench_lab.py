"""The benchmarks' lab, with real VMs and the latencies of a real cluster."""

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import reduce
from pathlib import Path
from typing import Any

import yaml

from tests.lab.shop import Shop
from thems_jobs import resources
from thems_jobs.config.platform_file import read_platform
from thems_jobs.lab import faults
from thems_jobs.ops.ansible_vars import collect_secrets, collect_variables, compute_tier_digest
from thems_jobs.programs import write_zipapps

SHORT = os.environ.get("THEMS_BENCH") == "short"  # only checks that the benchmarks still run
CLONE_S, BOOT_S, CLONE_SLOTS = (3, 2, 4) if SHORT else (20, 15, 4)  # of a real cluster, simulated in the lab
NOISE = 1.05  # a target counts as met within 5 %
BEFORE, AFTER = 2, 4 if SHORT else 10

# In lab.yaml: the key in the baseline versions -> today's name of its last part.
OLD_KEYS = {
    "balancing.address": "vip",
    "balancing.unlimited": "rate_limit_allowlist",
    "database.cluster.address": "vip",
    "shop.address": "url",
    "shop.site": "manifest",
    "shop.folder": "cache_folder",
    "shop.mail_relay": "smtp_relay",
    "timeouts.up_s": "health_check_s",
    "timeouts.patience_s": "gate_s",
}

Tell = Callable[[str], None]


def use_old_keys(text: str) -> str:
    """Return the lab's platform file with the key names of the baseline versions."""
    document = yaml.safe_load(text)
    for old, new in reversed(OLD_KEYS.items()):  # keys before their renamed parents
        *parents, name = old.split(".")
        section = reduce(lambda parent, key: parent.get(key) or {}, parents, document)
        if new in section:
            section[name] = section.pop(new)
    return yaml.safe_dump(document, sort_keys=False)


@dataclass(frozen=True)
class Bench:
    """A lab with the latencies of a real cluster, two load balancers and two web servers."""

    shop: Shop

    @contextmanager
    def in_earlier_hands(self, program: Path, *tiers: str) -> Iterator[Shop]:
        """Yield the platform as run by the `thems-jobs` of an earlier version.

        It builds its own templates, because it would have to reconfigure this version's.
        """
        old = self.shop.layout.platform.with_name("earlier.yaml")
        old.write_text(use_old_keys(self.shop.layout.platform.read_text()))
        earlier = replace(self.shop, program=program, platform_file=old)
        try:
            earlier.run("template", "build", *tiers, "--yes")
            yield earlier
        finally:
            old.unlink(missing_ok=True)
        self.shop.run("template", "build", *tiers, "--yes")

    def control(self, do: str, **keys: Any) -> dict[str, Any]:
        return faults.send_control_command(self.shop.layout.control, {"do": do, **keys})

    def play(self, playbook: Path, inventory: Mapping[str, Any], variables: Mapping[str, Any]) -> float:
        """Run ansible-playbook directly, in the lab's network; return its duration in seconds."""
        layout, folder = self.shop.layout, self.shop.folder
        (folder / "inventory.json").write_text(json.dumps(inventory))
        programs = write_zipapps(folder / f"programs-{time.monotonic_ns()}")
        (folder / "variables.json").write_text(json.dumps({**variables, "thems_programs": str(programs)}))
        ansible = resources.find_resource("ansible")
        environment = {
            **os.environ, "ANSIBLE_CONFIG": str(ansible / "ansible.cfg"), "ANSIBLE_ROLES_PATH": str(ansible / "roles"),
            "ANSIBLE_HOST_KEY_CHECKING": "False", "ANSIBLE_REMOTE_USER": "thems", "ANSIBLE_FORKS": "16",
            "ANSIBLE_PRIVATE_KEY_FILE": str(layout.ssh_key), "REQUESTS_CA_BUNDLE": str(layout.api_ca),
            "ANSIBLE_SSH_ARGS": "-F /dev/null -o ControlMaster=auto -o ControlPersist=60s -o LogLevel=ERROR "
            "-o UserKnownHostsFile=/dev/null",
        }  # fmt: skip
        command = [
            "nsenter", f"--net={layout.netns}", str(Path(sys.executable).with_name("ansible-playbook")),
            "-i", str(folder / "inventory.json"), "-e", f"@{folder / 'variables.json'}", str(playbook),
        ]  # fmt: skip
        began = time.monotonic()
        done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout[-6000:] + done.stderr[-2000:]
        return time.monotonic() - began

    def variables_of_role(self, tier: str) -> dict[str, Any]:
        """Return the Ansible variables that thems-jobs passes for a tier."""
        platform = read_platform(self.shop.layout.platform)
        return {
            **collect_variables(platform, tier),
            **collect_secrets(platform, tier),
            "thems_roles_digest": compute_tier_digest(platform, tier),
        }

    def addresses(self, tier: str) -> dict[str, dict[str, str]]:
        """Return a tier's VMs as inventory hosts."""
        return {vm.name: {"ansible_host": vm.address} for vm in self.shop.tier(tier)}

    def expect_serving(self, count: int) -> None:
        """Assert that both load balancers have `count` healthy backends at full weight."""
        for balancer in self.shop.tier("balancer"):
            servers = self.shop.table(balancer)["servers"]
            assert [s["state"] for s in servers.values() if s["weight"] == 100] == ["up"] * count, servers


@dataclass(frozen=True)
class Scaled:
    """One scale-out: its duration in seconds, and the API requests made meanwhile."""

    seconds: float
    requests: dict[str, int]
