"""Validate FHIR R4 primitives: `REASON[type](value)` returns None, or the reason why the JSON value is invalid.

The formats follow datatypes.html#primitive. Dates must also exist, because the specification's patterns accept 30
February. Whitespace means the four XML characters, not all of Unicode's.
"""

from __future__ import annotations

import binascii
import calendar
import re
from collections.abc import Callable, Mapping
from decimal import Decimal
from types import MappingProxyType
from typing import Any, Final

STRING_CHARS_MAX: Final = 1_048_576
INTEGER_MIN: Final = -(2**31)
INTEGER_MAX: Final = 2**31 - 1

_DATE: Final = r"(?P<year>[0-9]{4})(?:-(?P<month>0[1-9]|1[0-2])(?:-(?P<day>0[1-9]|[12][0-9]|3[01]))?)?"
_FULL_DATE: Final = r"(?P<year>[0-9]{4})-(?P<month>0[1-9]|1[0-2])-(?P<day>0[1-9]|[12][0-9]|3[01])"
_CLOCK: Final = r"(?:[01][0-9]|2[0-3]):[0-5][0-9]:(?:[0-5][0-9]|60)(?:\.[0-9]+)?"
_ZONE: Final = r"(?:Z|[+-](?:(?:0[0-9]|1[0-3]):[0-5][0-9]|14:00))"
_DAY_PRESENT: Final = r"(?(day)(?:T" + _CLOCK + _ZONE + r")?)"

_FORMATS: Final = {
    "canonical": re.compile(r"[^ \t\r\n]+"),
    "code": re.compile(r"[^ \t\r\n]+(?:[ \t\r\n][^ \t\r\n]+)*"),
    "id": re.compile(r"[A-Za-z0-9.-]{1,64}"),
    "oid": re.compile(r"urn:oid:[0-2](?:\.(?:0|[1-9][0-9]*))+"),
    "time": re.compile(_CLOCK),
    "uri": re.compile(r"[^ \t\r\n]+"),
    "url": re.compile(r"[^ \t\r\n]+"),
    "uuid": re.compile(r"urn:uuid:[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}"),
}
_CALENDAR: Final = {
    "date": re.compile(_DATE),
    "dateTime": re.compile(_DATE + _DAY_PRESENT),
    "instant": re.compile(_FULL_DATE + "T" + _CLOCK + _ZONE),
}
_LATE_DAYS: Final = ("29", "30", "31")
"""The days that some months lack."""
_INTEGERS: Final = {
    "integer": (INTEGER_MIN, INTEGER_MAX),
    "positiveInt": (1, INTEGER_MAX),
    "unsignedInt": (0, INTEGER_MAX),
}
_DIV: Final = re.compile(r"[ \t\r\n]*<(?:[A-Za-z_][\w.-]*:)?div(?=[ \t\r\n/>]).*>[ \t\r\n]*", re.DOTALL)
_XML_SPACE: Final = str.maketrans("", "", " \t\r\n")


ODD_ID_CHARS_MAX: Final = 1_024


def is_odd_id(value: Any) -> bool:
    """Return whether a value is usable as a resource id even if it is too long for FHIR or contains colons."""
    return (
        isinstance(value, str)
        and len(value) <= ODD_ID_CHARS_MAX
        and _FORMATS["uri"].fullmatch(value) is not None
    )


def _boolean(value: Any) -> str | None:
    return None if isinstance(value, bool) else "is not a boolean (true or false, without quotes)"


def _integer_validator(type_name: str) -> Callable[[Any], str | None]:
    low, high = _INTEGERS[type_name]

    def validate(value: Any) -> str | None:
        if isinstance(value, bool) or not isinstance(value, int):
            return f"is not a valid {type_name} (a JSON number without fraction or exponent)"
        return (
            None if low <= value <= high else f"is not a valid {type_name}: it must be from {low} to {high}"
        )

    return validate


def _decimal(value: Any) -> str | None:
    is_number = isinstance(value, (int, Decimal)) and not isinstance(value, bool)
    return None if is_number else "is not a decimal (a JSON number)"


def _text_error(type_name: str, value: Any) -> str | None:
    if not isinstance(value, str):
        return f"is not a valid {type_name} (a JSON string)"
    if not value:
        return "is an empty string"
    if len(value) > STRING_CHARS_MAX:
        return f"has {len(value)} characters; the limit is {STRING_CHARS_MAX}"
    return None


def _string(value: Any) -> str | None:
    if isinstance(value, str) and 0 < len(value) <= STRING_CHARS_MAX:
        return None
    return _text_error("string", value)


def _markdown(value: Any) -> str | None:
    return _text_error("markdown", value)


def _format_validator(type_name: str) -> Callable[[Any], str | None]:
    fullmatch = _FORMATS[type_name].fullmatch

    def validate(value: Any) -> str | None:
        if isinstance(value, str) and fullmatch(value) and len(value) <= STRING_CHARS_MAX:
            return None
        return (
            _text_error(type_name, value)
            or f"does not have the format of {'an' if type_name[0] in 'aiou' else 'a'} {type_name}"
        )

    return validate


def _date_validator(type_name: str) -> Callable[[Any], str | None]:
    fullmatch = _CALENDAR[type_name].fullmatch

    def validate(value: Any) -> str | None:
        if not isinstance(value, str):
            return f"is not a valid {type_name} (a JSON string)"
        date_match = fullmatch(value)
        if date_match is None:
            return f"does not have the format of {'an' if type_name == 'instant' else 'a'} {type_name}"
        year, month, day = date_match.group("year", "month", "day")
        if year == "0000":
            return "is in the year 0000, which FHIR does not allow"
        if day in _LATE_DAYS and int(day) > calendar.monthrange(int(year), int(month))[1]:
            return "is not a valid calendar date"
        return None

    return validate


def _base64(value: Any) -> str | None:
    if not isinstance(value, str):
        return "is not a valid base64Binary (a JSON string)"
    base64_text = value.translate(_XML_SPACE)
    if not base64_text:
        return "is an empty string"
    if len(base64_text) % 4:
        return "is not base64 (RFC 4648, with padding): its length is not a multiple of 4"
    try:
        binascii.a2b_base64(base64_text.encode("ascii"), strict_mode=True)
    except binascii.Error, UnicodeEncodeError:
        return "is not base64 (RFC 4648, with padding)"
    return None


def _xhtml(value: Any) -> str | None:
    reason = _text_error("xhtml", value)
    if reason is None and not _DIV.fullmatch(value):
        return "is not XHTML with a div as its root"
    return reason


REASON: Final[Mapping[str, Callable[[Any], str | None]]] = MappingProxyType(
    {
        "base64Binary": _base64,
        "boolean": _boolean,
        "decimal": _decimal,
        "markdown": _markdown,
        "string": _string,
        "xhtml": _xhtml,
    }
    | {name: _format_validator(name) for name in _FORMATS}
    | {name: _date_validator(name) for name in _CALENDAR}
    | {name: _integer_validator(name) for name in _INTEGERS}
)
