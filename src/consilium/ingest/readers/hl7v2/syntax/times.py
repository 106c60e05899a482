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
    parsed = _parse(text)
    if parsed is None:
        if text:
            segment.report(field, "it is not a valid date")
        return None
    found, local = parsed
    date = "-".join(filter(None, found.group("year", "month", "day")))
    if found["hour"] is None:
        return date
    offset = _offset(found, local, segment.conventions)
    if offset is None:
        is_known = segment.conventions.zone is not None
        unclear = "only the date was converted, because the clocks changed at that time"
        segment.report(field, unclear if is_known else _NO_ZONE)
        return date
    zone = local.replace(tzinfo=timezone(offset)).isoformat()[-6:]
    return f"{date}T{found['hour']}:{found['minute'] or '00'}:{found['second'] or '00'}{found['fraction'] or ''}{zone}"


def instant(segment: Segment, field: int, component: int = 1) -> str | None:
    """Convert a timestamp to a FHIR instant. Report it and return None if it lacks a time or a zone."""
    found = moment(segment, field, component)
    if found is None or len(found) > _DATE_CHARS:
        return found
    segment.report(field, "FHIR requires a time and a time zone here")
    return None


def day(segment: Segment, field: int) -> str | None:
    """Convert a timestamp to a FHIR date. A time of day stays unconverted."""
    text = segment.peek(field, part=1)
    parsed = _parse(text)
    if parsed is None:
        return moment(segment, field)
    segment.use(field, 1 if parsed[0]["hour"] is None else 2)
    return "-".join(filter(None, parsed[0].group("year", "month", "day")))


def time_of_day(text: str) -> str | None:
    """Convert a time (TM) without a zone to a FHIR time, or return None."""
    found = _TIME.fullmatch(text)
    return None if found is None else f"{found[1]}:{found[2]}:{found[3] or '00'}"


def time_ms(segment: Segment | None, field: int) -> int | None:
    """Return a timestamp in milliseconds, to order one sender's versions. An unknown zone counts as UTC."""
    parsed = None if segment is None else _parse(segment.peek(field, part=1))
    if segment is None or parsed is None:
        return None
    found, local = parsed
    zone = _zone(found) or segment.conventions.zone or UTC
    return to_ms(local.replace(tzinfo=zone)) + int(float(found["fraction"] or 0) * 1_000)


def minute_of(text: str) -> str:
    """Return a timestamp's local minute in one spelling, for use in a key. Invalid text is returned unchanged."""
    parsed = _parse(text)
    return text if parsed is None else parsed[1].isoformat(timespec="minutes")


def offset_of(text: str) -> tzinfo | None:
    """Return a timestamp's own UTC offset, if it has one."""
    parsed = _parse(text)
    return None if parsed is None else _zone(parsed[0])


def _parse(text: str) -> tuple[re.Match[str], datetime] | None:
    found = _TIMESTAMP.fullmatch(text)
    if found is None:
        return None
    year, month, date = (int(one or 1) for one in found.group("year", "month", "day"))
    hour, minute, second = (int(one or 0) for one in found.group("hour", "minute", "second"))
    try:
        return found, datetime(year, month, date, hour, minute, 59 if second == 60 else second)
    except ValueError:
        return None


def _zone(found: re.Match[str]) -> tzinfo | None:
    text = found["zone"]
    if text is None:
        return None
    if text == "Z":
        return UTC
    size = timedelta(hours=int(text[1:3]), minutes=int(text[-2:]))
    return timezone(-size if text[0] == "-" else size)


def _offset(found: re.Match[str], local: datetime, conventions: Conventions) -> timedelta | None:
    """Return a time's UTC offset. In the hour in which the clocks change, only MSH-7 can decide it."""
    zone = _zone(found) or conventions.zone
    if zone is None:
        return None
    offsets = {local.replace(tzinfo=zone, fold=fold).utcoffset() for fold in (0, 1)}
    if len(offsets) > 1:
        offsets &= {conventions.offset and conventions.offset.utcoffset(None)}
    offset = next(iter(offsets), None)
    return None if offset is None or offset % timedelta(minutes=1) else offset
