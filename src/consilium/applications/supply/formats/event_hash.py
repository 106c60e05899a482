"""The CBV 2.0 event hash, which is the same whatever the event's field order, format or time zone.

It detects duplicate events that have no id. It excludes the event id, the record time and any error declaration,
because a declaration repeats the event that it retracts.

The standard differs from its reference implementation in the order of business transactions, sources, destinations
and a sensor report's `bizRules`, and in the precision of sensor values. This module follows the implementation,
whose hashes are in use as event ids. It does not round other numbers, because they can be identifiers.

Sources: CBV 2.0, section 8.9; epcis-event-hash-generator of October 2025.
"""

from __future__ import annotations

import hashlib
import re
import sys
from collections.abc import Iterator, Mapping
from decimal import Decimal
from typing import Any, Final

from consilium.applications.supply.formats.codes import link_of
from consilium.applications.supply.model.timestamps import utc
from consilium.applications.supply.model.vocabulary import (
    DISPOSITIONS,
    PARTIES,
    SITE,
    STEPS,
    TRANSACTIONS,
    Vocabulary,
    measurement,
)

_NUMBER: Final = re.compile(r"([+-]?)0*([0-9]+)(?:\.([0-9]*?)0*)?")
_WHOLE: Final = re.compile(rf"-?[1-9][0-9]{{0,{sys.float_info.max_10_exp - 1}}}")
_APART: Final = frozenset({"errorDeclaration", "eventID", "recordTime", "type"})

_FIRST: Final = (
    "eventTime",
    "eventTimeZoneOffset",
    "certificationInfo",
    "parentID",
    "epcList",
    "inputEPCList",
    "childEPCs",
    "quantityList",
    "childQuantityList",
    "inputQuantityList",
    "outputEPCList",
    "outputQuantityList",
    "action",
    "transformationID",
    "bizStep",
    "disposition",
    "persistentDisposition",
    "readPoint",
    "bizLocation",
    "sensorElementList",
)
"""The fields that are hashed first, in this order. The others follow, sorted by their text."""
_INSIDE: Final[Mapping[str, tuple[str, ...]]] = {
    "quantityElement": ("epcClass", "quantity", "uom"),
    "persistentDisposition": ("set", "unset"),
    "readPoint": ("id",),
    "bizLocation": ("id",),
    "bizTransaction": ("type", "bizTransaction"),
    "source": ("type", "source"),
    "destination": ("type", "destination"),
    "sensorElement": ("sensorMetadata", "sensorReport"),
    "sensorMetadata": (
        "time",
        "startTime",
        "endTime",
        "deviceID",
        "deviceMetadata",
        "rawData",
        "dataProcessingMethod",
        "bizRules",
    ),
    "sensorReport": (
        "type",
        "exception",
        "deviceID",
        "deviceMetadata",
        "rawData",
        "dataProcessingMethod",
        "time",
        "microorganism",
        "chemicalSubstance",
        "value",
        "component",
        "stringValue",
        "booleanValue",
        "hexBinaryValue",
        "uriValue",
        "minValue",
        "maxValue",
        "meanValue",
        "sDev",
        "percRank",
        "percValue",
        "uom",
        "coordinateReferenceSystem",
    ),
}
"""The order of the subfields within each field."""
_ITEM: Final = {
    **dict.fromkeys(("epcList", "inputEPCList", "outputEPCList", "childEPCs"), "epc"),
    **dict.fromkeys(
        ("quantityList", "childQuantityList", "inputQuantityList", "outputQuantityList"), "quantityElement"
    ),
    "bizTransactionList": "bizTransaction",
    "sourceList": "source",
    "destinationList": "destination",
    "sensorElementList": "sensorElement",
}
"""The element name for the items of each list."""
_UNNAMED: Final = frozenset({"bizTransaction", "source", "destination"})
"""Items whose own name is omitted, because their value repeats it."""
_TIMES: Final = frozenset({"eventTime", "time", "startTime", "endTime"})
_WORDS: Final[Mapping[tuple[str, str], Vocabulary]] = {
    ("", "bizStep"): STEPS,
    ("", "disposition"): DISPOSITIONS,
    ("persistentDisposition", "set"): DISPOSITIONS,
    ("persistentDisposition", "unset"): DISPOSITIONS,
    ("bizTransaction", "type"): TRANSACTIONS,
    ("source", "type"): PARTIES,
    ("destination", "type"): PARTIES,
}

_MEASUREMENTS: Final = frozenset({("sensorReport", "type"), ("sensorReport", "exception")})


def event_hash(event: Mapping[str, Any]) -> str:
    """Return an event's hash as a CBV event id (`ni:` URI)."""
    return _uri(hashed_text(event))


def legacy_hash(event: Mapping[str, Any]) -> str:
    """Return the hash under which an earlier release recorded an event. It hashed sensor reports as written."""
    return _uri(_joined(event, []))


def hashed_text(event: Mapping[str, Any]) -> str:
    """Return the canonical pre-hash string of an event."""
    sensors, rules = _split_rules(event.get("sensorElementList", []))
    return _joined({**event, "sensorElementList": sensors}, rules)


def _uri(text: str) -> str:
    return f"ni:///sha-256;{hashlib.sha256(text.encode()).hexdigest()}?ver=CBV2.0"


def _joined(event: Mapping[str, Any], rules: list[Any]) -> str:
    first = "".join(_text("", name, event[name]) for name in _FIRST if name in event)
    others = [
        _text("", name.removeprefix("{}"), event[name])
        for name in event
        if name not in _APART and name not in _FIRST
    ]
    others.append(_text("", "sensorElementList", rules))
    return f"eventType={event['type']}{first}{''.join(sorted(others))}"


def _split_rules(sensors: Any) -> tuple[Any, list[Any]]:
    """Normalise sensor elements, and separate their reports' `bizRules`, which are hashed among the extensions."""
    if not isinstance(sensors, list):
        return sensors, []
    kept, rules = [], []
    for element in sensors:
        reports = element.get("sensorReport") if isinstance(element, dict) else None
        if not isinstance(reports, list) or not all(isinstance(one, dict) for one in reports):
            kept.append(element)
            continue
        kept.append(element | {"sensorReport": [_report(one) for one in reports]})
        rules.append({"sensorReport": [{"bizRules": one.get("bizRules", "")} for one in reports]})
    return kept, rules


def _report(report: Mapping[str, Any]) -> dict[str, Any]:
    return {name: _reported(name, value) for name, value in report.items() if name != "bizRules"}


def _reported(name: str, value: Any) -> Any:
    """Expand a sensor report's component, and round its whole numbers to double precision."""
    if isinstance(value, list):
        return [_reported(name, one) for one in value]
    if isinstance(value, dict):
        return value
    text = _value("sensorReport", name, value)
    if name == "component" and text.startswith("cbv:"):
        return SITE + text.removeprefix("cbv:")
    return int(float(text)) if _WHOLE.fullmatch(text) else value


def _text(around: str, name: str, value: Any) -> str:
    """Return the canonical text of a field's name and value. Empty fields contribute nothing."""
    if isinstance(value, list):
        item = _ITEM.get(name)
        inner = "".join(sorted(_text("" if item else around, item or name, one) for one in value))
        return f"{name}{inner}" if item and inner else inner
    if isinstance(value, dict):
        inner = "".join(_members(name, value))
        return inner if name in _UNNAMED or not inner else f"{name}{inner}"
    said = _value(around, name, value)
    return f"{name}={said}" if said else ""


def _members(name: str, value: Mapping[str, Any]) -> Iterator[str]:
    known = _INSIDE.get(name, ())
    yield from (_text(name, one, value[one]) for one in known if one in value)
    yield from sorted(_text(name, one, value[one]) for one in value if one not in known)


def _value(around: str, name: str, value: Any) -> str:
    if isinstance(value, bool):
        return "true" if value else "false"
    text = f"{value:f}" if isinstance(value, Decimal) else str(value).strip()
    if name == "epc":
        return link_of(text) or text
    if name in _TIMES:
        return utc(text)
    vocabulary = _WORDS.get((around, name))
    if vocabulary is not None:
        return vocabulary.address(vocabulary.word(text) or text)
    if (around, name) in _MEASUREMENTS:
        return measurement(text)
    number = _NUMBER.fullmatch(text)
    if number is not None:
        sign, whole, part = number.groups("")
        return ("-" if sign == "-" else "") + whole + (f".{part}" if part else "")
    return link_of(text) or text
