"""Codes, identifiers and the like: a system and a code, of which a query names both or one.

One code is several keys, one for each way in which a query may name it. So a search is a look-up. Upper and lower
case are the same, as HL7 advises where it is not known whether a system tells them apart; ids are taken as they are.

Source: FHIR R4 search.html#token.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

from consilium.gateway.search.wanting import Wanted, bad_value, equal_to, plain, split

Key = tuple[str | None, str | None]
"""System and code; None for one that the query leaves open, an empty system where there must be none."""

_MEMBERS: Final[Mapping[str, tuple[str | None, str]]] = {
    "Coding": ("system", "code"),
    "Identifier": ("system", "value"),
    "ContactPoint": (None, "value"),
}


def read(value: Any, data_type: str, systems: Iterable[str] = ()) -> Iterator[Key]:
    """The keys of an element. `systems` are those that its definition implies."""
    if data_type == "CodeableConcept":
        for coding in value.get("coding", ()):
            yield from read(coding, "Coding")
    elif data_type in _MEMBERS:
        of_system, of_code = _MEMBERS[data_type]
        yield from _keys(value.get(of_system, ""), value.get(of_code))
    elif data_type == "boolean":
        yield from _keys("", "true" if value else "false")
    elif data_type == "id":
        yield None, str(value)
        yield "", str(value)
    else:
        yield from _keys("", value)
        for system in systems:
            yield system, value.casefold()
            yield system, None


def _keys(system: str, code: str | None) -> Iterator[Key]:
    if code is not None:
        folded = code.casefold()
        yield None, folded
        yield system, folded
    if system:
        yield system, None


def texts(value: Any, data_type: str) -> Iterator[str]:
    """What people read beside a code, for `:text`."""
    if data_type == "CodeableConcept":
        yield from (value[name] for name in ("text",) if name in value)
        for coding in value.get("coding", ()):
            yield from texts(coding, "Coding")
    elif data_type == "Coding" and "display" in value:
        yield value["display"]
    elif data_type == "Identifier" and "text" in value.get("type", ()):
        yield value["type"]["text"]


def wanted(text: str, *, exact_case: bool = False) -> Wanted:
    """`code`, `system|code`, `|code` or `system|`. Raises Refused."""
    parts = [plain(part) for part in split(text, "|")]
    if len(parts) > 2 or not any(parts):
        raise bad_value(text, "is no token: write code, system|code, |code or system|")
    code = parts[-1] if exact_case else parts[-1].casefold()
    return equal_to((parts[0] if len(parts) == 2 else None, code or None))
