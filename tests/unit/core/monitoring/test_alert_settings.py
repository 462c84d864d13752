"""Whom the platform file may name for problems."""

from pathlib import Path

import pytest

from tests.support.platform_files import whole_example
from thems_jobs.config.platform_file import read_platform
from thems_jobs.errors import UsageError
from thems_jobs.ops.ansible_vars import collect_secrets, collect_variables

ADDRESS = "  # address: https://zabbix.example.com\n  # token_file: /etc/thems-jobs/zabbix-token\n"


def read(folder: Path, old: str, new: str) -> None:
    text = whole_example()
    assert old in text
    (folder / "platform.yaml").write_text(text.replace(old, new))
    read_platform(folder / "platform.yaml", {})


def test_a_chat_is_a_number(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=r"zabbix\.telegram\.chat: found 'on-call'"):
        read(tmp_path, "chat: -1001234567890", "chat: on-call")


def test_who_is_to_write_mails_needs_a_relay(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=r"zabbix\.mail_to.*shop\.mail_relay"):
        read(tmp_path, "  mail_relay: mail.example.com:25\n", "")


@pytest.mark.parametrize("house", [False, True])
def test_the_monitoring_machine_tells_people_and_the_balancers_watch_it(tmp_path: Path, *, house: bool) -> None:
    text = whole_example()
    assert ADDRESS in text
    (tmp_path / "platform.yaml").write_text(text.replace(ADDRESS, ADDRESS.replace("# ", "")) if house else text)
    platform = read_platform(tmp_path / "platform.yaml", {})
    teller, balancer = collect_variables(platform, "monitor"), collect_variables(platform, "balancer")
    assert teller["alerts_chat"] == "-1001234567890"
    assert teller.get("alerts_zabbix") == ("https://zabbix.example.com/api_jsonrpc.php" if house else None)
    assert collect_secrets(platform, "monitor")["alerts_secrets"]["token_file"] == "/etc/thems-jobs/telegram-token"
    assert "alerts_secrets" not in collect_secrets(platform, "balancer")
    assert balancer["watch_monitor"] == "192.0.2.30:8404"
    assert balancer["watch_mail"]["to"] == "ops@example.com"
