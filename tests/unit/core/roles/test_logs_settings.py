"""The `logs` settings, building LogsQL queries, and showing log entries."""

from pathlib import Path

import pytest

from tests.support.platform_files import whole_example
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core.logs import LogBacklog, LogQuery, backlog_warning, build_filter, deduplicate, format_entry
from thems_jobs.errors import UsageError


@pytest.mark.parametrize(
    ("right", "wrong", "path"),
    [
        ("  vip: 192.0.2.30", "  vip: 192.0.2.10", "logs.vip"),
        ("  vip: 192.0.2.30", "  vip: logs.example.com", "logs.vip"),
        ("  router_id: 53", "  router_id: 51", "logs.router_id"),
        ("  router_id: 53", "  router_id: 52", "logs.router_id"),
        ("  retention_days: 30", "  retention_days: 0", "logs.retention_days"),
        ("logs:\n  tier: monitor", "logs:\n  tier: web", "logs.tier"),
        ("zabbix:\n", "zabbix:\n  url: zabbix.example.com\n", "zabbix.url"),
        ("zabbix:\n", "zabbix:\n  url: https://zabbix.example.com\n", "zabbix.token_file"),
    ],
)
def test_a_validation_error_names_the_setting(tmp_path: Path, right: str, wrong: str, path: str) -> None:
    text = whole_example()
    assert right in text
    (tmp_path / "platform.yaml").write_text(text.replace(right, wrong, 1))
    with pytest.raises(UsageError) as caught:
        read_platform(tmp_path / "platform.yaml", {})
    assert any(path in sentence for sentence in caught.value.problems)


def test_search_text_is_escaped() -> None:
    asked = build_filter(LogQuery('he expected "x" | delete', ("shop-web-1",), 0.0, errors=True))
    assert asked == (
        '_time:>=1970-01-01T00:00:00.000Z {machine in ("shop-web-1")} '
        '(level:in(err,crit,alert,emerg) or status:>=500 !agent:="thems-shop-check" !maintenance:=1) '
        r'i("he") i("expected") i("\"x\"") i("|") i("delete")'
    )


def test_a_duplicate_entry_is_shown_once_and_without_control_characters() -> None:
    late = {"_time": "2026-12-23T22:00:01.5Z", "machine": "shop-web-1", "app": "php", "_msg": "\x1b[2J late\nword"}
    early = {**late, "_time": "2026-12-23T22:00:01Z", "_msg": "early"}
    shown = [format_entry(line, "Europe/Warsaw") for line in deduplicate([late, early, dict(late)])]
    assert shown == [
        "2026-12-23 23:00:01 shop-web-1 php: early",
        "2026-12-23 23:00:01 shop-web-1 php: [2J late word",
    ]


@pytest.mark.parametrize(
    ("queue", "expected"),
    [
        (LogBacklog(3600, 0, 1000), ""),
        (LogBacklog(7000, 100, 1000), ""),  # for less than half an hour
        (LogBacklog(3600, 100, 900), "has shipped no logs since 1970-01-01 01:00 UTC. Its buffer will be full in 9 h"),
        (LogBacklog(3600, 100, 0, gone=5), "and the oldest entries are already lost."),
    ],
)
def test_a_backlog_is_reported_long_before_entries_are_lost(queue: LogBacklog, expected: str) -> None:
    shown = backlog_warning("shop-web-1", queue, 7200.0, "UTC")
    assert expected in shown
    assert bool(expected) == bool(shown)
