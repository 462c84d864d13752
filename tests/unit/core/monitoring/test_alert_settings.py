"""The recipients of alerts in the platform file."""

from pathlib import Path

import pytest

from tests.support.platform_files import whole_example
from thems_jobs.config.platform_file import read_platform
from thems_jobs.errors import UsageError
from thems_jobs.ops.ansible_vars import collect_secrets, collect_variables

ADDRESS = "  # url: https://zabbix.example.com\n  # token_file: /etc/thems-jobs/zabbix-token\n"


def read(folder: Path, old: str, new: str) -> None:
    text = whole_example()
    assert old in text
    (folder / "platform.yaml").write_text(text.replace(old, new))
    read_platform(folder / "platform.yaml", {})


def test_a_chat_is_a_number(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=r"zabbix\.telegram\.chat: found 'on-call'"):
        read(tmp_path, "chat: -1001234567890", "chat: on-call")


def test_the_runbook_url_needs_a_place_for_the_name(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=r"zabbix\.runbook_url.*with \{name\} in it"):
        read(tmp_path, "{name}.md", "")


def test_the_watchdog_email_needs_an_smtp_relay(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=r"zabbix\.watchdog_email.*shop\.smtp_relay"):
        read(tmp_path, "  smtp_relay: mail.example.com:25\n", "")


@pytest.mark.parametrize("external", [False, True])
def test_the_monitoring_vm_sends_alerts_and_the_load_balancers_run_its_watchdog(
    tmp_path: Path, *, external: bool
) -> None:
    text = whole_example()
    assert ADDRESS in text
    (tmp_path / "platform.yaml").write_text(text.replace(ADDRESS, ADDRESS.replace("# ", "")) if external else text)
    platform = read_platform(tmp_path / "platform.yaml", {})
    monitor, balancer = collect_variables(platform, "monitor"), collect_variables(platform, "balancer")
    assert monitor["telegram_alerts_chat"] == "-1001234567890"
    assert monitor.get("telegram_alerts_zabbix") == ("https://zabbix.example.com/api_jsonrpc.php" if external else None)
    assert (
        collect_secrets(platform, "monitor")["telegram_alerts_secrets"]["token_file"]
        == "/etc/thems-jobs/telegram-token"
    )
    assert "telegram_alerts_secrets" not in collect_secrets(platform, "balancer")
    assert balancer["watchdog_monitor"] == "192.0.2.30:8404"
    assert balancer["watchdog_mail"]["to"] == "ops@example.com"
