"""Whether people hear of problems: the way from Zabbix through what tells them to Telegram, and the proof of it."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from thems_jobs.clients.telegram import check
from thems_jobs.config.yaml_loader import read_text
from thems_jobs.core.facts import Facts
from thems_jobs.core.monitoring.problems import TEST
from thems_jobs.core.roles.monitor import list_watchdog_endpoints
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import SHAPE_ERRORS, StepFailed, ThemsError, Unreachable, expect
from thems_jobs.jobs.doctor import Check
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.monitoring.logs import find_reachable
from thems_jobs.ops.monitoring.zabbix import open_zabbix

STEADY_S, TEST_ALERT_TIMEOUT_S, POLL_S = 30.0, 90.0, 3.0  # services may restart; and how long a message may take
NOTIFIED = "Told in Telegram"  # how the sender comments on a problem in Zabbix
T = TypeVar("T")
REMEDY = "docs/monitoring.md says what to do if nobody watches."


def retry_zabbix(clients: Clients, ask: Callable[[], T]) -> T:
    """Return an answer of Zabbix. Raise ThemsError if there is none for longer than a restart takes."""
    until = clients.clock.now() + STEADY_S
    while True:
        try:
            return ask()
        except ThemsError:
            if clients.clock.now() > until:
                raise
        clients.clock.wait([], POLL_S)


def alerting_problems(platform: Platform, clients: Clients) -> list[str]:
    """Return what keeps people from hearing of problems, in sentences, if it lasts."""
    until = clients.clock.now() + STEADY_S
    while (troubles := _fetch_problems(platform, clients)) and clients.clock.now() < until:
        clients.clock.wait([], POLL_S)
    return troubles


def _fetch_problems(platform: Platform, clients: Clients) -> list[str]:
    """Ask the monitoring machine how the store of logs is, and what tells people of problems."""
    if platform.logs is None:
        return []
    port, found = platform.tiers[platform.logs.tier].health.port, list[str]()
    try:
        for address in find_reachable(platform, clients, platform.logs.tier).values():
            for page, what in list_watchdog_endpoints(platform).items():
                url = f"http://127.0.0.1:{port}{page}"
                asked = ["curl", "--silent", "--max-time", "10", "--write-out", "\n%{http_code}", url]
                text, _, status = clients.ssh.run(address, asked).output.rpartition("\n")
                if status != "200":
                    found += _parse_troubles(text) or [f"{what} does not answer"]
            return found
    except ThemsError as error:
        return [f"{error.subject}: {error.detail}"]
    return ["The monitoring machine does not run"]


def _parse_troubles(text: str) -> list[str]:
    """Return the problems that a health page lists; none if it is another page, such as HAProxy's own."""
    try:
        return [expect(trouble, str) for trouble in expect(json.loads(text)["troubles"], list)]
    except SHAPE_ERRORS:
        return []


def is_upgrade_running(facts: Facts) -> bool:
    """True if an OS upgrade is at work: the monitoring machine may be away for a while."""
    lease = facts.known_record.lease
    return lease is not None and lease.until > facts.at and "os-upgrade" in lease.work


def send_test_alert(platform: Platform, clients: Clients, who: str) -> str:
    """Let Zabbix have a problem that is only a test; return how it arrived in Telegram. Raise ThemsError if not."""
    zabbix, began = open_zabbix(platform, clients), clients.clock.now()
    text = f"somebody wants to know whether this arrives ({who}, {began:.0f}). All is well"
    key = f"thems[{TEST}]"
    if refused := zabbix.push(platform.name, {key: text}):
        raise StepFailed(zabbix.name, f"it does not take a test: {refused[0]}.", "First run: thems-jobs zabbix-sync")
    try:
        while clients.clock.now() < began + TEST_ALERT_TIMEOUT_S:
            clients.clock.wait([], POLL_S)
            asked = {"output": ["eventid"], "search": {"name": text}, "selectAcknowledges": ["message"]}
            with zabbix.calling("problem.get", asked) as problems:
                for comment in [comment for problem in problems for comment in problem["acknowledges"]]:
                    if comment["message"].startswith(NOTIFIED):
                        return f"{comment['message']}, {clients.clock.now() - began:.0f} s after the problem began"
    finally:
        zabbix.push(platform.name, {key: ""})
    reasons = _fetch_problems(platform, clients) or [f"nothing arrived within {TEST_ALERT_TIMEOUT_S:g} s"]
    raise Unreachable("Telegram", f"{'; '.join(reasons)}.", REMEDY)


def check_telegram(platform: Platform) -> tuple[Check, ...]:
    """Whether our bot can write to the chat that is told of problems; for `doctor`."""
    telegram = platform.zabbix.telegram if platform.zabbix else None
    if telegram is None:
        return ()
    required = f"a bot that may write to chat {telegram.chat}"
    try:
        said = check(telegram.address, telegram.chat, read_text(Path(telegram.token_file), "token").strip())
    except ThemsError as error:
        return (Check("Telegram", False, f"{error.subject}: {error.detail}", required, error.remedy, needed=False),)
    return (Check("Telegram", True, said, required),)
