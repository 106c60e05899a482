"""Parse one line of gateway input: a compact JSON reading, a clock comparison, or a FHIR or Open mHealth document.

    {"device": "D1", "run": 1, "number": 41, "taken": "2026-03-02T11:20:00Z", "value": 92, "unit": "mg/dL"}
    {"device": "D1", "number": 42, "taken": "2026-03-02T11:25:00Z", "values": {"systolic": 141, "diastolic": 87}}
    {"device": "D1", "clock": "2026-03-02T13:00:00Z"}

A device may omit `run` if it does not count counter resets, `taken` if it has no clock, and `kind` if the unit
implies it. Any valid unit is stored unconverted, and an invalid one is rejected by name. Numbers and times may use
the same notations as tables, because many gateways forward the text that a meter displays.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from datetime import MAXYEAR, UTC, datetime, time, timedelta, tzinfo
from decimal import Decimal
from typing import Annotated, Any, Final

import msgspec

from consilium.applications.devices.errors import BAD_LINE, WRONG_UNIT
from consilium.applications.devices.formats import readers
from consilium.applications.devices.formats.table_cells import decimal_sign, is_pair, number_in, pressures_in
from consilium.applications.devices.formats.table_columns import BOTH_PRESSURES, is_called, unit_by_numbers
from consilium.applications.devices.formats.table_times import time_in
from consilium.applications.devices.model.alert_rules import kind_called
from consilium.applications.devices.model.entries import require_readable
from consilium.applications.devices.model.measurements import (
    DIASTOLIC,
    KINDS,
    PULSE,
    SYSTOLIC,
    MeasurementType,
    measured,
)
from consilium.applications.devices.model.readings import ClockNote, Names, Reading, Value, Word
from consilium.applications.devices.model.timestamps import device_clock_ms, to_checked_ms
from consilium.applications.devices.model.units import UNITS, ucum
from consilium.formats import dates, strict
from consilium.ledger.api import codec

LINE_BYTES_MAX: Final = 1024 * 1024


SECONDS_MIN: Final = 10**9
MILLISECONDS_MIN: Final = 10**11
"""The smallest Unix time that is read as milliseconds. Smaller values are read as seconds, because as milliseconds they
would be in 1973 or earlier.
"""
SECONDS_MAX: Final = 250_000_000_000
"""The latest supported Unix time in seconds, which is in the year 9892. Later times are clamped to it."""

Count = Annotated[int, msgspec.Meta(ge=0, le=codec.UINT_MAX)]
RawValue = Any
"""A number or string in the sender's own notation."""


class Line(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The compact JSON form of a reading or clock comparison. `arrived` is when an upstream gateway received it."""

    device: Word | int
    run: Count | None = None
    number: Count | None = None
    taken: RawValue = None
    value: RawValue = msgspec.UNSET
    """A single value, or several by kind as in `values`."""
    values: dict[str, RawValue] | None = None
    unit: Word | None = None
    kind: Word | None = None
    clock: RawValue = msgspec.UNSET
    arrived: RawValue = None
    gateway: Word | None = None
    use_clock: bool = False
    """Accepted but ignored, because the latest clock comparison is always applied."""


_decoder: Final = msgspec.json.Decoder(Line, float_hook=Decimal, strict=False)
_MEMBER: Final = re.compile(r"(.*) - at `\$\.(\w+)")
_COUNT: Final = re.compile(r"[0-9]{1,20}(?:\.[0-9]{1,20})?")
_EXPECTED_CONTENT: Final = {
    "run": "a whole number from 0",
    "number": "a whole number from 0",
    "values": 'numbers by their kind, such as {"systolic": 141}',
    "use_clock": "true or false",
}
"""The expected content of each field, for error messages. All other fields are short strings."""


def read_line(raw: bytes, zone: tzinfo, now_ms: int, device: Names = ()) -> list[Reading | ClockNote]:
    """Parse a line into readings and clock comparisons. `device` applies if a document names none.

    Raises:
        Refused: `devices.bad_line`, `devices.bad_member`, `devices.wrong_unit`, or any error of `readers.read`.
    """
    messages = [
        message if message.device else msgspec.structs.replace(message, device=device)
        for message in _read(raw, zone, now_ms)
    ]
    for message in messages:
        require_readable(message)
    return messages


def is_device_line(raw: bytes) -> bool:
    """Return whether the input looks like a compact line: it names a device and is not a document."""
    members = _members(raw)
    return "device" in members and not _is_document(members)


def _read(raw: bytes, zone: tzinfo, now_ms: int) -> list[Reading | ClockNote]:
    try:
        line = _decoder.decode(raw)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        if _is_document(_members(raw)):
            contents = readers.read(raw, zone)
            readers.report_unstored(contents)
            return [*contents.clocks, *contents.readings]
        raise BAD_LINE(_explain_error(str(error))) from None
    arrived_ms = _arrival_ms(line.arrived, zone) or now_ms
    device, gateway = (str(line.device),), (line.gateway,) if line.gateway else ()
    if line.clock is not msgspec.UNSET:
        _report_unused(
            line, ("run", "number", "taken", "value", "values", "unit", "kind"), "a clock comparison"
        )
        device_ms, _ = _device_time("clock", line.clock, zone)
        return [ClockNote(device=device, gateway=gateway, device_ms=device_ms, gateway_ms=arrived_ms)]
    taken_ms, until_ms = _device_time("taken", line.taken, zone)
    return [
        Reading(
            device=device,
            run=line.run or 0,
            number=line.number,
            gateway=gateway,
            taken_ms=taken_ms,
            until_ms=until_ms,
            arrived_ms=arrived_ms,
            values=_values(line),
        )
    ]


def _report_unused(line: Line, fields: Sequence[str], line_kind: str) -> None:
    for name in fields:
        if getattr(line, name) not in (None, msgspec.UNSET):
            strict.skipped(f"in {line_kind}, the field {name}")


def _explain_error(error: str) -> str:
    """Rephrase a JSON decoder error for the author of the line."""
    if match := _MEMBER.match(error):
        return f"`{match[2]}` must be {_EXPECTED_CONTENT.get(match[2], 'a short text')}"
    if "missing required field" in error:
        return "the line does not name its `device`"
    if "unknown field" in error:
        field_list = ", ".join(
            field_name for field_name in Line.__struct_fields__ if field_name != "use_clock"
        )
        return f"{error.partition('field ')[2]} is not a known field; the fields are {field_list}"
    return f"the input is not a JSON object on one line: {error}"


# --- numbers ----------------------------------------------------------------------------------------------------------


def _values(line: Line) -> tuple[Value, ...]:
    values_by_kind = line.value if isinstance(line.value, dict) else line.values
    kind, unit = line.kind or "", line.unit or ""
    if values_by_kind and line.values and line.value not in (None, msgspec.UNSET):
        raise BAD_LINE("the line has both `value` and `values`: give one of them")
    if values_by_kind:
        _report_unused(line, ("kind",), "a reading with several values")
        return tuple(_value(name, number, unit) for name, number in values_by_kind.items())
    if line.value is msgspec.UNSET or isinstance(line.value, dict):
        raise BAD_LINE("the line has neither a value nor a clock")
    if isinstance(line.value, str) and (
        is_called(kind, BOTH_PRESSURES) or (not kind and is_pair(line.value))
    ):
        return _pressures(line.value, unit)
    return (_value(kind, line.value, unit),)


def _pressures(text: str, unit: str) -> tuple[Value, ...]:
    """Split a blood pressure such as `120/80` into its values."""
    try:
        numbers = pressures_in(text)
    except ValueError as error:
        raise BAD_LINE(f"`value`: {error}") from None
    if not unit and "hg" not in text.casefold():
        if numbers and unit_by_numbers(SYSTOLIC, numbers[:1]) != SYSTOLIC.scale.default_unit:
            raise WRONG_UNIT(f"`value`: {text[:40]!r} is not plausible in mmHg: give the `unit`")
        strict.note("A blood pressure has no unit. It was read in mmHg, the only plausible one.")
    parts = zip((SYSTOLIC, DIASTOLIC, PULSE), numbers, strict=False)
    return tuple(
        measured(
            measurement_type.names(""),
            number,
            "" if measurement_type is PULSE else unit or measurement_type.scale.default_unit,
            where="value",
        )
        for measurement_type, number in parts
    )


def _value(kind_name: str, raw_value: RawValue, unit: str) -> Value:
    number, bound, inline_unit = _number(kind_name or "value", raw_value)
    unit = inline_unit or unit
    unit_code = ucum(unit)
    measurement_type = kind_called(kind_name) if kind_name else _kind_for_unit(unit_code)
    if measurement_type is not None:
        return measured(
            measurement_type.names(unit_code), number, unit, where=kind_name or "value", bound=bound
        )
    if unit_code and not kind_name and unit_code not in UNITS:
        raise WRONG_UNIT(f"{unit[:40]!r} is not a known unit: correct it, or give the `kind`")
    strict.note(f"The kind {kind_name[:40] or 'of a reading'} is not known, so no alert rule evaluates it.")
    return Value(kind=(f"|{kind_name or 'unknown'}",), number=number, unit=unit_code, bound=bound)


def _number(field_name: str, raw_value: RawValue) -> tuple[Decimal | None, str, str]:
    """Parse a value like `number_in`. A string may have a decimal comma or an out-of-range word such as HI."""
    if raw_value is None:
        return None, "", ""
    if isinstance(raw_value, int | Decimal) and not isinstance(raw_value, bool):
        return Decimal(raw_value), "", ""
    if not isinstance(raw_value, str):
        raise BAD_LINE(f"`{field_name[:40]}` must be a number")
    try:
        return number_in(raw_value, decimal_sign((raw_value,), ","))
    except ValueError as error:
        raise BAD_LINE(f"`{field_name[:40]}`: {error}") from None


def _kind_for_unit(unit_code: str) -> MeasurementType | None:
    """Return the measurement type that uses this unit, or None unless exactly one does."""
    kinds = [kind for kind in KINDS if unit_code and unit_code in kind.scale.units]
    return kinds[0] if len(kinds) == 1 else None


# --- times ------------------------------------------------------------------------------------------------------------


def _device_time(field_name: str, raw_value: RawValue, zone: tzinfo) -> tuple[int | None, int | None]:
    """Return the time shown by the device's clock and, for a date without a time, the end of that day."""
    parsed_time = _moment(field_name, raw_value)
    start_ms = None if parsed_time is None else device_clock_ms(parsed_time[0], zone)
    if parsed_time is None or start_ms is None:
        return None, None
    moment, is_day = parsed_time
    if is_day and field_name == "clock":
        raise BAD_LINE("`clock` must include the time of day, because it is used to correct readings")
    has_next = is_day and moment.year < MAXYEAR
    return start_ms, device_clock_ms(moment + timedelta(days=1), zone) if has_next else None


def _arrival_ms(raw_value: RawValue, zone: tzinfo) -> int | None:
    parsed_time = _moment("arrived", raw_value)
    try:
        return None if parsed_time is None else to_checked_ms(parsed_time[0], zone)
    except ValueError as error:
        raise BAD_LINE(f"`arrived`: {error}") from None


def _moment(field_name: str, raw_value: RawValue) -> tuple[datetime, bool] | None:
    """Return a time and whether it is only a date, or None if there is no time."""
    if raw_value is None or raw_value == "":
        return None
    if isinstance(raw_value, bool) or not isinstance(raw_value, str | int | Decimal):
        raise BAD_LINE(f"`{field_name}` must be a time such as 2026-03-02T08:00:00Z")
    text = str(raw_value)
    if text.startswith("0000"):  # many devices write year 0000 when they have no time
        return None
    with suppress(ValueError):  # Most devices use ISO 8601.
        return dates.parse_datetime(text), False
    try:
        parsed_time = time_in(text)
    except ValueError as error:
        if not _COUNT.fullmatch(text):
            raise BAD_LINE(f"`{field_name}`: {error}") from None
        return _from_unix_time(Decimal(text))
    return (
        (parsed_time, False)
        if isinstance(parsed_time, datetime)
        else (datetime.combine(parsed_time, time()), True)
    )


def _from_unix_time(since_1970: Decimal) -> tuple[datetime, bool] | None:
    """Convert a Unix time outside the usual range, or return None if it is too small to tell its unit.

    Shortly after a clock resets, seconds cannot be distinguished from milliseconds.
    """
    if since_1970 < SECONDS_MIN:
        return None
    seconds = since_1970 if since_1970 < MILLISECONDS_MIN else since_1970 / 1_000
    return datetime.fromtimestamp(min(int(seconds), SECONDS_MAX), UTC), False


def _members(raw: bytes) -> dict[str, msgspec.Raw]:
    try:
        return msgspec.json.decode(raw, type=dict[str, msgspec.Raw])
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return {}


def _is_document(members: dict[str, msgspec.Raw]) -> bool:
    """Return whether the JSON object is a FHIR resource or an Open mHealth data point."""
    return bool({"body", "resourceType"} & members.keys())
