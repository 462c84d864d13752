"""What the agent's checks print, and how the notifier words Zabbix' events."""

import subprocess
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import pytest

from tests.support.ports import free_port
from thems_jobs import resources
from thems_jobs.core.monitoring.problems import UNNOTICED
from thems_jobs.core.monitoring.triggers import MAYBE_NOTICED
from thems_vm.monitoring.alerts import messages
from thems_vm.monitoring.alerts.state import find_alerts

SAY = resources.find_resource("ansible", "roles/zabbix_agent/files/say.sh")
OURS = {"thems-jobs": "shop", "action": "Free space", "runbook": "disk-full"}


def make_event(name: str, tags: dict[str, str], severity: int = 4, **more: Any) -> dict[str, Any]:
    return {
        "name": name, "tags": [{"tag": tag, "value": value} for tag, value in tags.items()], "clock": "1",
        "severity": str(severity), "hosts": [{"name": "shop-db-1"}], "r_eventid": "0", "suppressed": "0",
        "acknowledged": "0", "acknowledges": [], "relatedObject": {"url": "", "description": "Disk / is full"}, **more,
    }  # fmt: skip


def compose(*events: dict[str, Any], state: Any = None, runbook_url: str = "") -> str:
    alerts = find_alerts({str(n): event for n, event in enumerate(events)}, state or {}, 0, runbook_url)
    return str(messages.compose(alerts, lambda _: "03:12")[0])


def test_an_alert_has_the_effect_one_action_and_a_runbook_and_its_end_only_a_title() -> None:
    full = make_event(f"{UNNOTICED}: / is <b>full</b>", OURS)
    assert compose(full).splitlines()[:4] == [
        "🔴 Customers notice nothing yet: / is full.", "What to do: Free space",
        "Runbook: thems-jobs explain disk-full", "High, since 03:12.",
    ]  # fmt: skip
    over, state = {**full, "r_eventid": "2"}, {"0": {"over": False}}
    assert compose(over, state=state) == "✅ Resolved: Disk / is full (shop-db-1), began 03:12"
    assert compose({**over, "acknowledges": [{"action": "5"}]}, state=state).startswith("⚪ Closed by hand")


def test_during_an_outage_no_alert_says_that_customers_notice_nothing() -> None:
    text = compose(make_event(f"{UNNOTICED}: / is full", OURS), make_event("Customers cannot buy: 500", OURS))
    assert text.startswith("🔴 Customers cannot buy: 500.")
    assert "🔴 During the outage: / is full." in text


def test_the_alerts_of_one_vm_agree_on_what_customers_notice() -> None:
    text = compose(make_event(f"{UNNOTICED}: / is full", OURS), make_event(f"{MAYBE_NOTICED}: PHP hung", OURS))
    assert text.startswith("🔴 Customers may have seen errors:\n• / is full\n• PHP hung\n")


def test_only_the_stock_triggers_of_the_platform_get_default_advice() -> None:
    name, url = "MySQL: Service is down", "https://docs.example/{name}/"
    assert compose(make_event(name, {"thems-jobs": "shop", "scope": "availability"}), runbook_url=url).startswith(
        "🔴 Customers probably notice nothing yet: the database on shop-db-1 does not respond.\n"
        "What to do: Run thems-jobs status\nRunbook: https://docs.example/vm-unhealthy/\n"
    )
    assert "What to do" not in compose(make_event(name, {"scope": "availability"}), runbook_url=url)


@pytest.mark.parametrize("tags", [OURS, {}])
def test_a_long_text_is_cut_between_words(tags: dict[str, str]) -> None:
    assert " Checking …" in compose(make_event(f"{UNNOTICED}: {'Checking ' * 99}", tags))


def say(*arguments: object, path: str = "/usr/bin:/bin") -> str:
    command = ["sh", str(SAY), *map(str, arguments)]
    return subprocess.run(command, capture_output=True, text=True, check=True, env={"PATH": path}).stdout.strip()


@pytest.mark.parametrize(
    ("status", "body", "said"),
    [
        (200, "ok\n", ""),
        (503, "", "HTTP 503"),
        (503, "<html><body><h1>503 Service Unavailable</h1>\n</body></html>", "HTTP 503"),
        (503, "PHP does not\r\nrespond\n", "HTTP 503: PHP does not respond"),
        (503, "Checking " * 99, "HTTP 503:" + " Checking" * 21),
    ],
    ids=["healthy", "empty", "page", "text", "long"],
)
def test_a_failing_health_check_is_one_line_without_html(status: int, body: str, said: str) -> None:
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.wfile.write(f"HTTP/1.0 {status} X\r\n\r\n{body}".encode())

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.handle_request, daemon=True).start()
        assert say("health", f"http://127.0.0.1:{server.server_port}/", 200) == said


def test_no_response_is_a_failing_health_check() -> None:
    assert say("health", f"http://127.0.0.1:{free_port()}/", 200) == "no response"


def test_a_silent_systemd_is_not_taken_for_healthy_services(tmp_path: Path) -> None:
    (tmp_path / "systemctl").symlink_to("/bin/false")
    assert say("services", path=f"{tmp_path}:/usr/bin:/bin") == "?"


def test_each_healed_service_has_a_line(tmp_path: Path) -> None:
    assert say("healed", tmp_path / "none") == ""
    for unit in ("a.service", "b@1.service"):
        (tmp_path / unit).write_text("It hung.\n")
    assert say("healed", tmp_path) == "a.service It hung.\nb@1.service It hung."
