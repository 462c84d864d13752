"""Parsing of user input: VM counts per tier, times, and Jenkins' parameter files."""

import difflib
import json
import re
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

NOW = "now"  # as --until: end the event
SHOPPERS = re.compile(r"\d{1,9}|\d{1,3}([, ]\d{3}){1,2}", re.ASCII)
REASON_LIMIT = 200  # characters; the reason is stored in the record, which holds 8192 in total


@dataclass(frozen=True)
class ScaleOptions:
    """The unparsed options of `scale`. Relative times count from `at` (Unix seconds), as approval may take hours.

    `form` maps options to the fields of the Jenkins form, if any: {"--tier web": "WEB", "--until": "UNTIL"}.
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
    shoppers: str = ""

    @property
    def claims(self) -> bool:
        """Whether it asks for VMs."""
        return bool(self.tier or self.shoppers)


def read_scale(platform: Platform, options: ScaleOptions, by: str, now: float) -> scale.Parameters:
    """Parse the options of `scale` for the user `by`. Raise UsageError with all validation errors."""
    zone, options = platform.time_zone, _normalize_claim_options(options)
    counts, errors = read_counts(options.tier)
    errors = _check_combination(options) + errors
    shoppers = int(re.sub(r"\D", "", options.shoppers)) if SHOPPERS.fullmatch(options.shoppers) else 0
    if options.shoppers and not shoppers:
        errors.append(ConfigError("--shoppers", repr(options.shoppers), "a whole number above 0, for example 5000"))
    until, time_errors = _parse_until(options, zone, now)
    errors += time_errors
    if not options.until and (options.claims or options.extend or (options.form and not options.end)):
        errors.append(ConfigError("--until", "nothing", f"the end of the event: {TIME_HINT}"))
    events, calendar_errors = _read_calendar(options.calendar, zone)
    for option, name in (("--event", options.event), ("--extend", options.extend), ("--end", options.end)):
        if name and not EVENT_NAME.fullmatch(name):
            errors.append(ConfigError(option, repr(name), NAME_HINT))
    if len(options.reason) > REASON_LIMIT:
        errors.append(ConfigError("--reason", f"{len(options.reason)} characters", f"at most {REASON_LIMIT}"))
    elif not " ".join(options.reason.split()).isprintable():
        errors.append(ConfigError("--reason", repr(options.reason), "text without control characters"))
    parameters = scale.Parameters(
        tiers=counts or None, until=until, event=options.event, reason=options.reason, by=by, extend=options.extend,
        end=options.end, calendar=events, at=now, zone=zone, shoppers=shoppers,
    )  # fmt: skip
    errors += scale.validate(platform, parameters, now)
    if messages := format_form_errors(options.form, errors) + calendar_errors:
        raise UsageError("usage", "", messages, "Nothing was changed.")
    return parameters


def _normalize_claim_options(options: ScaleOptions) -> ScaleOptions:
    """Treat --event with only --until as --extend, or as --end if the time is `now`."""
    has_operation = options.claims or options.extend or options.end or options.expire or options.calendar
    if has_operation or not (options.event and options.until):
        return options
    if options.until.strip().lower() == NOW:
        return replace(options, end=options.event, event="", until="", reason="")
    return replace(options, extend=options.event, event="", reason="")


def read_os_upgrade(
    platform: Platform, tiers: Sequence[str], only: Sequence[str], scheduled: bool, options: ScaleOptions, now: float
) -> os_upgrade.Parameters:
    """Parse the options of `os-upgrade`. Raise UsageError with all validation errors.

    Only `until`, `calendar`, `at` and `form` of `options` are used.
    """
    until, errors = _parse_until(options, platform.time_zone, now)
    events, calendar_errors = _read_calendar(options.calendar, platform.time_zone)
    parameters = os_upgrade.Parameters(tuple(tiers), tuple(only), scheduled, until, events or ())
    errors += os_upgrade.validate(platform, parameters)
    if messages := format_form_errors(options.form, errors) + calendar_errors:
        raise UsageError("usage", "", messages, "Nothing was changed.")
    return parameters


def _parse_until(options: ScaleOptions, zone: str, now: float) -> tuple[float | None, list[ConfigError]]:
    """Return --until in Unix seconds (None if absent or invalid), and its validation errors."""
    try:
        return parse_time(options.until, zone, options.at or now) if options.until else None, []
    except TimeParseError as error:
        return None, [ConfigError("--until", error.found, error.expected)]


def _read_calendar(calendar: Path | None, zone: str) -> tuple[tuple[Event, ...] | None, list[str]]:
    """Return the events of a calendar file (None if absent or invalid), and its validation errors."""
    try:
        return read_events(calendar, zone) if calendar else None, []
    except UsageError as error:
        return None, [f"{calendar}: {sentence}" for sentence in error.problems]


def _check_combination(options: ScaleOptions) -> list[ConfigError]:
    """Return validation errors unless the options select exactly one operation."""
    claiming = "--shoppers" if options.shoppers and not options.tier else "--tier"
    operations = {
        claiming: options.claims, "--extend": bool(options.extend), "--end": bool(options.end),
        "--expire": options.expire, "--calendar": options.calendar is not None,
    }  # fmt: skip
    given = [option for option, is_set in operations.items() if is_set]
    if not given and options.form:
        counts = [name for option, name in options.form.items() if option.startswith(("--tier ", "--shoppers"))]
        return [ConfigError(" and ".join(counts), "nothing", "a number in at least one of them")]
    if len(given) != 1:
        return [ConfigError("scale", " and ".join(given) or "nothing to do", f"one of {', '.join(operations)}")]
    if options.until and given[0] not in (claiming, "--extend"):
        return [ConfigError("--until", f"it with {given[0]}", "it with --tier or --extend")]
    claim_options = {"--event": options.event, "--reason": options.reason}
    misplaced = [option for option, text in claim_options.items() if text and given[0] != claiming]
    return [ConfigError(option, f"it with {given[0]}", "it with --tier") for option in misplaced]


def format_form_errors(form: Mapping[str, str], errors: Sequence[ConfigError]) -> list[str]:
    """Format validation errors, with the names of the Jenkins form's fields in place of the options."""
    return [str(replace(error, path=form.get(error.path, error.path))) for error in errors]


def read_counts(texts: Sequence[str]) -> tuple[dict[str, int], list[ConfigError]]:
    """Parse texts such as `web=6`. Return the counts by tier, and the validation errors."""
    counts, errors = dict[str, int](), list[ConfigError]()
    for text in texts:
        tier, equals, number = (part.strip() for part in text.partition("="))
        if not tier or not equals:
            errors.append(ConfigError("--tier", repr(text), "TIER=NUMBER, for example web=6"))
        elif not (number.isascii() and number.isdigit() and len(number) <= 6):
            errors.append(ConfigError(f"--tier {tier}", repr(number), "a whole number, for example 6"))
        elif tier in counts:
            errors.append(ConfigError("--tier", f"{tier} twice", "once"))
        else:
            counts[tier] = int(number)
    return counts, errors


def suggest_name(name: str, known: Collection[str]) -> str:
    """Return " (did you mean X?)" for the closest known name, or "" if none is close."""
    close = difflib.get_close_matches(name, list(known), 1)
    return f" (did you mean {close[0]}?)" if close else ""


def read_parameters(path: Path, known: Mapping[str, str]) -> tuple[dict[str, Any], dict[str, str]]:
    """Read a JSON file of options by long name. Return the values by parameter name, and the form's fields by option.

    `known` maps the command's long names to its parameter names. Null and empty values are dropped. The file's
    `form` names the Jenkins form's fields: {"tier web": "WEB"}. Raise UsageError with all validation errors.
    """
    try:
        data = json.loads(read_text(path, "parameter file"))
    except (ValueError, RecursionError) as error:
        raise UsageError("usage", str(path), [f"this is not JSON: {error}."]) from error
    if not isinstance(data, dict):
        raise UsageError("usage", str(path), ['expected an object, for example {"tier": ["web=6"]}.'])
    form, values, errors = data.pop("form", {}), dict[str, Any](), list[str]()
    if not isinstance(form, dict):
        raise UsageError("usage", str(path), ['form: expected an object, for example {"tier web": "WEB"}.'])
    for key, value in data.items():
        name = known.get(key.replace("_", "-"))
        if name is None:
            expected = ", ".join(known) + suggest_name(key, known)
            errors.append(f"{key}: found an unknown name, expected one of {expected}.")
        elif isinstance(value, dict) and name == "tier":
            values[name] = [f"{tier}={count}" for tier, count in value.items() if count not in (None, "")]
        elif isinstance(value, dict) or (isinstance(value, list) and any(isinstance(v, dict | list) for v in value)):
            errors.append(f"{key}: found {json.dumps(value)[:60]}, expected text, a number, true, false or a list.")
        elif value not in (None, "", []):
            values[name] = [str(item) for item in value] if isinstance(value, list) else value
    if errors:
        raise UsageError("usage", str(path), errors)
    return values, {f"--{option}": str(name) for option, name in form.items()}
