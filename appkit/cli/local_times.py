"""Times of day as people type and read them: in their own time zone, which is always named.

The ledger counts milliseconds in UTC. Who books a visit types `tomorrow 9:30` or `28.12.2026 14:00`, and reads
`Mon 28 Dec 2026, 14:00 CET (UTC+01:00)`. An hour that the clocks skip does not exist, and one that they repeat is asked
for with its offset: nobody comes an hour late for it. The zone is the computer's (`TZ` names another).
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
"""How `written` ends: what people copy from the screen is read again."""


def read(text: str, now_ms: int) -> int:
    """A day and a time of day, as milliseconds since 1970. A weekday alone, or a day without its year, is the next one.
    Raises Refused `cli.bad_value`, which says what to type."""
    said = " ".join(text[: CHARS_MAX + 1].split())
    weekday = _WEEKDAY.match(said)
    said = _AS_WRITTEN.sub(r" \1", _WEEKDAY.sub("", said))
    found = _CLOCK.search(said) if len(text) <= CHARS_MAX else None
    if found is None:
        raise _unclear(text, "a time of day is missing")
    try:
        clock = typed_dates.parse_clock(found["clock"])
    except ValueError as error:
        raise _unclear(text, str(error)) from None
    zone = clock.tzinfo
    today, named = _here(now_ms).astimezone(zone).date(), _AT.sub("", said[: found.start()]).strip(" ,")
    day = _day(named, today, text) if named or weekday is None else _next(weekday[1], today)
    if weekday is not None and not _is(weekday[1], day):
        raise _unclear(text, f"{day} is a {_WEEKDAYS[day.weekday()].capitalize()}")
    plain = datetime.combine(day, time(clock.hour, clock.minute))
    if weekday is not None and not named and plain <= _here(now_ms).astimezone(zone).replace(tzinfo=None):
        plain += timedelta(weeks=1)  # today's is over
    try:
        return _moment(plain, zone, text, found["short"])
    except (OverflowError, ValueError):
        raise _unclear(text, f"look at the year {day.year}") from None


def written(time_ms: int) -> str:
    """A moment in the reader's own time, to the minute, with the zone's name and offset."""
    here = _here(time_ms)
    return f"{here:%a} {here.day} {here:%b %Y, %H:%M} {zone_of(time_ms)}"


def clock(time_ms: int) -> str:
    """The time of day alone, for a list that names day and zone."""
    return f"{_here(time_ms):%H:%M}"


def day(time_ms: int, *, has_year: bool = True) -> str:
    """The day alone. A list of a few weeks does without the year."""
    here = _here(time_ms)
    return f"{here:%a} {here.day} {here:%b}{f' {here:%Y}' if has_year else ''}"


def zone_of(time_ms: int) -> str:
    """What the reader's zone is called at that moment, and how far it is from UTC."""
    here = _here(time_ms)
    offset = f"UTC{here:%z}"[:6] + f":{here:%z}"[:1] + f"{here:%z}"[3:5]
    name = here.tzname() or ""
    return "UTC" if name == "UTC" else offset if name[:1] in "+-" else f"{name} ({offset})"


def _here(time_ms: int) -> datetime:
    return dates.from_ms(time_ms).astimezone()


def _day(said: str, today: date, text: str) -> date:
    if said.lower() in ("", "today"):
        return today
    if said.lower() == "tomorrow":
        return today + timedelta(days=1)
    # A day without a year is the next such day.
    for year in (today.year, today.year + 1):
        days = typed_dates.possible_days(f"{said} {year}")
        if len(days) == 1 and days[0] >= today:
            return days[0]
    try:
        return typed_dates.parse_day(said, window=typed_dates.THIS_CENTURY if "." in said else None)
    except ValueError as error:
        raise _unclear(text, str(error)) from None


def _is(weekday: str, day: date) -> bool:
    return _WEEKDAYS[day.weekday()].startswith(weekday.lower())


def _next(weekday: str, today: date) -> date:
    return next(day for day in (today + timedelta(days=more) for more in range(7)) if _is(weekday, day))


def _moment(plain: datetime, zone: tzinfo | None, text: str, short: str | None) -> int:
    """The moment at which clocks show it. Where they are changed it may be two, or none. `short` is a zone's
    abbreviation: only the reader's own is understood, since several zones share one."""
    first, second = (plain.replace(tzinfo=zone, fold=fold).astimezone(UTC) for fold in (0, 1))
    if first.astimezone(zone).replace(tzinfo=None) != plain:
        raise _unclear(text, "the clocks skip that hour")
    if short is not None:
        named = [one for one in (first, second) if one.astimezone().tzname() == short.upper()]
        if not named:
            raise _unclear(text, f"{short} is not your zone then: name its offset or place, as Europe/Berlin")
        first, second = named[0], named[-1]
    if first != second:
        raise _unclear(text, "the clocks show it twice: add the offset, such as +02:00 or +01:00")
    return dates.to_ms(first)


def _unclear(text: str, why: str) -> Refused:
    return Refused("cli.bad_value", f"{text[:CHARS_MAX]!r}: {why}; give {EXAMPLES}")
