"""Memory and CPU use of Zabbix: on the monitoring VM, and of the agent on the others."""

import json
import time
from pathlib import Path

import pytest

from tests.bench.bench_lab import Tell
from tests.lab.shop import Shop, Vm
from tests.lab.stages import restore

QUIET_S = 300
MIB = 1024  # of KiB
PARTS = ("zabbix-server", "mariadb", "thems-zabbix-php", "thems-zabbix-page", "thems-alerts", "victoria-logs")
# Per unit: proportional set size (PSS), and CPU time including children.
MEASURE = """
import json, os, subprocess
found, tick = {}, os.sysconf("SC_CLK_TCK")
listed = subprocess.run(["ps", "-e", "-o", "pid=,unit="], capture_output=True, text=True).stdout
for pid, unit in (line.split() for line in listed.splitlines()):
    try:
        share = next(line for line in open(f"/proc/{pid}/smaps_rollup") if line.startswith("Pss:")).split()[1]
        times = open(f"/proc/{pid}/stat").read().rpartition(")")[2].split()[11:15]
    except (OSError, StopIteration):
        continue
    memory, cpu = found.get(unit, (0, 0))
    found[unit] = memory + int(share), cpu + sum(map(int, times)) / tick
print(json.dumps(found))
"""


def measure(shop: Shop, vm: Vm) -> dict[str, tuple[int, float]]:
    program = shop.folder / "measure.py"
    program.write_text(MEASURE)
    found: dict[str, tuple[int, float]] = json.loads(shop.ssh(vm, "sudo", "python3", "-", given=program))
    return {unit.removesuffix(".service"): seen for unit, seen in found.items()}


@pytest.mark.timeout(1800)
def test_monitoring_overhead(tmp_path: Path, tell: Tell) -> None:
    with restore("zabbix", tmp_path) as shop:
        shop.run("zabbix-sync")
        machines = [shop.tier(tier)[0] for tier in ("monitor", "web", "db", "balancer")]
        before = [measure(shop, vm) for vm in machines]
        time.sleep(QUIET_S)
        after = [measure(shop, vm) for vm in machines]

    def part(number: int, name: str) -> str:
        memory, cpu = after[number][name]
        return f"{memory / MIB:.0f} MiB, {100 * (cpu - before[number][name][1]) / QUIET_S:.1f} %"

    tell(f"monitoring {len(after)} kinds of VMs, memory and share of a core: "
         + "; ".join(f"{name} {part(0, name)}" for name in PARTS if name in after[0]))  # fmt: skip
    for number, vm in enumerate(machines[1:], 1):
        tell(f"monitoring: the agent on {vm.name} {part(number, 'zabbix-agent2')}")
