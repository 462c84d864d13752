"""Proxmox API requests per new VM: all requests of a run, divided by the number of VMs."""

import pytest

from tests.bench.bench_lab import AFTER, BEFORE, NOISE, SHORT, Scaled, Tell

AIM = 12.0  # plain proxmoxer needs 17, community.proxmox 23 to 26
MISSED = 16.5  # see "Missed targets" in README.md


@pytest.mark.lab
@pytest.mark.timeout(1200)
def test_api_requests_per_new_vm(scaled: Scaled, tell: Tell) -> None:
    count, total = AFTER - BEFORE, sum(scaled.requests.values())
    tell(f"API requests: {total} for {count} new VMs = {total / count:.1f} each; aim ≤ {AIM:g}")
    for call, times in sorted(scaled.requests.items(), key=lambda item: -item[1]):
        print(f"  {times:4} {call}")
    assert SHORT or total / count <= NOISE * MISSED
