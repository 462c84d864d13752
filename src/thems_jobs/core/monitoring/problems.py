"""The problems that zabbix-sync reports: one per subject, each opened and resolved by a value of its kind's item.

The trigger of a kind generates multiple events, and an OK event closes only the problem with the same tag `subject`
(Zabbix manual: "Trigger-based event correlation").
"""

import html
import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from enum import Enum


class Severity(Enum):
    """Zabbix trigger severities, with the numbers that the Zabbix API uses."""

    WARNING = 2
    AVERAGE = 3
    HIGH = 4
    DISASTER = 5


@dataclass(frozen=True)
class Kind:
    """A kind of problem: the name of its trigger, its severity, and a page in docs/runbooks."""

    name: str
    severity: Severity
    runbook: str


TEST = "test"  # key of the test notification; see `thems-jobs alert --test`
MAX_TEST_S = 600  # after this, the command that should have resolved a test alert must have been killed
# Zabbix UUIDs are derived from the keys: do not rename them.
PROBLEMS: Mapping[str, Kind] = {
    "orders": Kind("No recent orders", Severity.DISASTER, "no-orders"),
    "addresses": Kind("VIP missing or held twice", Severity.DISASTER, "vip-holder"),
    "database": Kind("Galera cluster unhealthy", Severity.HIGH, "galera-unhealthy"),
    "store": Kind("Object storage degraded", Severity.HIGH, "store-node-down"),
    "machines": Kind("VM down or unhealthy", Severity.HIGH, "vm-unhealthy"),
    "disks": Kind("Disk nearly full", Severity.HIGH, "disk-full"),
    "tamper": Kind("Suspicious change in the shop", Severity.HIGH, "tamper"),
    "holes": Kind("Vulnerable plugin, theme or core", Severity.HIGH, "vulnerability"),
    "certificate": Kind("TLS certificate expiring", Severity.HIGH, "certificate-renewal"),
    "backup": Kind("Backup missing or too old", Severity.HIGH, "backup-failed"),
    "binlog": Kind("Binlog archive lags or has a gap", Severity.HIGH, "binlog-gap"),
    "replica": Kind("Offsite replica lags", Severity.HIGH, "replica-lag"),
    "maintenance": Kind("Maintenance mode left on", Severity.HIGH, "maintenance-mode"),
    "mails": Kind("Email queue stuck", Severity.AVERAGE, "shop-backlog"),
    "payments": Kind("Payments stuck", Severity.AVERAGE, "shop-backlog"),
    "actions": Kind("Action Scheduler overdue", Severity.AVERAGE, "shop-backlog"),
    "nodes": Kind("Proxmox node unhealthy", Severity.AVERAGE, "node-offline"),
    "drift": Kind("VM placement or settings have drifted", Severity.AVERAGE, "vm-drift"),
    "jobs": Kind("Scheduled job failed or missed", Severity.AVERAGE, "scheduled-job"),
    "logs": Kind("Log shipping stalled", Severity.WARNING, "logs-stalled"),
    "soon": Kind("Early warning", Severity.WARNING, "early-warning"),
    TEST: Kind("Test alert", Severity.HIGH, "test-alert"),  # high, so that it notifies like a real problem
}
UNNOTICED = "Customers notice nothing yet"  # thems-alerts omits it while customers cannot browse or buy
OPENS, RESOLVES = "PROBLEM", "OK"  # a value is `PROBLEM|subject|event name|action` or `OK|subject`
MAX_TAG, MAX_NAME = 255, 400  # characters; the first is Zabbix' limit for a tag's value
HTML = re.compile(r"<(style|script)\b.*?(</\1>|$)|<[/!]?[a-z][^<>]*(>|$)", re.IGNORECASE | re.DOTALL)


@dataclass(frozen=True)
class Problem:
    """One problem. `kind` is a key of `PROBLEMS`. `subject` identifies it, and must not change while it lasts."""

    kind: str
    subject: str
    fact: str
    action: str
    effect: str = UNNOTICED

    @property
    def name(self) -> str:
        """The event name: what customers notice, then why."""
        return clean_text(f"{self.effect}: {self.fact}", MAX_NAME).rstrip(".")


@dataclass(frozen=True)
class Unchecked:
    """Subjects that could not be checked, so that their open problems stay open.

    They are those that begin with the words `subject` ("": all of this kind), unless they begin with one of `besides`.
    """

    kind: str
    subject: str = ""
    besides: Collection[str] = ()

    @property
    def is_whole_kind(self) -> bool:
        """Whether there is no data at all."""
        return not self.subject and not self.besides

    def covers(self, kind: str, subject: str) -> bool:
        """Return whether a subject is among them."""
        begins = not self.subject or f"{subject} ".startswith((f"{self.subject} ", f"{self.subject}-"))
        return kind == self.kind and begins and not any(f"{subject} ".startswith(f"{one} ") for one in self.besides)


@dataclass(frozen=True)
class OpenProblem:
    """A problem that is open in Zabbix. `subject` is "" if an earlier version raised it for its whole kind."""

    event_id: str
    key: str  # of its item
    subject: str


Finding = Problem | Unchecked


def format_key(kind: str) -> str:
    """Return the key of a kind's trapper item."""
    return f"thems[{kind}]"


def clean_text(text: str, longest: int) -> str:
    """Return one line without HTML and `|`, shortened between words to at most `longest` characters."""
    text = html.unescape(HTML.sub(" ", text)).replace("|", "/")
    text = " ".join("".join(letter if letter.isprintable() else " " for letter in text).split()).replace(" )", ")")
    return text if len(text) <= longest else f"{text[: longest - 1].rpartition(' ')[0] or text[: longest - 2]} …"


def format_opening(problem: Problem) -> tuple[str, str]:
    """Return the (item key, value) that opens a problem."""
    fields = OPENS, clean_text(problem.subject, MAX_TAG), problem.name, clean_text(problem.action, MAX_TAG)
    return format_key(problem.kind), "|".join(fields)


def format_resolution(kind: str, subject: str) -> tuple[str, str]:
    """Return the (item key, value) that resolves a subject's problem."""
    return format_key(kind), f"{RESOLVES}|{clean_text(subject, MAX_TAG)}"


def is_test_running(problem: OpenProblem, now: float) -> bool:
    """Return whether `alert --test` still waits for this problem's delivery. Its subject is a Unix time."""
    return problem.key == format_key(TEST) and problem.subject.isdigit() and now - int(problem.subject) < MAX_TEST_S


def has_new_problem(findings: Iterable[Finding], known: Iterable[OpenProblem]) -> bool:
    """Return whether the findings would open a problem."""
    return any(value.startswith(OPENS) for _, value in plan_values([*findings], known)[0])


def confirm_findings(first: Iterable[Finding], second: Iterable[Finding]) -> list[Finding]:
    """Return the second findings. A problem that is not also among the first counts as not checked."""
    seen = {(one.kind, one.subject) for one in first if isinstance(one, Problem)}
    return [
        Unchecked(one.kind, one.subject) if isinstance(one, Problem) and (one.kind, one.subject) not in seen else one
        for one in second
    ]


def plan_values(findings: Collection[Finding], known: Iterable[OpenProblem]) -> tuple[list[tuple[str, str]], list[str]]:
    """Return the (item key, value) pairs that bring Zabbix in line with the findings, and the event IDs to close.

    No value can resolve the problem of an earlier version. It is closed once there is data for its kind.
    """
    kinds = {format_key(kind): kind for kind in PROBLEMS}
    there = [(kinds[one.key], one.subject, one.event_id) for one in known if one.key in kinds]
    found = {(one.kind, clean_text(one.subject, MAX_TAG)): one for one in findings if isinstance(one, Problem)}
    gaps = [one for one in findings if isinstance(one, Unchecked)]
    opened = dict.fromkeys((kind, subject) for kind, subject, _ in there if subject)
    values = [format_opening(problem) for key, problem in found.items() if key not in opened]
    values += [
        format_resolution(*key) for key in opened if key not in found and not any(gap.covers(*key) for gap in gaps)
    ]
    unsure = {gap.kind for gap in gaps if gap.is_whole_kind}
    return values, [event_id for kind, subject, event_id in there if not subject and kind not in unsure]
