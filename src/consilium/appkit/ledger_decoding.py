"""Decode operations, results and events into named fields, with the types of every installed contract version."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import cache
from typing import Any, Final, Literal, NamedTuple

import msgspec

from consilium.appkit import plugins
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.registry import SHARED
from consilium.ledger import codec
from consilium.ledger.errors import Refused

HEX_BYTES_MAX: Final = 64
"""A longer byte string is shown as text if it is readable, and otherwise by its size, because it is ciphertext."""
TEXT_BYTES_MAX: Final = 16 * 1024
TIMES_MS: Final = range(946_684_800_000, 4_102_444_800_000)
"""The years 2000 to 2100. A field is a time if its name says so and its value is in this range."""
_TIME_NAMES: Final = ("_ms", "not_before", "not_after", "_until")


class Field(msgspec.Struct, frozen=True, omit_defaults=True):
    """A decoded field. For a `group`, `fields` holds the members and `value` is the type's name. For `bytes`, `value`
    is the length.
    """

    name: str
    type: Literal[
        "group", "id", "hex", "bytes", "time", "duration", "number", "boolean", "text", "none", "empty"
    ]
    value: str = ""
    fields: list[Field] = []


class _Types(NamedTuple):
    """The candidate types by operation or event name, newest first."""

    bodies: Mapping[str, Sequence[type[codec.Wire]]]
    results: Mapping[str, Sequence[type[codec.Wire]]]
    events: Mapping[str, Sequence[type[codec.Wire]]]


@cache
def _types() -> _Types:
    bodies: dict[str, list[type[codec.Wire]]] = {}
    results: dict[str, list[type[codec.Wire]]] = {}
    events: dict[str, list[type[codec.Wire]]] = {}
    shared_contracts = [
        shared_contract for version in sorted(SHARED, reverse=True) for shared_contract in SHARED[version]
    ]
    for contract in (*shared_contracts, *plugins.in_every_version()):
        for spec in contract.operations:
            bodies.setdefault(spec.name, []).append(spec.body)
            if spec.result is not None:
                results.setdefault(spec.name, []).append(spec.result)
        for event in contract.events:
            events.setdefault(event.name, []).append(event.data)
    return _Types(bodies, results, events)


def is_event_kind(name: str) -> bool:
    """Return whether an installed contract declares events of this kind."""
    return name in _types().events


def decode_body(operation_name: str, raw: bytes) -> list[Field] | None:
    """Return the fields of an operation's body, or None if no installed contract can read it."""
    return _decode(_types().bodies.get(operation_name, ()), raw)


def decode_result(operation_name: str, raw: bytes) -> list[Field] | None:
    """Return the fields of an operation's result, or None if no installed contract can read it."""
    return _decode(_types().results.get(operation_name, ()), raw) if raw else []


def decode_event(event_name: str, raw: bytes) -> list[Field] | None:
    """Return the fields of an event's data, or None if no installed contract can read it."""
    return _decode(_types().events.get(event_name, ()), raw)


def body_json(operation_name: str, raw: bytes) -> dict[str, Any] | None:
    """Return an operation's body as a JSON object, or None if no installed contract can read it."""
    return _json_object(_decode_value(_types().bodies.get(operation_name, ()), raw))


def result_json(operation_name: str, raw: bytes) -> dict[str, Any] | None:
    """Return an operation's result as a JSON object, or None if it is empty or no installed contract can read it."""
    return _json_object(_decode_value(_types().results.get(operation_name, ()), raw))


def event_json(event_name: str, raw: bytes) -> dict[str, Any] | None:
    """Return an event's data as a JSON object, or None if no installed contract can read it."""
    return _json_object(_decode_value(_types().events.get(event_name, ()), raw))


def _decode(wire_types: Sequence[type[codec.Wire]], raw: bytes) -> list[Field] | None:
    value = _decode_value(wire_types, raw)
    return None if value is None else fields_of(value)


def _decode_value(wire_types: Sequence[type[codec.Wire]], raw: bytes) -> codec.Wire | None:
    for wire_type in dict.fromkeys(wire_types):
        try:
            return codec.decode(raw, wire_type, len(raw))
        except Refused:
            continue
    return None


def _json_object(value: msgspec.Struct | None) -> dict[str, Any] | None:
    """Convert a wire value to JSON, with bytes in hexadecimal. `$type` names one of several alternative structures."""
    if value is None:
        return None
    label = {} if value.__struct_config__.tag is None else {"$type": type(value).__name__}
    return label | {name: _json_value(getattr(value, name)) for name in value.__struct_fields__}


def _json_value(value: Any) -> Any:
    match value:
        case msgspec.Struct():
            return _json_object(value)
        case list() | tuple():
            return [_json_value(element) for element in value]
        case bytes():
            return value.hex()
    return value


def fields_of(value: msgspec.Struct, hex_bytes_max: int = HEX_BYTES_MAX) -> list[Field]:
    """Return the fields of a wire value."""
    return [_field(name, getattr(value, name), hex_bytes_max) for name in value.__struct_fields__]


def is_time(field_name: str, value: int) -> bool:
    """Return whether an integer field holds a time."""
    return field_name.endswith(_TIME_NAMES) and value in TIMES_MS


def _readable(raw: bytes) -> str:
    """Return the text of a short, printable UTF-8 string, or else an empty string."""
    try:
        text = raw.decode() if len(raw) <= TEXT_BYTES_MAX else ""
    except UnicodeDecodeError:
        return ""
    return text if "".join(text.split()).isprintable() else ""


def _field(name: str, value: Any, hex_bytes_max: int) -> Field:
    match value:
        case msgspec.Struct():
            return Field(name, "group", type(value).__name__, fields_of(value, hex_bytes_max))
        case None:
            return Field(name, "none")
        case []:
            return Field(name, "empty")
        case list() | tuple():
            child_fields = [
                _field(str(position), element, hex_bytes_max) for position, element in enumerate(value, 1)
            ]
            return Field(name, "group", "", child_fields)
        case bytes() if len(value) > hex_bytes_max:
            text = _readable(value)
            return Field(name, "text", text) if text else Field(name, "bytes", str(len(value)))
        case bytes():
            return Field(name, "id" if len(value) == ID_BYTES else "hex", value.hex())
        case bool():
            return Field(name, "boolean", "true" if value else "false")
        case int():
            # The value is text, because a browser's numbers cannot hold 64 bits.
            if is_time(name, value):
                return Field(name, "time", str(value))
            is_duration = name.endswith(("_ms", "_ms_max")) and 0 < value < TIMES_MS.start
            return Field(name, "duration" if is_duration else "number", str(value))
    return Field(name, "text", str(value))
