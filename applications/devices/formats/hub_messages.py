"""A line that a gateway is sent: a reading or a clock, as short as a small device can write it; or a document of FHIR
or Open mHealth on one line.

    {"device": "D1", "run": 1, "number": 41, "taken": "2026-03-02T11:20:00Z", "value": 92, "unit": "mg/dL"}
    {"device": "D1", "number": 42, "taken": "2026-03-02T11:25:00Z", "values": {"systolic": 141, "diastolic": 87}}
    {"device": "D1", "clock": "2026-03-02T13:00:00Z"}

`run` is left out where the device does not count its runs, `taken` where it has no clock, and `kind` where the unit
says it. What is measured in a unit of another country is taken as it is; a unit that does not fit is refused by name.
Numbers and times may be written as in a table, for many gateways pass on what a meter shows.
"""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import MAXYEAR, UTC, datetime, time, timedelta, tzinfo
from decimal import Decimal
from typing import Annotated, Any, Final

import msgspec

from consilium.applications.devices.errors import BAD_LINE, WRONG_UNIT
from consilium.applications.devices.formats import readers
from consilium.applications.devices.formats.table_cells import decimal_sign, is_pair, number_in, pressures_in
from consilium.applications.devices.formats.table_columns import BOTH_PRESSURES, is_called
from consilium.applications.devices.formats.table_times import time_in
from consilium.applications.devices.model.alert_rules import kind_called
from consilium.applications.devices.model.entries import require_readable
from consilium.applications.devices.model.measurements import (
    DIASTOLIC,
    KINDS,
    PULSE,
    SYSTOLIC,
    Kind,
    measured,
)
from consilium.applications.devices.model.readings import ClockNote, Reading, Value, Word
from consilium.applications.devices.model.timestamps import at, shown_by_a_clock
from consilium.applications.devices.model.units import UNITS, ucum
from consilium.formats import dates
from consilium.ledger.api import codec

LINE_BYTES_MAX: Final = 1024 * 1024


SECONDS_MIN: Final = 10**9
MILLISECONDS_MIN: Final = 10**11
"""What counts less than this since 1970 counts seconds: in milliseconds it would be in 1973."""
SECONDS_MAX: Final = 250_000_000_000
"""In the year 9892: no clock shows more."""

Count = Annotated[int, msgspec.Meta(ge=0, le=codec.UINT_MAX)]
Written = Any
"""A number or a text, as its sender writes numbers and times."""


class Line(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """See the module. `arrived` is when it reached the gateway beside the device, if that is another one."""

    device: Word | int
    run: Count | None = None
    number: Count | None = None
    taken: Written = None
    value: Written = msgspec.UNSET
    """Or several by their kind, as in `values`."""
    values: dict[str, Written] | None = None
    unit: Word | None = None
    kind: Word | None = None
    clock: Written = msgspec.UNSET
    arrived: Written = None
    gateway: Word | None = None
    use_clock: bool = False
    """That the time is by the clock that was noted last: it always is."""


_decoder: Final = msgspec.json.Decoder(Line, float_hook=Decimal, strict=False)
_MEMBER: Final = re.compile(r"(.*) - at `\$\.(\w+)")
_COUNT: Final = re.compile(r"[0-9]{1,20}(?:\.[0-9]{1,20})?")
_SAYS: Final = {
    "run": "a whole number from 0",
    "number": "a whole number from 0",
    "values": 'numbers by their kind, such as {"systolic": 141}',
    "use_clock": "true or false",
}
"""What may stand in a member; in others a short text."""


def read_line(raw: bytes, zone: tzinfo, now_ms: int) -> list[Reading | ClockNote]:
    """What a line says. Raises Refused `devices.bad_line`, `devices.bad_member`, `devices.wrong_unit`, and as
    `formats.read`."""
    found = _read(raw, zone, now_ms)
    for one in found:
        require_readable(one)
    return found


def is_of_a_device(raw: bytes) -> bool:
    """Whether it is meant as a line, readable or not: it names its device, and is no document."""
    found = _members(raw)
    return "device" in found and not _is_document(found)


def _read(raw: bytes, zone: tzinfo, now_ms: int) -> list[Reading | ClockNote]:
    try:
        line = _decoder.decode(raw)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        if _is_document(_members(raw)):
            found = readers.read(raw, zone)
            return [*found.clocks, *found.readings]
        raise BAD_LINE(_told(str(error))) from None
    arrived_ms = _arrived(line.arrived, zone) or now_ms
    device, gateway = (str(line.device),), (line.gateway,) if line.gateway else ()
    if line.clock is not msgspec.UNSET:
        shown_ms, _ = _shown("clock", line.clock, zone)
        return [ClockNote(device=device, gateway=gateway, device_ms=shown_ms, gateway_ms=arrived_ms)]
    taken_ms, until_ms = _shown("taken", line.taken, zone)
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


def _told(error: str) -> str:
    """Why a line cannot be read, in the words of who writes it."""
    if found := _MEMBER.match(error):
        return f"`{found[2]}` must be {_SAYS.get(found[2], 'a short text')}"
    if "missing required field" in error:
        return "it does not name its `device`"
    if "unknown field" in error:
        known = ", ".join(one for one in Line.__struct_fields__ if one != "use_clock")
        return f"{error.partition('field ')[2]} is not known here; known are {known}"
    return f"it is no JSON object on one line: {error}"


# --- numbers ----------------------------------------------------------------------------------------------------------


def _values(line: Line) -> tuple[Value, ...]:
    many = line.value if isinstance(line.value, dict) else line.values
    kind, unit = line.kind or "", line.unit or ""
    if many:
        return tuple(_value(name, number, unit) for name, number in many.items())
    if line.value is msgspec.UNSET or isinstance(line.value, dict):
        raise BAD_LINE("it has neither a value nor a clock")
    if isinstance(line.value, str) and (
        is_called(kind, BOTH_PRESSURES) or (not kind and is_pair(line.value))
    ):
        return _pressures(line.value, unit)
    return (_value(kind, line.value, unit),)


def _pressures(text: str, unit: str) -> tuple[Value, ...]:
    """Those of `120/80`, which a meter shows together."""
    try:
        found = pressures_in(text)
    except ValueError as error:
        raise BAD_LINE(f"`value`: {error}") from None
    parts = zip((SYSTOLIC, DIASTOLIC, PULSE), found, strict=False)
    return tuple(
        measured(kind.names(""), number, "" if kind is PULSE else unit or kind.scale.usual, where="value")
        for kind, number in parts
    )


def _value(name: str, written: Written, unit: str) -> Value:
    number, bound, own = _number(name or "value", written)
    unit = own or unit
    code = ucum(unit)
    kind = kind_called(name) if name else _kind_by(code)
    if kind is not None:
        return measured(kind.names(code), number, unit, where=name or "value", bound=bound)
    if code and not name and code not in UNITS:
        raise WRONG_UNIT(f"{unit[:40]!r} is no unit that is known here: correct it, or say the `kind`")
    # It is kept, and the chart says that nobody knows what it is.
    return Value(kind=(f"|{name or 'unknown'}",), number=number, unit=code, bound=bound)


def _number(member: str, written: Written) -> tuple[Decimal | None, str, str]:
    """As `number_in`. Who passes on a text may have a decimal comma there, or what a meter shows off its scale."""
    if written is None:
        return None, "", ""
    if isinstance(written, int | Decimal) and not isinstance(written, bool):
        return Decimal(written), "", ""
    if not isinstance(written, str):
        raise BAD_LINE(f"`{member[:40]}` must be a number")
    try:
        return number_in(written, decimal_sign((written,), ","))
    except ValueError as error:
        raise BAD_LINE(f"`{member[:40]}`: {error}") from None


def _kind_by(code: str) -> Kind | None:
    """What is measured in a unit, where that is one thing alone."""
    found = [one for one in KINDS if code and code in one.scale.units]
    return found[0] if len(found) == 1 else None


# --- times ------------------------------------------------------------------------------------------------------------


def _shown(member: str, written: Written, zone: tzinfo) -> tuple[int | None, int | None]:
    """What the device's clock showed; where that is a day alone, also when it ends."""
    found = _moment(member, written)
    start_ms = None if found is None else shown_by_a_clock(found[0], zone)
    if found is None or start_ms is None:
        return None, None
    moment, is_day = found
    if is_day and member == "clock":
        raise BAD_LINE("`clock` must have the time of the day, too: readings are corrected by it")
    has_next = is_day and moment.year < MAXYEAR
    return start_ms, shown_by_a_clock(moment + timedelta(days=1), zone) if has_next else None


def _arrived(written: Written, zone: tzinfo) -> int | None:
    found = _moment("arrived", written)
    try:
        return None if found is None else at(found[0], zone)
    except ValueError as error:
        raise BAD_LINE(f"`arrived`: {error}") from None


def _moment(member: str, written: Written) -> tuple[datetime, bool] | None:
    """A time, and whether it is a day alone; None where there is none."""
    if written is None or written == "":
        return None
    if isinstance(written, bool) or not isinstance(written, str | int | Decimal):
        raise BAD_LINE(f"`{member}` must be a time such as 2026-03-02T08:00:00Z")
    text = str(written)
    if text.startswith("0000"):  # so many devices write that they have no time
        return None
    with suppress(ValueError):  # Most devices use ISO 8601.
        return dates.parse_datetime(text), False
    try:
        found = time_in(text)
    except ValueError as error:
        if not _COUNT.fullmatch(text):
            raise BAD_LINE(f"`{member}`: {error}") from None
        return _counted(Decimal(text))
    return (found, False) if isinstance(found, datetime) else (datetime.combine(found, time()), True)


def _counted(since_1970: Decimal) -> tuple[datetime, bool] | None:
    """What a clock shows that counts, and is wrong by years. Soon after it began anew nobody can tell whether that is
    in seconds or in milliseconds, so it shows no time."""
    if since_1970 < SECONDS_MIN:
        return None
    seconds = since_1970 if since_1970 < MILLISECONDS_MIN else since_1970 / 1_000
    return datetime.fromtimestamp(min(int(seconds), SECONDS_MAX), UTC), False


def _members(raw: bytes) -> dict[str, msgspec.Raw]:
    try:
        return msgspec.json.decode(raw, type=dict[str, msgspec.Raw])
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return {}


def _is_document(members: dict[str, msgspec.Raw]) -> bool:
    """Whether it is JSON of another form: FHIR, or a data point with a body."""
    return bool({"body", "resourceType"} & members.keys())
