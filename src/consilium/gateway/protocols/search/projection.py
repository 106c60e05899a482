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
from consilium.gateway.protocols.search.query import Query, parse
from consilium.gateway.shared.charts.chart import Entry
from consilium.ledger.errors import Refused

SUBSETTED: Final = {
    "system": "http://terminology.hl7.org/CodeSystem/v3-ObservationValue",
    "code": "SUBSETTED",
    "display": "Resource encoded in summary mode",
}
_ALWAYS: Final = frozenset({"resourceType", "id", "meta", "implicitRules", "modifierExtension"})
"""No subset omits these elements. The last two change the meaning of all others."""


def is_whole(query: Query, resource_type: str) -> bool:
    """Return whether the query returns resources of this type in full.

    `_elements` does not apply to included types, and a resource of an unknown type is never reduced.
    """
    if resource_type not in definitions.resource_types():
        return True
    return query.summary == "false" and (not query.elements or resource_type != query.type)


def subset_of(resource: Mapping[str, Any], query: Query) -> dict[str, Any]:
    """Return the subset of a resource that the query requests."""
    resource_type = resource["resourceType"]
    if query.elements:
        subset = _select_elements(resource, resource_type, query.elements)
    elif query.summary == "text":
        subset = _select_elements(resource, resource_type, ("text",))
    elif query.summary == "data":
        subset = {name: value for name, value in resource.items() if name != "text"}
    else:
        subset = _summary(resource, resource_type, "", _summaries().get(resource_type, frozenset()))
    meta = dict(resource.get("meta", {}))
    meta["tag"] = [*meta.get("tag", ()), SUBSETTED]
    return {"resourceType": resource_type, **subset, "meta": meta}


def subset_for_read(entry: Entry, query_pairs: Iterable[tuple[str, str]]) -> dict[str, Any] | None:
    """Return the subset that a read requests, or None for the whole resource. Raises Refused for a bad value."""
    query = parse(entry.type, [pair for pair in query_pairs if pair[0] in ("_summary", "_elements")])
    if query.summary == "count":
        raise Refused("gateway.bad_request", "_summary=count applies only to searches")
    return None if is_whole(query, entry.type) else subset_of(entry.resource, query)


def _select_elements(
    resource: Mapping[str, Any], resource_type: str, names: Collection[str]
) -> dict[str, Any]:
    """Return the named elements and the mandatory ones. A choice element is named without its type suffix."""
    type_definition = definitions.types()[resource_type]
    mandatory_names = {*_ALWAYS, *(name for group in type_definition.required for name in group)}
    return {
        name: value
        for name, value in resource.items()
        if name.removeprefix("_") in mandatory_names
        or _element_name(type_definition, name).removesuffix("[x]") in names
    }


def _element_name(type_definition: definitions.TypeDefinition, name: str) -> str:
    element = type_definition.members.get(name.removeprefix("_"))
    return "" if element is None else element.name


def _summary(
    value: Mapping[str, Any], type_name: str, path_prefix: str, summary_paths: Collection[str]
) -> dict[str, Any]:
    type_definition = definitions.types()[type_name]
    subset: dict[str, Any] = {}
    for name, child in value.items():
        path = path_prefix + _element_name(type_definition, name)
        if name in _ALWAYS:
            subset[name] = child
        elif path in summary_paths:
            element = type_definition.members[name.removeprefix("_")]
            subset[name] = (
                _summarise_backbone(child, element.type, f"{path}.", summary_paths)
                if "." in element.type
                else child
            )
    return subset


def _summarise_backbone(value: Any, type_name: str, path_prefix: str, summary_paths: Collection[str]) -> Any:
    """Reduce a backbone element to its summary children."""
    if isinstance(value, list):
        return [
            _summarise_backbone(repetition, type_name, path_prefix, summary_paths) for repetition in value
        ]
    return _summary(value, type_name, path_prefix, summary_paths) if isinstance(value, Mapping) else value


@cache
def _summaries() -> Mapping[str, frozenset[str]]:
    rows = json.loads((files(__package__) / "summaries_r4.json").read_text(encoding="utf-8"))
    return {resource_type: frozenset(paths) for resource_type, paths in rows.items()}
