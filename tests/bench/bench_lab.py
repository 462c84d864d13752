"""A lab with real machines and the latencies of a real cluster, as the benchmarks use it."""

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from tests.lab.shop import Shop
from thems_jobs import resources
from thems_jobs.config.platform_file import read_platform
from thems_jobs.lab import faults
from thems_jobs.ops.ansible_vars import collect_secrets, collect_variables, compute_tier_digest

SHORT = os.environ.get("THEMS_BENCH") == "short"  # every night: only to see that all of it still works
CLONE_S, BOOT_S, CLONE_SLOTS = (3, 2, 4) if SHORT else (20, 15, 4)  # of a real cluster, switched on in the lab
BEFORE, AFTER = 2, 4 if SHORT else 10

Tell = Callable[[str], None]


@dataclass(frozen=True)
class Bench:
    """A lab with the latencies of a real cluster, two balancers and two web machines."""

    shop: Shop

    @contextmanager
    def in_earlier_hands(self, *tiers: str) -> Iterator[Shop]:
        """Give the same platform to an earlier version, if EARLIER names its checkout, with its `.venv`.

        It gets templates of its own: on ours it would have to install and set up what it misses.
        """
        checkout = os.environ.get("EARLIER")
        earlier = replace(self.shop, program=Path(checkout, ".venv/bin/thems-jobs")) if checkout else self.shop
        earlier.run("template", "build", *tiers, "--yes")
        yield earlier
        self.shop.run("template", "build", *tiers, "--yes")

    def control(self, do: str, **keys: Any) -> dict[str, Any]:
        return faults.send_control_command(self.shop.layout.control, {"do": do, **keys})

    def play(self, playbook: Path, inventory: Mapping[str, Any], variables: Mapping[str, Any]) -> float:
        """Run a playbook as people do, in the lab's network; return the seconds it took."""
        layout, folder = self.shop.layout, self.shop.folder
        (folder / "inventory.json").write_text(json.dumps(inventory))
        (folder / "variables.json").write_text(json.dumps(variables))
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
        """Return what a playbook of ours is given for a tier."""
        platform = read_platform(self.shop.layout.platform)
        return {
            **collect_variables(platform, tier),
            **collect_secrets(platform, tier),
            "thems_roles_digest": compute_tier_digest(platform, tier),
        }

    def addresses(self, tier: str) -> dict[str, dict[str, str]]:
        """Return the machines of a tier as an inventory has them."""
        return {vm.name: {"ansible_host": vm.address} for vm in self.shop.tier(tier)}

    def expect_serving(self, count: int) -> None:
        """Hold both balancers against what they must send visitors to."""
        for balancer in self.shop.tier("balancer"):
            servers = self.shop.table(balancer)["servers"]
            assert [s["state"] for s in servers.values() if s["weight"] == 100] == ["up"] * count, servers


@dataclass(frozen=True)
class Scaled:
    """One scale for an event: seconds from the command to its end, and the requests the API counted meanwhile."""

    seconds: float
    requests: dict[str, int]
