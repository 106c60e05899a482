"""Decode MessagePack to JSON with field names, validating it against the table of shapes.

Bytes become hexadecimal, or `{"base64": …}` above HEX_BYTES_MAX. Each timestamp gets an extra field with the suffix
`_utc`. Bytes that contain an encoded value, such as an operation's body, are decoded too.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any, Final

import msgpack

from consilium.cli.inspect.identifiers import IDENTIFIERS
from consilium.cli.inspect.shapes import Shape, shapes

HEX_BYTES_MAX: Final = 64
UINT_MAX: Final = 2**63 - 1
WIDTHS: Final = {"id": 16, "digest": 32, "signature": 64}
TIMESTAMP_RANGE_MS: Final = range(946_684_800_000, 4_102_444_800_000)
"""An integer in this range (the years 2000 to 2100) is treated as a timestamp. No counter gets that large."""
EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
ITEMS_MAX: Final = 100_000
"""The maximum number of items in a decoded array."""
APPLICATION: Final = "40"
APPLICATION_PREFIX_DIGITS: Final = 18
"""The length of an application's state key prefix, which starts with APPLICATION."""
EMBEDDED_TYPES: Final[Mapping[tuple[str, str], str]] = {
    ("Batch", "transactions"): "Transaction",
    ("Certificate", "order"): "Receipt",
    ("Certificate", "carried_out"): "Receipt",
    ("Certificate", "attestations"): "Receipt",
    ("Certificate", "epochs"): "Receipt",
    ("DecidedBlock", "batches"): "Batch",
    ("LeavesAnswer", "heights"): "ReceiptLeaf",
    ("SnapshotOffer", "manifest"): "Manifest",
    ("TransactionStatement", "transaction"): "Transaction",
    ("VerdictStatement", "leaf"): "ReceiptLeaf",
    ("VerdictStatement", "transaction"): "Transaction",
    ("_KeptProposal", "batches"): "Batch",
}
"""The byte fields that contain an encoded value, with that value's type."""
SECRET_FIELDS: Final = {("Share", "scalar")}
"""The fields that are redacted, so that output can be shared with support staff."""
REDACTED_TEXT: Final = "a secret, not shown"


class ShapeMismatch(ValueError):
    """A value does not match the expected type."""


def unpack(raw: bytes) -> Any:
    """Decode exactly one MessagePack value, with arrays as tuples.

    Raises `ShapeMismatch` if it is incomplete or has trailing bytes.

    The bytes are scanned first, so an array with a forged length allocates no memory.
    """
    try:
        unpacker = msgpack.Unpacker(max_buffer_size=max(1, len(raw)), max_array_len=ITEMS_MAX)
        unpacker.feed(raw)
        unpacker.skip()
        return msgpack.unpackb(raw, use_list=False, strict_map_key=False, max_array_len=ITEMS_MAX)
    except (ValueError, RecursionError, TypeError, msgpack.UnpackException) as error:
        raise ShapeMismatch(f"it is not valid MessagePack: {type(error).__name__}") from None


def is_canonical(raw: bytes) -> bool:
    """Return whether the bytes are the value's canonical encoding. Nodes reject every other encoding."""
    return bool(msgpack.packb(unpack(raw)) == raw)


def decode_as(type_name: str, raw: bytes) -> dict[str, Any]:
    """Decode bytes as the named type. Raises `ShapeMismatch` if they do not match."""
    return decode_fields(type_name, unpack(raw))


def decode_fields(type_name: str, value: Any) -> dict[str, Any]:
    """Convert a decoded array to a dictionary with the named type's fields, or raise `ShapeMismatch`."""
    fields, tag = shapes().types[type_name], shapes().tags.get(type_name)
    if not isinstance(value, tuple):
        raise ShapeMismatch(f"{type_name} must be an array")
    decoded_fields: dict[str, Any] = {}
    if tag is not None:
        if not value or type(value[0]) is not type(tag) or value[0] != tag:
            raise ShapeMismatch(f"{type_name} must begin with {tag!r}")
        decoded_fields["is"], value = type_name, value[1:]
    if len(value) != len(fields):
        raise ShapeMismatch(f"{type_name} has {len(fields)} fields, not {len(value)}")
    for (name, shape), field_value in zip(fields.items(), value, strict=True):
        embedded_type = EMBEDDED_TYPES.get((type_name, name))
        decoded_fields[name] = (
            to_json(shape, field_value)
            if embedded_type is None
            else _decode_embedded_field(embedded_type, shape, field_value)
        )
        if (type_name, name) in SECRET_FIELDS:
            decoded_fields[name] = REDACTED_TEXT
        if date := utc(field_value):
            decoded_fields[f"{name}_utc"] = date
    if type_name in IDENTIFIERS:
        id_field, compute_id = IDENTIFIERS[type_name]
        decoded_fields = {id_field: compute_id(value), **decoded_fields}
    if decode_dependent := DEPENDENT_DECODERS.get(type_name):
        decode_dependent(decoded_fields, dict(zip(fields, value, strict=True)))
    return decoded_fields


def to_json(shape: Shape, value: Any) -> Any:
    """Convert a decoded value to JSON. Raises `ShapeMismatch` if it does not match the shape."""
    match shape:
        case "bool" if isinstance(value, bool):
            return value
        case "uint" if _is_int_in_range(value, 0, UINT_MAX):
            return value
        case "id" | "digest" | "signature" if isinstance(value, bytes) and len(value) == WIDTHS[shape]:
            return value.hex()
        case str() if shape in shapes().types:
            return decode_fields(shape, value)
        case ["int", minimum, maximum] if _is_int_in_range(value, minimum, maximum):
            return value
        case ["text", minimum, maximum] if isinstance(value, str) and _has_length_in_range(
            value, minimum, maximum
        ):
            return value
        case ["text", minimum, maximum, pattern] if isinstance(value, str) and _has_length_in_range(
            value, minimum, maximum
        ):
            if re.search(pattern, value):
                return value
        case ["bytes", minimum, maximum] if isinstance(value, bytes) and _has_length_in_range(
            value, minimum, maximum
        ):
            return format_bytes(value)
        case ["one", *allowed_values] if any(
            type(allowed_value) is type(value) and allowed_value == value for allowed_value in allowed_values
        ):
            return value
        case ["maybe", inner_shape]:
            return None if value is None else to_json(inner_shape, value)
        case ["list", inner_shape, minimum, maximum] if isinstance(value, tuple) and _has_length_in_range(
            value, minimum, maximum
        ):
            return [to_json(inner_shape, element) for element in value]
        case ["row", *element_shapes] if isinstance(value, tuple) and len(value) == len(element_shapes):
            return [
                to_json(element_shape, element)
                for element_shape, element in zip(element_shapes, value, strict=True)
            ]
        case ["any", *alternatives]:
            return first_match(alternatives, lambda alternative: to_json(alternative, value))
    raise ShapeMismatch(f"the value does not match the type {shape}")


def first_match(alternatives: Sequence[Shape], read: Callable[[Any], Any]) -> Any:
    """Return the result of `read` for the first shape that matches. Raises `ShapeMismatch` if none does."""
    for alternative in alternatives:
        try:
            return read(alternative)
        except ShapeMismatch:
            continue
    raise ShapeMismatch(f"the value matches none of the types {alternatives}")


def format_bytes(value: bytes) -> str | dict[str, str]:
    """Format opaque bytes as hexadecimal, or as base64 if they are long."""
    return value.hex() if len(value) <= HEX_BYTES_MAX else {"base64": base64.b64encode(value).decode("ascii")}


def utc(value: object) -> str | None:
    """Format a millisecond timestamp as an ISO 8601 date, or return None if the value is not a plausible timestamp."""
    if not isinstance(value, int) or value not in TIMESTAMP_RANGE_MS:
        return None
    return (EPOCH + timedelta(milliseconds=value)).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def state_value(key: bytes, value: bytes) -> Any:
    """Decode a state entry's value, choosing its type by the key's prefix."""
    key_hex = key.hex()
    prefix = key_hex[:APPLICATION_PREFIX_DIGITS] if key_hex.startswith(APPLICATION) else key_hex[:2]
    return _decode_any(shapes().state.get(prefix, ()), value)


def _decode_embedded_field(type_name: str, shape: Shape, value: Any) -> Any:
    """Decode the values embedded in bytes or a list of bytes. Bytes that do not decode are shown raw."""
    to_json(shape, value)
    return _decode_embedded(type_name, value)


def _decode_embedded(type_name: str, value: Any) -> Any:
    if isinstance(value, tuple):
        return [_decode_embedded(type_name, element) for element in value]
    return None if value is None else _decode_any((type_name,), value)


def _decode_any(type_names: Sequence[str], raw: bytes) -> Any:
    try:
        return first_match(type_names, lambda type_name: decode_as(type_name, raw))
    except ShapeMismatch:
        return format_bytes(raw)


def _decode_operation_body(decoded_fields: dict[str, Any], fields: Mapping[str, Any]) -> None:
    decoded_fields["body"] = _decode_any(shapes().operations.get(fields["name"], ((), ()))[0], fields["body"])


def _decode_event_data(decoded_fields: dict[str, Any], fields: Mapping[str, Any]) -> None:
    decoded_fields["data"] = _decode_any(shapes().events.get(fields["kind"], ()), fields["data"])


def _decode_state_value(decoded_fields: dict[str, Any], fields: Mapping[str, Any]) -> None:
    if fields["value"] is not None:
        decoded_fields["value"] = state_value(fields["key"], fields["value"])


def _decode_verdict_leaf(decoded_fields: dict[str, Any], fields: Mapping[str, Any]) -> None:
    """Decode a receipt's results using the transaction in the same statement."""
    if isinstance(decoded_fields["leaf"], dict) and isinstance(decoded_fields["transaction"], dict):
        decoded_fields["leaf"] = verdict(fields["leaf"], decoded_fields["transaction"])


def verdict(leaf: bytes, transaction: Mapping[str, Any]) -> dict[str, Any]:
    """Decode a receipt leaf. Each result is decoded as the result type of the matching operation.

    Raises `ShapeMismatch` if the leaf is malformed.
    """
    operation_names = [operation["name"] for operation in transaction["operations"]]
    results = [
        _decode_any(shapes().operations.get(name, ((), ()))[1], result) if result else ""
        for name, result in zip(operation_names, unpack(leaf)[3], strict=False)
    ]
    return {**decode_as("ReceiptLeaf", leaf), "results": results}


DEPENDENT_DECODERS: Final[Mapping[str, Callable[[dict[str, Any], Mapping[str, Any]], None]]] = {
    "Event": _decode_event_data,
    "Operation": _decode_operation_body,
    "StateRow": _decode_state_value,
    "StateStatement": _decode_state_value,
    "SignedStateStatement": _decode_state_value,
    "VerdictStatement": _decode_verdict_leaf,
}
"""The decoders for types in which one field determines the type of another field's bytes."""


def _is_int_in_range(value: object, minimum: int | None, maximum: int | None) -> bool:
    if not isinstance(value, int) or isinstance(value, bool):
        return False
    return (minimum is None or value >= minimum) and (maximum is None or value <= maximum)


def _has_length_in_range(value: bytes | str | tuple[Any, ...], minimum: int, maximum: int | None) -> bool:
    return len(value) >= minimum and (maximum is None or len(value) <= maximum)
