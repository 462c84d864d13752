"""End-to-end tests of monitoring: whether a log entry and an alert arrive."""

from collections.abc import Callable
from pathlib import Path

from thems_jobs.clients import telegram
from thems_jobs.clients.victorialogs import Logs
from thems_jobs.clients.zabbix import Zabbix
from thems_jobs.config.yaml_loader import read_text
from thems_jobs.core.facts import Machine
from thems_jobs.core.humanize import format_iso
from thems_jobs.core.monitoring.problems import Problem, format_opening, format_resolution
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import ThemsError, Transient
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.monitoring.zabbix import open_zabbix

ARRIVAL_S, POLL_S = 90.0, 3.0  # after an outage of the log server, a shipper waits up to a minute between attempts
NOTIFIED = "Told in Telegram"  # prefix of the comment that thems-alerts adds to a Zabbix problem; do not change
SILENT_KIND = "soon"  # a kind of problem that is sent without sound


def check_log_delivery(clients: Clients, sender: Machine, log_server: Machine) -> None:
    """Log an entry on the VM `sender`. Raise ThemsError unless the log server then finds it."""
    text = f"Smoke test of the log server: {format_iso(clients.clock.now())}"
    logs = Logs(clients.ssh, log_server.name, log_server.address)
    clients.ssh.run(sender.address, ["logger", "--tag", "thems-smoke-test", text])
    if not await_arrival(clients, lambda: bool(logs.find(f'_time:1h "{text}"'))):
        raise Transient(log_server.name, f"a log entry of {sender.name} did not arrive within {ARRIVAL_S:g} s.")


def check_alert_delivery(platform: Platform, clients: Clients, monitor: Machine) -> str:
    """Raise and resolve a silent problem. Return where it arrived; "" before the first `zabbix-sync`.

    Raise ThemsError if it does not arrive. Telegram counts only while it responds to the control node.
    """
    zabbix = open_zabbix(platform, clients)
    subject = f"smoke test of an OS upgrade, {format_iso(clients.clock.now())}"
    if not zabbix.list_hosts(platform.name, [platform.name]):
        return ""
    test = Problem(SILENT_KIND, subject, "this is a smoke test", "Nothing", "Customers notice nothing")
    if refused := zabbix.push(platform.name, [format_opening(test), format_resolution(SILENT_KIND, subject)]):
        raise Transient(monitor.name, f"Zabbix rejected a test alert: {refused[0]}.")
    if not await_arrival(clients, lambda: find_delivery(zabbix, subject) is not None):
        raise Transient(monitor.name, f"Zabbix raised no problem within {ARRIVAL_S:g} s of a test value.")
    if not _is_telegram_reachable(platform):
        return "Zabbix"
    if not await_arrival(clients, lambda: bool(find_delivery(zabbix, subject))):
        raise Transient(monitor.name, f"a test alert did not reach Telegram within {ARRIVAL_S:g} s.")
    return "Telegram"


def find_delivery(zabbix: Zabbix, subject: str) -> str | None:
    """Return the notifier's comment on the problem with this subject; "" if it has none, None without a problem."""
    tags = [{"tag": "subject", "value": subject, "operator": 1}]
    params = {"output": ["eventid"], "value": 1, "tags": tags, "selectAcknowledges": ["message"]}
    with zabbix.calling("event.get", params) as events:
        comments = [str(comment["message"]) for event in events for comment in event["acknowledges"]]
        return next((text for text in comments if text.startswith(NOTIFIED)), "" if events else None)


def await_arrival(clients: Clients, has_arrived: Callable[[], bool]) -> bool:
    """Poll for at most ARRIVAL_S. Return whether it has arrived."""
    until = clients.clock.now() + ARRIVAL_S
    while not has_arrived():
        if clients.clock.now() > until or clients.clock.is_stopping():
            return False
        clients.clock.wait([], POLL_S)
    return True


def _is_telegram_reachable(platform: Platform) -> bool:
    chat = platform.zabbix.telegram if platform.zabbix else None
    try:
        return bool(chat and telegram.check(chat.url, chat.chat, read_text(Path(chat.token_file), "token").strip()))
    except ThemsError:
        return False
