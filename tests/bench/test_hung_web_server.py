"""Hung or failed requests while one web server's PHP is frozen, against an earlier version, each in a new lab.

FROZEN_SECONDS shortens the five minutes.
"""

import os
import time
from pathlib import Path
from typing import Any

import pytest

from tests.bench.bench_lab import NOISE, SHORT, Tell, use_old_keys
from tests.lab.real_lab import a_lab, run_lab
from tests.lab.shop import PROGRAM, PROVISION, Shop, Visitors
from tests.support.earlier_commits import install

pytestmark = [pytest.mark.lab, pytest.mark.timeout(3000)]

EARLIER = "e8cb9c3f"  # before self-healing
AIM = 0.1
FROZEN_S = float(os.environ.get("FROZEN_SECONDS") or (60 if SHORT else 300))
VISITORS = 20


def measure(folder: Path, program: Path) -> dict[str, Any]:
    """Provision a platform with this version, and freeze PHP on one web server. Return what the visitors saw."""
    folder.mkdir()
    with a_lab(folder / "lab") as lab:
        shop = Shop(lab.layout, lab.client, folder, program=program)
        if program != PROGRAM:
            lab.layout.platform.write_text(use_old_keys(lab.layout.platform.read_text()))
        shop.run("template", "build", "balancer", "web", "--yes")
        shop.run(*PROVISION)
        visitors = Visitors.enter(shop, count=VISITORS, slow=0)
        try:
            frozen = run_lab("fault", "hang-service", "shop-web-1", "shop-php@*", "--dir", lab.layout.directory)
            assert frozen.returncode == 0, frozen.stderr
            time.sleep(FROZEN_S)
        finally:
            seen = visitors.leave()
    return seen


def describe(seen: dict[str, Any]) -> str:
    slowest_s = max(second["slowest_ms"] for second in seen["timeline"]) / 1000
    return f"{seen['failed']} of {seen['requests']} (the slowest took {slowest_s:.0f} s)"


def test_a_web_server_with_frozen_php(tmp_path: Path, tell: Tell) -> None:
    """A request that takes 15 s counts as hung."""
    if os.geteuid() != 0:
        pytest.skip("lab VMs need root: mounts, network namespaces, control groups")
    now = measure(tmp_path / "now", PROGRAM)
    tell(f"hung or failed requests in {FROZEN_S:g} s with one web server's PHP frozen: {describe(now)}")
    assert not sum(second["failed"] for second in now["timeline"][-10:]), "requests still fail at the end"
    before = measure(tmp_path / "before", install(EARLIER, tmp_path / "earlier"))
    assert before["failed"], "the earlier version lost no request, so there is nothing to compare"
    ratio = now["failed"] / before["failed"]
    tell(f"before: {describe(before)}: {ratio:.2f} ×, aim ≤ {AIM:g}")
    assert SHORT or ratio <= AIM * NOISE
