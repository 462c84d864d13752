"""zabbix-sync: Zabbix knows all machines, and what only the jobs know of the platform. It changes nothing else."""

import json
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from thems_jobs.core import phrases
from thems_jobs.core.facts import Facts
from thems_jobs.core.platform import Platform
from thems_jobs.core.watching import templates, timers
from thems_jobs.core.watching.concerns import CONCERNS, Known, concerns
from thems_jobs.core.watching.hosts import Changes
from thems_jobs.core.watching.orders import WEEK_S, WEEKS, silence
from thems_jobs.errors import SHAPE_ERRORS, ThemsError, parsing_response
from thems_jobs.jobs.clients import Clients
from thems_jobs.jobs.in_shop import on_web_machine
from thems_jobs.jobs.logs import logs_of, not_sent
from thems_jobs.jobs.roles.web import look_for_waiting
from thems_jobs.jobs.room import filling_soon
from thems_jobs.jobs.watching import bring_hosts, zabbix_of


def run(
    platform: Platform, clients: Clients, facts: Facts, holes: Sequence[str], soon: Sequence[str]
) -> tuple[Changes, dict[str, str], list[str]]:
    """Given the facts, known holes and what ends soon, bring Zabbix up to date.

    Return what was changed, what it was told, and what it did not take.

    Raise ThemsError if it does not answer.
    """
    zabbix = zabbix_of(platform, clients)
    changes = bring_hosts(platform, clients, zabbix)
    told = concerns(platform, facts, look(platform, clients, facts, holes, soon))
    values = {f"thems[{key}]": text for key, text in told.items()} | {templates.LOOKED: str(int(facts.at))}
    return changes, told, zabbix.push(platform.name, values)


def look(
    platform: Platform, clients: Clients, facts: Facts, holes: Sequence[str] = (), soon: Sequence[str] = ()
) -> Known:
    """Return what there is to know besides the facts."""
    shop = _pulse(platform, clients, facts.at)
    return Known(
        holes=holes,
        waiting=look_for_waiting(clients, facts),
        soon=[*filling_soon(platform, clients, facts), *soon],
        logs=not_sent(platform, clients, facts),
        orders=silence(shop.get("hours", {}), shop.get("last", 0), facts.at, platform.time_zone),
        jobs=_timers(platform, clients, facts.at),
        late_actions=shop.get("late", 0),
        late_since=shop.get("late_since", 0),
    )


def _timers(platform: Platform, clients: Clients, now: float) -> list[str]:
    """Return what is to be said of the runs that a timer starts; nothing without logs, which others miss."""
    try:
        lines = logs_of(platform, clients).find(timers.QUERY)
        with parsing_response("VictoriaLogs", "the query for scheduled runs"):
            return timers.missing_or_failed(lines, now, platform.time_zone)
    except ThemsError:
        return []


def _pulse(platform: Platform, clients: Clients, now: float) -> dict[str, Any]:
    """Ask the shop for its orders and scheduled actions; return {} if it has no WooCommerce."""
    for answer in on_web_machine(platform, clients, "pulse.php", {"since": int(now - WEEKS * WEEK_S)}):
        with suppress(*SHAPE_ERRORS):  # the next web server may know
            told = json.loads(answer)
            hours = {int(hour): int(orders) for hour, orders in told.get("hours", ())}
            return {"hours": hours, **{key: int(told.get(key) or 0) for key in ("last", "late", "late_since")}}
    return {}


def in_words(changes: Changes, told: dict[str, str], refused: Sequence[str]) -> str:
    """Return what was done, for people."""
    wrong = [f"{CONCERNS[key][0]}: {text}" for key, text in told.items() if text]
    lines = [f"Zabbix knows the machines ({changes}), and was told of {phrases.count(len(wrong), 'problem')}."]
    if changes.foreign:
        lines.append(f"Somebody has made hosts by hand for {', '.join(changes.foreign)}: they were left alone.")
    if refused:
        lines.append(f"It did not take all yet, as right after its first start: {'; '.join(refused)}")
    return "\n".join([*lines, *wrong])
