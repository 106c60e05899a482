"""Find the references through which a resource inherits another resource's sensitivity category.

An order reveals its reason, a report its results, and a bill its visit. A blood count, allergy or vaccination does
not reveal the visit at which it was recorded, and hiding it could cause harm. So *links* pass a category to any
resource, while *visit links* pass it only to notes, reports and bills.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from consilium.contracts.kernel.classes import GENERAL
from consilium.formats.fhir.values import parts
from consilium.ingest.classification.table import Table

_NAMED: Final = re.compile(r"(?:^|/)([A-Z][A-Za-z]+/[A-Za-z0-9.-]+)(?:/_history/[^/]+)?$")
"""Matches the type and id at the end of a reference, on any server."""


class SourcedResource(NamedTuple):
    """A resource and the fullUrl that it has in its bundle, if any."""

    full_url: str | None
    resource: Mapping[str, Any]


def is_document(resource: Mapping[str, Any], table: Table) -> bool:
    """Return whether a resource is a free-text note, letter or report. A report with structured results is not."""
    kind = str(resource.get("resourceType"))
    return kind in table.free_text and not any(
        resource.get(element) for element in table.structured_by.get(kind, ())
    )


def links_of(resource: Mapping[str, Any], table: Table) -> tuple[str, ...]:
    """Return the references through which the resource inherits categories, normalised by `plain_reference`."""
    found: list[str] = []
    _add_references(resource, link_elements(resource, table), found, inside=False)
    return tuple(dict.fromkeys(found))


def link_elements(resource: Mapping[str, Any], table: Table) -> frozenset[str]:
    """Return the names of the elements whose references are links in this resource."""
    kind = str(resource.get("resourceType"))
    if kind in table.visit_followers and (kind not in table.free_text or is_document(resource, table)):
        return table.links | table.visit_links
    return table.links


def plain_reference(reference: str) -> str:
    """Reduce a reference to `Type/id`, without server and version. Other forms are returned unchanged."""
    named = None if reference.startswith("urn:") else _NAMED.search(reference)
    return named.group(1) if named else reference


def targets(resources: Sequence[SourcedResource], table: Table) -> dict[str, int]:
    """Map each reference name to the index of a resource whose category others can inherit."""
    found: dict[str, int] = {}
    for index, one in enumerate(resources):
        for name in names_of(one, table):
            found.setdefault(name, index)
    return found


def names_of(sourced: SourcedResource, table: Table) -> list[str]:
    """Return the normalised names by which a resource can be referenced, or none if its category is never inherited."""
    full_url, resource = sourced
    kind, identifier = resource.get("resourceType"), resource.get("id")
    if kind in table.no_links_to:
        return []
    names = [] if full_url is None else [full_url, plain_reference(full_url)]
    names += [f"{kind}/{identifier}"] if isinstance(identifier, str) else []
    return names + _identifiers(resource.get("identifier"))


def named_classes(
    resources: Sequence[SourcedResource], classes: Sequence[tuple[int, ...]], table: Table
) -> dict[str, tuple[int, ...]]:
    """Map each reference name of the sensitive resources to their categories, for classifying later records."""
    found = zip(resources, classes, strict=True)
    return {name: own for one, own in found if own != (GENERAL,) for name in names_of(one, table)}


def _add_references(value: Any, links: frozenset[str], found: list[str], *, inside: bool) -> None:
    if isinstance(value, dict):
        if inside:
            reference = value.get("reference")
            if isinstance(reference, str):
                found.append(plain_reference(reference))
            found += _identifiers(value.get("identifier"))
        for name, item in value.items():
            if type(item) is not str and name != "meta":
                _add_references(item, links, found, inside=inside or name in links)
    elif isinstance(value, list):
        for item in value:
            _add_references(item, links, found, inside=inside)


def _identifiers(value: Any) -> list[str]:
    """Return `system|value` for each business identifier."""
    if value is None:
        return []
    return [
        f"{one['system']}|{one['value']}"
        for one in parts(value)
        if isinstance(one.get("system"), str) and isinstance(one.get("value"), str)
    ]
