"""String and URI search. Strings match by prefix, ignoring case and accents.

Source: FHIR R4 search.html#string.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from consilium.formats.text_search import folded as folded
from consilium.gateway.search.predicates import ValuePredicate, equal_to, remove_escapes

_PARTS: Final = {
    "HumanName": ("text", "family", "given", "prefix", "suffix"),
    "Address": ("text", "line", "city", "district", "state", "postalCode", "country"),
}


def read(value: Any, data_type: str) -> Iterator[str]:
    """Yield an element's strings unchanged."""
    if data_type not in _PARTS:
        yield value
        return
    for name in _PARTS[data_type]:
        part = value.get(name, ())
        yield from (one for one in ([part] if isinstance(part, str) else part) if one is not None)


def starting(text: str) -> ValuePredicate:
    """Match normalised strings that start with this text."""
    start = folded(remove_escapes(text))
    return ValuePredicate(lambda one: one.startswith(start))


def containing(text: str) -> ValuePredicate:
    """Match normalised strings that contain this text."""
    part = folded(remove_escapes(text))
    return ValuePredicate(lambda one: part in one)


def exactly(text: str) -> ValuePredicate:
    """Match strings that equal this text exactly."""
    return equal_to(remove_escapes(text))


def below(text: str) -> ValuePredicate:
    """Match this URI and the URIs below it (`:below`)."""
    start = remove_escapes(text)
    return ValuePredicate(lambda one: one == start or one.startswith(start.rstrip("/") + "/"))


def above(text: str) -> ValuePredicate:
    """Match this URI and its ancestors (`:above`)."""
    whole = remove_escapes(text)
    return ValuePredicate(lambda one: whole == one or whole.startswith(one.rstrip("/") + "/"))
