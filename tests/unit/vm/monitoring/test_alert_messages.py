"""The Telegram messages that `thems-alerts` composes on the monitoring VM."""

from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from thems_vm.monitoring.alerts.messages import Alert, compose, rank_alert


def at(moment: int) -> str:
    return f"03:{moment:02}"


def news(number: int, host: str = "shop-web-1", name: str = "Apache is down", **more: Any) -> Any:
    return Alert(**{"event": str(number), "kind": "new", "since": 12, "severity": 4, "host": host, "name": name} | more)


def test_an_alert_says_where_what_how_severe_since_when_and_what_to_do() -> None:
    waiting = [
        news(1, severity=2, name="Disk is 90 % full"),
        news(2, kind="over", since=2, name="Slow pages"),
        news(3, "shop-db-1", "No quorum", severity=5, link="https://git/no-quorum.md"),
        news(4, "shop-db-2", "No quorum", severity=5, link="https://git/no-quorum.md"),
    ]
    text, told = compose(waiting, at)
    assert text == (
        "🔥 shop-db-1, shop-db-2: No quorum. Disaster, since 03:12.\nWhat to do: https://git/no-quorum.md\n\n"
        "🟡 shop-web-1: Disk is 90 % full. Warning, since 03:12.\n\n"
        "✅ Resolved: shop-web-1: Slow pages (began 03:02)\n\n"
        "React with 👍 to acknowledge. Otherwise this alert repeats."
    )
    assert len(told) == 4


def test_a_flapping_problem_is_one_line() -> None:
    text, told = compose([news(number, kind="short") for number in range(300)], at)
    assert text == "✅ Occurred and resolved: shop-web-1: Apache is down (300 times) (began 03:12)"
    assert len(told) == 300


texts = st.text(max_size=20).map(lambda text: text * 200) | st.text(max_size=300)
many = st.lists(
    st.builds(
        lambda kind, severity, host, name, link: (kind, severity, host, name, link),
        st.sampled_from(["new", "again", "over", "short", "gone"]), st.integers(0, 5),
        texts | st.sampled_from(["a", "b"]), texts | st.sampled_from(["x", "y"]), texts,
    ),
    min_size=1, max_size=40,
)  # fmt: skip


@given(many)
def test_every_alert_is_sent_within_telegram_s_size_limit(kinds: list[tuple[str, int, str, str, str]]) -> None:
    waiting = [
        news(n, kind=kind, severity=severity, host=host, name=name, link=link)
        for n, (kind, severity, host, name, link) in enumerate(kinds)
    ]
    worst = min(waiting, key=rank_alert)
    left, first = waiting, True
    while left:
        text, told = compose(left, at)
        assert 0 < len(text) <= 4096
        assert told, "no progress"
        assert not first or worst in told
        left, first = [each for each in left if each not in told], False


def test_five_hundred_different_problems_are_a_few_messages_and_each_is_named() -> None:
    left = [news(n, host=f"shop-web-{n % 40}", name=f"Problem {n} of the shop") for n in range(500)]
    texts = []
    while left:
        text, told = compose(left, at)
        texts.append(text)
        left = [each for each in left if each not in told]
    assert len(texts) <= 5
    assert all(f"Problem {n} of the shop" in "".join(texts) for n in range(500))
