"""Alerting: notification latency, number of messages, and memory use."""

import random
import re
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.bench.bench_lab import Tell
from tests.support.alerts_world import Watch
from tests.support.waiting import eventually
from tests.support.watchdog_world import Machine, Post, start_watch
from tests.support.zabbix_server import HIGH, Trouble, Zabbix

SINGLE, FLOOD = 100, 500
SPREAD_S = 60
NOTICED_S = 300


@pytest.mark.timeout(900)
def test_from_a_problem_to_its_message(tmp_path: Path, tell: Tell) -> None:
    home = tmp_path / "of-zabbix"
    home.mkdir()
    zabbix = Zabbix(home)
    watch = Watch(tmp_path, zabbix, zabbix.token(), hurries=False)
    began = dict[int, float]()
    try:
        zabbix.begin(Trouble("shop-web-1", "an old one", 0))  # creates the host
        watch.start()
        eventually(lambda: (tmp_path / "book.json").exists(), "thems-alerts does not poll", 60)
        for n in range(SINGLE):
            zabbix.begin(Trouble("shop-web-1", f"Trouble {n} there", HIGH))
            began[n] = time.time()
            time.sleep(random.uniform(0, 2 * SPREAD_S / SINGLE))
        watch.reads(f"Trouble {SINGLE - 1} there", 120)
        heard = {
            n: next(message.at for message in watch.telegram.messages if f"Trouble {n} there" in message.text)
            for n in began
        }
        late = sorted(heard[n] - began[n] for n in began)
        singles = len(watch.telegram.messages)
        zabbix.begin(*(Trouble(f"shop-web-{n % 10}", f"Flood {n} there", HIGH) for n in range(FLOOD)))
        for n in range(FLOOD):
            watch.reads(f"Flood {n} there", 120)
        assert watch.sender
        memory = re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{watch.sender.pid}/status").read_text())
    finally:
        watch.kill()
        watch.telegram.close()
        zabbix.stop()
    assert memory
    flood = len(watch.telegram.messages) - singles
    tell(
        f"alerts: worst of {SINGLE} after {late[-1]:.0f} s, the median after {late[len(late) // 2]:.0f} s, in {singles}"
        f" messages; {FLOOD} at once in {flood}; {int(memory[1]) / 1024:.0f} MiB"
    )
    assert flood <= 8


class Watched:
    """A Zabbix, its Telegram notifier, and a watchdog that monitors both."""

    def __init__(self, folder: Path) -> None:
        (folder / "of-zabbix").mkdir(parents=True)
        (folder / "of-balancer").mkdir()
        self.zabbix = Zabbix(folder / "of-zabbix")
        self.alerts = Watch(folder, self.zabbix, self.zabbix.token(), hurries=False)
        self.alerts.start()
        self.machine = Machine(folder, self.alerts.settings["port"])
        self.post = Post()
        self.balancer = start_watch(folder / "of-balancer", self.machine, self.post, hurries=False)

    def close(self) -> None:
        self.balancer.kill()
        self.post.relay.stop()
        self.machine.stop()
        self.alerts.kill()
        self.alerts.telegram.close()
        self.zabbix.stop()


def stop_telegram(watched: Watched) -> None:
    watched.alerts.telegram.away = -1


def stop_store(watched: Watched) -> None:
    watched.machine.store = (500, "")


DEATHS: dict[str, Callable[[Watched], None]] = {
    "Zabbix' server": lambda watched: watched.zabbix.live(ago_s=0),  # its heartbeat stops
    "the sender": lambda watched: watched.alerts.kill(),
    "Telegram": stop_telegram,
    "the store of logs": stop_store,
}


@pytest.mark.timeout(900)
def test_how_soon_the_watchdog_detects_a_monitoring_failure(tmp_path: Path, tell: Tell) -> None:
    worlds = {name: Watched(tmp_path / str(number)) for number, name in enumerate(DEATHS)}
    try:
        time.sleep(60)  # until the watchdogs have seen a healthy state
        began = {name: time.monotonic() for name in worlds}
        for name, world in worlds.items():
            assert not world.post.mails
            DEATHS[name](world)
        noticed = dict[str, float]()

        def all_noticed() -> bool:
            for name, world in worlds.items():
                if world.post.mails:
                    noticed.setdefault(name, time.monotonic() - began[name])
            return len(noticed) == len(worlds)

        eventually(all_noticed, f"only these were noticed: {noticed}", 2 * NOTICED_S)
    finally:
        for world in worlds.values():
            world.close()
    tell(f"detected by the watchdog: {', '.join(f'{name} after {s:.0f} s' for name, s in noticed.items())}")
    assert max(noticed.values()) < NOTICED_S
