"""What `thems-jobs node-check` says, and how it waits for a node's reboot."""

from collections.abc import Callable, Iterator
from dataclasses import replace

import pytest
from rich.console import Console

from tests.support.fact_builders import cluster_in, seeing
from tests.support.sample_database_tier import BARE, facts_with_databases
from tests.support.sample_platforms import make_platform, sound_facts
from thems_jobs.cli.status import WAIT_S, _await_reboot
from thems_jobs.clock import SystemClock
from thems_jobs.core.facts import Facts
from thems_jobs.core.planners.node_reboot import check_reboot
from thems_jobs.core.roles.database.facts import Member
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import Unreachable
from thems_jobs.output.node_status import build_node_json, render_after_reboot, render_node

PLATFORM = make_platform(minimum=1)
HEALTHY = sound_facts(PLATFORM)


def said(platform: Platform, facts: Facts, node: str) -> list[str]:
    console = Console(width=150, record=True)
    console.print(render_node(platform, facts, node, check_reboot(platform, facts, node)))
    return [line.rstrip() for line in console.export_text().splitlines()]


def test_it_says_what_fails_over() -> None:
    lines = said(BARE, facts_with_databases(BARE), "pve1")
    there = {line.split()[0]: line.partition(" ok ")[2].strip() for line in lines if line.startswith("shop-")}
    assert there == {
        "shop-db-1": "gets all writes; another member takes over within seconds",
        "shop-lb-1": "holds the VIP 10.77.0.10, which fails over within seconds",
        "shop-proxy-1": "holds the VIP 10.77.0.20, which fails over within seconds",
        "shop-web-1": "1 other VM remains",
    }
    assert "  thems-jobs provision --replace shop-web-1 --exclude-node pve1" in lines
    assert lines[-1] == "All VMs are healthy, but do not reboot pve1 yet."


def test_the_verdict_comes_last() -> None:
    assert said(PLATFORM, HEALTHY, "pve2")[-1] == (
        "All VMs are healthy, and pve2 can be rebooted. Then: thems-jobs node-check pve2 --wait"
    )
    off = replace(HEALTHY.machines["shop-web-2"], running=False)
    facts = replace(HEALTHY, machines={**HEALTHY.machines, off.name: off})
    assert said(PLATFORM, facts, "pve1")[-1] == (
        "The platform is degraded. tier web: 1 of 2 serving (shop-web-2: switched off)."
    )
    told = build_node_json(PLATFORM, facts, "pve1", check_reboot(PLATFORM, facts, "pve1"))
    assert (told["whole"], told["safe_to_reboot"], told["first"]) == (False, False, [])


def test_after_the_wait_it_says_whether_the_node_is_back() -> None:
    def last(facts: Facts) -> str:
        console = Console(width=150, record=True)
        console.print(render_after_reboot(PLATFORM, facts, "pve2", check_reboot(PLATFORM, facts, "pve2")))
        return console.export_text().splitlines()[-1].rstrip()

    assert last(up_for(300)) == "pve2 is back, and all VMs are healthy."
    assert last(up_for(7200)) == "Timed out. pve2 has been up for 2 h: waiting for its reboot."
    assert last(up_for(0, online=False)) == "Timed out. node pve2: it is offline."


def test_a_member_that_will_need_an_sst_is_named() -> None:
    facts = facts_with_databases(BARE)
    busy = {name: replace(member, write_bytes_s=1e9) for name, member in cluster_in(facts).members.items()
            if isinstance(member, Member)}  # fmt: skip
    facts = seeing(facts, cluster=replace(cluster_in(facts), members=busy))
    copied = [line for line in said(BARE, facts, "pve3") if "SST" in line]
    assert len(copied) == 1
    assert copied[0].startswith("After 10 min 00 s, shop-db-3 would need an SST to rejoin: ")


# Waiting


class Hurried(SystemClock):
    """A clock on which waiting takes no time."""

    def __init__(self) -> None:
        self.at = HEALTHY.at

    def now(self) -> float:
        return self.at

    def wait(self, calls: object, timeout_s: float) -> None:
        del calls
        self.at += timeout_s


def up_for(seconds: int, online: bool = True) -> Facts:
    return replace(
        HEALTHY, nodes={**HEALTHY.nodes, "pve2": replace(HEALTHY.nodes["pve2"], up_s=seconds, online=online)}
    )


def looks(*seen: Facts | Unreachable) -> Callable[[], Facts]:
    """Return an observer that yields these in turn, and then repeats the last one."""

    def each() -> Iterator[Facts | Unreachable]:
        yield from seen
        while True:
            yield seen[-1]

    rest = each()

    def look() -> Facts:
        if isinstance(found := next(rest), Unreachable):
            raise found
        return found

    return look


def test_it_waits_for_a_reboot_that_has_not_begun_and_says_what_is_missing(capsys: pytest.CaptureFixture[str]) -> None:
    """The platform is healthy at the first poll, because the node has not gone down yet."""
    silent, back = Unreachable("pve2:8006", "it does not answer."), up_for(90)
    look = looks(up_for(864000), up_for(864005), up_for(0, online=False), silent, back)
    assert _await_reboot(PLATFORM, "pve2", look, Hurried()) is back
    assert [line[9:] for line in capsys.readouterr().err.splitlines()] == [
        "pve2 has been up for 10 days: waiting for its reboot",
        "node pve2: it is offline",
        "pve2:8006: it does not answer.",
    ]


def test_it_does_not_wait_for_ever() -> None:
    clock, away = Hurried(), up_for(0, online=False)
    assert _await_reboot(PLATFORM, "pve2", looks(away), clock) is away
    assert WAIT_S <= clock.now() - HEALTHY.at < WAIT_S + 60
    with pytest.raises(Unreachable):
        _await_reboot(PLATFORM, "pve2", looks(Unreachable("pve2:8006", "it does not answer.")), Hurried())
