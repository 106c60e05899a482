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
TIMES_MS: Final = range(946_684_800_000, 4_102_444_800_000)
"""An integer in this range (the years 2000 to 2100) is treated as a timestamp. No counter gets that large."""
EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
ITEMS_MAX: Final = 100_000
"""The most items in one array."""
APPLICATION: Final = "40"
APPLICATION_PREFIX_DIGITS: Final = 18
"""The length of an application's state key prefix, which starts with APPLICATION."""
HELD: Final[Mapping[tuple[str, str], str]] = {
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
SECRET: Final = {("Share", "scalar")}
"""The fields that are redacted, so that output can be shared with support staff."""
SECRET_SAID: Final = "a secret, not shown"


class ShapeMismatch(ValueError):
    """A value does not match the expected type."""


def unpacked(raw: bytes) -> Any:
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
    return bool(msgpack.packb(unpacked(raw)) == raw)


def named(kind: str, raw: bytes) -> dict[str, Any]:
    """Decode bytes as the named type. Raises `ShapeMismatch` if they do not match."""
    return structure(kind, unpacked(raw))


def structure(kind: str, value: Any) -> dict[str, Any]:
    """Convert a decoded array to a dictionary with the named type's fields, or raise `ShapeMismatch`."""
    fields, tag = shapes().types[kind], shapes().tags.get(kind)
    if not isinstance(value, tuple):
        raise ShapeMismatch(f"{kind} must be an array")
    said: dict[str, Any] = {}
    if tag is not None:
        if not value or type(value[0]) is not type(tag) or value[0] != tag:
            raise ShapeMismatch(f"{kind} must begin with {tag!r}")
        said["is"], value = kind, value[1:]
    if len(value) != len(fields):
        raise ShapeMismatch(f"{kind} has {len(fields)} fields, not {len(value)}")
    for (name, shape), one in zip(fields.items(), value, strict=True):
        held = HELD.get((kind, name))
        said[name] = shown(shape, one) if held is None else _within(held, shape, one)
        if (kind, name) in SECRET:
            said[name] = SECRET_SAID
        if date := utc(one):
            said[f"{name}_utc"] = date
    if kind in IDENTIFIERS:
        called, follows = IDENTIFIERS[kind]
        said = {called: follows(value), **said}
    if opened := OPENED.get(kind):
        opened(said, dict(zip(fields, value, strict=True)))
    return said


def shown(shape: Shape, value: Any) -> Any:
    """Convert a decoded value to JSON. Raises `ShapeMismatch` if it does not match the shape."""
    match shape:
        case "bool" if isinstance(value, bool):
            return value
        case "uint" if _is_whole(value, 0, UINT_MAX):
            return value
        case "id" | "digest" | "signature" if isinstance(value, bytes) and len(value) == WIDTHS[shape]:
            return value.hex()
        case str() if shape in shapes().types:
            return structure(shape, value)
        case ["int", least, most] if _is_whole(value, least, most):
            return value
        case ["text", least, most] if isinstance(value, str) and _fits(value, least, most):
            return value
        case ["text", least, most, pattern] if isinstance(value, str) and _fits(value, least, most):
            if re.search(pattern, value):
                return value
        case ["bytes", least, most] if isinstance(value, bytes) and _fits(value, least, most):
            return octets(value)
        case ["one", *known] if any(type(one) is type(value) and one == value for one in known):
            return value
        case ["maybe", one]:
            return None if value is None else shown(one, value)
        case ["list", one, least, most] if isinstance(value, tuple) and _fits(value, least, most):
            return [shown(one, each) for each in value]
        case ["row", *each] if isinstance(value, tuple) and len(value) == len(each):
            return [shown(one, part) for one, part in zip(each, value, strict=True)]
        case ["any", *some]:
            return first(some, lambda one: shown(one, value))
    raise ShapeMismatch(f"it does not fit {shape}")


def first(kinds: Sequence[Shape], read: Callable[[Any], Any]) -> Any:
    """Return the result of `read` for the first shape that matches. Raises `ShapeMismatch` if none does."""
    for one in kinds:
        try:
            return read(one)
        except ShapeMismatch:
            continue
    raise ShapeMismatch(f"it does not fit any of {kinds}")


def octets(value: bytes) -> str | dict[str, str]:
    """Format opaque bytes as hexadecimal, or as base64 if they are long."""
    return value.hex() if len(value) <= HEX_BYTES_MAX else {"base64": base64.b64encode(value).decode("ascii")}


def utc(value: object) -> str | None:
    """Format a millisecond timestamp as an ISO 8601 date, or return None if the value is not a plausible timestamp."""
    if not isinstance(value, int) or value not in TIMES_MS:
        return None
    return (EPOCH + timedelta(milliseconds=value)).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def state_value(key: bytes, value: bytes) -> Any:
    """Decode a state entry's value, choosing its type by the key's prefix."""
    digits = key.hex()
    prefix = digits[:APPLICATION_PREFIX_DIGITS] if digits.startswith(APPLICATION) else digits[:2]
    return _one_of(shapes().state.get(prefix, ()), value)


def _within(held: str, shape: Shape, value: Any) -> Any:
    """Decode the values embedded in bytes or a list of bytes. Bytes that do not decode are shown raw."""
    shown(shape, value)
    return _opened(held, value)


def _opened(held: str, value: Any) -> Any:
    if isinstance(value, tuple):
        return [_opened(held, one) for one in value]
    return None if value is None else _one_of((held,), value)


def _one_of(kinds: Sequence[str], raw: bytes) -> Any:
    try:
        return first(kinds, lambda kind: named(kind, raw))
    except ShapeMismatch:
        return octets(raw)


def _operation(said: dict[str, Any], fields: Mapping[str, Any]) -> None:
    said["body"] = _one_of(shapes().operations.get(fields["name"], ((), ()))[0], fields["body"])


def _event(said: dict[str, Any], fields: Mapping[str, Any]) -> None:
    said["data"] = _one_of(shapes().events.get(fields["kind"], ()), fields["data"])


def _state(said: dict[str, Any], fields: Mapping[str, Any]) -> None:
    if fields["value"] is not None:
        said["value"] = state_value(fields["key"], fields["value"])


def _verdict(said: dict[str, Any], fields: Mapping[str, Any]) -> None:
    """Decode a receipt's results using the transaction in the same statement."""
    if isinstance(said["leaf"], dict) and isinstance(said["transaction"], dict):
        said["leaf"] = verdict(fields["leaf"], said["transaction"])


def verdict(leaf: bytes, transaction: Mapping[str, Any]) -> dict[str, Any]:
    """Decode a receipt leaf, with each result typed by the transaction's operation. Raises `ShapeMismatch`."""
    names = [one["name"] for one in transaction["operations"]]
    results = [
        _one_of(shapes().operations.get(name, ((), ()))[1], result) if result else ""
        for name, result in zip(names, unpacked(leaf)[3], strict=False)
    ]
    return {**named("ReceiptLeaf", leaf), "results": results}


OPENED: Final[Mapping[str, Callable[[dict[str, Any], Mapping[str, Any]], None]]] = {
    "Event": _event,
    "Operation": _operation,
    "StateRow": _state,
    "StateStatement": _state,
    "VerdictStatement": _verdict,
}
"""The decoders for types in which one field determines the type of another field's bytes."""


def _is_whole(value: object, least: int | None, most: int | None) -> bool:
    if not isinstance(value, int) or isinstance(value, bool):
        return False
    return (least is None or value >= least) and (most is None or value <= most)


def _fits(value: bytes | str | tuple[Any, ...], least: int, most: int | None) -> bool:
    return len(value) >= least and (most is None or len(value) <= most)
