"""Parsing and formatting times as users write them, and the errors for invalid ones."""

from datetime import datetime
from zoneinfo import ZoneInfo

import pytest

from thems_jobs.core.times import (
    TimeParseError,
    find_previous_night,
    format_duration,
    format_local_iso,
    format_time,
    is_night,
    is_within,
    parse_date_time,
    parse_duration,
    parse_time,
)

WARSAW = "Europe/Warsaw"


def at(text: str, zone: str = WARSAW) -> float:
    return datetime.fromisoformat(text).replace(tzinfo=ZoneInfo(zone)).timestamp()


NOW = at("2026-12-01 22:30")  # a Tuesday


@pytest.mark.parametrize(
    ("text", "means"),
    [
        ("23:00", "2026-12-01 23:00"),
        ("22:30", "2026-12-02 22:30"),
        ("2:00", "2026-12-02 02:00"),
        ("today 23:00", "2026-12-01 23:00"),
        ("tomorrow 2:00", "2026-12-02 02:00"),
        ("  Tomorrow at  2:00 ", "2026-12-02 02:00"),
        ("Saturday 18:00", "2026-12-05 18:00"),
        ("tue 23:00", "2026-12-01 23:00"),
        ("tue 21:00", "2026-12-08 21:00"),
        ("6 hours", "2026-12-02 04:30"),
        ("in 90 minutes", "2026-12-02 00:00"),
        ("1 h 30 min", "2026-12-02 00:00"),
        ("2d", "2026-12-03 22:30"),
        ("2026-12-05 23:00", "2026-12-05 23:00"),
        ("2026-12-05T23:00", "2026-12-05 23:00"),
        ("2026-12-05T23:00+01:00", "2026-12-05 23:00"),
        ("2026-12-05 22:00Z", "2026-12-05 23:00"),
        ("2026-12-05T22:00:30.5+00:00", "2026-12-05 23:00:30.500"),
        ("11pm", "2026-12-01 23:00"),
        ("11 p.m.", "2026-12-01 23:00"),
        ("11:45 pm today", "2026-12-01 23:45"),
        ("12 pm", "2026-12-02 12:00"),
        ("noon", "2026-12-02 12:00"),
        ("23.00", "2026-12-01 23:00"),
        ("tomorrow 2.30", "2026-12-02 02:30"),
        ("tomorrow 10.12", "2026-12-02 10:12"),
        ("2am on Saturday", "2026-12-05 02:00"),
        ("midnight", "2026-12-02 00:00"),
        ("midnight tonight", "2026-12-02 00:00"),
        ("12am", "2026-12-02 00:00"),
        ("24:00", "2026-12-02 00:00"),
        ("Friday 24:00", "2026-12-05 00:00"),
        ("tonight", "2026-12-02 00:00"),
        ("tonight 11pm", "2026-12-01 23:00"),
        ("tonight 2:00", "2026-12-02 02:00"),
        ("tonight 22:00", "2026-12-01 22:00"),  # over
        ("tomorrow", "2026-12-03 00:00"),
        ("Friday", "2026-12-05 00:00"),
        ("until Tuesday", "2026-12-02 00:00"),
        ("25.12. 2:00", "2026-12-25 02:00"),
        ("25.12 2.00", "2026-12-25 02:00"),
        ("5.1.2027 23:00", "2027-01-05 23:00"),
        ("25 Dec 23:00", "2026-12-25 23:00"),
        ("Dec 25th, 11pm", "2026-12-25 23:00"),
        ("23:00 on 25. December 2026", "2026-12-25 23:00"),
        ("25 Dec", "2026-12-26 00:00"),
        ("5.12.", "2026-12-06 00:00"),
        ("2026-12-05", "2026-12-06 00:00"),
        ("2 Jan 3:00", "2027-01-02 03:00"),
        ("Fri 25 Dec 23:00", "2026-12-25 23:00"),  # as in emails and calendars
        ("Friday, 25.12., 23:00", "2026-12-25 23:00"),
        ("25. 12. 23:00", "2026-12-25 23:00"),
        ("25. 12. 2026 23:00", "2026-12-25 23:00"),
        ("25th of December, 11pm", "2026-12-25 23:00"),
        ("2026/12/25 23:00", "2026-12-25 23:00"),
        ("Thurs. 18:00", "2026-12-03 18:00"),
        ("this Friday 18:00", "2026-12-04 18:00"),
        ("5 Sept 2027 23:00", "2027-09-05 23:00"),
        ("tomorrow midday", "2026-12-02 12:00"),
        ("for 3 hrs", "2026-12-02 01:30"),
        ("90 mins", "2026-12-02 00:00"),
        ("30 Nov 23:00", "2026-11-30 23:00"),  # in the past, not next year
        ("29 Feb 2028 23:00", "2028-02-29 23:00"),
        ("today 9:00", "2026-12-01 09:00"),  # in the past; the caller reports that
    ],
)
def test_a_time_is_read_as_people_mean_it(text: str, means: str) -> None:
    assert parse_time(text, WARSAW, NOW) == at(means)


def test_the_zone_is_the_platform_s() -> None:
    assert parse_time("23:00", "UTC", NOW) == at("2026-12-01 23:00", "UTC")
    assert parse_time("0:15", "America/New_York", NOW) == at("2026-12-02 00:15", "America/New_York")


def test_a_duration_ends_on_a_full_minute_so_that_it_survives_a_round_trip() -> None:
    until = parse_time("6 hours", WARSAW, NOW + 12.3)
    assert until == at("2026-12-02 04:31")
    assert parse_time(format_local_iso(until, WARSAW), WARSAW, NOW + 999) == until


@pytest.mark.parametrize(
    "text",
    ["", "11", "23", "soon", "24:01", "12:60", "13pm", "0am", "2026-13-05 10:00", "2026-02-30 10:00", "31.11. 10:00",
     "29 Feb 23:00", "5 Foo 23:00", "Thu 25 Dec 23:00", "next Friday 18:00",
     "th 18:00", "25/12 23:00", "12/25 23:00", "tonight 10:00", "tomorrow 2", "now", "at",
     "23:00+01:00", "someday 23:00", "-1 hours", "0 hours", "6", "6 weeks", "23:00 tomorrow 2:00",
     "0001-01-01 00:00", "0001-01-01T00:00+01:00",
     "9999-12-31T23:59-12:00", "2026-12-05T23:00+25:00", "999999 days", "２３:００"],
)  # fmt: skip
def test_an_invalid_time_is_rejected(text: str) -> None:
    with pytest.raises(TimeParseError) as caught:
        parse_time(text, WARSAW, NOW)
    assert caught.value.found == (repr(text) if text else "nothing")
    assert "23:00, tomorrow 2:00, 6 hours" in caught.value.expected


@pytest.mark.parametrize(
    ("text", "either"),
    [
        ("10.12", "2026-12-02 10:12 or 2026-12-11 00:00"),  # a time, or a day
        ("10.11 12.12", "2026-11-10 12:12 or 2026-12-12 10:11"),
        ("Friday midnight", "2026-12-04 00:00 or 2026-12-05 00:00"),  # its beginning, or its end
        ("12am on 25 Dec", "2026-12-25 00:00 or 2026-12-26 00:00"),
    ],
)
def test_an_ambiguous_time_is_rejected_with_both_meanings(text: str, either: str) -> None:
    with pytest.raises(TimeParseError) as caught:
        parse_time(text, WARSAW, NOW)
    assert (caught.value.found, caught.value.expected) == (f"{text!r}, which can mean different times", either)


def test_a_night_goes_on_after_midnight() -> None:
    late = at("2026-12-02 01:00")
    assert parse_time("tonight 3:00", WARSAW, late) == at("2026-12-02 03:00")
    assert parse_time("tonight 23:00", WARSAW, late) == at("2026-12-02 23:00")


def test_a_time_that_occurs_twice_is_rejected() -> None:
    with pytest.raises(TimeParseError) as caught:
        parse_time("2026-10-25 02:30", WARSAW, NOW)
    assert "comes twice" in caught.value.found
    assert caught.value.expected == "2026-10-25T02:30+02:00 or, an hour later, 2026-10-25T02:30+01:00"
    first, second = (parse_time(f"2026-10-25T02:30+0{hours}:00", WARSAW, NOW) for hours in (2, 1))
    assert second - first == 3600
    with pytest.raises(TimeParseError, match="comes twice"):
        parse_time("2:30", WARSAW, at("2026-10-24 20:00"))


def test_a_time_that_daylight_saving_skips_is_rejected() -> None:
    with pytest.raises(TimeParseError) as caught:
        parse_time("tomorrow 2:30", WARSAW, at("2026-03-28 20:00"))
    assert "does not exist" in caught.value.found
    assert caught.value.expected == "2026-03-29 01:30 or 2026-03-29 03:30"


def test_a_time_in_a_file_needs_a_date() -> None:
    assert parse_date_time("2026-12-05 18:00", WARSAW) == at("2026-12-05 18:00")
    for text in ("23:00", "6 hours", "tomorrow 2:00", "soon"):
        with pytest.raises(TimeParseError, match="a day and a time"):
            parse_date_time(text, WARSAW)


def test_durations_are_parsed() -> None:
    assert [parse_duration(text) for text in ("30m", "12h", "0m", "1 day 2 hours")] == [1800, 43200, 0, 93600]
    for text in ("", "soon", "12", "h", "2d 2d"):
        with pytest.raises(TimeParseError, match="minutes, hours or days"):
            parse_duration(text)


def test_times_and_durations_are_formatted() -> None:
    assert format_time(NOW, WARSAW) == "2026-12-01 22:30 Europe/Warsaw"
    assert format_time(NOW, "UTC") == "2026-12-01 21:30 UTC"
    lengths = {30: "1 min", 3600: "1 h", 22200: "6 h 10 min", 93600: "1 day 2 h", 864000: "10 days"}
    assert {seconds: format_duration(seconds) for seconds in lengths} == lengths


def test_hours_of_a_day_may_go_past_midnight() -> None:
    zone = "Europe/Warsaw"
    at = {hour: parse_date_time(f"2026-12-01 {hour:02}:30", zone) for hour in (1, 3, 12, 23)}
    assert [hour for hour in at if is_within("01:00-04:00", at[hour], zone)] == [1, 3]
    assert [hour for hour in at if is_within("23:30-03:30", at[hour], zone)] == [1, 23]
    assert not any(is_within("", moment, zone) for moment in at.values())


def test_the_previous_night_is_the_last_one_that_has_ended() -> None:
    for moment, begins in (("2026-12-05 16:00", "2026-12-05 00:00"), ("2026-12-05 04:00", "2026-12-04 00:00")):
        assert find_previous_night(at(moment), WARSAW) == at(begins)
        assert is_night(at(moment), WARSAW) is (moment < "2026-12-05 06:00")
