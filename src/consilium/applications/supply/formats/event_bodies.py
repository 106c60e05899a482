"""Convert a parsed event to the EPCIS 2.0 JSON-LD that the event log stores.

The result follows the JSON schema whatever notation the event arrived in: vocabulary terms are bare words, sensor
values are numbers, and extensions have prefixes that the event's own `@context` declares.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from decimal import Decimal
from typing import Any, Final, NamedTuple

import msgspec

from consilium.applications.supply.formats.epcis_json import PREFIXES, Json
from consilium.applications.supply.formats.redaction import redacted
from consilium.applications.supply.model import timestamps, vocabulary
from consilium.applications.supply.model.events import Label
from consilium.formats import dates

UNQUALIFIED: Final = "urn:consilium:epcis:unqualified:"
"""The namespace for a vendor's XML elements that have none, because JSON-LD requires one."""
EPC_LISTS: Final = ("epcList", "childEPCs", "inputEPCList", "outputEPCList")
QUANTITY_LISTS: Final = ("quantityList", "childQuantityList", "inputQuantityList", "outputQuantityList")

_ENCODER: Final = msgspec.json.Encoder(decimal_format="number")
_DECODER: Final = msgspec.json.Decoder(float_hook=Decimal)
_PREFIX: Final = re.compile(r"[A-Za-z][A-Za-z0-9.-]*")
_RFC_3339: Final = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?(?:Z|[+-]\d\d:\d\d)")
_NUMBER: Final = re.compile(r"[+-]?(?:[0-9]{1,40}(?:\.[0-9]{0,40})?|\.[0-9]{1,40})(?:[eE][+-]?[0-9]{1,3})?")
_SENSOR_NUMBERS: Final = ("value", "minValue", "maxValue", "meanValue", "sDev", "percRank", "percValue")
_COMMON_MEASUREMENTS: Final = frozenset(
    (
        *("Temperature", "AbsoluteHumidity", "RelativeHumidity", "Illuminance", "Pressure", "Acceleration"),
        *(
            "Speed",
            "Mass",
            "Length",
            "Volume",
            "Angle",
            "Count",
            "Voltage",
            "ALARM_CONDITION",
            "ERROR_CONDITION",
        ),
    )
)
_BOOLEANS: Final = {"true": True, "1": True, "false": False, "0": False}
_TYPED_LISTS: Final = {
    "bizTransactionList": vocabulary.TRANSACTIONS,
    "sourceList": vocabulary.PARTIES,
    "destinationList": vocabulary.PARTIES,
}


class EventBody(NamedTuple):
    """An event in JSON-LD without its id and record time, plus the labels that appear only in master data."""

    json: bytes
    labels: tuple[Label, ...] = ()


def encode(value: object) -> bytes:
    """Encode a value as JSON, with exact decimal numbers."""
    return _ENCODER.encode(value)


def decode(raw: bytes) -> Any:
    """Decode the result of `encode`."""
    return _DECODER.decode(raw)


def json_ld(event: Json, prefixes: Mapping[str, str]) -> Json:
    """Convert a valid parsed event to redacted JSON-LD. `prefixes` are the namespaces that its document declares."""
    context = _Context(prefixes)
    body: Json = context.compact(redacted(_normalise_event(event)))
    # The JSON schema is stricter than the XML schema, but it accepts any field with a prefix.
    if body["type"] not in ("ObjectEvent", "TransformationEvent"):
        _add_epcis_prefix(body, "persistentDisposition")
    certificates = body.get("certificationInfo", [])
    if not all(map(vocabulary.is_uri, certificates if isinstance(certificates, list) else [certificates])):
        _add_epcis_prefix(body, "certificationInfo")
    return {"@context": [context.used_prefixes], **body} if context.used_prefixes else body


def _add_epcis_prefix(fields: Any, name: str) -> None:
    if isinstance(fields, dict) and name in fields:
        fields[f"epcis:{name}"] = fields.pop(name)


def _normalise_event(event: Json) -> Json:
    body = {"type": event["type"]} | _trim_fields(event)
    for name in ("eventID", "recordTime"):
        body.pop(name, None)
    if body["type"] == "QuantityEvent":  # EPCIS 2.0 replaced this type with a quantity list.
        quantity = {name: body.pop(name) for name in ("epcClass", "quantity")}
        body |= {"type": "ObjectEvent", "action": "OBSERVE", "quantityList": [quantity]}
    elif body["type"].startswith("{"):
        namespace, _, name = body["type"][1:].partition("}")
        body["type"] = namespace + ("" if namespace.endswith(("/", "#", ":")) else "#") + name
    _convert(body, "eventTime", _normalise_time)
    _convert(body, "bizStep", vocabulary.STEPS.word)
    _convert(body, "disposition", vocabulary.DISPOSITIONS.word)
    _convert(body, "persistentDisposition", _persistent_disposition)
    _convert(body, "errorDeclaration", _normalise_declaration)
    _convert(body, "sensorElementList", _sensor_elements)
    for name in EPC_LISTS:
        if isinstance(body.get(name), list):
            body[name] = list(dict.fromkeys(str(epc).strip() for epc in body[name]))
    for name in (*QUANTITY_LISTS, *_TYPED_LISTS):
        if isinstance(body.get(name), list):
            body[name] = [
                _trim_fields(list_item) if isinstance(list_item, dict) else list_item
                for list_item in body[name]
            ]
    for name, terms in _TYPED_LISTS.items():
        for typed_item in body[name] if isinstance(body.get(name), list) else ():
            _convert(typed_item, "type", terms.word)
    if isinstance(body.get("ilmd"), dict):
        ilmd = {
            name if name.startswith("{") else "{}" + name: field_value
            for name, field_value in body.pop("ilmd").items()
        }
        # The schema allows ILMD only where goods are created. Elsewhere, its fields become extensions.
        body = body | {"ilmd": ilmd} if body.get("action", "ADD") == "ADD" else ilmd | body
    if body["type"] in ("ObjectEvent", "TransactionEvent") and not body.get("quantityList"):
        body.setdefault("epcList", [])
    return body


def _trim_fields(fields: Json) -> Json:
    """Return a copy without the standard fields that are null, and without spaces around the others."""
    return {
        name: value.strip() if isinstance(value, str) and not name.startswith("{") else value
        for name, value in fields.items()
        if value is not None or name.startswith("{")
    }


def _convert(fields: Any, name: str, convert: Callable[[Any], Any]) -> None:
    """Replace a field with its converted value. If the conversion returns None, the field stays as it is."""
    if isinstance(fields, dict) and name in fields:
        value = fields[name]
        if convert in _STRUCTURE_CONVERTERS or isinstance(value, str):
            converted = convert(value)
            fields[name] = value if converted is None else converted
            if converted == {}:
                del fields[name]


def _normalise_time(text: str) -> str | None:
    time_ms = None if _RFC_3339.fullmatch(text) else timestamps.loose_ms_of(text)
    return None if time_ms is None else dates.format_instant(time_ms)


def _persistent_disposition(persistent_disposition: Any) -> Json | None:
    if not isinstance(persistent_disposition, dict):
        return None
    return {
        name: list(
            dict.fromkeys(
                vocabulary.DISPOSITIONS.word(str(disposition)) or str(disposition) for disposition in terms
            )
        )
        if name in ("set", "unset") and isinstance(terms, list)
        else terms
        for name, terms in persistent_disposition.items()
        if terms
    }


def _normalise_declaration(raw_declaration: Json) -> Json:
    declaration = _trim_fields(raw_declaration)
    _convert(declaration, "declarationTime", _normalise_time)
    _convert(declaration, "reason", vocabulary.ERRORS.word)
    return declaration


def _sensor_elements(value: Any) -> Any:
    if isinstance(value, list):
        return [_sensor_elements(sensor_element) for sensor_element in value]
    if not isinstance(value, dict):
        return value
    element = dict(value)
    if isinstance(reports := element.get("sensorReport"), list):
        element["sensorReport"] = [_sensor_fields(report) for report in reports]
        for report in element["sensorReport"]:
            _add_epcis_prefix(report, "bizRules")
    if "sensorMetadata" in element:
        element["sensorMetadata"] = _sensor_fields(element["sensorMetadata"])
    return element


def _sensor_fields(value: Any) -> Any:
    if not isinstance(value, dict):
        return value
    fields = dict(value)
    for name in _SENSOR_NUMBERS:
        _convert(fields, name, lambda text: Decimal(text) if _NUMBER.fullmatch(text) else None)
    for name in ("time", "startTime", "endTime"):
        _convert(fields, name, _normalise_time)
    for name in ("type", "exception"):
        _convert(fields, name, _measurement)
    _convert(fields, "booleanValue", _BOOLEANS.get)
    return fields


def _measurement(text: str) -> str:
    """Return a sensor's type or exception as a bare word if it is a common one, and otherwise with its prefix."""
    uri = vocabulary.measurement(text)
    term = uri.removeprefix(vocabulary.MEASUREMENTS)
    return term if term == uri or term in _COMMON_MEASUREMENTS else f"gs1:{term}"


_STRUCTURE_CONVERTERS: Final = (_persistent_disposition, _normalise_declaration, _sensor_elements)
"""The field converters whose input is an object or a list. All other field converters take a string."""


class _Context:
    """The namespace prefixes of one event. It reuses the document's prefixes, because values can contain them too."""

    def __init__(self, declared_prefixes: Mapping[str, str]) -> None:
        self._namespace_by_prefix = {
            name: uri for name, uri in declared_prefixes.items() if _PREFIX.fullmatch(name)
        } | PREFIXES
        self._prefix_by_namespace = {uri: name for name, uri in self._namespace_by_prefix.items()}
        self.used_prefixes: dict[str, str] = {}

    def compact(self, value: Any) -> Any:
        """Replace each `{namespace}name` with `prefix:name`, and record the prefixes that need a declaration."""
        if isinstance(value, dict):
            return {
                self._compact_name(name): self.compact(field_value) for name, field_value in value.items()
            }
        if isinstance(value, list):
            return [self.compact(element) for element in value]
        if isinstance(value, str):
            prefix, colon, _ = value.partition(":")
            if colon:
                self._mark_used(prefix)
        return value

    def _compact_name(self, name: str) -> str:
        if not name.startswith("{"):
            return name
        namespace, _, local_name = name[1:].rpartition("}")
        namespace = namespace or UNQUALIFIED
        if namespace not in self._prefix_by_namespace:
            generated_prefixes = (f"ext{number}" for number in range(1, len(self._namespace_by_prefix) + 2))
            prefix = self._prefix_by_namespace[namespace] = next(
                generated_prefix
                for generated_prefix in generated_prefixes
                if generated_prefix not in self._namespace_by_prefix
            )
            self._namespace_by_prefix[prefix] = namespace
        self._mark_used(self._prefix_by_namespace[namespace])
        return f"{self._prefix_by_namespace[namespace]}:{local_name}"

    def _mark_used(self, prefix: str) -> None:
        if prefix in self._namespace_by_prefix and prefix not in PREFIXES:
            self.used_prefixes[prefix] = self._namespace_by_prefix[prefix]
