"""Convert HL7 v2 dates and times to FHIR, keeping their precision.

FHIR requires a zone with every time. If neither the message nor a setting gives one, only the date is converted, and
the field is reported.

Source: HL7 v2.5.1 chapter 2A (DT, DTM, TM, TS).
"""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from typing import Final

from consilium.formats.dates import to_ms
from consilium.ingest.readers.hl7v2.syntax.segments import Conventions, Segment

_TIMESTAMP: Final = re.compile(
    r"(?P<year>\d{4})(?:-?(?P<month>\d\d)(?:-?(?P<day>\d\d)(?:[T ]?(?P<hour>\d\d)(?::?(?P<minute>\d\d)"
    r"(?::?(?P<second>\d\d)(?P<fraction>\.\d{1,9})?)?)?)?)?)?"
    r" ?(?P<zone>Z|[+-](?:(?:0\d|1[0-3]):?[0-5]\d|14:?00))?",
    re.ASCII,
)
_TIME: Final = re.compile(r"([01]\d|2[0-3]):?([0-5]\d)(?::?([0-5]\d))?", re.ASCII)
_DATE_CHARS: Final = len("2026-03-10")
_NO_ZONE: Final = "only the date was converted, because the time zone is unknown: set node.time_zone"


def moment(segment: Segment, field: int, component: int = 1, repetition: int = 1) -> str | None:
    """Convert a timestamp to a FHIR dateTime. Report it and return None if it is invalid."""
    text = segment.text(field, component, repetition, 1)
    parsed_time = _parse(text)
    if parsed_time is None:
        if text:
            segment.report(field, "it is not a valid date")
        return None
    match, local_time = parsed_time
    date = "-".join(filter(None, match.group("year", "month", "day")))
    if match["hour"] is None:
        return date
    offset = _offset(match, local_time, segment.conventions)
    if offset is None:
        is_zone_known = segment.conventions.zone is not None
        ambiguity_reason = "only the date was converted, because the clocks changed at that time"
        segment.report(field, ambiguity_reason if is_zone_known else _NO_ZONE)
        return date
    zone = local_time.replace(tzinfo=timezone(offset)).isoformat()[-6:]
    return f"{date}T{match['hour']}:{match['minute'] or '00'}:{match['second'] or '00'}{match['fraction'] or ''}{zone}"


def instant(segment: Segment, field: int, component: int = 1) -> str | None:
    """Convert a timestamp to a FHIR instant. Report it and return None if it lacks a time or a zone."""
    date_time = moment(segment, field, component)
    if date_time is None or len(date_time) > _DATE_CHARS:
        return date_time
    segment.report(field, "FHIR requires a time and a time zone here")
    return None


def day(segment: Segment, field: int) -> str | None:
    """Convert a timestamp to a FHIR date. A time of day stays unconverted."""
    text = segment.peek(field, part=1)
    parsed_time = _parse(text)
    if parsed_time is None:
        return moment(segment, field)
    segment.use(field, 1 if parsed_time[0]["hour"] is None else 2)
    return "-".join(filter(None, parsed_time[0].group("year", "month", "day")))


def time_of_day(text: str) -> str | None:
    """Convert a time (TM) without a zone to a FHIR time, or return None."""
    match = _TIME.fullmatch(text)
    return None if match is None else f"{match[1]}:{match[2]}:{match[3] or '00'}"


def time_ms(segment: Segment | None, field: int) -> int | None:
    """Return a timestamp in milliseconds, to order one sender's versions. An unknown zone counts as UTC."""
    parsed_time = None if segment is None else _parse(segment.peek(field, part=1))
    if segment is None or parsed_time is None:
        return None
    match, local_time = parsed_time
    zone = _zone(match) or segment.conventions.zone or UTC
    return to_ms(local_time.replace(tzinfo=zone)) + int(float(match["fraction"] or 0) * 1_000)


def minute_of(text: str) -> str:
    """Return a timestamp's local minute in one spelling, for use in a key. Invalid text is returned unchanged."""
    parsed_time = _parse(text)
    return text if parsed_time is None else parsed_time[1].isoformat(timespec="minutes")


def offset_of(text: str) -> tzinfo | None:
    """Return a timestamp's own UTC offset, if it has one."""
    parsed_time = _parse(text)
    return None if parsed_time is None else _zone(parsed_time[0])


def _parse(text: str) -> tuple[re.Match[str], datetime] | None:
    match = _TIMESTAMP.fullmatch(text)
    if match is None:
        return None
    year, month, date = (int(digits or 1) for digits in match.group("year", "month", "day"))
    hour, minute, second = (int(digits or 0) for digits in match.group("hour", "minute", "second"))
    try:
        return match, datetime(year, month, date, hour, minute, 59 if second == 60 else second)
    except ValueError:
        return None


def _zone(match: re.Match[str]) -> tzinfo | None:
    text = match["zone"]
    if text is None:
        return None
    if text == "Z":
        return UTC
    offset = timedelta(hours=int(text[1:3]), minutes=int(text[-2:]))
    return timezone(-offset if text[0] == "-" else offset)


def _offset(match: re.Match[str], local_time: datetime, conventions: Conventions) -> timedelta | None:
    """Return a local time's UTC offset. During a daylight saving change, only the offset in MSH-7 can determine it."""
    zone = _zone(match) or conventions.zone
    if zone is None:
        return None
    offsets = {local_time.replace(tzinfo=zone, fold=fold).utcoffset() for fold in (0, 1)}
    if len(offsets) > 1:
        offsets &= {conventions.offset and conventions.offset.utcoffset(None)}
    offset = next(iter(offsets), None)
    return None if offset is None or offset % timedelta(minutes=1) else offset
