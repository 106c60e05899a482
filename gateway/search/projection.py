"""How much of a resource is shown: all, what HL7 counts as its summary, its text, or elements that the asker names.

What a type cannot do without is always there, and a tag says that the rest is left out.

Source: FHIR R4 search.html#_summary, search.html#_elements.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from functools import cache
from importlib.resources import files
from typing import Any, Final

from consilium.formats.fhir import definitions
from consilium.gateway.search.query import Query

SUBSETTED: Final = {
    "system": "http://terminology.hl7.org/CodeSystem/v3-ObservationValue",
    "code": "SUBSETTED",
    "display": "Resource encoded in summary mode",
}
_ALWAYS: Final = frozenset({"resourceType", "id", "meta"})


def is_whole(query: Query, resource_type: str) -> bool:
    """Whether resources of a type are shown as they are. What is included has other elements than those that a query
    names, and of a type that FHIR does not know nobody can tell its parts."""
    if resource_type not in definitions.resource_types():
        return True
    return query.summary == "false" and (not query.elements or resource_type != query.type)


def shown(resource: Mapping[str, Any], query: Query) -> dict[str, Any]:
    """The part of a resource that a query asks for."""
    kind = resource["resourceType"]
    if query.elements:
        part = _named(resource, kind, query.elements)
    elif query.summary == "text":
        part = _named(resource, kind, ("text",))
    elif query.summary == "data":
        part = {name: value for name, value in resource.items() if name != "text"}
    else:
        part = _summary(resource, kind, "", _summaries().get(kind, frozenset()))
    meta = dict(resource.get("meta", {}))
    meta["tag"] = [*meta.get("tag", ()), SUBSETTED]
    return {"resourceType": kind, **part, "meta": meta}


def _named(resource: Mapping[str, Any], kind: str, names: Collection[str]) -> dict[str, Any]:
    """These elements, by their names without a choice's type, and those that must be there."""
    known = definitions.types()[kind]
    wanted = {*_ALWAYS, *(name for group in known.required for name in group)}
    return {
        name: value
        for name, value in resource.items()
        if name.removeprefix("_") in wanted or _element(known, name).removesuffix("[x]") in names
    }


def _element(known: definitions.TypeDefinition, name: str) -> str:
    found = known.members.get(name.removeprefix("_"))
    return "" if found is None else found.name


def _summary(value: Mapping[str, Any], kind: str, above: str, summary: Collection[str]) -> dict[str, Any]:
    known = definitions.types()[kind]
    part: dict[str, Any] = {}
    for name, one in value.items():
        path = above + _element(known, name)
        if name in _ALWAYS:
            part[name] = one
        elif path in summary:
            element = known.members[name.removeprefix("_")]
            part[name] = _within(one, element.type, f"{path}.", summary) if "." in element.type else one
    return part


def _within(value: Any, kind: str, above: str, summary: Collection[str]) -> Any:
    """An element with elements of its own, of which some belong to the summary."""
    if isinstance(value, list):
        return [_within(one, kind, above, summary) for one in value]
    return _summary(value, kind, above, summary) if isinstance(value, Mapping) else value


@cache
def _summaries() -> Mapping[str, frozenset[str]]:
    rows = json.loads((files(__package__) / "summaries_r4.json").read_text(encoding="utf-8"))
    return {kind: frozenset(paths) for kind, paths in rows.items()}
