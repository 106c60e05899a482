"""Apply `formats.input_limits` to an HTTP request. Every reader of a body calls these functions."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

import msgspec

from consilium.formats import input_limits
from consilium.formats.fhir.strict_json import check_shape
from consilium.ledger.errors import Refused

NAME_CHARS_MAX: Final = 100


def check_texts(named_texts: Iterable[tuple[str, str]]) -> None:
    """Check the names and values of a query or a form. Raises Refused `gateway.bad_request`."""
    for name, text in named_texts:
        if problem := input_limits.text_problem(name):
            raise Refused("gateway.bad_request", f"the name of a parameter {problem}")
        if problem := input_limits.text_problem(text):
            raise Refused("gateway.bad_request", f"{name[:NAME_CHARS_MAX]} {problem}")


def check_no_nul(raw_json: bytes) -> None:
    """Raise Refused `gateway.bad_request` if a JSON body contains a NUL character."""
    if input_limits.has_nul(raw_json):
        raise Refused("gateway.bad_request", f"the body {input_limits.NUL_REASON}")


def check_json(raw: bytes) -> None:
    """Check a JSON body before it is parsed. Raises Refused `bundle.too_deep` or `gateway.bad_request`."""
    check_shape(raw, input_limits.DEPTH_MAX, len(raw))
    check_no_nul(raw)


def check_numbers[T](value: T) -> T:
    """Return a typed body or query. Raises Refused `gateway.bad_request` if a number in it is out of range."""
    if problem := input_limits.value_problem(value):
        raise Refused("gateway.bad_request", f"the request {problem}")
    return value


def decode_json[T](raw: bytes, decode: Callable[[bytes], T]) -> T:
    """Check and decode a JSON body.

    Raises:
        Refused: `bundle.too_deep` or `gateway.bad_request`.
        msgspec.ValidationError: If the body does not have the decoder's type.
    """
    check_json(raw)
    try:
        return decode(raw)
    except msgspec.ValidationError:
        raise
    except (msgspec.DecodeError, UnicodeDecodeError, ArithmeticError) as error:
        raise Refused("gateway.bad_request", f"the body is not valid UTF-8 JSON: {error}") from None
