"""The platform file's `logs`, and the language in which people's wishes are put."""

from pathlib import Path

import pytest

from tests.support.platform_files import whole_example
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core.logs import LogBacklog, LogQuery, backlog_warning, build_filter, deduplicate, format_entry
from thems_jobs.errors import UsageError


@pytest.mark.parametrize(
    ("right", "wrong", "path"),
    [
        ("  address: 192.0.2.30", "  address: 192.0.2.10", "logs.address"),
        ("  address: 192.0.2.30", "  address: logs.example.com", "logs.address"),
        ("  router_id: 53", "  router_id: 51", "logs.router_id"),
        ("  router_id: 53", "  router_id: 52", "logs.router_id"),
        ("  kept_days: 30", "  kept_days: 0", "logs.kept_days"),
        ("logs:\n  tier: monitor", "logs:\n  tier: web", "logs.tier"),
        ("zabbix:\n", "zabbix:\n  address: zabbix.example.com\n", "zabbix.address"),
        ("zabbix:\n", "zabbix:\n  address: https://zabbix.example.com\n", "zabbix.token_file"),
    ],
)
def test_a_mistake_is_named(tmp_path: Path, right: str, wrong: str, path: str) -> None:
    text = whole_example()
    assert right in text
    (tmp_path / "platform.yaml").write_text(text.replace(right, wrong, 1))
    with pytest.raises(UsageError) as caught:
        read_platform(tmp_path / "platform.yaml", {})
    assert any(path in sentence for sentence in caught.value.mistakes)


def test_what_people_write_is_no_query() -> None:
    asked = build_filter(LogQuery('he said "x" | delete', ("shop-web-1",), 0.0, errors=True))
    assert asked == (
        '_time:>=1970-01-01T00:00:00.000Z {machine in ("shop-web-1")} (level:in(err,crit,alert,emerg) or status:>=500) '
        r'i("he") i("said") i("\"x\"") i("|") i("delete")'
    )


def test_a_line_that_came_twice_is_shown_once_and_cannot_disturb_a_terminal() -> None:
    late = {"_time": "2026-12-23T22:00:01.5Z", "machine": "shop-web-1", "app": "php", "_msg": "\x1b[2J late\nword"}
    early = {**late, "_time": "2026-12-23T22:00:01Z", "_msg": "early"}
    told = [format_entry(line, "Europe/Warsaw") for line in deduplicate([late, early, dict(late)])]
    assert told == [
        "2026-12-23 23:00:01 shop-web-1 php: early",
        "2026-12-23 23:00:01 shop-web-1 php: [2J late word",
    ]


@pytest.mark.parametrize(
    ("queue", "said"),
    [
        (LogBacklog(3600, 0, 1000), ""),
        (LogBacklog(7000, 100, 1000), ""),  # for less than half an hour
        (LogBacklog(3600, 100, 900), "has sent no logs since 1970-01-01 01:00 UTC. It has room for 9 h more"),
        (LogBacklog(3600, 100, 0, gone=5), "and the oldest lines are lost already."),
    ],
)
def test_people_hear_long_before_lines_are_lost(queue: LogBacklog, said: str) -> None:
    told = backlog_warning("shop-web-1", queue, 7200.0, "UTC")
    assert said in told
    assert bool(said) == bool(told)
