"""Encode and decode canonical MessagePack, with types and size limits.

Types are frozen msgspec Structs, encoded as arrays in field order. The decoder stops at the first byte that the type
does not allow, so hostile input never grows into an untyped tree. MessagePack allows several encodings of one value
(longer integers, longer lengths), so this module rejects input unless `encode(decode(raw)) == raw`. Each value
therefore has one encoding, and hashes of raw bytes can be compared.

Source: the MessagePack specification, github.com/msgpack/msgpack/blob/master/spec.md.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Annotated, Any, Final

import msgspec

from consilium.ledger.errors import Refused

UINT_MAX = 2**63 - 1

Uint = Annotated[int, msgspec.Meta(ge=0, le=UINT_MAX)]
"""An unsigned integer that fits in a signed 64-bit integer."""
Bytes16 = Annotated[bytes, msgspec.Meta(min_length=16, max_length=16)]
Bytes32 = Annotated[bytes, msgspec.Meta(min_length=32, max_length=32)]
Bytes64 = Annotated[bytes, msgspec.Meta(min_length=64, max_length=64)]


class Wire(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, gc=False):
    """Base class of every value that is hashed, signed, stored or sent. It is encoded as an array of its fields in
    order.

    These values have no reference cycles and are very numerous, so the garbage collector does not track them.
    """


encode: Final[Callable[[Any], bytes]] = msgspec.msgpack.Encoder().encode
"""Return the canonical encoding of a Wire value, or of a plain list, int, bytes, str, bool or None."""


_decoders: dict[Any, msgspec.msgpack.Decoder[Any]] = {}


def _decoder(value_type: Any) -> msgspec.msgpack.Decoder[Any]:
    return _decoders.setdefault(value_type, msgspec.msgpack.Decoder(value_type, strict=True))


def decode_trusted[T](raw: bytes, value_type: type[T]) -> T:
    """Decode MessagePack that need not be canonical or bounded. Raises msgspec.DecodeError."""
    value: T = (_decoders.get(value_type) or _decoder(value_type)).decode(raw)
    return value


def fits(raw: bytes, kind: Any) -> bool:
    """Return whether encoded bytes satisfy the type's bounds. Constructing a Struct does not check them."""
    decoder = _decoders.get(kind) or _decoder(kind)
    try:
        decoder.decode(raw)
    except msgspec.DecodeError, UnicodeDecodeError:
        return False
    return True


def decode[T](raw: bytes, kind: type[T], bytes_max: int) -> T:
    """Decode exactly one value of `kind` from `raw`.

    Raises:
        Refused: `codec.oversized` if `raw` exceeds `bytes_max`, `codec.malformed` if it is not a value of that
            type, or `codec.not_canonical` if it is not the canonical encoding.
    """
    if len(raw) > bytes_max:
        raise Refused("codec.oversized", f"{_type_name(kind)} has {len(raw)} bytes; the limit is {bytes_max}")
    decoder = _decoders.get(kind) or _decoder(kind)
    try:
        value: T = decoder.decode(raw)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Refused("codec.malformed", f"not a valid {_type_name(kind)}: {error}") from None
    if encode(value) != raw:
        raise Refused("codec.not_canonical", f"{_type_name(kind)} is not canonically encoded")
    return value


def require_known(what: str, version: object, known: int) -> None:
    """Raise Refused `codec.newer_version` if `version` is newer than `known`, so that the data is not reported as
    damaged.
    """
    if isinstance(version, int) and version > known:
        raise Refused("codec.newer_version", f"{what} has version {version}; this program knows {known}")


def leading_version(raw: bytes) -> int | None:
    """Return the version number at the start of an encoded Wire value, or None if it does not start with a small
    integer.
    """
    return raw[1] if len(raw) > 1 and 0x91 <= raw[0] <= 0x9F and raw[1] < 0x80 else None


def parse_format_version(format_name: object, name: str) -> int | None:
    """Parse the version from a format name such as `name/1`, or return None if it does not match."""
    stated_name, _, version = str(format_name).partition("/")
    is_number = 0 < len(version) < 10 and all("0" <= character <= "9" for character in version)
    return int(version) if stated_name == name and is_number else None


def _type_name(value_type: Any) -> str:
    """Return a type's name for error messages. Unions have no `__name__`."""
    return getattr(value_type, "__name__", None) or str(value_type)
