"""Read Open mHealth data points, or bodies without a header. Each one is a single reading.

A body that violates its schema is rejected with a list of all violations. A statistic, such as a day's maximum
pulse, is not a pulse reading: its code includes the statistic, which keeps it out of every series.

Source: openmhealth/schemas, data-point, header and schema-id.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from datetime import tzinfo
from decimal import Decimal
from typing import Any, Final

from consilium.applications.devices.errors import BAD_DOCUMENT, BAD_MEMBER, TOO_MANY
from consilium.applications.devices.formats.open_mhealth_schemas import (
    DURATION_MS,
    STATISTIC,
    TIME,
    Schema,
    is_moment,
    missing,
    moment_in_utc,
    schema_of,
    schema_violations,
)
from consilium.applications.devices.model.measurements import OPEN_MHEALTH, measured
from consilium.applications.devices.model.readings import (
    READINGS_MAX,
    DeviceFileContents,
    Names,
    Reading,
    Remark,
    Value,
)
from consilium.applications.devices.model.timestamps import parse_span
from consilium.formats import as_utf8, dates, in_a_line, read_json, strict
from consilium.ledger.api import Refused

DOCUMENT_BYTES_MAX: Final = 16 * 1024 * 1024
DEPTH_MAX: Final = 16
VALUES_MAX: Final = 1_000_000
HEADER: Final = ("id", "creation_date_time", "schema_id")
SCHEMA_ID: Final = ("namespace", "name", "version")
PROVENANCE: Final = "acquisition_provenance"
HARMLESS: Final = ("header.schema_id", f"header.{PROVENANCE}.source_*")
"""The header fields that are not reported as unread: the schema's name, which only selects the schema, and the name of
the app that made the data point.
"""
NOT_BLOOD: Final = ("breath", "lacrimal fluid", "saliva", "sweat", "tears", "urine")
MODALITY: Final = "modality"
"""The field that says whether a value was sensed or self-reported."""


def read_open_mhealth(raw: bytes, zone: tzinfo, schema: str = "") -> DeviceFileContents:
    """Read one data point or body, a JSON list of them, or one per line.

    Args:
        zone: The patient's time zone, used for parts of a day.
        schema: The schema of bodies without a header, such as `blood-glucose-4.0`. By default it is inferred.

    Raises:
        Refused: `devices.bad_document`, `devices.bad_member`, `devices.too_many` or `bundle.*`.
    """
    if len(raw) > DOCUMENT_BYTES_MAX:
        raise BAD_DOCUMENT(f"{len(raw)} bytes; the limit is {DOCUMENT_BYTES_MAX}")
    readings: list[Reading] = []
    remarks: list[Remark] = []
    for location, point_json in _points(as_utf8(raw)):
        if len(readings) == READINGS_MAX:
            raise TOO_MANY(f"more than {READINGS_MAX} readings")
        data_point = _Point(point_json, location, zone, schema)
        readings += data_point.readings()
        remarks += data_point.remarks()
        data_point.report_unread()
    return DeviceFileContents(readings=tuple(readings), remarks=tuple(remarks))


class _Point:
    """A validated data point. The constructor raises `devices.bad_document` or `devices.bad_member`."""

    def __init__(self, point_json: Any, location: str, zone: tzinfo, schema_name: str) -> None:
        if not isinstance(point_json, dict):
            raise BAD_DOCUMENT(f"{location}not a JSON object")
        self.zone = zone
        self.location = location
        self.header: Mapping[str, Any] = {}
        self.body: Mapping[str, Any] = point_json
        if "header" in point_json or "body" in point_json:
            self._refuse(_header_faults(point_json))
            self.header, self.body = point_json["header"], point_json["body"]
            schema_name = "{name}-{version}".format(**self.header["schema_id"])
        is_empty = bool(self.header) and not self.body  # the data point schema allows an empty body
        self.schema = None if is_empty else schema_of(self.body, schema_name)
        if self.schema is None and not self.header:
            field_list = ", ".join(sorted(str(field_name)[:40] for field_name in self.body)[:8])
            raise BAD_DOCUMENT(
                f"{location}not a supported Open mHealth reading; found {field_list or 'nothing'}"
            )
        if self.schema is not None:
            self._refuse(schema_violations(self.body, self.schema))
        self._tracked = strict.track(
            point_json
        )  # Validation looks at every field, so tracking starts after it.
        if self.header:
            self.header, self.body = self._tracked["header"], self._tracked["body"]
        else:
            self.body = self._tracked

    def report_unread(self) -> None:
        """Report the fields that neither `readings` nor `remarks` used."""
        strict.report_unread(self._tracked, "", HARMLESS)

    def _refuse(self, violations: list[str]) -> None:
        if violations:
            raise BAD_MEMBER(self.location + "; ".join(violations))

    def readings(self) -> Iterator[Reading]:
        """Yield the reading, or nothing if the schema is unsupported or there is no numeric value."""
        if self.schema is None:
            return
        values = tuple(self._values(self.schema))
        if not values:
            return  # for example, a sleep or activity episode without measurements
        taken_ms, until_ms = self._time()
        creation_time, user = self.header.get("creation_date_time"), self.header.get("user_id")
        yield Reading(
            device=(),
            person=(f"{OPEN_MHEALTH}|{in_a_line(user)}",) if user else (),
            taken_ms=taken_ms,
            until_ms=until_ms,
            arrived_ms=moment_in_utc(creation_time) if creation_time else None,
            values=values,
            status="entered-in-error" if self.body.get("measurement_quality") == "rejected" else "final",
            names=(f"{OPEN_MHEALTH}|{in_a_line(self.header['id'])}",) if self.header else (),
        )

    def remarks(self) -> Iterator[Remark]:
        """Yield the non-numeric context of the measurement as remarks."""
        if self.schema is None:
            return
        context_fields = {name: self.body[name] for name in self.schema.words if name in self.body}
        modality = self.header.get(PROVENANCE, {}).get(MODALITY)
        for name, value in {**context_fields, **({MODALITY: modality} if modality else {})}.items():
            code = (f"{OPEN_MHEALTH}|{name}",)
            yield Remark(device=(), taken_ms=self._time()[0], about=code, says=(f"|{in_a_line(value)}",))

    def _values(self, schema: Schema) -> Iterator[Value]:
        statistic, specimen = self.body.get(STATISTIC), self.body.get("specimen_source")
        if statistic is None and specimen in NOT_BLOOD:
            statistic = specimen  # Like a statistic, glucose in urine must not count as blood glucose.
        for name in (
            *schema.numbers,
            *(optional_name for optional_name in schema.beside if optional_name in self.body),
        ):
            field_value = self.body[name]
            number, unit = (
                (field_value["value"], field_value["unit"])
                if isinstance(field_value, dict)
                else (field_value, "")
            )
            code = f"{OPEN_MHEALTH}|{name.replace('_', '-')}"
            names: Names = (f"{code} {statistic}",) if statistic else (code,)
            yield measured(names, Decimal(number), unit, where=f"{self.location}{name}")

    def _time(self) -> tuple[int | None, int | None]:
        """Return the start and end of the measurement."""
        frame = self.body.get(TIME, {})
        if "date_time" in frame:
            return _moment(frame["date_time"]), None
        interval = frame.get("time_interval")
        if not interval:
            return None, None
        if "part_of_day" in interval:
            return parse_span(interval["date"], self.zone)
        start, end = (_moment(interval.get(name, "")) for name in ("start_date_time", "end_date_time"))
        duration = interval.get("duration")
        if duration:
            length_ms = int(Decimal(duration["value"]) * DURATION_MS[duration["unit"]])
            start = end - length_ms if start is None and end is not None else start
            end = start + length_ms if end is None and start is not None else end
        return start, end


# --- internal ---------------------------------------------------------------------------------------------------------


def _moment(text: str) -> int | None:
    time_ms = moment_in_utc(text)
    if time_ms is not None and dates.parse(text).start.tzinfo is None:
        strict.note("Times without a zone were read in UTC, as Open mHealth defines.")
    return time_ms


def _points(text: bytes) -> Iterator[tuple[str, Any]]:
    """Yield each data point or body with its position, for error messages."""
    try:
        parsed_json = read_json(text, DEPTH_MAX, VALUES_MAX)
    except Refused as refusal:
        lines = [(number, line) for number, line in enumerate(text.splitlines(), 1) if line.strip()]
        if refusal.code != "bundle.not_json" or len(lines) < 2 or not lines[0][1].rstrip().endswith(b"}"):
            raise
        yield from _lines(lines)
        return
    if isinstance(parsed_json, list):
        yield from ((f"[{index}] ", point) for index, point in enumerate(parsed_json))
    else:
        yield "", parsed_json


def _lines(lines: Sequence[tuple[int, bytes]]) -> Iterator[tuple[str, Any]]:
    """Parse JSON lines as one list for speed, and fall back to line-by-line parsing to locate an error."""
    try:
        points = read_json(b"[" + b",".join(line for _, line in lines) + b"]", DEPTH_MAX + 1, VALUES_MAX)
    except Refused:
        points = ()
    if len(points) == len(lines):
        yield from ((f"line {number}: ", point) for (number, _), point in zip(lines, points, strict=True))
        return
    for number, line in lines:
        try:
            yield f"line {number}: ", read_json(line, DEPTH_MAX, VALUES_MAX)
        except Refused as refusal:
            raise Refused(refusal.code, f"line {number}: {refusal.words}") from None


def _header_faults(point_json: Mapping[str, Any]) -> list[str]:
    """List the violations of the data point and header schemas."""
    violations = missing(point_json, ("header", "body"))
    for name in ("header", "body"):
        if name in point_json and not isinstance(point_json[name], dict):
            return [f"{name}: not of type 'object'"]
    if "header" not in point_json:
        return violations
    header = point_json["header"]
    if "creation_date_time" in header and not is_moment(header["creation_date_time"]):
        violations.append("header.creation_date_time: the time is not a time")
    violations += missing(header, HEADER, "header: ")
    for name, required_names in (("schema_id", SCHEMA_ID), (PROVENANCE, ("source_name",))):
        if name in header and not isinstance(header[name], dict):
            violations.append(f"header.{name}: not of type 'object'")
        elif name in header:
            violations += missing(header[name], required_names, f"header.{name}: ")
    return violations
