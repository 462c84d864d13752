"""Scaling for an event under traffic. No request fails, even if a run is killed or terminated."""

import json
import random
import signal
from xml.etree import ElementTree as Xml

import pytest

from tests.lab.shop import STOP_S, Run, Shop, Visitors, later
from tests.support.sampling import sample, seed
from tests.support.waiting import eventually

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]

UP = ("scale", "--tier", "web=4", "--event", "test", "--until", later(4), "--yes")
DOWN = ("scale", "--end", "test", "--yes")
LONGEST_S = {UP: 25.0, DOWN: 12.0}  # typical duration on two busy cores


def remember_the_one_before(shop: Shop, address: str) -> None:
    """Give the load balancers a stale ARP entry for this address, as if its VM had just been removed."""
    for balancer in shop.tier("balancer"):
        shop.ssh(balancer, "sudo", "ip", "neighbour", "replace", address, "lladdr", "02:00:00:00:00:99",
                 "dev", "eth0", "nud", "reachable")  # fmt: skip


def kill(shop: Shop, command: tuple[str, ...]) -> None:
    """Kill a run at a moment drawn from the seed (THEMS_SEED repeats it)."""
    seconds = random.Random(seed()).uniform(0.5, LONGEST_S[command])
    run = shop.start(*command).let_run(seconds)
    run.send(signal.SIGKILL)
    run.wait()
    print(f"THEMS_SEED={seed()}: killed after {seconds:.1f} s with {run.steps[-1:] or 'nothing'} done")


def stop(shop: Shop, run: Run) -> None:
    """Terminate a run and assert the behaviour that Jenkins relies on."""
    run.send(signal.SIGTERM)
    run.wait(within_s=STOP_S)
    assert run.code == 143, str(run)
    assert run.report["outcome"] == "aborted"
    assert run.report["next"].startswith("thems-jobs scale"), run.report["next"]
    eventually(lambda: not run.processes(), f"still there: {run.processes()}", within_s=5)
    assert "lease" not in shop.record()


def stop_amid_ansible(shop: Shop) -> None:
    """Terminate a run while Ansible configures the new VMs."""
    run = shop.start(*UP).until_step("await-boot")
    eventually(
        lambda: any("ansible-playbook" in line for line in run.processes().values()), "ansible never ran", within_s=20
    )
    stop(shop, run)


@pytest.mark.usefixtures("strangers")
@pytest.mark.parametrize("killed", sample(["up", "down"], 1))
def test_an_event_comes_and_goes_and_no_request_fails(shop: Shop, killed: str) -> None:
    """One run is killed and the other terminated. Repeating the command finishes each."""
    there = {vm.address for vm in shop.tier("web")}
    reused = next(address for number in range(35, 44) if (address := f"10.77.0.{number}") not in there)
    remember_the_one_before(shop, reused)  # health checks would go there for up to a minute
    visitors = Visitors.enter(shop, count=20, slow=3)
    try:
        if killed == "up":
            kill(shop, UP)
        else:
            stop_amid_ansible(shop)
        up = shop.run(*UP)
        shop.expect_settled(web=4)
        assert reused in {vm.address for vm in shop.tier("web")}, "another address was taken: not all was tested"
        during = visitors.seen()
        if killed == "down":
            kill(shop, DOWN)
        else:
            stop(shop, shop.start(*DOWN).until_step("drain"))
        down = shop.run(*DOWN)
        shop.expect_settled(web=2)
    finally:
        saw = visitors.leave()
    print(json.dumps({key: saw[key] for key in ("requests", "failed", "failures", "latency_ms", "served_by")}))
    assert saw["failed"] == 0, json.dumps(saw["failure_samples"], indent=1)
    assert saw["requests"] > 20 * 10, "too few requests"
    slow = next(count for url, count in saw["latency_ms"].items() if "slow" in url)
    assert slow["count"] >= 6, "too few requests for the slow page"
    assert len(during["served_by"]) in (0, 4), f"the new VMs got no traffic: {during['served_by']}"
    # None: the killed run had left nothing to do.
    served = [run.report["served"] or {"requests": 0, "failed": 0} for run in (up, down)]
    assert max(counts["requests"] for counts in served) > 100, "no report counts the requests"
    assert not any(counts["failed"] for counts in served), served
    for run in (up, down):
        assert run.report["outcome"] == "ok"
        assert run.report_dir is not None
        suite = Xml.parse(run.report_dir / "gates.xml").getroot()  # noqa: S314 - written by the product
        assert int(suite.get("failures", "-1")) == 0, "no gate was closed"
        assert len(suite.findall(".//testcase")) > 10, "gates.xml has no gates"
        html = (run.report_dir / "report.html").read_text()
        assert "shop-web-" in html, "the report does not name the VMs it is about"
