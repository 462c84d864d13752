"""Which notifications were sent, and which are due."""

import json
import re
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from thems_vm.monitoring.alerts.messages import CLOSED, MIN_SEVERITY, OUTAGE, URGENT, Alert, describe_event

REMIND_S, MAX_REMIND_S = 900.0, 14400.0  # reminder interval for urgent problems; it grows each time
CLOSE = 1  # bit in the action of a problem update in Zabbix
UNNOTICED = re.compile(r"^Customers (probably )?notice nothing yet")  # how most event names of thems-jobs begin
MAYBE_NOTICED = "Customers may have seen errors"

State = dict[str, dict[str, Any]]  # sent notifications by "eventid@clock"; see mark_sent


def load_state(path: Path) -> State | None:
    """Return the saved state; None if the file is missing or corrupt."""
    try:
        state: State = json.loads(path.read_text())
    except FileNotFoundError:
        return None
    except ValueError:
        print(f"{path} is corrupt: open problems will be sent again.", flush=True)
        return None
    return state


def correct_effect(alert: Alert, events: Iterable[dict[str, Any]]) -> str:
    """Return the alert's name. It must not say that customers notice nothing while an open problem says otherwise."""
    still_open = [event for event in events if event["r_eventid"] == "0"]
    if any(OUTAGE.match(event["name"]) for event in still_open):
        return UNNOTICED.sub("During the outage", alert.name)
    on_host = [event for event in still_open if alert.host in (host["name"] for host in event["hosts"])]
    if any(event["name"].startswith(MAYBE_NOTICED) for event in on_host):
        return UNNOTICED.sub(MAYBE_NOTICED, alert.name)
    return alert.name


def find_alerts(events: dict[str, Any], state: State, now: float, runbook_url: str = "") -> list[Alert]:
    """Compare Zabbix's events with the state, and return the notifications to send."""
    found = []
    for number, event in events.items():
        known, ended = state.get(number), event["r_eventid"] != "0"
        severity, kind = int(event["severity"]), ""
        if known is None:
            if severity >= MIN_SEVERITY and event["suppressed"] == "0":
                kind = "short" if ended else "new"
        elif not known["over"]:
            if ended:
                kind = "closed" if any(int(update["action"]) & CLOSE for update in event["acknowledges"]) else "over"
            elif severity >= URGENT and event["acknowledged"] == event["suppressed"] == "0":
                pause = min(max(known["last"] - known["first"], REMIND_S), MAX_REMIND_S)
                kind = "again" if now >= known["last"] + pause else ""
        if kind:
            alert = describe_event(number, event, runbook_url)
            found.append(alert._replace(kind=kind, name=correct_effect(alert, events.values())))
    for number in state.keys() - events.keys():
        if not state[number]["over"]:
            known = state[number]
            alert = Alert(number, "gone", known["since"], known["severity"], known["host"], known["name"])
            found.append(alert._replace(action=known.get("action", ""), title=known.get("title", "")))
    return found


def mark_sent(state: State, alerts: Iterable[Alert], message: int, now: float) -> State:
    """Return a copy of the state with these notifications recorded as sent in `message`."""
    state = dict(state)
    for each in alerts:
        before = state.get(each.event, {"first": now, "messages": []})
        state[each.event] = {
            **before, "last": now, "messages": [*before["messages"], message], "over": each.kind in CLOSED,
            "since": each.since, "severity": each.severity, "host": each.host, "name": each.name,
            "action": each.action, "title": each.title,
        }  # fmt: skip
    return state
