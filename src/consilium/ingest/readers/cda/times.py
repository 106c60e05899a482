"""Convert CDA's points in time and intervals.

FHIR needs a zone for every time of day, and CDA does not. A time without one gets the zone in which the document was
written. If that is unknown, the date is kept and the time of day is reported.
"""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from typing import Final

from consilium.ingest.readers.cda.elements import Node
from consilium.ingest.readers.converted import Json

_TIME: Final = re.compile(
    r"(\d{4})(\d\d)?(\d\d)?(?:(\d\d)(\d\d)?(\d\d)?(\.\d{1,9})?)?(?:([+-])(\d\d):?(\d\d)?|(Z))?", re.ASCII
)
_OFFSET_MAX: Final = timedelta(hours=14)
_DATE_CHARS: Final = 10
_DAY_DIGITS: Final = 8


class Times:
    """Converts the times of one document."""

    def __init__(self, document_time: Node, local_zone: tzinfo | None) -> None:
        """Choose the time zone for times that have no UTC offset.

        It is `local_zone` if the document's own timestamp has no offset or agrees with that zone. Otherwise it is the
        timestamp's offset.
        """
        self._zone = local_zone
        self._document_day = document_time.peek("value")[:_DAY_DIGITS]
        parsed_time = _parse(document_time.peek("value"))
        if parsed_time is not None and (moment := parsed_time[1]).tzinfo is not None:
            is_local = (
                local_zone is not None and moment.replace(tzinfo=local_zone).utcoffset() == moment.utcoffset()
            )
            self._zone = local_zone if is_local else moment.tzinfo

    def point(self, node: Node) -> str | None:
        """Return a dateTime, or None if the element has no valid time."""
        parsed_time = _parse(node.peek("value"))
        if parsed_time is None:
            if node.peek("value"):
                node.explain("it is not a valid time", is_clinical=not node.peek("value").startswith("000"))
            return None
        parts, moment = parsed_time
        day = "-".join(filter(None, parts.group(1, 2, 3)))
        # Many systems write a date as midnight without a zone.
        if parts[4] is None or (moment.tzinfo is None and moment.time() == datetime.min.time()):
            node.take("value")
            return day
        if moment.tzinfo is None and self._zone is None:
            node.explain("only the date is converted, because the time zone is unknown", is_clinical=False)
            return day
        node.take("value")
        offset = (moment if moment.tzinfo else moment.replace(tzinfo=self._zone)).strftime("%z")
        return f"{day}T{moment:%H:%M:%S}{parts[7] or ''}{offset[:3]}:{offset[3:5]}"

    def ends_later(self, interval: Node) -> bool:
        """Return whether an interval ends after the day on which the document was written."""
        parsed_end = _parse(interval.child("high").peek("value"))
        if parsed_end is None or _parse(self._document_day) is None:
            return False
        # An end without a day or a month includes its whole month or year.
        return (
            "".join(filter(None, parsed_end[0].group(1, 2, 3))).ljust(_DAY_DIGITS, "9") > self._document_day
        )

    def clock_time(self, node: Node) -> str | None:
        """Return the local time of day of a point in time, without marking it as converted."""
        parsed_time = _parse(node.peek("value"))
        return None if parsed_time is None or parsed_time[0][4] is None else f"{parsed_time[1]:%H:%M:%S}"

    def instant(self, node: Node) -> str | None:
        """Return a time with its time of day, or None."""
        date_time = self.point(node)
        return date_time if date_time and "T" in date_time else None

    def date(self, node: Node) -> str | None:
        """Return the date of a time, or of an interval's start."""
        date_time = self.start(node)
        return date_time and date_time[:_DATE_CHARS]

    def start(self, node: Node) -> str | None:
        """Return a point in time, or the start of an interval."""
        return self.point(node) or self.point(node.child("center")) or self.point(node.child("low"))

    def period(self, node: Node) -> Json:
        """Return a Period. An end that precedes the start is left out."""
        start, high = self.start(node), node.child("high")
        parsed_start, parsed_end = (_parse(bound.peek("value")) for bound in (node.child("low"), high))
        if parsed_start and parsed_end and _ends_before(parsed_end, parsed_start[1]):
            high.explain("the end precedes the start")
            return {"start": start}
        end = self.point(high)
        return {"start": start, "end": end} if start or end else {}

    def choice(self, name: str, node: Node) -> Json:
        """Return `{name}DateTime` for a point in time, or `{name}Period` for an interval."""
        period = self.period(node)
        if period.get("end") in (None, period.get("start")):
            return {f"{name}DateTime": period.get("start")}
        return {f"{name}Period": period}


def stated_start(node: Node) -> str:
    """Return a point in time or the start of an interval as the document writes it, which no time zone changes."""
    return node.peek("value") or node.child("center").peek("value") or node.child("low").peek("value")


def has_ended(node: Node) -> bool:
    """Return whether an interval has an end. The null flavor UNK means that it ended at an unknown time."""
    high = node.child("high")
    return _parse(high.peek("value")) is not None or high.peek("nullFlavor") == "UNK"


def _ends_before(end: tuple[re.Match[str], datetime], start: datetime) -> bool:
    """Return whether an end precedes a start. An end without a time of day includes its whole day, month or year."""
    parts, moment = end
    if parts[4] is None or moment.time() == datetime.min.time():
        day = "".join(filter(None, parts.group(1, 2, 3)))
        return day < f"{start:%Y%m%d}"[: len(day)]
    zone = moment.tzinfo or start.tzinfo or UTC
    return moment.replace(tzinfo=moment.tzinfo or zone) < start.replace(tzinfo=start.tzinfo or zone)


def _parse(value: str) -> tuple[re.Match[str], datetime] | None:
    parts = _TIME.fullmatch(value)
    if parts is None or value.startswith("000"):  # Some systems write the year 0 or 1 for an unknown time.
        return None
    offset = timedelta(hours=int(parts[9] or 0), minutes=int(parts[10] or 0))
    if offset > _OFFSET_MAX:
        return None
    zone = timezone(-offset if parts[8] == "-" else offset) if parts[8] or parts[11] else None
    year, month, day = (int(digits or 1) for digits in parts.group(1, 2, 3))
    hour, minute, second = (int(digits or 0) for digits in parts.group(4, 5, 6))
    try:
        return parts, datetime(year, month, day, hour, minute, second, tzinfo=zone)
    except ValueError:
        return None
