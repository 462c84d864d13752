"""The daemon's loop."""

import json
import time
from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

from thems_vm.common.files import write_durably
from thems_vm.monitoring.alerts.api import RETRY_S, Refused, Telegram, Unavailable, Zabbix
from thems_vm.monitoring.alerts.messages import CLOSED, THUMB, Alert, compose
from thems_vm.monitoring.alerts.state import State, find_alerts, load_state, mark_sent

POLL_S = 3  # between cycles; spent long-polling Telegram for acknowledgements
BATCH_S, MAX_BATCH_S = 5.0, 30.0  # batching delay; it doubles during an alert storm
SEND_GAP_S = 3.1  # between messages: Telegram allows 20 per minute in a group
HISTORY_S = 86400  # problems resolved longer ago are ignored
HEARTBEAT_S = 30.0  # the Zabbix server updates its heartbeat every few seconds
GRACE_S = 45.0  # how long Zabbix or Telegram may be unreachable before the health check fails
LATE_S = 120.0  # how long a notification may be pending before the health check fails


class Sender:
    """The main loop: poll Zabbix, send notifications, process acknowledgements."""

    def __init__(self, zabbix: Zabbix, telegram: Telegram, path: Path, zone: str, runbook_url: str) -> None:
        self.zabbix, self.telegram, self.path, self.zone = zabbix, telegram, path, ZoneInfo(zone)
        self.state, self.runbook_url = load_state(path), runbook_url
        self.events, self.waiting = dict[str, Any](), list[Alert]()
        self.first_seen = dict[tuple[str, str], float]()  # when each notification became pending
        self.batch_s, self.worst, self.sent_at, self.quiet_until = BATCH_S, 0, 0.0, 0.0
        now = time.time()
        self.healthy_at = {"Zabbix": now, "Telegram": now}
        self.reasons, self.last_logged = {"Zabbix": "", "Telegram": ""}, dict[str, str]()

    def run_cycle(self) -> None:
        """Run one cycle, ending with a short wait for acknowledgements."""
        with self.track("Zabbix"):
            self.poll()
        if self.waiting and self.is_due():
            with self.track("Telegram"):
                self.notify()
        until = time.monotonic() + 1
        if time.time() > self.quiet_until:
            with self.track("Telegram"):
                self.process_acks()
        time.sleep(max(0.0, until - time.monotonic()))  # Telegram may respond immediately

    def track(self, service: str) -> "HealthTracker":
        return HealthTracker(self, service)

    def poll(self) -> None:
        """Fetch all open problems and those of the last day. Raise Unavailable if the Zabbix server has stalled."""
        now = time.time()
        found = self.zabbix.call(
            "event.get", source=0, object=0, value=1, problem_time_from=int(now) - HISTORY_S,
            problem_time_till=int(now) + 3600, selectHosts=["name"], selectRelatedObject=["url", "description"],
            output=["eventid", "clock", "name", "severity", "r_eventid", "acknowledged", "suppressed"],
            selectTags=["tag", "value"], selectAcknowledges=["action"],
        )  # fmt: skip
        # Zabbix reuses event IDs after a restore. It also keeps events of deleted hosts for a while.
        self.events = {f"{event['eventid']}@{event['clock']}": event for event in found if event["hosts"]}
        if self.state is None:  # first start: skip problems that are already resolved
            ended = [alert for alert in find_alerts(self.events, {}, now) if alert.kind == "short"]
            self.save(mark_sent({}, ended, 0, now))
        assert self.state is not None
        over = {number for number, known in self.state.items() if known["over"]} - self.events.keys()
        quiet = [  # resolved during a maintenance window: no notification
            Alert(number, "short", int(event["clock"]), int(event["severity"]), "", "")
            for number, event in self.events.items()
            if event["r_eventid"] != "0" and event["suppressed"] == "1" and number not in self.state
        ]
        if over or quiet:
            self.save(mark_sent({n: known for n, known in self.state.items() if n not in over}, quiet, 0, now))
        self.waiting = find_alerts(self.events, self.state, now, self.runbook_url)
        keys = [(alert.event, alert.kind) for alert in self.waiting]
        self.first_seen = {key: self.first_seen.get(key, now) for key in keys}
        self.check_server(now)

    def check_server(self, now: float) -> None:
        """Raise Unavailable if the server's heartbeat is stale. The API then responds, but has no new problems."""
        try:
            nodes = self.zabbix.call("hanode.get", output=["lastaccess"])
        except Refused:  # an existing Zabbix server may not grant this method
            return
        if now > max([int(node["lastaccess"]) for node in nodes] or [0]) + HEARTBEAT_S:
            raise Unavailable("server has stalled: run systemctl status zabbix-server")

    def is_due(self) -> bool:
        """Return whether the batching delay is over. A higher severity than before gets the shortest delay."""
        now = time.time()
        if now < max(self.quiet_until, self.sent_at + SEND_GAP_S):
            return False
        worst = max((alert.severity for alert in self.waiting if alert.kind not in CLOSED), default=0)
        if now > self.sent_at + 2 * MAX_BATCH_S:  # no recent messages
            self.batch_s, self.worst = BATCH_S, 0
        batch_s = BATCH_S if worst > self.worst else self.batch_s
        return now >= min(self.first_seen.values()) + batch_s

    def notify(self) -> None:
        """Send one message, most severe problems first, and save the state."""
        text, alerts = compose(self.waiting, self.format_time)
        is_urgent = any(each.is_urgent for each in alerts)
        try:
            message = self.telegram.send(text, is_urgent)
        except Refused as error:  # an invalid character must not block the alert
            print(f"Telegram rejected a message; resending it as ASCII: {error}", flush=True)
            message = self.telegram.send(text.encode("ascii", "replace").decode(), is_urgent)
        now = time.time()
        self.sent_at = now
        self.save(mark_sent(self.state or {}, alerts, message, now))
        self.comment([each for each in alerts if each.kind != "gone"], f"Told in Telegram, message {message}")
        left = {each.event for each in alerts}
        self.waiting = [each for each in self.waiting if each.event not in left]
        if not self.waiting:
            self.batch_s = min(self.batch_s * 2, MAX_BATCH_S)
        self.worst = max([self.worst, *(each.severity for each in alerts if each.kind not in CLOSED)])

    def comment(self, alerts: Sequence[Alert], text: str) -> None:
        """Add a comment to the problems in Zabbix, ignoring failures. `thems-jobs alert --test` matches its text."""
        events = [self.events[each.event]["eventid"] for each in alerts if each.event in self.events]
        with suppress(Unavailable, Refused):
            if events:
                self.zabbix.call("event.acknowledge", eventids=events, action=4, message=text)

    def process_acks(self) -> None:
        """Acknowledge the problems of messages that got a thumbs-up. Telegram keeps each update until that is done."""
        try:
            acks = self.telegram.poll_acks(POLL_S)
        except Refused as error:  # another client is polling this bot
            self.log_once("thumbs", f"Cannot read acknowledgements: {error}")
            return
        for number, message, user in acks:
            ids = [
                self.events[event]["eventid"]
                for event, known in (self.state or {}).items()
                if message and message in known["messages"] and event in self.events and not known["over"]
            ]
            if ids:
                try:
                    self.zabbix.call(
                        "event.acknowledge", eventids=ids, action=6, message=f"{THUMB} {user}, in Telegram"
                    )
                except Refused as error:
                    print(f"Zabbix rejected the acknowledgement: {error}", flush=True)
            self.telegram.read_until = number

    def log_once(self, topic: str, text: str) -> None:
        """Log a line to the journal, unless it repeats the last one on this topic."""
        if self.last_logged.get(topic) != text:
            print(text, flush=True)
        self.last_logged[topic] = text

    def save(self, state: State) -> None:
        """Store the state. A crash between sending and this causes a duplicate message."""
        self.state = state
        try:
            write_durably(self.path, json.dumps(state))
        except OSError as error:  # a full disk must not stop alerts
            print(f"{self.path} cannot be written: {error.strerror}", flush=True)

    def format_time(self, moment: int) -> str:
        """Format a Unix time in the configured time zone, with the date unless it is today."""
        then, now = datetime.fromtimestamp(moment, self.zone), datetime.now(self.zone)
        return f"{then:%H:%M}" if then.date() == now.date() else f"{then:%a %d %b %H:%M}"

    def find_problems(self) -> list[str]:
        """Return the reasons why alerts cannot be delivered; [] if healthy. The watchdog polls this."""
        now = time.time()
        found = [
            f"{service} {self.reasons[service] or 'does not respond'}"
            for service, healthy_at in self.healthy_at.items()
            if now > healthy_at + GRACE_S
        ]
        late = [seen for seen in list(self.first_seen.values()) if now > seen + LATE_S]
        return found + ([f"{len(late)} alerts are waiting to be sent"] if late and not found else [])


class HealthTracker:
    """A context manager that records whether a service responded, and suppresses Unavailable and Refused."""

    def __init__(self, sender: Sender, service: str) -> None:
        self.sender, self.service = sender, service

    def __enter__(self) -> None:
        pass

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> bool:
        sender = self.sender
        if error is None:
            sender.healthy_at[self.service] = time.time()
            reason = ""
        elif isinstance(error, (Unavailable, Refused)):
            reason = str(error)
            if self.service == "Telegram":
                sender.quiet_until = time.time() + (error.wait_s if isinstance(error, Unavailable) else RETRY_S)
        else:
            return False
        sender.log_once(self.service, f"{self.service} {reason or 'is reachable'}")
        sender.reasons[self.service] = reason
        return True
