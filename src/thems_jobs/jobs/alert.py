"""The `alert` command: check and test the notification path from Zabbix to Telegram."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from thems_jobs.clients.telegram import check
from thems_jobs.config.yaml_loader import read_text
from thems_jobs.core.checks import Check, Result, describe_error
from thems_jobs.core.facts import Facts
from thems_jobs.core.monitoring.planned_work import is_tier_in_work
from thems_jobs.core.monitoring.problems import TEST, Problem, format_opening, format_resolution
from thems_jobs.core.roles.monitor import list_watchdog_endpoints
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import SHAPE_ERRORS, StepFailed, ThemsError, Unreachable, expect
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.monitoring.delivery import ARRIVAL_S, await_arrival, find_delivery
from thems_jobs.ops.monitoring.logs import find_reachable
from thems_jobs.ops.monitoring.zabbix import open_zabbix

RESTART_GRACE_S, POLL_S = 30.0, 3.0
T = TypeVar("T")
REMEDY = "To troubleshoot alerting, see docs/how-to/monitoring.md."


def retry_zabbix(clients: Clients, request: Callable[[], T]) -> T:
    """Call `request` and return its result, retrying long enough to outlast a Zabbix restart.

    Raise ThemsError if it still fails after that.
    """
    until = clients.clock.now() + RESTART_GRACE_S
    while True:
        try:
            return request()
        except ThemsError:
            if clients.clock.now() > until:
                raise
        clients.clock.wait([], POLL_S)


def alerting_problems(platform: Platform, clients: Clients) -> list[str]:
    """Return a message for each alerting failure that lasts longer than a service restart."""
    until = clients.clock.now() + RESTART_GRACE_S
    while (problems := _fetch_problems(platform, clients)) and clients.clock.now() < until:
        clients.clock.wait([], POLL_S)
    return problems


def _fetch_problems(platform: Platform, clients: Clients) -> list[str]:
    """Query the monitoring VM's health endpoints and return a message for each failure."""
    if platform.logs is None:
        return []
    port, found = platform.tiers[platform.logs.tier].health.port, list[str]()
    try:
        for address in find_reachable(platform, clients, platform.logs.tier).values():
            for page, service in list_watchdog_endpoints(platform).items():
                url = f"http://127.0.0.1:{port}{page}"
                params = ["curl", "--silent", "--max-time", "10", "--write-out", "\n%{http_code}", url]
                text, _, status = clients.ssh.run(address, params).output.rpartition("\n")
                if status != "200":
                    found += _parse_troubles(text) or [f"{service} is not responding"]
            return found
    except ThemsError as error:
        return [f"{error.subject}: {error.detail}".rstrip(".")]
    return ["The monitoring VM is not running or was renamed, or its node does not respond"]


def _parse_troubles(text: str) -> list[str]:
    """Return the problems in a health response; [] for any other body, such as an HAProxy error page."""
    try:
        return [expect(problem, str) for problem in expect(json.loads(text)["troubles"], list)]
    except SHAPE_ERRORS:
        return []


def is_monitor_in_work(platform: Platform, facts: Facts) -> bool:
    """Return whether a run upgrades or replaces the monitoring VM, which may then be down."""
    return platform.logs is not None and is_tier_in_work(facts, platform.logs.tier)


def send_test_alert(platform: Platform, clients: Clients, who: str) -> str:
    """Raise a test problem in Zabbix and return its delivery confirmation. Raise ThemsError if it is not delivered."""
    zabbix, began = open_zabbix(platform, clients), clients.clock.now()
    subject = f"{began:.0f}"
    test = Problem(TEST, subject, f"this is a delivery test by {who}", "Nothing", "Customers notice nothing")
    if refused := zabbix.push(platform.name, [format_opening(test)]):
        raise StepFailed(zabbix.name, f"it rejected the test alert: {refused[0]}.", "First run: thems-jobs zabbix-sync")
    try:
        if await_arrival(clients, lambda: bool(find_delivery(zabbix, subject))):
            return f"{find_delivery(zabbix, subject)}, {clients.clock.now() - began:.0f} s after the problem began"
    finally:
        zabbix.push(platform.name, [format_resolution(TEST, subject)])
    reasons = _fetch_problems(platform, clients) or [f"nothing arrived within {ARRIVAL_S:g} s"]
    raise Unreachable("Telegram", f"{'; '.join(reasons)}.", REMEDY)


def check_telegram(platform: Platform) -> tuple[Check, ...]:
    """Check for `doctor` that the bot can post to the alert chat. Return () if Telegram is not configured."""
    telegram = platform.zabbix.telegram if platform.zabbix else None
    if telegram is None:
        return ()
    required = f"a bot that can post to chat {telegram.chat}"
    try:
        summary = check(telegram.url, telegram.chat, read_text(Path(telegram.token_file), "token").strip())
    except ThemsError as error:
        otherwise = Result.FAILED if error.reference == "token-refused" else Result.UNKNOWN
        return (Check("Telegram", False, describe_error(error), required, error.remedy, False, otherwise),)
    return (Check("Telegram", True, f"{summary}.", required),)
