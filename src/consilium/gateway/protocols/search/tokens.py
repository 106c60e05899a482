"""Token search for codes and identifiers, by system, code or both.

Each code is indexed under every form that a query can use, so a search is a lookup. Matching ignores case, as HL7
advises if a system's case sensitivity is unknown. Resource ids are case-sensitive.

Source: FHIR R4 search.html#token.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

from consilium.gateway.protocols.search.predicates import (
    ValuePredicate,
    bad_value,
    equal_to,
    remove_escapes,
    split,
)

Key = tuple[str | None, str | None]
"""A system and code. None matches anything, and an empty system matches only codes without one."""

_MEMBERS: Final[Mapping[str, tuple[str | None, str]]] = {
    "Coding": ("system", "code"),
    "Identifier": ("system", "value"),
    "ContactPoint": (None, "value"),
}


def read(element: Any, data_type: str, systems: Iterable[str] = ()) -> Iterator[Key]:
    """Yield an element's index keys. `systems` are the code systems that its binding implies."""
    if data_type == "CodeableConcept":
        for coding in element.get("coding", ()):
            yield from read(coding, "Coding")
    elif data_type in _MEMBERS:
        system_field, code_field = _MEMBERS[data_type]
        yield from _keys(element.get(system_field, ""), element.get(code_field))
    elif data_type == "boolean":
        yield from _keys("", "true" if element else "false")
    elif data_type == "id":
        yield None, str(element)
        yield "", str(element)
    else:
        yield from _keys("", element)
        for system in systems:
            yield system, element.casefold()
            yield system, None


def _keys(system: str, code: str | None) -> Iterator[Key]:
    if code is not None:
        folded_code = code.casefold()
        yield None, folded_code
        yield system, folded_code
    if system:
        yield system, None


def texts(element: Any, data_type: str) -> Iterator[str]:
    """Yield a code's display texts, for `:text`."""
    if data_type == "CodeableConcept":
        yield from (element[name] for name in ("text",) if name in element)
        for coding in element.get("coding", ()):
            yield from texts(coding, "Coding")
    elif data_type == "Coding" and "display" in element:
        yield element["display"]
    elif data_type == "Identifier" and "text" in element.get("type", ()):
        yield element["type"]["text"]


def typed_identifiers(element: Any, data_type: str) -> Iterator[tuple[str, str, str]]:
    """Yield an identifier's value with the system and code of each of its types, for `:of-type`."""
    if data_type == "Identifier" and "value" in element:
        for coding in element.get("type", {}).get("coding", ()):
            yield coding.get("system", ""), coding.get("code", "").casefold(), element["value"].casefold()


def parse_typed_identifier(text: str) -> ValuePredicate:
    """Parse `system|type|value`. Raises Refused `search.bad_value`."""
    parts = [remove_escapes(part) for part in split(text, "|")]
    if len(parts) != 3 or not all(parts):
        raise bad_value(text, "must have three parts: the system of the type, the type, and the value")
    return equal_to((parts[0], parts[1].casefold(), parts[2].casefold()))


def parse_token_predicate(text: str, *, exact_case: bool = False) -> ValuePredicate:
    """Parse `code`, `system|code`, `|code` or `system|`. Raises Refused `search.bad_value`."""
    parts = [remove_escapes(part) for part in split(text, "|")]
    if len(parts) > 2 or not any(parts):
        raise bad_value(text, "is not a token: write code, system|code, |code or system|")
    code = parts[-1] if exact_case else parts[-1].casefold()
    return equal_to((parts[0] if len(parts) == 2 else None, code or None))
