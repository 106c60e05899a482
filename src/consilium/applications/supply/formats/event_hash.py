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
_INTEGER: Final = re.compile(rf"-?[1-9][0-9]{{0,{sys.float_info.max_10_exp - 1}}}")
_EXCLUDED_FIELDS: Final = frozenset({"errorDeclaration", "eventID", "recordTime", "type"})

_ORDERED_FIELDS: Final = (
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
_SUBFIELD_ORDER: Final[Mapping[str, tuple[str, ...]]] = {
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
_ITEM_BY_LIST: Final = {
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
_UNNAMED_ITEMS: Final = frozenset({"bizTransaction", "source", "destination"})
"""List items whose element name is left out of the hashed text, because their value field has the same name."""
_TIME_FIELDS: Final = frozenset({"eventTime", "time", "startTime", "endTime"})
_VOCABULARY_BY_FIELD: Final[Mapping[tuple[str, str], Vocabulary]] = {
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
    """Return the event hash that an earlier release computed, which did not normalise sensor reports."""
    return _uri(_canonical_event(event, []))


def hashed_text(event: Mapping[str, Any]) -> str:
    """Return the canonical pre-hash string of an event."""
    sensors, rules = _split_rules(event.get("sensorElementList", []))
    return _canonical_event({**event, "sensorElementList": sensors}, rules)


def _uri(text: str) -> str:
    return f"ni:///sha-256;{hashlib.sha256(text.encode()).hexdigest()}?ver=CBV2.0"


def _canonical_event(event: Mapping[str, Any], sensor_rules: list[Any]) -> str:
    ordered_text = "".join(
        _canonical_field("", name, event[name]) for name in _ORDERED_FIELDS if name in event
    )
    other_texts = [
        _canonical_field("", name.removeprefix("{}"), event[name])
        for name in event
        if name not in _EXCLUDED_FIELDS and name not in _ORDERED_FIELDS
    ]
    other_texts.append(_canonical_field("", "sensorElementList", sensor_rules))
    return f"eventType={event['type']}{ordered_text}{''.join(sorted(other_texts))}"


def _split_rules(sensors: Any) -> tuple[Any, list[Any]]:
    """Normalise sensor elements, and separate their reports' `bizRules`, which are hashed among the extensions."""
    if not isinstance(sensors, list):
        return sensors, []
    normalised_elements, rules = [], []
    for element in sensors:
        reports = element.get("sensorReport") if isinstance(element, dict) else None
        if not isinstance(reports, list) or not all(isinstance(report, dict) for report in reports):
            normalised_elements.append(element)
            continue
        normalised_elements.append(
            element | {"sensorReport": [_normalise_report(report) for report in reports]}
        )
        rules.append({"sensorReport": [{"bizRules": report.get("bizRules", "")} for report in reports]})
    return normalised_elements, rules


def _normalise_report(report: Mapping[str, Any]) -> dict[str, Any]:
    return {
        name: _normalise_report_value(name, value) for name, value in report.items() if name != "bizRules"
    }


def _normalise_report_value(name: str, value: Any) -> Any:
    """Expand a sensor report's component, and round its whole numbers to double precision."""
    if isinstance(value, list):
        return [_normalise_report_value(name, element) for element in value]
    if isinstance(value, dict):
        return value
    text = _canonical_value("sensorReport", name, value)
    if name == "component" and text.startswith("cbv:"):
        return SITE + text.removeprefix("cbv:")
    return int(float(text)) if _INTEGER.fullmatch(text) else value


def _canonical_field(parent_name: str, name: str, value: Any) -> str:
    """Return the canonical text of a field's name and value. Empty fields contribute nothing."""
    if isinstance(value, list):
        item_name = _ITEM_BY_LIST.get(name)
        inner_text = "".join(
            sorted(
                _canonical_field("" if item_name else parent_name, item_name or name, element)
                for element in value
            )
        )
        return f"{name}{inner_text}" if item_name and inner_text else inner_text
    if isinstance(value, dict):
        inner_text = "".join(_canonical_subfields(name, value))
        return inner_text if name in _UNNAMED_ITEMS or not inner_text else f"{name}{inner_text}"
    value_text = _canonical_value(parent_name, name, value)
    return f"{name}={value_text}" if value_text else ""


def _canonical_subfields(name: str, value: Mapping[str, Any]) -> Iterator[str]:
    ordered_names = _SUBFIELD_ORDER.get(name, ())
    yield from (
        _canonical_field(name, subfield, value[subfield]) for subfield in ordered_names if subfield in value
    )
    yield from sorted(
        _canonical_field(name, subfield, value[subfield])
        for subfield in value
        if subfield not in ordered_names
    )


def _canonical_value(parent_name: str, name: str, value: Any) -> str:
    if isinstance(value, bool):
        return "true" if value else "false"
    text = f"{value:f}" if isinstance(value, Decimal) else str(value).strip()
    if name == "epc":
        return link_of(text) or text
    if name in _TIME_FIELDS:
        return utc(text)
    vocabulary = _VOCABULARY_BY_FIELD.get((parent_name, name))
    if vocabulary is not None:
        return vocabulary.address(vocabulary.word(text) or text)
    if (parent_name, name) in _MEASUREMENTS:
        return measurement(text)
    number = _NUMBER.fullmatch(text)
    if number is not None:
        sign, integer_part, fraction = number.groups("")
        return ("-" if sign == "-" else "") + integer_part + (f".{fraction}" if fraction else "")
    return link_of(text) or text
