"""The shop's Zabbix dashboard, as parameters of dashboard.create (manual: "Dashboard widget fields").

Widgets select hosts and items by name patterns, so that they follow VMs as these come and go.
"""

import hashlib
import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from thems_jobs.core.monitoring.hosts import OWNER_TAG
from thems_jobs.core.monitoring.shop import METRICS
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.schema.platform import Platform

COLUMNS, WIDTH, HEIGHT, PROBLEMS_HEIGHT = 3, 24, 4, 3  # in grid cells; a dashboard is 72 wide
INTEGER, STRING = 0, 1  # field types
BARS, OPEN_PROBLEMS, BY_SEVERITY = 3, 3, 1  # values of fields
BLUE, GREEN, ORANGE, RED, PURPLE = "0D5CAB", "1B7A3E", "D95700", "C62828", "6A1B9A"  # dark: more VMs get lighter shades
STORAGE_COLORS = {"database": BLUE, "store": GREEN, "monitor": PURPLE, "web": ORANGE}  # the roles that store data


@dataclass(frozen=True)
class Series:
    """A graph's data set: the items that match a name pattern on the hosts that match theirs."""

    hosts: str
    item: str
    color: str
    is_marker: bool = False  # drawn as bars


def get_name(platform: Platform) -> str:
    """Return the dashboard's name, by which it is found again."""
    return f"Shop: {platform.name}"


def list_graphs(platform: Platform) -> dict[str, tuple[Series, ...]]:
    """Return the data sets by graph title. Without a Galera tier, there are no Galera graphs."""

    def metric(name: str, color: str, is_marker: bool = False) -> Series:
        return Series(platform.name, METRICS[name][0], color, is_marker)

    def on(tier: str, item: str, color: str) -> Series:
        return Series(f"{platform.name}-{tier}-*", item, color)

    balancing, cluster = platform.balancing, get_cluster_config(platform)
    changes = {"deployments": PURPLE, "scalings": GREEN, "upgrades": ORANGE}
    graphs = {
        "Orders a minute": (metric("orders", GREEN),),
        "Requests a minute": (metric("pages", BLUE), metric("waiting", ORANGE)),
        "Response time, p50 and p95": (metric("p50", BLUE), metric("p95", ORANGE)),
        "5xx share": (metric("error_percent", RED),),
        "Cache hit ratio": (metric("hit_percent", GREEN),),
        "Changes": tuple(metric(name, color, is_marker=True) for name, color in changes.items()),
        "Busy PHP workers": (on(balancing.web_tier, "Processes, active", BLUE),),
        "Requests queued for PHP": (on(balancing.balancer_tier, "Backend web: Unassigned requests", ORANGE),),
        "Storage used": tuple(
            on(name, "Disk used", STORAGE_COLORS[tier.role])
            for name, tier in platform.tiers.items()
            if tier.role in STORAGE_COLORS
        ),
    }
    if cluster:
        graphs |= {
            "Galera cluster size": (on(cluster.tier, "Galera cluster size", GREEN),),
            "Galera flow control": (on(cluster.tier, "Galera flow control", RED),),
            "Galera reads a second": (on(cluster.tier, "Command Select per second", BLUE),),
        }
    return graphs


def build_dashboard(platform: Platform) -> dict[str, Any]:
    """Return the dashboard. Its only page is named by a digest of the widgets; Zabbix does not show that name."""
    problems = {"tags.0.tag": OWNER_TAG, "tags.0.operator": 1, "tags.0.value": platform.name}
    problems |= {"show": OPEN_PROBLEMS, "sort_triggers": BY_SEVERITY}
    widgets = [_widget("problems", "Open problems", (0, 0, COLUMNS * WIDTH, PROBLEMS_HEIGHT), problems)]
    for number, (title, series) in enumerate(list_graphs(platform).items()):
        row, column = divmod(number, COLUMNS)
        box = (column * WIDTH, PROBLEMS_HEIGHT + row * HEIGHT, WIDTH, HEIGHT)
        widgets.append(_widget("svggraph", title, box, dict(_list_graph_fields(series))))
    digest = hashlib.sha256(json.dumps(widgets).encode()).hexdigest()[:16]
    return {"name": get_name(platform), "auto_start": 0, "pages": [{"name": digest, "widgets": widgets}]}


def _list_graph_fields(series: tuple[Series, ...]) -> Iterator[tuple[str, object]]:
    yield from {"lefty_min": "0", "righty": 0, "legend_lines_mode": 1, "legend_lines": 3, "legend_columns": 2}.items()
    for number, one in enumerate(series):
        fields: dict[str, int | str] = {"hosts.0": one.hosts, "items.0": one.item, "color": one.color}
        fields |= {"type": BARS} if one.is_marker else {"width": 2, "fill": 0, "transparency": 0}
        yield from ((f"ds.{number}.{name}", value) for name, value in fields.items())


def _widget(kind: str, title: str, box: tuple[int, ...], fields: Mapping[str, Any]) -> dict[str, Any]:
    typed = [
        {"type": STRING if isinstance(value, str) else INTEGER, "name": name, "value": value}
        for name, value in fields.items()
    ]
    return {"type": kind, "name": title, **dict(zip(("x", "y", "width", "height"), box, strict=True)), "fields": typed}
