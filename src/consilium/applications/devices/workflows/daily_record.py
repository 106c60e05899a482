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
from consilium.applications.devices.model.timestamps import format_instant
from consilium.applications.devices.model.units import display_unit
from consilium.client import HeaderFields
from consilium.formats import encode_document as encoded

MEDIA_TYPE: Final = "application/fhir+json"
SECOND_MS: Final = 1_000
DEVICES: Final = "urn:consilium:device"
"""The identifier system for a device whose identifier has no system."""
SAMPLED_MIN: Final = 6
"""The minimum number of evenly spaced readings that are combined into SampledData."""


class DayContent(NamedTuple):
    """The data of one patient's day in one sensitivity category. `names` holds each device's identifiers."""

    day: date
    since_ms: int
    until_ms: int
    readings: Sequence[StoredReading]
    gaps: Sequence[Gap]
    alerts: Sequence[StoredAlert]
    names: dict[int, Names]


def header(content: DayContent) -> HeaderFields:
    """Build the record's header fields."""
    return HeaderFields(
        "Bundle", "", MEDIA_TYPE, period_start_ms=content.since_ms, period_end_ms=content.until_ms
    )


def build_record(content: DayContent, patient: bytes, author: bytes, zone: Any, now_ms: int) -> bytes:
    """Serialise the day as a FHIR Bundle for the chart."""
    resources = [
        encoded(_summary_composition(content, patient, author, zone, now_ms)),
        *_observations(content.readings, zone),
        *(encoded(_gap_observation(gap, content.names[gap.device], zone)) for gap in content.gaps),
    ]
    entries = b",".join(b'{"resource":' + resource + b"}" for resource in resources)
    return b'{"resourceType":"Bundle","type":"collection","entry":[' + entries + b"]}"


def summary_sentences(content: DayContent, zone: Any) -> Iterator[str]:
    """Yield the sentences of the day's narrative summary."""
    valid_readings = [
        stored_reading.reading
        for stored_reading in content.readings
        if ReadingFlag.CONTRADICTS not in stored_reading.marks
    ]
    for kind in measurements.KINDS:
        kind_series = series.series_of(valid_readings, kind)
        if kind_series.numbers:
            low, high = min(kind_series.numbers), max(kind_series.numbers)
            range_text = f"{low}" if low == high else f"{low} to {high}"
            yield (
                f"{kind.title}: {_pluralise(kind_series.readings, 'reading')}, "
                f"{range_text} {display_unit(kind_series.unit)}"
            ).strip()
        for bound, side in (("<", "below"), (">", "above")):
            out_of_range_count = sum(
                value.bound == bound and kind_of(value.kind) is kind
                for reading in valid_readings
                if reading.status not in VOID
                for value in reading.values
            )
            if out_of_range_count:
                yield f"{kind.title}: {_pluralise(out_of_range_count, 'reading')} {side} the measuring range"
    other_kind_count = sum(
        all(kind_of(value.kind) is None for value in reading.values) for reading in valid_readings
    )
    if other_kind_count:
        yield f"Of another kind: {_pluralise(other_kind_count, 'reading')}"
    for gap in content.gaps:
        yield (
            f"Missing: {_pluralise(gap.missing, 'reading')} of {_serial_number(content.names[gap.device])} between "
            f"{_format_time(gap.since_ms, zone)} and {_format_time(gap.until_ms, zone)} ({_format_gap_numbers(gap)})"
        )
    flag_counts = Counter(flag for stored_reading in content.readings for flag in stored_reading.marks)
    if flag_counts[ReadingFlag.LATE]:
        yield f"Late by more than an hour: {_pluralise(flag_counts[ReadingFlag.LATE], 'reading')}"
    if flag_counts[ReadingFlag.UNTIMED]:
        yield (
            f"Without a clock: {_pluralise(flag_counts[ReadingFlag.UNTIMED], 'reading')}, "
            "shown at the time of arrival"
        )
    if flag_counts[ReadingFlag.CONTRADICTS]:
        conflict_count_text = _pluralise(flag_counts[ReadingFlag.CONTRADICTS], "reading")
        yield f"Contradicting: {conflict_count_text} came again with another value; the first one counts"
    corrections_by_device: dict[int, set[int]] = defaultdict(set)
    for stored_reading in content.readings:
        if stored_reading.moved_ms:
            corrections_by_device[stored_reading.device].add(round(stored_reading.moved_ms / SECOND_MS))
    for device, corrections_s in corrections_by_device.items():
        corrections_text = " and ".join(
            f"{correction_s:+d} s" for correction_s in sorted(corrections_s) if correction_s
        )
        if corrections_text:
            yield f"Clock of {_serial_number(content.names[device])}: corrected by {corrections_text}"
    for alert in content.alerts:
        yield describe_alert(alert, zone)


def describe_alert(alert: StoredAlert, zone: Any) -> str:
    """Describe an alert and its outcome in one sentence."""
    since_text = "" if alert.flagged_ms is None else f" since {_format_time(alert.flagged_ms, zone)}"
    note = f". {alert.note}" if alert.note else ""
    if alert.answered_ms is None:
        status_text = (
            "Alert closed without acknowledgement"
            if alert.state == "closed"
            else "Alert not yet acknowledged"
        )
        return f"{status_text}, open{since_text}: {alert.rule}{note}"
    responder_text = f" by {alert.answered_by.hex()}" if alert.answered_by else ""
    return (
        f"Alert acknowledged{responder_text} at {_format_time(alert.answered_ms, zone)}, open{since_text}: "
        f"{alert.rule}{note}"
    )


# --- internal ---------------------------------------------------------------------------------------------------------


def _observations(readings: Sequence[StoredReading], zone: Any) -> Iterator[bytes]:
    """Yield an Observation for each reading, combining evenly spaced readings into SampledData."""
    for group in sorted(_group_readings(readings), key=lambda group: group[0].moment_ms):
        first_observation = write_observation(_corrected_reading(group[0]), zone)
        if len(group) < SAMPLED_MIN:
            yield first_observation
            yield from (
                write_observation(_corrected_reading(stored_reading), zone) for stored_reading in group[1:]
            )
            continue
        observation = msgspec.json.decode(first_observation)
        quantity = observation.pop("valueQuantity") | {"value": 0}
        del observation["effectiveDateTime"]
        observation["effectivePeriod"] = {
            "start": format_instant(group[0].moment_ms, zone),
            "end": format_instant(group[-1].moment_ms, zone),
        }
        observation["valueSampledData"] = {
            "origin": quantity,
            "period": group[1].moment_ms - group[0].moment_ms,
            "dimensions": 1,
            "data": " ".join(str(stored_reading.reading.values[0].number) for stored_reading in group),
        }
        yield encoded(observation)


def _group_readings(readings: Sequence[StoredReading]) -> Iterator[list[StoredReading]]:
    """Group consecutive, evenly spaced readings of one device and type. Every other reading is its own group."""
    groups_by_key: dict[Any, list[StoredReading]] = {}
    for stored_reading in readings:
        value = stored_reading.reading.values[0] if len(stored_reading.reading.values) == 1 else None
        if value is None or value.number is None or value.bound or not _can_be_sample(stored_reading):
            yield [stored_reading]
            continue
        key = (stored_reading.device, stored_reading.run, value.kind, value.unit)
        group = groups_by_key.setdefault(key, [])
        if group and not _continues_group(group, stored_reading):
            yield group
            group = groups_by_key[key] = []
        group.append(stored_reading)
    yield from groups_by_key.values()


def _continues_group(group: Sequence[StoredReading], stored_reading: StoredReading) -> bool:
    step_ms = stored_reading.moment_ms - group[-1].moment_ms
    is_next = stored_reading.number == group[-1].number + 1 and step_ms > 0
    return is_next and (len(group) == 1 or step_ms == group[1].moment_ms - group[0].moment_ms)


def _can_be_sample(stored_reading: StoredReading) -> bool:
    """Return whether a reading can be a sample in FHIR SampledData. It must be final, have a `number`, refer to one
    instant instead of a period, and have no flags.
    """
    reading = stored_reading.reading
    return (
        not stored_reading.marks
        and reading.number is not None
        and reading.status == "final"
        and reading.until_ms is None
    )


def _corrected_reading(stored_reading: StoredReading) -> Reading:
    """Return a reading with its corrected time. The arrival time is kept only for late or untimed readings."""
    reading = stored_reading.reading
    is_late_or_untimed = stored_reading.marks & (ReadingFlag.LATE | ReadingFlag.UNTIMED)
    until_ms = None if reading.until_ms is None else reading.until_ms + stored_reading.moved_ms
    return msgspec.structs.replace(
        reading,
        device=tuple(name if "|" in name else f"{DEVICES}|{name}" for name in reading.device),
        run=max(0, device_run_number(stored_reading.run)),
        gateway=(),
        person=(),
        taken_ms=None if ReadingFlag.UNTIMED in stored_reading.marks else stored_reading.moment_ms,
        until_ms=until_ms,
        arrived_ms=reading.arrived_ms if is_late_or_untimed else None,
        status="registered" if ReadingFlag.CONTRADICTS in stored_reading.marks else reading.status,
        names=reading.names if reading.number is None else (),
    )


def _gap_observation(gap: Gap, device_identifiers: Names, zone: Any) -> dict[str, Any]:
    system, _, value = (
        f"{'' if '|' in device_identifiers[0] else f'{DEVICES}|'}{device_identifiers[0]}".rpartition("|")
    )
    return {
        "resourceType": "Observation",
        "status": "final",
        "code": {"text": "Readings that never came"},
        "effectivePeriod": {
            "start": format_instant(gap.since_ms, zone),
            "end": format_instant(gap.until_ms, zone),
        },
        "device": {"identifier": {"system": system, "value": value}},
        "valueString": f"{_pluralise(gap.missing, 'reading')}: {_format_gap_numbers(gap)}",
    }


def _summary_composition(
    content: DayContent, patient: bytes, author: bytes, zone: Any, now_ms: int
) -> dict[str, Any]:
    list_items = "".join(f"<li>{escape(sentence)}</li>" for sentence in summary_sentences(content, zone))
    xhtml = f'<div xmlns="http://www.w3.org/1999/xhtml"><ul>{list_items}</ul></div>'
    return {
        "resourceType": "Composition",
        "status": "final",
        "type": {"text": "Readings at home"},
        "subject": {"reference": f"Patient/{patient.hex()}"},
        "date": format_instant(now_ms // SECOND_MS * SECOND_MS, zone),
        "author": [{"reference": f"Organization/{author.hex()}"}],
        "title": f"Readings at home, {content.day}",
        "section": [{"title": "The day", "text": {"status": "generated", "div": xhtml}}],
    }


def _pluralise(count: int, noun: str) -> str:
    return f"{count} {noun}" + ("" if count == 1 else "s")


def _format_gap_numbers(gap: Gap) -> str:
    return f"number {gap.first}" if gap.missing == 1 else f"numbers {gap.first} to {gap.last}"


def _serial_number(identifiers: Iterable[str]) -> str:
    """Return a device's printed serial number."""
    return next(iter(identifiers), "a device").rpartition("|")[2]


def _format_time(time_ms: int, zone: Any) -> str:
    return format_instant(time_ms // SECOND_MS * SECOND_MS, zone)[11:16]
