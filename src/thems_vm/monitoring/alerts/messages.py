"""The text of notifications."""

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple

MAX_MESSAGE = 4096  # characters in a message
MAX_LINE, MAX_NAME, MAX_TITLE, MAX_FOOTER = 900, 400, 80, 200  # limits in characters
MIN_SEVERITY, URGENT = 2, 4  # Zabbix severities: notify from Warning; sound and reminders from High
SEVERITIES = {2: ("🟡", "Warning"), 3: ("🟠", "Average"), 4: ("🔴", "High"), 5: ("🔥", "Disaster")}
THUMB = "👍"
OUTAGE = re.compile(r"Customers ((probably )?cannot|see errors)")
HTML = re.compile(r"<[/!]?[a-z][^<>]*(>|$)", re.IGNORECASE)
# Zabbix' stock triggers on the platform's VMs: the action, the runbook, and plain words for the most frequent names.
STOCK_ACTION, STOCK_RUNBOOK = "Run thems-jobs status", "vm-unhealthy"
STOCK_NAMES = {
    r"MySQL: Service is down.*": "the database on {host} does not respond",
    r"HAProxy: Service is down.*": "HAProxy on {host} does not respond",
}


class Alert(NamedTuple):
    """A notification about one problem."""

    event: str
    kind: str  # "new", "again" (reminder), "over", "short" (resolved before it was sent), "closed", "gone"
    since: int
    severity: int
    host: str
    name: str
    link: str = ""  # the runbook's URL, or the command that prints it
    action: str = ""  # "": the trigger is not on a host of thems-jobs, or it is the operator's own
    title: str = ""  # a few words that identify the problem once it is over

    @property
    def is_urgent(self) -> bool:
        """Whether the message is sent with sound."""
        return self.kind in ("new", "again") and self.severity >= URGENT


CLOSED = {
    "over": "✅ Resolved", "short": "✅ Occurred and resolved", "closed": "⚪ Closed by hand or replaced",
    "gone": "⚪ No longer monitored",
}  # fmt: skip


def shorten(text: str, longest: int) -> str:
    """Return `text` as one printable line of at most `longest` characters, shortened between words."""
    text = " ".join("".join(letter if letter.isprintable() else " " for letter in text).split())
    return text if len(text) <= longest else f"{text[: longest - 1].rpartition(' ')[0] or text[: longest - 2]} …"


def describe_event(number: str, event: dict[str, Any], runbook_url: str) -> Alert:
    """Return the notification for a new problem. A stock trigger on one of the platform's VMs gets default advice."""
    tags, trigger = {tag["tag"]: tag["value"] for tag in event["tags"]}, event.get("relatedObject") or {}
    host, name, link = ", ".join(host["name"] for host in event["hosts"]), event["name"], trigger.get("url", "")
    alert = Alert(number, "new", int(event["clock"]), int(event["severity"]), host, name, link)
    if "action" in tags:
        title, subject = trigger.get("description", "{"), tags.get("subject", host)
        title = shorten(name, MAX_TITLE) if "{" in title else title
        title += "" if subject.lower() in title.lower() else f" ({shorten(subject, MAX_TITLE)})"
    elif "thems-jobs" in tags and "scope" in tags and not link:  # all stock triggers have a scope
        plain = next((text for known, text in STOCK_NAMES.items() if re.fullmatch(known, name)), "")
        title = plain.format(host=host) or f'{host} reports "{name.removeprefix("Linux: ")}"'
        name = f"Customers probably notice nothing yet: {title}"
    else:
        return alert
    runbook = tags.get("runbook", STOCK_RUNBOOK)
    link = link or runbook_url.replace("{name}", runbook) or f"thems-jobs explain {runbook}"
    return alert._replace(name=HTML.sub(" ", name), link=link, action=tags.get("action") or STOCK_ACTION, title=title)


def rank_alert(alert: Alert) -> tuple[bool, int, bool, int, str]:
    """Return the sort key: open before resolved, then highest severity, then what customers notice, then oldest."""
    return alert.kind in CLOSED, -alert.severity, not OUTAGE.match(alert.name), alert.since, alert.event


def group_alerts(waiting: Iterable[Alert]) -> list[list[Alert]]:
    """Group the same problem across hosts, then the remaining problems by host. The most severe group comes first.

    Problems with an action are grouped if they have the same effect on customers and the same action.
    """
    same, lines = defaultdict[Any, list[Alert]](list), defaultdict[Any, list[Alert]](list)
    for alert in sorted(waiting, key=rank_alert):
        if not alert.action:
            same[alert.kind, alert.severity, alert.name, alert.link].append(alert)
        elif alert.kind in CLOSED:
            lines[alert.kind].append(alert)
        else:
            lines[alert.kind, alert.severity, alert.name.partition(": ")[0], alert.action, alert.link].append(alert)
    for key, group in same.items():
        host = group[0].host if len({alert.host for alert in group}) == 1 else None
        lines[key if host is None else (*key[:2], host, key[3], "one host")].extend(group)
    return sorted(lines.values(), key=lambda group: rank_alert(group[0]))


def format_advice(group: Sequence[Alert], format_time: Callable[[int], str]) -> str:
    """Return what customers notice and why, the action, and the runbook; for problems that are over, their titles."""
    first = group[0]
    if first.kind in CLOSED:
        titles = {alert.title: f"{alert.title}, began {format_time(alert.since)}" for alert in group}
        return "\n".join(f"{CLOSED[first.kind]}: {shorten(title, MAX_NAME)}" for title in titles.values())
    names = [*dict.fromkeys(shorten(alert.name, MAX_NAME).rstrip(". ") for alert in group)]
    facts = "".join(f"\n• {name.partition(': ')[2]}" for name in names)
    text = f"{names[0].partition(': ')[0]}:{facts}" if len(names) > 1 else f"{names[0]}."
    mark, severity = SEVERITIES.get(first.severity, ("⚪", "Information"))
    return (
        f"{mark} {'STILL: ' if first.kind == 'again' else ''}{text}\nWhat to do: {shorten(first.action, MAX_NAME)}"
        f"\nRunbook: {shorten(first.link, MAX_LINE)}\n{severity}, since {format_time(first.since)}."
    )


def format_line(group: Sequence[Alert], format_time: Callable[[int], str]) -> str:
    """Return the message line for a group: hosts, problems, severity, start time and runbook."""
    first = group[0]
    if first.action:
        return format_advice(group, format_time)
    hosts = ", ".join(dict.fromkeys(shorten(alert.host, MAX_NAME) for alert in group))
    times = Counter(shorten(alert.name, MAX_NAME) for alert in group)
    often = max(times.values()) if len({alert.host for alert in group}) == 1 else 1
    names = "; ".join(f"{name} ({count} times)" if count > 1 and often > 1 else name for name, count in times.items())
    if first.kind in CLOSED:
        return f"{CLOSED[first.kind]}: {hosts}: {names} (began {format_time(first.since)})"
    mark, severity = SEVERITIES.get(first.severity, ("⚪", "Information"))
    still = "STILL: " if first.kind == "again" else ""
    todo = f"\nWhat to do: {first.link}" if 0 < len(first.link) < MAX_LINE else ""
    return f"{mark} {still}{hosts}: {names}. {severity}, since {format_time(first.since)}.{todo}"


def compose(waiting: Sequence[Alert], format_time: Callable[[int], str]) -> tuple[str, list[Alert]]:
    """Return the next message and the notifications in it. Those that do not fit wait for a later message."""
    lines, included = list[str](), list[Alert]()
    for group in group_alerts(waiting):
        while group:
            count = len(group)
            while count > 1 and len(format_line(group[:count], format_time)) > MAX_LINE:
                count = count * 3 // 4
            text = format_line(group[:count], format_time)
            if lines and len("\n\n".join([*lines, text])) > MAX_MESSAGE - MAX_FOOTER:
                break
            lines.append(text)
            included += group[:count]
            group = group[count:]
        if group:
            break
    if more := len(waiting) - len(included):
        lines.append(f"{more} more will follow, none of higher severity.")
    if any(alert.is_urgent for alert in included):
        lines.append(f"React with {THUMB} to acknowledge. Otherwise this alert repeats.")
    return "\n\n".join(lines), included
