"""Notifications from a real Zabbix to a fake Telegram that enforces Telegram's limits."""

import random
import subprocess
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.alerts_world import FASTER, Watch
from tests.support.waiting import eventually
from tests.support.zabbix_server import DISASTER, HIGH, WARNING, Trouble, Zabbix
from thems_jobs.lab.fake_telegram import CHAT, TOKEN

pytestmark = pytest.mark.timeout(600)  # Zabbix is built first


@pytest.fixture(scope="module")
def zabbix(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Zabbix, str]]:
    folder = tmp_path_factory.mktemp("zabbix")
    zabbix = Zabbix(folder)
    yield zabbix, zabbix.token()
    zabbix.stop()


@pytest.fixture
def watch(zabbix: tuple[Zabbix, str], tmp_path: Path) -> Iterator[Watch]:
    zabbix[0].sql("DELETE FROM problem")
    zabbix[0].sql("DELETE FROM events")
    watch = Watch(tmp_path, *zabbix)
    yield watch
    watch.kill()
    watch.telegram.close()


HOST, NAME = "shop_web*1 <b>", "Apache [is](down) & `_out_` </i> \\ 50% > 40%"


def test_a_problem_and_its_recovery_are_sent_once_and_a_thumbs_up_acknowledges_it(watch: Watch) -> None:
    watch.start()
    (bad,) = watch.zabbix.begin(Trouble(HOST, NAME, HIGH, "https://git/apache.md"))
    number = watch.reads(f"🔴 {HOST}: {NAME}. High, since ")
    assert "What to do: https://git/apache.md" in watch.said
    watch.telegram.reply(number, "👍", "Mallory", chat=-99)  # in some other group
    watch.telegram.thumb(number, "Boris", "👎")
    sent = f"Told in Telegram, message {number}"
    eventually(lambda: watch.zabbix.comments(bad) == [sent], "Zabbix has no delivery comment", 20)
    watch.telegram.thumb(number)
    eventually(lambda: watch.zabbix.comments(bad) == [sent, "👍 Anna, in Telegram"], "it was not acknowledged", 20)
    (event,) = watch.zabbix.ask("event.get", eventids=[bad])
    assert event["acknowledged"] == "1"
    time.sleep(2 * FASTER["REMIND_S"])  # long enough for a reminder
    watch.zabbix.end([bad])
    watch.reads(f"✅ Resolved: {HOST}: {NAME}")
    assert [message.rings for message in watch.telegram.messages] == [True, False]


def test_a_severe_problem_is_repeated_until_it_is_acknowledged(watch: Watch) -> None:
    watch.start()
    watch.telegram.status = "member"  # a plain member receives replies, but not reactions
    grave, _ = watch.zabbix.begin(Trouble("shop-db-1", "No quorum", DISASTER), Trouble("shop-web-1", "Slow", WARNING))
    number = watch.reads("STILL: shop-db-1: No quorum")
    assert "STILL: shop-web-1" not in watch.said
    watch.telegram.reply(number, "👍🏽 on my way")
    eventually(lambda: "👍 Anna, in Telegram" in watch.zabbix.comments(grave), "it was not acknowledged", 20)


@pytest.mark.nightly
def test_five_hundred_problems_are_batched_and_survive_outages(watch: Watch) -> None:
    watch.start()
    eventually((watch.folder / "book.json").exists, "the first poll, which skips resolved problems, does not end", 60)
    troubles = [Trouble(f"shop-web-{n % 9}", f"Trouble {n} there", 2 + n % 4) for n in range(500)]
    watch.telegram.away = 502
    events = watch.zabbix.begin(*troubles[:250], ago_s=8 * 3600)  # Telegram was down overnight
    time.sleep(2)
    watch.telegram.away = -1
    watch.kill()
    watch.start()
    events += watch.zabbix.begin(*troubles[250:])
    watch.zabbix.end(events[:10])
    watch.zabbix.stop("pages")
    time.sleep(2)
    watch.zabbix.start()
    watch.telegram.away = 0
    for n in range(500):
        watch.reads(f"Trouble {n} there", 60)
    assert "Occurred and resolved: shop-web-1" in watch.said
    first = watch.telegram.messages[0]
    assert first.text.startswith("🔥")
    assert len(watch.telegram.messages) <= 12
    assert not [reason for reason in watch.telegram.refused if "Too Many" in reason]
    sent = Counter(n for n in range(500) if f"Trouble {n} there" in watch.said)
    assert len(sent) == 500
    again = [n for n in range(500) if watch.said.count(f"Trouble {n} there") > 1 and "STILL" not in watch.said]
    assert not again


def test_a_notifier_that_is_killed_repeatedly_loses_nothing(watch: Watch) -> None:
    for n in range(6):
        watch.start()
        watch.zabbix.begin(Trouble("shop-web-1", f"Trouble {n} there", WARNING))
        time.sleep(random.uniform(0.5, 2.5))
        watch.kill()
    watch.start()
    for n in range(6):
        watch.reads(f"Trouble {n} there")
    texts = [message.text for message in watch.telegram.messages]
    assert len(texts) - len({*texts}) <= 1, "messages were sent but not recorded"


def test_only_problems_that_outlast_a_maintenance_window_are_sent(watch: Watch) -> None:
    quiet, lasting = watch.zabbix.begin(Trouble("shop-web-1", "It reboots"), Trouble("shop-web-1", "It is broken"))
    watch.zabbix.suppress(quiet, lasting)
    watch.start()
    time.sleep(3)
    watch.zabbix.end([quiet])
    time.sleep(3)
    watch.zabbix.suppress()
    watch.reads("It is broken")
    assert "reboots" not in watch.said


def test_the_problems_of_a_deleted_host_are_closed(watch: Watch) -> None:
    watch.start()
    watch.zabbix.begin(Trouble("shop-web-9", "It does not answer"))
    watch.reads("It does not answer")
    watch.zabbix.forget("shop-web-9")
    watch.reads("No longer monitored: shop-web-9: It does not answer")


def test_problems_resolved_before_the_first_start_are_not_sent(watch: Watch) -> None:
    old, _ = watch.zabbix.begin(Trouble("a", "an old one"), Trouble("a", "an open one"), ago_s=3 * 86400)
    watch.zabbix.end([old])
    watch.start()
    watch.reads("an open one")
    assert "an old one" not in watch.said


def test_the_bot_follows_a_migration_to_a_supergroup(watch: Watch) -> None:
    watch.telegram.grow()
    watch.start()
    (bad,) = watch.zabbix.begin(Trouble("shop-web-1", "It is down"))
    watch.telegram.thumb(watch.reads("It is down"))
    eventually(lambda: "👍 Anna, in Telegram" in watch.zabbix.comments(bad), "it was not acknowledged", 20)


def test_the_notifier_reports_its_own_problems(watch: Watch) -> None:
    def says(*words: str) -> None:
        eventually(lambda: all(word in " ".join(watch.health()) for word in words), f"not reported: {words}", 20)

    watch.start()
    eventually(lambda: watch.health() == [], "the notifier is unhealthy", 20)
    watch.telegram.status = "kicked"
    watch.zabbix.begin(Trouble("shop-web-1", "It is down"))
    says("Telegram", "does not let the bot write", str(CHAT))
    watch.zabbix.live(ago_s=100)
    says("Zabbix server has stalled")
    watch.zabbix.live()
    watch.zabbix.stop("pages")
    says("Zabbix does not respond")
    watch.telegram.status = "member"
    watch.zabbix.start()
    watch.reads("It is down")
    eventually(lambda: watch.health() == [], "the notifier did not recover", 20)
    assert TOKEN.partition(":")[2] not in (watch.folder / "said").read_text()


@pytest.mark.parametrize(
    ("token", "chat", "status", "expected"),
    [
        (TOKEN, CHAT, "administrator", "@watch_bot writes to On call\n"),
        (TOKEN, CHAT, "member", "cannot see reactions"),
        (TOKEN, CHAT, "left", "not a member"),
        (TOKEN, -7, "administrator", "does not let the bot write to chat -7"),
        ("123456:wrong", CHAT, "administrator", "rejects the bot token"),
        ("12 34", CHAT, "administrator", "bot token is malformed"),
    ],
)
def test_the_check_reports_whether_the_bot_can_write(
    watch: Watch, token: str, chat: int, status: str, expected: str
) -> None:
    (watch.folder / "telegram").write_text(token)
    watch.settings["chat"], watch.telegram.status = str(chat), status
    done = subprocess.run(watch.command("--check"), capture_output=True, text=True, check=False)
    assert expected in done.stdout + done.stderr
    assert (done.returncode == 0) == (expected in done.stdout)
    assert token not in done.stdout + done.stderr
