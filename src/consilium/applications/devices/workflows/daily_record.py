"""Build a patient's daily record: a FHIR R4 Bundle with all readings and a narrative summary.

The summary reports the readings, gaps, corrections and alerts. Times use the gateway's clock. Evenly spaced
readings are combined into one SampledData Observation, which makes a glucose sensor's day forty times smaller. Each
gap is an explicit Observation, so that viewers do not draw a line across it. A conflicting second value has the
status `registered` and is excluded from statistics.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from datetime import date
from typing import Any, Final, NamedTuple
from xml.sax.saxutils import escape

import msgspec

from consilium.applications.devices.database.alerts import StoredAlert
from consilium.applications.devices.database.days import Gap, ReadingFlag, StoredReading
from consilium.applications.devices.formats.fhir_export import write_observation
from consilium.applications.devices.model import measurements, series
from consilium.applications.devices.model.acceptance import device_run_number
from consilium.applications.devices.model.measurements import kind_of
from consilium.applications.devices.model.readings import VOID, Names, Reading
from consilium.applications.devices.model.timestamps import written
from consilium.applications.devices.model.units import shown
from consilium.client import HeaderFields
from consilium.formats import encode_document as encoded

MEDIA_TYPE: Final = "application/fhir+json"
SECOND_MS: Final = 1_000
DEVICES: Final = "urn:consilium:device"
"""The identifier system for devices that do not give one."""
SAMPLED_MIN: Final = 6
"""The minimum number of evenly spaced readings that are combined into SampledData."""


class Content(NamedTuple):
    """The data of one patient's day in one sensitivity category. `names` holds each device's identifiers."""

    day: date
    since_ms: int
    until_ms: int
    kept: Sequence[StoredReading]
    gaps: Sequence[Gap]
    looks: Sequence[StoredAlert]
    names: dict[int, Names]


def header(content: Content) -> HeaderFields:
    """Build the record's header fields."""
    return HeaderFields(
        "Bundle", "", MEDIA_TYPE, period_start_ms=content.since_ms, period_end_ms=content.until_ms
    )


def record(content: Content, patient: bytes, author: bytes, zone: Any, now_ms: int) -> bytes:
    """Serialise the day as a FHIR Bundle for the chart."""
    resources = [
        encoded(_page(content, patient, author, zone, now_ms)),
        *_observations(content.kept, zone),
        *(encoded(_missing(one, content.names[one.device], zone)) for one in content.gaps),
    ]
    entries = b",".join(b'{"resource":' + one + b"}" for one in resources)
    return b'{"resourceType":"Bundle","type":"collection","entry":[' + entries + b"]}"


def told(content: Content, zone: Any) -> Iterator[str]:
    """Yield the sentences of the day's narrative summary."""
    counted = [one.reading for one in content.kept if ReadingFlag.CONTRADICTS not in one.marks]
    for kind in measurements.KINDS:
        found = series.series_of(counted, kind)
        if found.numbers:
            low, high = min(found.numbers), max(found.numbers)
            span = f"{low}" if low == high else f"{low} to {high}"
            yield f"{kind.title}: {_many(found.readings, 'reading')}, {span} {shown(found.unit)}".strip()
        for bound, side in (("<", "below"), (">", "above")):
            beyond = sum(
                value.bound == bound and kind_of(value.kind) is kind
                for one in counted
                if one.status not in VOID
                for value in one.values
            )
            if beyond:
                yield f"{kind.title}: {_many(beyond, 'reading')} {side} the measuring range"
    others = sum(all(kind_of(value.kind) is None for value in one.values) for one in counted)
    if others:
        yield f"Of another kind: {_many(others, 'reading')}"
    for gap in content.gaps:
        yield (
            f"Missing: {_many(gap.missing, 'reading')} of {_called(content.names[gap.device])} between "
            f"{_clock(gap.since_ms, zone)} and {_clock(gap.until_ms, zone)} ({_numbers(gap)})"
        )
    marks = Counter(mark for one in content.kept for mark in one.marks)
    if marks[ReadingFlag.LATE]:
        yield f"Late by more than an hour: {_many(marks[ReadingFlag.LATE], 'reading')}"
    if marks[ReadingFlag.UNTIMED]:
        yield f"Without a clock: {_many(marks[ReadingFlag.UNTIMED], 'reading')}, shown at the time of arrival"
    if marks[ReadingFlag.CONTRADICTS]:
        again = _many(marks[ReadingFlag.CONTRADICTS], "reading")
        yield f"Contradicting: {again} came again with another value; the first one counts"
    moved: dict[int, set[int]] = defaultdict(set)
    for one in content.kept:
        if one.moved_ms:
            moved[one.device].add(round(one.moved_ms / SECOND_MS))
    for device, seconds in moved.items():
        told = " and ".join(f"{one:+d} s" for one in sorted(seconds) if one)
        if told:
            yield f"Clock of {_called(content.names[device])}: corrected by {told}"
    for look in content.looks:
        yield describe_alert(look, zone)


def describe_alert(look: StoredAlert, zone: Any) -> str:
    """Describe an alert and its outcome in one sentence."""
    since = "" if look.flagged_ms is None else f" since {_clock(look.flagged_ms, zone)}"
    note = f". {look.note}" if look.note else ""
    if look.answered_ms is None:
        told = (
            "Alert closed without acknowledgement" if look.state == "closed" else "Alert not yet acknowledged"
        )
        return f"{told}, open{since}: {look.rule}{note}"
    by = f" by {look.answered_by.hex()}" if look.answered_by else ""
    return f"Alert acknowledged{by} at {_clock(look.answered_ms, zone)}, open{since}: {look.rule}{note}"


# --- internal ---------------------------------------------------------------------------------------------------------


def _observations(kept: Sequence[StoredReading], zone: Any) -> Iterator[bytes]:
    """Yield an Observation for each reading, combining evenly spaced readings into SampledData."""
    for row in sorted(_rows(kept), key=lambda row: row[0].moment_ms):
        first = write_observation(_as_recorded(row[0]), zone)
        if len(row) < SAMPLED_MIN:
            yield first
            yield from (write_observation(_as_recorded(one), zone) for one in row[1:])
            continue
        said = msgspec.json.decode(first)
        quantity = said.pop("valueQuantity") | {"value": 0}
        del said["effectiveDateTime"]
        said["effectivePeriod"] = {
            "start": written(row[0].moment_ms, zone),
            "end": written(row[-1].moment_ms, zone),
        }
        said["valueSampledData"] = {
            "origin": quantity,
            "period": row[1].moment_ms - row[0].moment_ms,
            "dimensions": 1,
            "data": " ".join(str(one.reading.values[0].number) for one in row),
        }
        yield encoded(said)


def _rows(kept: Sequence[StoredReading]) -> Iterator[list[StoredReading]]:
    """Group consecutive, evenly spaced readings of one device and type. Every other reading is its own group."""
    rows: dict[Any, list[StoredReading]] = {}
    for one in kept:
        value = one.reading.values[0] if len(one.reading.values) == 1 else None
        if value is None or value.number is None or value.bound or not _is_plain(one):
            yield [one]
            continue
        key = (one.device, one.run, value.kind, value.unit)
        row = rows.setdefault(key, [])
        if row and not _continues(row, one):
            yield row
            row = rows[key] = []
        row.append(one)
    yield from rows.values()


def _continues(row: Sequence[StoredReading], one: StoredReading) -> bool:
    step_ms = one.moment_ms - row[-1].moment_ms
    is_next = one.number == row[-1].number + 1 and step_ms > 0
    return is_next and (len(row) == 1 or step_ms == row[1].moment_ms - row[0].moment_ms)


def _is_plain(one: StoredReading) -> bool:
    """Return whether a reading is final, numbered, instantaneous and unflagged, so that it can become a sample."""
    reading = one.reading
    return (
        not one.marks
        and reading.number is not None
        and reading.status == "final"
        and reading.until_ms is None
    )


def _as_recorded(one: StoredReading) -> Reading:
    """Return a reading with its corrected time. The arrival time is kept only for late or untimed readings."""
    reading = one.reading
    is_odd = one.marks & (ReadingFlag.LATE | ReadingFlag.UNTIMED)
    until_ms = None if reading.until_ms is None else reading.until_ms + one.moved_ms
    return msgspec.structs.replace(
        reading,
        device=tuple(name if "|" in name else f"{DEVICES}|{name}" for name in reading.device),
        run=max(0, device_run_number(one.run)),
        gateway=(),
        person=(),
        taken_ms=None if ReadingFlag.UNTIMED in one.marks else one.moment_ms,
        until_ms=until_ms,
        arrived_ms=reading.arrived_ms if is_odd else None,
        status="registered" if ReadingFlag.CONTRADICTS in one.marks else reading.status,
        names=reading.names if reading.number is None else (),
    )


def _missing(gap: Gap, device: Names, zone: Any) -> dict[str, Any]:
    system, _, value = f"{'' if '|' in device[0] else f'{DEVICES}|'}{device[0]}".rpartition("|")
    return {
        "resourceType": "Observation",
        "status": "final",
        "code": {"text": "Readings that never came"},
        "effectivePeriod": {"start": written(gap.since_ms, zone), "end": written(gap.until_ms, zone)},
        "device": {"identifier": {"system": system, "value": value}},
        "valueString": f"{_many(gap.missing, 'reading')}: {_numbers(gap)}",
    }


def _page(content: Content, patient: bytes, author: bytes, zone: Any, now_ms: int) -> dict[str, Any]:
    lines = "".join(f"<li>{escape(one)}</li>" for one in told(content, zone))
    text = f'<div xmlns="http://www.w3.org/1999/xhtml"><ul>{lines}</ul></div>'
    return {
        "resourceType": "Composition",
        "status": "final",
        "type": {"text": "Readings at home"},
        "subject": {"reference": f"Patient/{patient.hex()}"},
        "date": written(now_ms // SECOND_MS * SECOND_MS, zone),
        "author": [{"reference": f"Organization/{author.hex()}"}],
        "title": f"Readings at home, {content.day}",
        "section": [{"title": "The day", "text": {"status": "generated", "div": text}}],
    }


def _many(count: int, what: str) -> str:
    return f"{count} {what}" + ("" if count == 1 else "s")


def _numbers(gap: Gap) -> str:
    return f"number {gap.first}" if gap.missing == 1 else f"numbers {gap.first} to {gap.last}"


def _called(names: Iterable[str]) -> str:
    """Return a device's printed serial number."""
    return next(iter(names), "a device").rpartition("|")[2]


def _clock(time_ms: int, zone: Any) -> str:
    return written(time_ms // SECOND_MS * SECOND_MS, zone)[11:16]
