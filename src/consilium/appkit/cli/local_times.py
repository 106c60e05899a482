"""Parse and format times in the user's time zone (the computer's, or `TZ`). Output always names the zone.

The ledger stores UTC milliseconds. A user types `tomorrow 9:30` or `28.12.2026 14:00`, and reads `Mon 28 Dec 2026,
14:00 CET (UTC+01:00)`. At a daylight saving change, a skipped time is rejected and a repeated time needs an offset,
so that an appointment is never an hour out.
"""

from __future__ import annotations

import re
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from typing import Final

from consilium.formats import dates, typed_dates
from consilium.ledger.errors import Refused

CHARS_MAX: Final = 80
EXAMPLES: Final = "tomorrow 9:30, 2026-12-28 14:00, 28.12.2026 14:00, 2026-12-28T14:00+01:00"

_CLOCK: Final = re.compile(
    r"(?:^|[\sT,])(?P<clock>\d{1,2}(?:[:.h]\d{2}(?::\d{2}(?:\.\d+)?)?)?(?: ?[ap]\.?m\.?)?"
    rf"(?: ?(?:{typed_dates.ZONE}))?)(?: (?P<short>[A-Z]{{2,4}}T))?$",
    re.IGNORECASE,
)
_AT: Final = re.compile(r"(?:^|\s)at$", re.IGNORECASE)
_WEEKDAYS: Final = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
_WEEKDAY: Final = re.compile(r"^(mon|tue|wed|thu|fri|sat|sun)[a-z]*\.?,?\s+", re.IGNORECASE)
_AS_WRITTEN: Final = re.compile(r"\s*(?:[A-Z]{2,5}\s*)?\(?UTC([+-]\d{2}:\d{2})\)?$")
"""Matches the zone suffix that `written` prints, so that a time copied from the screen can be parsed."""


def read(text: str, now_ms: int) -> int:
    """Parse a local date and time into Unix milliseconds. A bare weekday, or a date without a year, means the next
    one.

    Raises:
        Refused: `cli.bad_value`, with examples of accepted formats.
    """
    normalised_text = " ".join(text[: CHARS_MAX + 1].split())
    weekday = _WEEKDAY.match(normalised_text)
    normalised_text = _AS_WRITTEN.sub(r" \1", _WEEKDAY.sub("", normalised_text))
    clock_match = _CLOCK.search(normalised_text) if len(text) <= CHARS_MAX else None
    if clock_match is None:
        raise _parse_error(text, "a time of day is missing")
    try:
        clock = typed_dates.parse_clock(clock_match["clock"])
    except ValueError as error:
        raise _parse_error(text, str(error)) from None
    zone = clock.tzinfo
    today, date_text = (
        _local_time(now_ms).astimezone(zone).date(),
        _AT.sub("", normalised_text[: clock_match.start()]).strip(" ,"),
    )
    day = _day(date_text, today, text) if date_text or weekday is None else _next_weekday(weekday[1], today)
    if weekday is not None and not _is_weekday(weekday[1], day):
        raise _parse_error(text, f"{day} is a {_WEEKDAYS[day.weekday()].capitalize()}")
    naive_time = datetime.combine(day, time(clock.hour, clock.minute))
    if (
        weekday is not None
        and not date_text
        and naive_time <= _local_time(now_ms).astimezone(zone).replace(tzinfo=None)
    ):
        naive_time += timedelta(weeks=1)  # that time has already passed today
    try:
        return _to_unix_ms(naive_time, zone, text, clock_match["short"])
    except OverflowError, ValueError:
        raise _parse_error(text, f"the year {day.year} is out of range") from None


def written(time_ms: int) -> str:
    """Format a time in the local zone, to the minute, with the zone's name and offset."""
    local_time = _local_time(time_ms)
    return f"{local_time:%a} {local_time.day} {local_time:%b %Y, %H:%M} {zone_of(time_ms)}"


def clock(time_ms: int) -> str:
    """Format only the local time of day, for a list that shows the date and zone elsewhere."""
    return f"{_local_time(time_ms):%H:%M}"


def day(time_ms: int, *, has_year: bool = True) -> str:
    """Format only the local date. Pass `has_year=False` for a list that spans a few weeks."""
    local_time = _local_time(time_ms)
    return f"{local_time:%a} {local_time.day} {local_time:%b}{f' {local_time:%Y}' if has_year else ''}"


def zone_of(time_ms: int) -> str:
    """Return the local time zone's name and UTC offset at the given time."""
    local_time = _local_time(time_ms)
    offset = f"UTC{local_time:%z}"[:6] + f":{local_time:%z}"[:1] + f"{local_time:%z}"[3:5]
    name = local_time.tzname() or ""
    return "UTC" if name == "UTC" else offset if name[:1] in "+-" else f"{name} ({offset})"


def _local_time(time_ms: int) -> datetime:
    return dates.from_ms(time_ms).astimezone()


def _day(date_text: str, today: date, text: str) -> date:
    if date_text.lower() in ("", "today"):
        return today
    if date_text.lower() == "tomorrow":
        return today + timedelta(days=1)
    # A day without a year is the next such day.
    for year in (today.year, today.year + 1):
        days = typed_dates.possible_days(f"{date_text} {year}")
        if len(days) == 1 and days[0] >= today:
            return days[0]
    try:
        return typed_dates.parse_day(date_text, window=typed_dates.THIS_CENTURY if "." in date_text else None)
    except ValueError as error:
        raise _parse_error(text, str(error)) from None


def _is_weekday(weekday: str, day: date) -> bool:
    return _WEEKDAYS[day.weekday()].startswith(weekday.lower())


def _next_weekday(weekday: str, today: date) -> date:
    return next(
        day for day in (today + timedelta(days=offset) for offset in range(7)) if _is_weekday(weekday, day)
    )


def _to_unix_ms(naive_time: datetime, zone: tzinfo | None, text: str, abbreviation: str | None) -> int:
    """Convert a wall-clock time to Unix milliseconds, rejecting times that daylight saving skips or repeats.

    `abbreviation` is a zone abbreviation. Only the local zone's is accepted, because abbreviations are not unique.
    """
    earlier_time, later_time = (naive_time.replace(tzinfo=zone, fold=fold).astimezone(UTC) for fold in (0, 1))
    if earlier_time.astimezone(zone).replace(tzinfo=None) != naive_time:
        raise _parse_error(text, "that time does not exist because the clocks go forward")
    if abbreviation is not None:
        matching_times = [
            utc_time
            for utc_time in (earlier_time, later_time)
            if utc_time.astimezone().tzname() == abbreviation.upper()
        ]
        if not matching_times:
            raise _parse_error(
                text,
                f"{abbreviation} is not your time zone on that date: use an offset or a name such as Europe/Berlin",
            )
        earlier_time, later_time = matching_times[0], matching_times[-1]
    if earlier_time != later_time:
        raise _parse_error(
            text,
            "that time occurs twice because the clocks go back: add the offset, such as +02:00 or +01:00",
        )
    return dates.to_ms(earlier_time)


def _parse_error(text: str, reason: str) -> Refused:
    return Refused("cli.bad_value", f"{text[:CHARS_MAX]!r}: {reason}; examples: {EXAMPLES}")
