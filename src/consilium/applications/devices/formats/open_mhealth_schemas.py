"""Validate an Open mHealth body against its schema, with messages in the style of JSON Schema validators.

`open_mhealth.json` describes each schema by name and version. Its `time` field is `any` (no time is needed),
`needed` (a point, an interval or a part of a day), `exact` (no part of a day, since IEEE 1752.1), `interval` (no
point) or `exact interval` (neither).
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from decimal import Decimal
from functools import cache
from importlib.resources import files
from typing import Any, Final, Literal

import msgspec

from consilium.applications.devices.model.timestamps import parse_time_ms

SHOWN_CHARS_MAX: Final = 60
DAY_CHARS: Final = 10
"""The length of a date without a time, which is not a valid date-time."""
TIME: Final = "effective_time_frame"
STATISTIC: Final = "descriptive_statistic"
PARTS_OF_DAY: Final = ("morning", "afternoon", "evening", "night")
DURATION_MS: Final[Mapping[str, Decimal]] = {
    "ps": Decimal("1e-9"),
    "ns": Decimal("1e-6"),
    "us": Decimal("1e-3"),
    "ms": Decimal(1),
    "sec": Decimal(1_000),
    "min": Decimal(60_000),
    "h": Decimal(3_600_000),
    "d": Decimal(86_400_000),
    "wk": Decimal(604_800_000),
    "Mo": Decimal(2_629_746_000),
    "yr": Decimal(31_556_952_000),
}

_VERSION: Final = re.compile(r"(.+)-([0-9]+(?:\.[0-9x]+)?)")


class Schema(msgspec.Struct, frozen=True):
    """An Open mHealth schema.

    `numbers` are the required measurements and `beside` the optional ones, each with its units.
    """

    time: Literal["any", "exact", "exact interval", "interval", "needed"]
    numbers: dict[str, str]
    beside: dict[str, str] = {}
    words: dict[str, str] = {}
    needed: tuple[str, ...] = ()
    """The required text fields."""
    closed: bool = False
    """Whether additional properties are forbidden."""


class _Facts(msgspec.Struct, frozen=True):
    words: dict[str, tuple[str, ...]]
    units: dict[str, tuple[str, ...]]
    schemas: dict[str, Schema]


@cache
def load_schemas() -> _Facts:
    """Load the schema definitions from `open_mhealth.json`."""
    return msgspec.json.decode((files(__package__) / "open_mhealth.json").read_bytes(), type=_Facts)


def schema_of(body: Mapping[str, Any], schema_name: str) -> Schema | None:
    """Return the schema for a body, or None if it is unsupported.

    `schema_name` is a name and version such as `blood-glucose-4.0`, or a name alone for the newest version. If it is
    empty, the schema is inferred from the body's fields.
    """
    newest_schemas = _newest()
    if not schema_name:
        return next((newest_schemas[member] for member in body if member in newest_schemas), None)
    version_match = _VERSION.fullmatch(schema_name)
    return load_schemas().schemas.get(schema_name) or newest_schemas.get(
        version_match[1] if version_match else schema_name
    )


@cache
def _newest() -> Mapping[str, Schema]:
    """Return the newest version of each schema, keyed by its name and by its measurement fields."""
    schemas: dict[str, Schema] = {}
    for name, schema in sorted(load_schemas().schemas.items()):
        schemas |= dict.fromkeys((name.rpartition("-")[0], *schema.numbers), schema)
    return schemas


def schema_violations(body: Mapping[str, Any], schema: Schema) -> list[str]:
    """List a body's schema violations: first the invalid fields, then the missing ones."""
    violations: list[str] = []
    units = {**schema.numbers, **schema.beside}
    words = {**schema.words, STATISTIC: "statistic"}
    for name in sorted(body):
        if name in units:
            violations += _quantity_violations(body[name], name, load_schemas().units[units[name]])
        elif name in words:
            violations += _string_violations(body[name], name, load_schemas().words[words[name]])
        elif name == TIME:
            violations += _time_frame_violations(body[name], schema)
        elif schema.closed:
            violations.append(f"{_short_repr(name)} is not a property of this schema")
    return violations + missing(body, (*schema.numbers, *schema.needed, *[TIME] * (schema.time != "any")))


def missing(value: Mapping[str, Any], required_names: Sequence[str], path: str = "") -> list[str]:
    """Return a message for each required property that is absent."""
    return [f"{path}{name!r} is a required property" for name in required_names if name not in value]


def is_moment(value: Any) -> bool:
    """Return whether the value is a date-time. The schemas allow one without a zone, which means UTC."""
    return isinstance(value, str) and len(value) > DAY_CHARS and moment_in_utc(value) is not None


def moment_in_utc(text: str) -> int | None:
    """Convert a date-time to Unix milliseconds, or return None if it is invalid."""
    try:
        return parse_time_ms(text)
    except ValueError:
        return None


# --- internal ---------------------------------------------------------------------------------------------------------


def _short_repr(value: Any) -> str:
    return repr(str(value) if isinstance(value, Decimal) else value)[:SHOWN_CHARS_MAX]


def _string_violations(value: Any, path: str, allowed_values: Sequence[str]) -> Iterator[str]:
    if not isinstance(value, str):
        yield f"{path}: {_short_repr(value)} is not of type 'string'"
    elif allowed_values and value not in allowed_values:
        yield f"{path}: {_short_repr(value)} is not one of {list(allowed_values)}"


def _quantity_violations(value: Any, path: str, units: Sequence[str]) -> Iterator[str]:
    if not units:
        yield from _number_violations(value, path)
    elif not isinstance(value, dict):
        yield f"{path}: {_short_repr(value)} is not of type 'object'"
    else:
        if "unit" in value:
            yield from _string_violations(value["unit"], f"{path}.unit", units)
        if "value" in value:
            yield from _number_violations(value["value"], f"{path}.value")
        yield from missing(value, ("value", "unit"), f"{path}: ")


def _number_violations(value: Any, path: str) -> Iterator[str]:
    if isinstance(value, bool) or not isinstance(value, int | Decimal):
        yield f"{path}: {_short_repr(value)} is not of type 'number'"


def _time_frame_violations(value: Any, schema: Schema) -> Iterator[str]:
    if not isinstance(value, dict):
        yield f"{TIME}: {_short_repr(value)} is not of type 'object'"
    elif "time_interval" in value and "date_time" in value:
        yield f"{TIME}: give either a point in time or an interval, not both"
    elif "time_interval" in value:
        yield from _interval_violations(value["time_interval"], f"{TIME}.time_interval", schema)
    elif schema.time.endswith("interval"):
        yield f"{TIME}: 'time_interval' is a required property"
    elif "date_time" not in value:
        yield f"{TIME}: 'date_time' or 'time_interval' is a required property"
    elif not is_moment(value["date_time"]):
        yield f"{TIME}.date_time: the time is not a time: {_short_repr(value['date_time'])}"


def _interval_violations(value: Any, path: str, schema: Schema) -> Iterator[str]:
    if not isinstance(value, dict):
        yield f"{path}: {_short_repr(value)} is not of type 'object'"
        return
    for name in ("start_date_time", "end_date_time"):
        if name in value and not is_moment(value[name]):
            yield f"{path}.{name}: the time is not a time: {_short_repr(value[name])}"
    if "duration" in value:
        yield from _quantity_violations(value["duration"], f"{path}.duration", tuple(DURATION_MS))
    present_fields = [name for name in ("start_date_time", "end_date_time", "duration") if name in value]
    if len(present_fields) == 3:
        yield f"{path}: give only two of start, end and duration"
    elif present_fields == ["start_date_time"]:
        yield f"{path}: time interval without its end: 'end_date_time' or 'duration' is a required property"
    elif len(present_fields) == 1:
        yield f"{path}: time interval without its start: 'start_date_time' is a required property"
    elif not present_fields and (schema.time.startswith("exact") or not _is_part_of_day(value)):
        yield f"{path}: the time is not a time: 'start_date_time' and 'end_date_time' are required properties"


def _is_part_of_day(value: Mapping[str, Any]) -> bool:
    return value.get("part_of_day") in PARTS_OF_DAY and is_moment(f"{value.get('date')}T00:00:00Z")
