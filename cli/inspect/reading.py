"""MessagePack with names: what `msgpack` makes of the bytes, held against the table of shapes.

Bytes are hexadecimal, and beyond HEX_BYTES_MAX they are `{"base64": …}`. A time has its date beside it, under its name
with `_utc`. Bytes that hold a value themselves, such as an operation's body, are shown as that value.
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
"""From 2000 to 2100: a number in between is a time. Nothing else that is counted comes so far."""
EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
ITEMS_MAX: Final = 100_000
"""Of one array."""
APPLICATION: Final = "40"
APPLICATION_PREFIX_DIGITS: Final = 18
"""An application's entries of the state have longer prefixes, which begin like this."""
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
"""Bytes that are a value of another type."""
SECRET: Final = {("Share", "scalar")}
"""What nobody who helps with a fault must see."""
SECRET_SAID: Final = "a secret, not shown"


class Unfit(ValueError):
    """The value is not of the type that it was held against."""


def unpacked(raw: bytes) -> Any:
    """The value of exactly these bytes, arrays as tuples. Raises Unfit where they are no whole value, or go on.

    They are skipped through first: an array that claims more than follows takes no room.
    """
    try:
        unpacker = msgpack.Unpacker(max_buffer_size=max(1, len(raw)), max_array_len=ITEMS_MAX)
        unpacker.feed(raw)
        unpacker.skip()
        return msgpack.unpackb(raw, use_list=False, strict_map_key=False, max_array_len=ITEMS_MAX)
    except (ValueError, RecursionError, TypeError, msgpack.UnpackException) as error:
        raise Unfit(f"no MessagePack value: {type(error).__name__}") from None


def is_canonical(raw: bytes) -> bool:
    """Whether the value is written in its one form: nodes refuse every other."""
    return bool(msgpack.packb(unpacked(raw)) == raw)


def named(kind: str, raw: bytes) -> dict[str, Any]:
    """The value of these bytes as the type of this name. Raises Unfit."""
    return structure(kind, unpacked(raw))


def structure(kind: str, value: Any) -> dict[str, Any]:
    """An array as the type of this name: its fields by their names. Raises Unfit."""
    fields, tag = shapes().types[kind], shapes().tags.get(kind)
    if not isinstance(value, tuple):
        raise Unfit(f"{kind} is an array")
    said: dict[str, Any] = {}
    if tag is not None:
        if not value or type(value[0]) is not type(tag) or value[0] != tag:
            raise Unfit(f"{kind} begins with {tag!r}")
        said["is"], value = kind, value[1:]
    if len(value) != len(fields):
        raise Unfit(f"{kind} has {len(fields)} fields, not {len(value)}")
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
    """A value as JSON. Raises Unfit where the shape does not allow it."""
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
    raise Unfit(f"it does not fit {shape}")


def first(kinds: Sequence[Shape], read: Callable[[Any], Any]) -> Any:
    """What the first of them reads. Raises Unfit where none does."""
    for one in kinds:
        try:
            return read(one)
        except Unfit:
            continue
    raise Unfit(f"it does not fit any of {kinds}")


def octets(value: bytes) -> str | dict[str, str]:
    """Bytes that nobody has a name for."""
    return value.hex() if len(value) <= HEX_BYTES_MAX else {"base64": base64.b64encode(value).decode("ascii")}


def utc(value: object) -> str | None:
    """The date of a time in milliseconds; None where it is none."""
    if not isinstance(value, int) or value not in TIMES_MS:
        return None
    return (EPOCH + timedelta(milliseconds=value)).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def state_value(key: bytes, value: bytes) -> Any:
    """What the state holds under a key."""
    digits = key.hex()
    prefix = digits[:APPLICATION_PREFIX_DIGITS] if digits.startswith(APPLICATION) else digits[:2]
    return _one_of(shapes().state.get(prefix, ()), value)


def _within(held: str, shape: Shape, value: Any) -> Any:
    """Bytes, or a list of bytes, that hold a value. Where they do not, they are shown as they are."""
    shown(shape, value)
    return _opened(held, value)


def _opened(held: str, value: Any) -> Any:
    if isinstance(value, tuple):
        return [_opened(held, one) for one in value]
    return None if value is None else _one_of((held,), value)


def _one_of(kinds: Sequence[str], raw: bytes) -> Any:
    try:
        return first(kinds, lambda kind: named(kind, raw))
    except Unfit:
        return octets(raw)


def _operation(said: dict[str, Any], fields: Mapping[str, Any]) -> None:
    said["body"] = _one_of(shapes().operations.get(fields["name"], ((), ()))[0], fields["body"])


def _event(said: dict[str, Any], fields: Mapping[str, Any]) -> None:
    said["data"] = _one_of(shapes().events.get(fields["kind"], ()), fields["data"])


def _state(said: dict[str, Any], fields: Mapping[str, Any]) -> None:
    if fields["value"] is not None:
        said["value"] = state_value(fields["key"], fields["value"])


def _verdict(said: dict[str, Any], fields: Mapping[str, Any]) -> None:
    """The verdict on a transaction that stands beside it."""
    if isinstance(said["leaf"], dict) and isinstance(said["transaction"], dict):
        said["leaf"] = verdict(fields["leaf"], said["transaction"])


def verdict(leaf: bytes, transaction: Mapping[str, Any]) -> dict[str, Any]:
    """A verdict with its results as they read: those of the transaction's operations, in their order. Raises Unfit."""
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
"""Types with bytes whose type another field names."""


def _is_whole(value: object, least: int | None, most: int | None) -> bool:
    if not isinstance(value, int) or isinstance(value, bool):
        return False
    return (least is None or value >= least) and (most is None or value <= most)


def _fits(value: bytes | str | tuple[Any, ...], least: int, most: int | None) -> bool:
    return len(value) >= least and (most is None or len(value) <= most)
