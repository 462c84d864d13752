"""What customers experience: the synthetic check's settings, the access log's metrics, and the alerts on both.

The role `shop_check` sends the values to the platform's Zabbix host, which no run puts into maintenance.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from thems_jobs.core.logs import NOT_SYNTHETIC
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.times import format_time

INTERVAL_S, TIMEOUT_S = 15, 10  # between two checks; for each of a check's requests
MAINTENANCE = "maintenance since "  # begins the check's result, before a Unix time
IMPORTING = f"{MAINTENANCE}1"  # from resources/import/closed.php, which knows no time
CANNOT_PAY = "cannot pay"  # begins it if only the payment would fail
IS_CHECKED = "{$THEMS.SHOP.CHECKED}"  # host macro: 1 if the platform runs the check
# Item name and unit, by field of QUERY. Each covers one minute.
METRICS = {
    "pages": ("Requests a minute", ""), "orders": ("Orders a minute", ""),
    "p50": ("Response time p50", "s"), "p95": ("Response time p95", "s"),
    "errors": ("5xx responses a minute", ""), "error_percent": ("5xx share", "%"),
    "checkouts": ("Successful checkout requests a minute", ""), "checkout_errors": ("Failed checkouts a minute", ""),
    "checkout_error_percent": ("5xx share of checkouts", "%"),
    "hit_percent": ("Cache hit ratio", "%"), "waiting": ("Sent to the waiting room a minute", ""),
    "deployments": ("Deployment", ""), "scalings": ("Scaling", ""), "upgrades": ("OS upgrade or rollback", ""),
}  # fmt: skip
_OWN = 'agent:="thems-shop-check"'
# Static files would hide the pages' errors. Client errors, such as a 404, are no page views, but the waiting room is.
_PAGE = 'app:=request !path:~"[.](css|js|map|png|jpe?g|gif|webp|avif|svg|ico|woff2?|ttf|eot|mp4|webm)$"'
_CUSTOMER = f"{_PAGE} {NOT_SYNTHETIC} !maintenance:=1"
# Of the REST API, customers use the Store API. The rest serves staff and integrations, where an upload takes seconds.
_TIMED = f'{_PAGE} status:<400 (!path:~"^/wp-admin/|/wp-json/|[.]php$" or path:~"/wp-json/wc/store/")'
_CHECKOUT = 'method:=POST !maintenance:=1 (ajax:=checkout or path:~"/(checkout|cart)/?$")'
_HAS_ORDERS = f'{_OWN} orders:~"^[0-9]"'  # HAProxy logs a missing value as "-"
_RUN = "app:=thems-jobs steps:>0 command:~"
_VM_RUN = "app:=thems-jobs changed_vms:>0 command:~"
# One row with METRICS; none unless the check's own requests have arrived, which proves that the access log is shipped.
# Entries arrive within ten seconds.
QUERY = (
    '_time:1m offset 10s {app in ("request", "thems-jobs")} | stats '
    f"count() if ({_OWN}) own, count() if ({_CUSTOMER}) pages, avg(orders) if ({_HAS_ORDERS}) orders, "
    f"quantile(0.5, ms) if ({_TIMED}) p50, quantile(0.95, ms) if ({_TIMED}) p95, "
    f"count() if ({_CUSTOMER} status:>=500) errors, count() if ({_CHECKOUT} status:<400) checkouts, "
    f"count() if ({_CHECKOUT} status:>=500) checkout_errors, "
    f"count() if ({_CUSTOMER} cache:in(HIT, STALE, UPDATING)) hits, count() if (waiting:=1) waiting, "
    f'count() if ({_RUN}"^thems-jobs wordpress-") deployments, '
    f'count() if ({_VM_RUN}"^thems-jobs (auto)?scale") scalings, count() if ({_VM_RUN}"^thems-jobs os-") upgrades '
    "| filter own:>0 | math p50 / 1000 as p50, p95 / 1000 as p95, 100 * errors / max(pages, 1) as error_percent, "
    "100 * checkout_errors / max(checkouts + checkout_errors, 1) as checkout_error_percent, "
    f"100 * hits / max(pages, 1) as hit_percent | fields {', '.join(METRICS)}"
)


@dataclass(frozen=True)
class Alert:
    """An alert that fires while all metrics reach their `limits`. `text` has a place for the first one's value."""

    name: str
    text: str
    limits: Mapping[str, float]
    action: str
    runbook: str
    proof: str = ""  # a metric that must be above zero for a recovery, because no attempt is no success
    is_symptom: bool = True  # it adds nothing while the synthetic check fails


@dataclass(frozen=True)
class Health:
    """One sentence on what customers experience. `runbook` is "" if all is well."""

    text: str
    runbook: str = ""


FIND_CAUSE = "Find the cause: thems-jobs logs --errors --since 10m"
ALERTS = (
    Alert(
        "Checkouts fail", "Customers cannot buy: {} % of checkouts return a server error",
        {"checkout_error_percent": 50, "checkout_errors": 2}, FIND_CAUSE, "shop-down", proof="checkouts",
    ),
    Alert(
        "High 5xx share", "Customers see errors: {} % of requests return a server error",
        {"error_percent": 5, "errors": 5}, FIND_CAUSE, "shop-down",
    ),
    Alert(
        "Waiting room open", "Customers cannot get in: {} requests a minute are sent to the waiting room",
        {"waiting": 1}, "Add web servers: thems-jobs scale", "shop-overloaded", is_symptom=False,
    ),
    Alert(
        "Slow pages", "Customers wait: one page in twenty takes {} s or longer",
        {"p95": 5, "pages": 20}, "See what is busy: thems-jobs status, or Zabbix's dashboard", "shop-overloaded",
    ),
)  # fmt: skip


def is_checked(platform: Platform) -> bool:
    """Return whether the synthetic check runs continuously. It needs a shop, and the log server to run on."""
    return platform.shop is not None and platform.logs is not None


def build_check_settings(platform: Platform, payments: bool = False) -> dict[str, Any]:
    """Return how `thems-shop-check` reaches the shop. The platform must have one.

    Without `payments`, an outage of the provider passes: it must not halt a job, or roll a release back.
    """
    assert platform.shop  # noqa: S101 - callers check it
    balancing = platform.balancing
    return {
        "url": platform.shop.url, "vip": balancing.vip, "tls": balancing.https is not None,
        "port": balancing.https.port if balancing.https else balancing.port, "timeout_s": TIMEOUT_S,
        **({"payments": True} if payments else {}),
    }  # fmt: skip


def describe_maintenance(since: float, zone: str) -> str:
    """Return a sentence, without full stop, on maintenance mode that began at `since` (Unix time)."""
    return f"Maintenance mode is on since {format_time(since, zone)}: customers get a 503 page"


def judge_health(problem: str, metrics: Mapping[str, float], zone: str = "UTC") -> Health:
    """Return the shop's health from the synthetic check's result ("" if it passed) and the metrics by name."""
    if problem == IMPORTING:
        return Health("The shop is closed until the import's cut-over: customers get a 503 page", "maintenance-mode")
    if problem.startswith(MAINTENANCE):
        return Health(describe_maintenance(float(problem.removeprefix(MAINTENANCE)), zone), "maintenance-mode")
    if problem:
        return Health(f"Customers {problem}", "payments-down" if problem.startswith(CANNOT_PAY) else "shop-down")
    for alert in ALERTS:
        if all(metrics.get(name, 0) >= limit for name, limit in alert.limits.items()):
            return Health(alert.text.format(f"{metrics[next(iter(alert.limits))]:.0f}"), alert.runbook)
    return Health("Customers can browse and buy")
