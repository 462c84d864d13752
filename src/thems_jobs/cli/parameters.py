"""Reads what people and Jenkins ask for: machines per tier, times, and parameter files."""

import difflib
import json
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from thems_jobs.config.events_file import EVENT_NAME, NAME_HINT, read_events
from thems_jobs.config.yaml_loader import read_text
from thems_jobs.core.runs.events import Event
from thems_jobs.core.schema.platform import ConfigError, Platform
from thems_jobs.core.times import TIME_HINT, TimeParseError, parse_time
from thems_jobs.errors import UsageError
from thems_jobs.jobs import os_upgrade, scale

NOW = "now"  # as the end of an event: it is over
REASON_LIMIT = 200  # characters; the record, which keeps it, holds 8192 in all


@dataclass(frozen=True)
class ScaleOptions:
    """The options of `scale` as written, and when (`at`, in unix seconds), because approval may take hours.

    `form` has the names of the form's fields, if there was a form: {"--tier web": "WEB", "--until": "UNTIL"}.
    """

    tier: tuple[str, ...] = ()
    until: str = ""
    event: str = ""
    reason: str = ""
    extend: str = ""
    end: str = ""
    expire: bool = False
    calendar: Path | None = None
    at: float = 0.0
    form: Mapping[str, str] = field(default_factory=dict)


def read_scale(platform: Platform, asked: ScaleOptions, by: str, now: float) -> scale.Parameters:
    """Given the options of `scale`, return the job's parameters. Raise UsageError with every mistake."""
    zone, asked = platform.time_zone, _normalize_claim_options(asked)
    counts, wrong = read_counts(asked.tier)
    wrong = _wrong_combination(asked) + wrong
    until, no_time = _until(asked, zone, now)
    wrong += no_time
    if not asked.until and (asked.tier or asked.extend or (asked.form and not asked.end)):
        wrong.append(ConfigError("--until", "nothing", f"the end of the event: {TIME_HINT}"))
    events, in_file = _events(asked.calendar, zone)
    for option, name in (("--event", asked.event), ("--extend", asked.extend), ("--end", asked.end)):
        if name and not EVENT_NAME.fullmatch(name):
            wrong.append(ConfigError(option, repr(name), NAME_HINT))
    if len(asked.reason) > REASON_LIMIT:
        wrong.append(ConfigError("--reason", f"{len(asked.reason)} characters", f"at most {REASON_LIMIT}"))
    parameters = scale.Parameters(
        tiers=counts or None, until=until, event=asked.event, reason=asked.reason, by=by, extend=asked.extend,
        end=asked.end, calendar=events, at=now, zone=zone,
    )  # fmt: skip
    wrong += scale.validate(platform, parameters, now)
    if wrong or in_file:
        raise UsageError("usage", "", format_form_errors(asked.form, wrong) + in_file, "Nothing was changed.")
    return parameters


def _normalize_claim_options(asked: ScaleOptions) -> ScaleOptions:
    """Given the options of `scale`, return them as what they mean: an event and a time alone change the event's end.

    The time `now` ends it.
    """
    if asked.tier or asked.extend or asked.end or asked.expire or asked.calendar or not (asked.event and asked.until):
        return asked
    if asked.until.strip().lower() == NOW:
        return replace(asked, end=asked.event, event="", until="", reason="")
    return replace(asked, extend=asked.event, event="", reason="")


def read_os_upgrade(
    platform: Platform, tiers: Sequence[str], only: Sequence[str], nightly: bool, asked: ScaleOptions, now: float
) -> os_upgrade.Parameters:
    """Given the options of `os-upgrade`, return the job's parameters. Raise UsageError with every mistake.

    Of `asked`, only `until`, `calendar`, `at` and `form` count.
    """
    until, wrong = _until(asked, platform.time_zone, now)
    events, in_file = _events(asked.calendar, platform.time_zone)
    parameters = os_upgrade.Parameters(tuple(tiers), tuple(only), nightly, until, events or ())
    wrong += os_upgrade.validate(platform, parameters)
    if wrong or in_file:
        raise UsageError("usage", "", format_form_errors(asked.form, wrong) + in_file, "Nothing was changed.")
    return parameters


def _until(asked: ScaleOptions, zone: str, now: float) -> tuple[float | None, list[ConfigError]]:
    """Return the moment that `--until` means, or None, and the mistake in it, if there is one."""
    try:
        return parse_time(asked.until, zone, asked.at or now) if asked.until else None, []
    except TimeParseError as error:
        return None, [ConfigError("--until", error.found, error.expected)]


def _events(calendar: Path | None, zone: str) -> tuple[tuple[Event, ...] | None, list[str]]:
    """Given a calendar file, or None, return its events and a sentence for each mistake in it."""
    try:
        return read_events(calendar, zone) if calendar else None, []
    except UsageError as error:
        return None, [f"{calendar}: {sentence}" for sentence in error.mistakes]


def _wrong_combination(asked: ScaleOptions) -> list[ConfigError]:
    """Given the options, return a mistake unless they ask for exactly one thing."""
    ways = {
        "--tier": bool(asked.tier), "--extend": bool(asked.extend), "--end": bool(asked.end),
        "--expire": asked.expire, "--calendar": asked.calendar is not None,
    }  # fmt: skip
    given = [option for option, there in ways.items() if there]
    if not given and asked.form:
        counts = [name for option, name in asked.form.items() if option.startswith("--tier ")]
        return [ConfigError(" and ".join(counts), "nothing", "a number of machines in at least one of them")]
    if len(given) != 1:
        return [ConfigError("scale", " and ".join(given) or "nothing to do", f"one of {', '.join(ways)}")]
    if asked.until and given[0] not in ("--tier", "--extend"):
        return [ConfigError("--until", f"it with {given[0]}", "it with --tier or --extend")]
    of_a_new_claim = {"--event": asked.event, "--reason": asked.reason}
    alone = [option for option, text in of_a_new_claim.items() if text and given[0] != "--tier"]
    return [ConfigError(option, f"it with {given[0]}", "it with --tier") for option in alone]


def format_form_errors(form: Mapping[str, str], mistakes: Sequence[ConfigError]) -> list[str]:
    """Given the names of a form's fields, return a sentence for each mistake that uses those names."""
    return [str(replace(mistake, path=form.get(mistake.path, mistake.path))) for mistake in mistakes]


def read_counts(texts: Sequence[str]) -> tuple[dict[str, int], list[ConfigError]]:
    """Given texts such as `web=6`, return the counts by tier, and a mistake for each text that makes no sense."""
    counts, wrong = dict[str, int](), list[ConfigError]()
    for text in texts:
        tier, equals, number = (part.strip() for part in text.partition("="))
        if not tier or not equals:
            wrong.append(ConfigError("--tier", repr(text), "TIER=NUMBER, for example web=6"))
        elif not (number.isascii() and number.isdigit() and len(number) <= 6):
            wrong.append(ConfigError(f"--tier {tier}", repr(number), "a whole number, for example 6"))
        elif tier in counts:
            wrong.append(ConfigError("--tier", f"{tier} twice", "once"))
        else:
            counts[tier] = int(number)
    return counts, wrong


def suggest_name(name: str, known: Collection[str]) -> str:
    """Given an unknown name, return a similar known one as a question, or ""."""
    close = difflib.get_close_matches(name, list(known), 1)
    return f" (did you mean {close[0]}?)" if close else ""


def read_parameters(path: Path, known: Mapping[str, str]) -> tuple[dict[str, Any], dict[str, str]]:
    """Given a JSON file of options by long name, return them by the command's own names, and the form's field names.

    `known` maps long names to the command's. Values that are null or empty are left out. `form` in the file has the
    names of the form's fields, {"tier web": "WEB"}. Raise UsageError with every mistake.
    """
    try:
        data = json.loads(read_text(path, "parameter file"))
    except (ValueError, RecursionError) as error:
        raise UsageError("usage", str(path), [f"this is not JSON: {error}."]) from error
    if not isinstance(data, dict):
        raise UsageError("usage", str(path), ['expected an object, for example {"tier": ["web=6"]}.'])
    form, values, wrong = data.pop("form", {}), dict[str, Any](), list[str]()
    if not isinstance(form, dict):
        raise UsageError("usage", str(path), ['form: expected an object, for example {"tier web": "WEB"}.'])
    for key, value in data.items():
        name = known.get(key.replace("_", "-"))
        if name is None:
            wrong.append(f"{key}: found an unknown name, expected one of {', '.join(known)}{suggest_name(key, known)}.")
        elif isinstance(value, dict) and name == "tier":
            values[name] = [f"{tier}={count}" for tier, count in value.items() if count not in (None, "")]
        elif isinstance(value, dict) or (isinstance(value, list) and any(isinstance(v, dict | list) for v in value)):
            wrong.append(f"{key}: found {json.dumps(value)[:60]}, expected text, a number, true, false or a list.")
        elif value not in (None, "", []):
            values[name] = [str(item) for item in value] if isinstance(value, list) else value
    if wrong:
        raise UsageError("usage", str(path), wrong)
    return values, {f"--{option}": str(name) for option, name in form.items()}
