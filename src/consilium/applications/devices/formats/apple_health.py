"""Stream the readings of an Apple Health export (`export.xml`), which may have gigabytes.

The export lists each value of a blood pressure twice: inside a `Correlation`, and alone elsewhere in the file. A first
pass therefore checks the whole file and remembers the correlated values, and a second pass yields the readings.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from datetime import tzinfo
from decimal import Decimal
from typing import IO, Final
from xml.parsers import expat

from consilium.applications.devices.errors import BAD_DOCUMENT, BAD_MEMBER, TOO_MANY
from consilium.applications.devices.model import measurements
from consilium.applications.devices.model.measurements import measured
from consilium.applications.devices.model.readings import VALUES_MAX, Names, Reading, Value
from consilium.applications.devices.model.timestamps import to_checked_ms
from consilium.applications.devices.model.units import percent, ucum
from consilium.formats import dates, strict, xml_parser_for

CHUNK_BYTES: Final = 256 * 1024
FILE_BYTES_MAX: Final = 32 * 1024**3
TAG_BYTES_MAX: Final = 1024 * 1024
DEPTH_MAX: Final = 16
NAMES_MAX: Final = 1_000
"""The limit on distinct element names, attribute names and record types, each of which stays in memory."""
NAME_CHARS_MAX: Final = 120
CORRELATED_MAX: Final = 1_000_000

QUANTITY: Final = "HKQuantityTypeIdentifier"
KINDS: Final = {
    f"{QUANTITY}BloodGlucose": measurements.GLUCOSE,
    f"{QUANTITY}BloodPressureDiastolic": measurements.DIASTOLIC,
    f"{QUANTITY}BloodPressureSystolic": measurements.SYSTOLIC,
    f"{QUANTITY}BodyMass": measurements.WEIGHT,
    f"{QUANTITY}BodyMassIndex": measurements.MASS_INDEX,
    f"{QUANTITY}BodyTemperature": measurements.TEMPERATURE,
    f"{QUANTITY}ForcedExpiratoryVolume1": measurements.FORCED_VOLUME,
    f"{QUANTITY}ForcedVitalCapacity": measurements.FORCED_CAPACITY,
    f"{QUANTITY}HeartRate": measurements.PULSE,
    f"{QUANTITY}Height": measurements.HEIGHT,
    f"{QUANTITY}OxygenSaturation": measurements.OXYGEN,
    f"{QUANTITY}PeakExpiratoryFlowRate": measurements.PEAK_FLOW,
    f"{QUANTITY}RespiratoryRate": measurements.BREATHING,
    f"{QUANTITY}StepCount": measurements.STEPS,
}
KNOWN_ATTRIBUTES: Final = frozenset(
    ("type", "unit", "value", "startDate", "endDate", "creationDate", "sourceName", "sourceVersion", "device")
)
"""The attributes of a record that are read, and those that only say which app saved it and when."""

_DOCTYPE: Final = re.compile(rb"<!DOCTYPE\s+HealthData\s*(?:\[.*?\]\s*)?>", re.DOTALL)
_MOLAR_MASS: Final = re.compile(r"<[0-9.]+>")
_NUMBER: Final = re.compile(r"-?[0-9]{1,20}(?:\.[0-9]{1,20})?(?:[eE][+-]?[0-9]{1,2})?")


class AppleHealthExport:
    """An export in a seekable file. Call `check`, and then `readings`.

    Both raise Refused `devices.bad_document`, `devices.bad_member`, `devices.wrong_unit`, `devices.too_many` or
    `bundle.not_xml`.
    """

    def __init__(self, file: IO[bytes], zone: tzinfo, device_names: Names) -> None:
        self._file = file
        self._zone = zone
        self._device = device_names
        self._correlated: set[int] = set()
        self.skipped: Counter[str] = Counter()
        """The number of records and other entries that are not readings, by type."""

    def check(self) -> None:
        """Check the whole file, and report what will not be read."""
        check_pass = _Pass(self._zone, self._device, self._correlated)
        for _ in check_pass.batches(self._file):
            pass
        self.skipped = check_pass.skipped
        if len(check_pass.step_sources) > 1:
            strict.note(
                "Several sources counted steps. If their periods overlap, a sum counts those steps twice."
            )
        for name, count in self.skipped.most_common():
            strict.skipped(f"{count} of {name}")
        for name in sorted(check_pass.unread):
            strict.skipped(name)

    def readings(self) -> Iterator[list[Reading]]:
        """Yield the readings in batches of bounded size, in the order of the file."""
        return _Pass(self._zone, self._device, self._correlated).batches(self._file)


class _Pass:
    """One pass over the file. It adds the values of each correlation to `correlated_hashes`, and skips their copies."""

    def __init__(self, zone: tzinfo, device_names: Names, correlated_hashes: set[int]) -> None:
        self._zone = zone
        self._device = device_names
        self._correlated = correlated_hashes
        self._parser = xml_parser_for(self._begin, self._end)
        self._open_elements: list[str] = []
        self._readings: list[Reading] = []
        self._correlation_parts: list[Reading] = []
        self._is_in_reading = False
        self.skipped: Counter[str] = Counter()
        self.unread: set[str] = set()
        self.step_sources: set[str] = set()

    def batches(self, file: IO[bytes]) -> Iterator[list[Reading]]:
        """Parse the file from its start."""
        file.seek(0)
        # Some versions of iOS write an invalid DTD. Removing it also removes any entity that it declares.
        chunk = _DOCTYPE.sub(lambda match: b"\n" * match[0].count(b"\n"), file.read(CHUNK_BYTES), count=1)
        bytes_read = 0
        while True:
            bytes_read += len(chunk)
            try:
                # Some apps put vertical tabs into their names, and iOS exports them although XML forbids it.
                self._parser.Parse(chunk.replace(b"\x0b", b" "), not chunk)
            except expat.ExpatError as error:
                raise BAD_DOCUMENT(
                    f"line {error.lineno}: {expat.ErrorString(error.code)}: export the data from the phone again"
                ) from None
            self._require_bounded(bytes_read)
            if self._readings:
                yield self._readings
                self._readings = []
            if not chunk:
                return
            chunk = file.read(CHUNK_BYTES)

    def _require_bounded(self, bytes_read: int) -> None:
        location, names = f"line {self._parser.CurrentLineNumber}", self._parser.intern
        if bytes_read > FILE_BYTES_MAX:
            raise BAD_DOCUMENT(f"the export has more than {FILE_BYTES_MAX} bytes")
        if bytes_read - self._parser.CurrentByteIndex > TAG_BYTES_MAX:
            raise BAD_DOCUMENT(f"{location}: an element has more than {TAG_BYTES_MAX} bytes")
        if max(len(names), len(self.skipped), len(self.unread)) > NAMES_MAX:
            raise BAD_DOCUMENT(f"{location}: the export has more than {NAMES_MAX} different names")
        if any(len(name or "") > NAME_CHARS_MAX for name in names):
            raise BAD_DOCUMENT(f"{location}: a name has more than {NAME_CHARS_MAX} characters")
        if len(self._correlated) > CORRELATED_MAX:
            raise TOO_MANY(f"{location}: more than {CORRELATED_MAX} blood pressure values")

    def _begin(self, name: str, attributes: dict[str, str]) -> None:
        self._open_elements.append(name)
        depth = len(self._open_elements)
        if name == "Record" and (depth == 2 or (depth == 3 and self._open_elements[1] == "Correlation")):
            self._record(attributes, is_correlated=depth == 3)
        elif depth > DEPTH_MAX:
            raise BAD_DOCUMENT(f"line {self._parser.CurrentLineNumber}: elements nest too deeply")
        elif depth == 2:
            self._is_in_reading = name == "Correlation"
            if name not in ("Correlation", "ExportDate"):
                self.skipped[name] += 1
        elif depth > 2 and self._is_in_reading:
            self.unread.add(f"Record/{name} {attributes.get('key', '')[:NAME_CHARS_MAX]}".strip())

    def _end(self, name: str) -> None:
        self._open_elements.pop()
        if self._correlation_parts and len(self._open_elements) == 1:
            self._finish_correlation()

    def _finish_correlation(self) -> None:
        """Combine the values that were measured at the same time into one reading, with the systolic one first."""
        parts, self._correlation_parts = self._correlation_parts, []
        for taken_ms, until_ms in dict.fromkeys((part.taken_ms, part.until_ms) for part in parts):
            values = [
                part.values[0] for part in parts if (part.taken_ms, part.until_ms) == (taken_ms, until_ms)
            ]
            values.sort(
                key=lambda measurement: measurements.kind_of(measurement.kind) is not measurements.SYSTOLIC
            )
            self._readings.append(
                Reading(device=self._device, taken_ms=taken_ms, until_ms=until_ms, values=tuple(values))
            )

    def _record(self, attributes: dict[str, str], *, is_correlated: bool) -> None:
        measurement_type = KINDS.get(attributes.get("type", ""))
        self._is_in_reading = measurement_type is not None
        if measurement_type is None:
            self.skipped[attributes.get("type", "Record")[:NAME_CHARS_MAX]] += not is_correlated
            return
        location = f"line {self._parser.CurrentLineNumber}"
        if not KNOWN_ATTRIBUTES.issuperset(attributes):
            self.unread.update(f"Record/{name}" for name in attributes.keys() - KNOWN_ATTRIBUTES)
        if measurement_type is measurements.STEPS and len(self.step_sources) < 2:
            self.step_sources.add(attributes.get("sourceName", ""))
        value, start_ms = (
            _value(measurement_type, attributes, location),
            self._time(attributes, "startDate", location),
        )
        is_period = attributes.get("endDate") not in (None, attributes["startDate"])
        end_ms = self._time(attributes, "endDate", location) if is_period else None
        if end_ms is not None and end_ms < start_ms:
            raise BAD_MEMBER(f"{location}: endDate is before startDate")
        reading = Reading(device=self._device, taken_ms=start_ms, until_ms=end_ms, values=(value,))
        value_hash = hash((measurement_type.name, start_ms, str(value.number), value.unit))
        if is_correlated:
            if len(self._correlation_parts) == VALUES_MAX:
                raise BAD_MEMBER(f"{location}: a correlation has more than {VALUES_MAX} values")
            self._correlated.add(value_hash)
            self._correlation_parts.append(reading)
        elif value_hash not in self._correlated:
            self._readings.append(reading)

    def _time(self, attributes: dict[str, str], name: str, location: str) -> int:
        text = attributes.get(name, "")
        try:
            return to_checked_ms(dates.parse_datetime(text.replace(" +", "+").replace(" -", "-")), self._zone)
        except ValueError:
            raise BAD_MEMBER(
                f"{location}: {name} {text[:40]!r} is not a time such as 2026-03-02 08:00:00 +0100"
            ) from None


def _value(
    measurement_type: measurements.MeasurementType, attributes: dict[str, str], location: str
) -> Value:
    value_text, unit = attributes.get("value", ""), attributes.get("unit", "")
    if not _NUMBER.fullmatch(value_text):
        raise BAD_MEMBER(f"{location}: value {value_text[:40]!r} is not a number")
    number = Decimal(value_text)
    if measurement_type is measurements.OXYGEN and unit == "%" and number <= 1:
        number = percent(number)  # HealthKit's percentages run from 0 to 1.
    if unit == "count" and measurement_type in (measurements.STEPS, measurements.MASS_INDEX):
        unit = measurement_type.scale.default_unit
    unit = ucum(_MOLAR_MASS.sub("", unit).replace("count/", "/"))
    return measured(measurement_type.names(unit), number, unit, where=location)
