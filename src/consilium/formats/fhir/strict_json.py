"""Parse bundles as strict JSON, and extract the original bytes of each resource.

Records store the bytes as received, including whitespace, escapes and the digits of `1.10`, which parsing loses.
The standard library therefore parses the values, and msgspec slices out each resource unchanged.

So that all parties read the same values, the parser requires UTF-8 and rejects duplicate keys, NaN, Infinity, lone
surrogates and trailing data. Depth and value count are checked before parsing. A leading byte order mark is skipped
(RFC 8259, section 8.1).

Source: RFC 8259; FHIR R4, json.html.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from decimal import Decimal, InvalidOperation
from itertools import accumulate
from typing import Any, Final, NoReturn

import msgspec

from consilium.ledger.errors import Refused

NUMBER_CHARS_MAX: Final = 400
NUMBER_EXPONENT_MAX: Final = 1_000
BYTE_ORDER_MARK: Final = b"\xef\xbb\xbf"

_STRING: Final = re.compile(rb'"[^"]*+"?')
"""Matches a string without escapes, even an unterminated one."""
_NOT_PUNCTUATION: Final = bytes(set(range(256)) - set(b'[]{},"'))
_SURROGATE: Final = re.compile(r"\\u[dD][89a-fA-F]")
_CONSTANT: Final = re.compile(r'"(?:[^"\\]|\\.)*+"|(?P<constant>-?Infinity|NaN)', re.DOTALL)
_NOT_BRACKETS: Final = bytes(set(range(256)) - set(b"[]{}"))
_STEP: Final = {ord("["): 1, ord("{"): 1, ord("]"): -1, ord("}"): -1}


class _Entry(msgspec.Struct):
    resource: msgspec.Raw = msgspec.Raw()


class _Bundle(msgspec.Struct):
    entry: list[_Entry] = []


_bundle_decoder: Final = msgspec.json.Decoder(_Bundle)
"""Created at import, because msgspec must not process a new type in two threads concurrently."""
_any_decoder: Final = msgspec.json.Decoder()


class _RepeatedMember(dict[str, Any]):
    """Marks an object with a duplicate key, so that its path can be reported after parsing."""

    name: str = ""


def read_json(raw: bytes, depth_max: int, values_max: int) -> Any:
    """Parse `raw` strictly; numbers with a fraction or exponent become Decimal.

    Raises Refused: `bundle.empty`, `bundle.not_utf8`, `bundle.too_deep`, `bundle.oversized` (values),
    `bundle.not_json`, `bundle.duplicate_key`.
    """
    if not raw.strip(b" \t\r\n"):
        raise Refused("bundle.empty", "the file contains only whitespace" if raw else "the file has 0 bytes")
    without_bom = raw.removeprefix(BYTE_ORDER_MARK)
    try:
        text = without_bom.decode("utf-8")
    except UnicodeDecodeError as error:
        position = error.start + len(raw) - len(without_bom)
        raise Refused("bundle.not_utf8", f"byte {position} is not UTF-8") from None
    check_shape(raw, depth_max, values_max)
    value = _parse(text)
    if _SURROGATE.search(text):
        _check_surrogates(text)
    return value


def parse_validated(raw: bytes) -> Any:
    """Return the same value as `json.loads`, but faster. It skips the strict checks of `read_json`."""
    try:
        return _any_decoder.decode(raw)
    except (
        msgspec.DecodeError,
        UnicodeError,
    ):  # The standard library accepts more, such as the number 1e999.
        return json.loads(raw)


def original_resources(raw: bytes) -> list[bytes]:
    """Return the original bytes of each entry's `resource`, or empty bytes if an entry has none.

    `raw` must have passed `read_json`, and its `entry` must be a list of objects.
    """
    bundle = _bundle_decoder.decode(raw.removeprefix(BYTE_ORDER_MARK))
    return [bytes(entry.resource) for entry in bundle.entry]


def check_shape(raw: bytes, depth_max: int, values_max: int) -> None:
    """Check the limits on depth and value count before parsing. Raises Refused `bundle.oversized`, `bundle.too_deep`.

    The limits also hold for invalid JSON: the patterns and the parser agree on string boundaries up to the first
    syntax error, at which the parser stops.
    """
    # These two escapes decide whether a quote ends a string. A pattern would take 90 bytes for each match.
    punctuation = raw.replace(b"\\\\", b"").replace(b'\\"', b"").translate(None, _NOT_PUNCTUATION)
    # Most strings are empty by now. Removing two adjacent quotes leaves every other character inside or outside.
    structure = _STRING.sub(b"", punctuation.replace(b'""', b""))
    value_count = structure.count(b",") + structure.count(b"[") + structure.count(b"{")
    if value_count > values_max:
        raise Refused(
            "bundle.oversized", f"the document has about {value_count} values; the limit is {values_max}"
        )
    depth = max(accumulate(map(_STEP.__getitem__, structure.translate(None, _NOT_BRACKETS))), default=0)
    if depth > depth_max:
        raise Refused("bundle.too_deep", f"the document nests {depth} levels deep; the limit is {depth_max}")


def _parse(text: str) -> Any:
    """Parse one JSON value. Raises Refused `bundle.not_json`, `bundle.duplicate_key`."""
    has_repeated = False

    def build_object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        nonlocal has_repeated
        members = dict(pairs)
        if len(members) == len(pairs):
            return members
        has_repeated = True
        return _mark_duplicate(members, pairs)

    decoder = json.JSONDecoder(
        object_pairs_hook=build_object,
        parse_float=parse_decimal,
        parse_int=_integer,
        parse_constant=_constant,
    )
    try:
        value = decoder.decode(text)
    except json.JSONDecodeError as error:
        location = f"line {error.lineno} column {error.colno}"
        raise Refused("bundle.not_json", f"{location}: {error.msg}") from None
    except _ConstantFound:
        raise Refused("bundle.not_json", _constant_message(text)) from None
    except ValueError as error:
        raise Refused("bundle.not_json", str(error)) from None
    if has_repeated:
        path, name = next(_duplicate_keys(value, ""))
        raise Refused("bundle.duplicate_key", f"{path or 'the document'}: duplicate key {name!r:.60}")
    return value


def _mark_duplicate(members: dict[str, Any], pairs: list[tuple[str, Any]]) -> _RepeatedMember:
    marked_object = _RepeatedMember(members)
    seen_names: set[str] = set()
    for name, _ in pairs:
        if name in seen_names:
            marked_object.name = name
            break
        seen_names.add(name)
    return marked_object


def _duplicate_keys(value: Any, path: str) -> Iterator[tuple[str, str]]:
    """Yield the path and name of each duplicate key, outermost first."""
    if isinstance(value, _RepeatedMember):
        yield path, value.name
    if isinstance(value, dict):
        for key, child in value.items():
            yield from _duplicate_keys(child, f"{path}.{key:.60}" if path else f"{key:.60}")
    elif isinstance(value, list):
        for position, child in enumerate(value):
            yield from _duplicate_keys(child, f"{path}[{position}]")


def _check_surrogates(text: str) -> None:
    """Reject lone surrogates. They are the only input that the standard library accepts and msgspec rejects."""
    try:
        msgspec.json.decode(text, type=msgspec.Raw)
    except msgspec.DecodeError:
        raise Refused(
            "bundle.not_json", "a string contains half of a surrogate pair, which is not a valid character"
        ) from None


def parse_decimal(text: str) -> Decimal:
    """Convert a JSON number with a fraction or an exponent. Raises ValueError if it is too long or too large."""
    if len(text) > NUMBER_CHARS_MAX:
        raise ValueError(f"a number has more than {NUMBER_CHARS_MAX} characters")
    try:
        number = Decimal(text)
    except InvalidOperation:
        raise ValueError("a number is out of range") from None
    if number and abs(number.adjusted()) > NUMBER_EXPONENT_MAX:
        raise ValueError("a number is out of range")
    return number


def _integer(text: str) -> int:
    if len(text) > NUMBER_CHARS_MAX:
        raise ValueError(f"a number has more than {NUMBER_CHARS_MAX} characters")
    return int(text)


class _ConstantFound(Exception):
    """The text has NaN or Infinity."""


def _constant(text: str) -> NoReturn:
    raise _ConstantFound


def _constant_message(text: str) -> str:
    """Return a message with the position of the first NaN or Infinity, which the parser does not report."""
    constant_match = next(match for match in _CONSTANT.finditer(text) if match["constant"])
    line, column = (
        text.count("\n", 0, constant_match.start()) + 1,
        constant_match.start() - text.rfind("\n", 0, constant_match.start()),
    )
    return f"line {line} column {column}: {constant_match['constant']} is not a valid JSON number"
