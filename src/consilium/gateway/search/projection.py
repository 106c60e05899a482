"""Apply `_summary` and `_elements` to resources, and tag the results as SUBSETTED.

Source: FHIR R4 search.html#_summary, search.html#_elements.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Mapping
from functools import cache
from importlib.resources import files
from typing import Any, Final

from consilium.formats.fhir import definitions
from consilium.gateway.charts.chart import Entry
from consilium.gateway.search.query import Query, parse
from consilium.ledger.errors import Refused

SUBSETTED: Final = {
    "system": "http://terminology.hl7.org/CodeSystem/v3-ObservationValue",
    "code": "SUBSETTED",
    "display": "Resource encoded in summary mode",
}
_ALWAYS: Final = frozenset({"resourceType", "id", "meta"})


def is_whole(query: Query, resource_type: str) -> bool:
    """Return whether this type is returned in full.

    `_elements` skips included types, and unknown types are never cut.
    """
    if resource_type not in definitions.resource_types():
        return True
    return query.summary == "false" and (not query.elements or resource_type != query.type)


def shown(resource: Mapping[str, Any], query: Query) -> dict[str, Any]:
    """Return the subset of a resource that the query requests."""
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


def subset_for_read(entry: Entry, given: Iterable[tuple[str, str]]) -> dict[str, Any] | None:
    """Return the subset that a read requests, or None for the whole resource. Raises Refused for a bad value."""
    query = parse(entry.type, [one for one in given if one[0] in ("_summary", "_elements")])
    if query.summary == "count":
        raise Refused("gateway.bad_request", "_summary=count applies only to searches")
    return None if is_whole(query, entry.type) else shown(entry.resource, query)


def _named(resource: Mapping[str, Any], kind: str, names: Collection[str]) -> dict[str, Any]:
    """Return the named elements and the mandatory ones. A choice element is named without its type suffix."""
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
    """Reduce a backbone element to its summary children."""
    if isinstance(value, list):
        return [_within(one, kind, above, summary) for one in value]
    return _summary(value, kind, above, summary) if isinstance(value, Mapping) else value


@cache
def _summaries() -> Mapping[str, frozenset[str]]:
    rows = json.loads((files(__package__) / "summaries_r4.json").read_text(encoding="utf-8"))
    return {kind: frozenset(paths) for kind, paths in rows.items()}
