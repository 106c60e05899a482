"""String and URI search. Strings match by prefix, ignoring case and accents.

Source: FHIR R4 search.html#string.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from consilium.formats.text_search import folded as folded
from consilium.gateway.protocols.search.predicates import ValuePredicate, equal_to, remove_escapes

_PARTS: Final = {
    "HumanName": ("text", "family", "given", "prefix", "suffix"),
    "Address": ("text", "line", "city", "district", "state", "postalCode", "country"),
}


def read(element: Any, data_type: str) -> Iterator[str]:
    """Yield an element's strings unchanged."""
    if data_type not in _PARTS:
        yield element
        return
    for name in _PARTS[data_type]:
        part = element.get(name, ())
        yield from (text for text in ([part] if isinstance(part, str) else part) if text is not None)


def starting(text: str) -> ValuePredicate:
    """Match normalised strings that start with this text."""
    prefix = folded(remove_escapes(text))
    return ValuePredicate(lambda indexed_text: indexed_text.startswith(prefix))


def containing(text: str) -> ValuePredicate:
    """Match normalised strings that contain this text."""
    substring = folded(remove_escapes(text))
    return ValuePredicate(lambda indexed_text: substring in indexed_text)


def exactly(text: str) -> ValuePredicate:
    """Match strings that equal this text exactly."""
    return equal_to(remove_escapes(text))


def below(text: str) -> ValuePredicate:
    """Match this URI and the URIs below it (`:below`)."""
    parent_uri = remove_escapes(text)
    return ValuePredicate(
        lambda indexed_uri: indexed_uri == parent_uri or indexed_uri.startswith(parent_uri.rstrip("/") + "/")
    )


def above(text: str) -> ValuePredicate:
    """Match this URI and its ancestors (`:above`)."""
    child_uri = remove_escapes(text)
    return ValuePredicate(
        lambda indexed_uri: child_uri == indexed_uri or child_uri.startswith(indexed_uri.rstrip("/") + "/")
    )
