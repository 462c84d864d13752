"""What the sender of alerts writes, by the program that runs on the monitoring machine."""

import runpy
from pathlib import Path
from typing import Any

from hypothesis import given
from hypothesis import strategies as st

PROGRAM = Path(__file__).parents[3] / "resources" / "ansible" / "roles" / "alerts" / "files" / "thems-alerts"
alerts = runpy.run_path(str(PROGRAM))
News, compose = alerts["News"], alerts["compose"]


def at(moment: int) -> str:
    return f"03:{moment:02}"


def news(number: int, host: str = "shop-web-1", name: str = "Apache is down", **more: Any) -> Any:
    return News(**{"event": str(number), "kind": "new", "since": 12, "severity": 4, "host": host, "name": name} | more)


def test_somebody_woken_at_three_reads_where_what_how_bad_since_when_and_what_to_do() -> None:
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
        "✅ Over: shop-web-1: Slow pages (began 03:02)\n\n"
        "👍 = I take care of it. Without one, this comes again."
    )
    assert len(told) == 4


def test_what_comes_back_again_and_again_is_one_line() -> None:
    text, told = compose([news(number, kind="short") for number in range(300)], at)
    assert text == "✅ Came and went: shop-web-1: Apache is down (300 times) (began 03:12)"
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
def test_all_is_told_in_messages_that_telegram_takes(kinds: list[tuple[str, int, str, str, str]]) -> None:
    waiting = [
        news(n, kind=kind, severity=severity, host=host, name=name, link=link)
        for n, (kind, severity, host, name, link) in enumerate(kinds)
    ]
    worst = min(waiting, key=alerts["order"])
    left, first = waiting, True
    while left:
        text, told = compose(left, at)
        assert 0 < len(text) <= 4096
        assert told, "nothing moves"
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
