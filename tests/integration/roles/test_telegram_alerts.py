"""Problems on their way from a real Zabbix to a chat that is as strict as Telegram."""

import random
import subprocess
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.alerts_world import FASTER, Watch
from tests.support.fake_telegram import CHAT, TOKEN
from tests.support.waiting import eventually
from tests.support.zabbix_server import DISASTER, HIGH, WARNING, Trouble, Zabbix

pytestmark = pytest.mark.timeout(600)  # Zabbix is made first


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


def test_a_problem_and_its_end_are_told_once_and_a_thumb_up_acknowledges_it(watch: Watch) -> None:
    watch.start()
    (bad,) = watch.zabbix.begin(Trouble(HOST, NAME, HIGH, "https://git/apache.md"))
    number = watch.reads(f"🔴 {HOST}: {NAME}. High, since ")
    assert "What to do: https://git/apache.md" in watch.said
    watch.telegram.reply(number, "👍", "Mallory", chat=-99)  # in some other group
    watch.telegram.thumb(number, "Boris", "👎")
    told = f"Told in Telegram, message {number}"
    eventually(lambda: watch.zabbix.comments(bad) == [told], "Zabbix does not say that people know", 20)
    watch.telegram.thumb(number)
    eventually(lambda: watch.zabbix.comments(bad) == [told, "👍 Anna, in Telegram"], "it was not acknowledged", 20)
    (event,) = watch.zabbix.ask("event.get", eventids=[bad])
    assert event["acknowledged"] == "1"
    time.sleep(2 * FASTER["AGAIN_S"])  # it would be told again now
    watch.zabbix.end([bad])
    watch.reads(f"✅ Over: {HOST}: {NAME}")
    assert [message.rings for message in watch.telegram.messages] == [True, False]


def test_what_is_grave_comes_again_until_somebody_answers(watch: Watch) -> None:
    watch.start()
    watch.telegram.status = "member"  # it hears of answers, but not of reactions
    grave, _ = watch.zabbix.begin(Trouble("shop-db-1", "No quorum", DISASTER), Trouble("shop-web-1", "Slow", WARNING))
    number = watch.reads("STILL: shop-db-1: No quorum")
    assert "STILL: shop-web-1" not in watch.said
    watch.telegram.reply(number, "👍🏽 on my way")
    eventually(lambda: "👍 Anna, in Telegram" in watch.zabbix.comments(grave), "it was not acknowledged", 20)


def test_five_hundred_problems_are_few_messages_whatever_dies_meanwhile(watch: Watch) -> None:
    watch.start()
    troubles = [Trouble(f"shop-web-{n % 9}", f"Trouble {n} there", 2 + n % 4) for n in range(500)]
    watch.telegram.away = 502
    events = watch.zabbix.begin(*troubles[:250], ago_s=8 * 3600)  # Telegram was away for a night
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
    assert "Came and went: shop-web-1" in watch.said
    first = watch.telegram.messages[0]
    assert first.text.startswith("🔥")
    assert len(watch.telegram.messages) <= 12
    assert not [reason for reason in watch.telegram.refused if "Too Many" in reason]
    told = Counter(n for n in range(500) if f"Trouble {n} there" in watch.said)
    assert len(told) == 500
    again = [n for n in range(500) if watch.said.count(f"Trouble {n} there") > 1 and "STILL" not in watch.said]
    assert not again


def test_a_sender_that_is_killed_again_and_again_loses_nothing(watch: Watch) -> None:
    for n in range(6):
        watch.start()
        watch.zabbix.begin(Trouble("shop-web-1", f"Trouble {n} there", WARNING))
        time.sleep(random.uniform(0.5, 2.5))
        watch.kill()
    watch.start()
    for n in range(6):
        watch.reads(f"Trouble {n} there")
    texts = [message.text for message in watch.telegram.messages]
    assert len(texts) - len({*texts}) <= 1, "told, and not written down"


def test_planned_work_is_quiet_and_what_outlives_it_is_told(watch: Watch) -> None:
    quiet, lasting = watch.zabbix.begin(Trouble("shop-web-1", "It reboots"), Trouble("shop-web-1", "It is broken"))
    watch.zabbix.suppress(quiet, lasting)
    watch.start()
    time.sleep(3)
    watch.zabbix.end([quiet])
    time.sleep(3)
    watch.zabbix.suppress()
    watch.reads("It is broken")
    assert "reboots" not in watch.said


def test_the_problems_of_a_machine_that_is_gone_end(watch: Watch) -> None:
    watch.start()
    watch.zabbix.begin(Trouble("shop-web-9", "It does not answer"))
    watch.reads("It does not answer")
    watch.zabbix.forget("shop-web-9")
    watch.reads("No longer watched: shop-web-9: It does not answer")


def test_what_ended_before_the_first_start_is_no_news(watch: Watch) -> None:
    old, _ = watch.zabbix.begin(Trouble("a", "an old one"), Trouble("a", "an open one"), ago_s=3 * 86400)
    watch.zabbix.end([old])
    watch.start()
    watch.reads("an open one")
    assert "an old one" not in watch.said


def test_a_group_that_grows_is_followed(watch: Watch) -> None:
    watch.telegram.grow()
    watch.start()
    (bad,) = watch.zabbix.begin(Trouble("shop-web-1", "It is down"))
    watch.telegram.thumb(watch.reads("It is down"))
    eventually(lambda: "👍 Anna, in Telegram" in watch.zabbix.comments(bad), "the thumb was not seen", 20)


def test_the_sender_says_what_is_wrong(watch: Watch) -> None:
    def says(*words: str) -> None:
        eventually(lambda: all(word in " ".join(watch.health()) for word in words), f"it does not say {words}", 20)

    watch.start()
    eventually(lambda: watch.health() == [], "it is not well", 20)
    watch.telegram.status = "kicked"
    watch.zabbix.begin(Trouble("shop-web-1", "It is down"))
    says("Telegram", "does not let the bot write", str(CHAT))
    watch.zabbix.live(ago_s=100)
    says("Zabbix has a server that stands still")
    watch.zabbix.live()
    watch.zabbix.stop("pages")
    says("Zabbix no answer")
    watch.telegram.status = "member"
    watch.zabbix.start()
    watch.reads("It is down")
    eventually(lambda: watch.health() == [], "it is not well again", 20)
    assert TOKEN.partition(":")[2] not in (watch.folder / "said").read_text()


@pytest.mark.parametrize(
    ("token", "chat", "status", "said"),
    [
        (TOKEN, CHAT, "administrator", "@watch_bot writes to On call\n"),
        (TOKEN, CHAT, "member", "sees no thumbs up"),
        (TOKEN, CHAT, "left", "not a member"),
        (TOKEN, -7, "administrator", "does not let the bot write to chat -7"),
        ("123456:wrong", CHAT, "administrator", "does not know the bot's token"),
        ("12 34", CHAT, "administrator", "no bot with such a token"),
    ],
)
def test_a_check_says_in_a_sentence_whether_the_bot_can_write(
    watch: Watch, token: str, chat: int, status: str, said: str
) -> None:
    (watch.folder / "telegram").write_text(token)
    watch.settings["chat"], watch.telegram.status = str(chat), status
    done = subprocess.run(watch.command("--check"), capture_output=True, text=True, check=False)
    assert said in done.stdout + done.stderr
    assert (done.returncode == 0) == (said in done.stdout)
    assert token not in done.stdout + done.stderr
