"""The `doctor` check of a Telegram bot and its chat. It posts no message."""

from collections.abc import Iterator

import pytest

from thems_jobs.clients.telegram import check
from thems_jobs.errors import Unreachable
from thems_jobs.lab.fake_telegram import CHAT, TOKEN, Telegram

pytestmark = pytest.mark.python313


@pytest.fixture
def telegram() -> Iterator[Telegram]:
    telegram = Telegram()
    yield telegram
    telegram.close()


def test_a_bot_that_may_write_is_named(telegram: Telegram) -> None:
    assert check(telegram.url, CHAT, TOKEN) == "@watch_bot writes to On call"
    telegram.grow()
    assert "The chat ID has changed to -1001234567890" in check(telegram.url, CHAT, TOKEN)
    assert telegram.messages == []


@pytest.mark.parametrize(
    ("token", "chat", "status", "message"),
    [
        ("123456:AAF-wrong", CHAT, "administrator", "it rejects the bot token"),
        ("AAF-wrong", CHAT, "administrator", "the bot token is malformed"),
        (TOKEN, -7, "administrator", "does not let the bot write to chat -7"),
        (TOKEN, CHAT, "kicked", "bot was kicked from the group chat"),
    ],
)
def test_errors_are_explained_without_secrets(
    telegram: Telegram, token: str, chat: int, status: str, message: str
) -> None:
    telegram.status = status
    with pytest.raises(Unreachable) as caught:
        check(telegram.url, chat, token)
    assert message in caught.value.detail
    assert token not in str(caught.value)


def test_a_telegram_outage_is_reported(telegram: Telegram) -> None:
    telegram.away = 502
    with pytest.raises(Unreachable, match="Telegram: it returned HTTP 502"):
        check(telegram.url, CHAT, TOKEN)
    with pytest.raises(Unreachable, match=r"Telegram: it does not respond .*\. Check the control node's route"):
        check("http://127.0.0.1:1", CHAT, TOKEN)
