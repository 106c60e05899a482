"""Which references of a resource carry a class to it, and which resource each of them names.

What was ordered, made or written for a sensitive thing tells of that thing: the order by its reason, the report by its
results, the bill by its visit. A blood count, an allergy or a vaccination tells nothing of the visit at which somebody
happened to record it, and a reader who misses it may do harm. So there are two kinds of elements: *links* carry a class
to whatever has them, *visit links* to notes, reports and bills alone.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from consilium.contracts.kernel.classes import GENERAL
from consilium.formats.fhir.values import parts
from consilium.ingest.classification.table import Table

_NAMED: Final = re.compile(r"(?:^|/)([A-Z][A-Za-z]+/[A-Za-z0-9.-]+)(?:/_history/[^/]+)?$")
"""The end of a reference that says type and id, whatever server it names."""


class Sourced(NamedTuple):
    """A resource and the fullUrl that it has in its bundle, if any."""

    full_url: str | None
    resource: Mapping[str, Any]


def is_document(resource: Mapping[str, Any], table: Table) -> bool:
    """Whether it is text of some length: a note, a letter, a report; not a laboratory's, which lists its results."""
    kind = str(resource.get("resourceType"))
    return kind in table.free_text and not any(
        resource.get(element) for element in table.structured_by.get(kind, ())
    )


def links_of(resource: Mapping[str, Any], table: Table) -> tuple[str, ...]:
    """The references by which the resource takes classes of others, by one plain name each (`plain_reference`)."""
    names = table.links
    kind = str(resource.get("resourceType"))
    if kind in table.visit_followers and (kind not in table.free_text or is_document(resource, table)):
        names |= table.visit_links
    return tuple(dict.fromkeys(_references(resource, names.__contains__)))


def plain_reference(reference: str) -> str:
    """`Type/id` of a reference that has it, without server and version; any other as it stands."""
    named = _NAMED.search(reference)
    return named.group(1) if named and not reference.startswith("urn:") else reference


def targets(resources: Sequence[Sourced], table: Table) -> dict[str, int]:
    """By each name under which others may refer to it, the index of a resource whose class others take."""
    found: dict[str, int] = {}
    for index, one in enumerate(resources):
        for name in names_of(one, table):
            found.setdefault(name, index)
    return found


def names_of(sourced: Sourced, table: Table) -> list[str]:
    """The plain names under which others may refer to a resource; none where others never take its class."""
    full_url, resource = sourced
    kind, identifier = resource.get("resourceType"), resource.get("id")
    if kind in table.no_links_to:
        return []
    names = [] if full_url is None else [full_url, plain_reference(full_url)]
    names += [f"{kind}/{identifier}"] if isinstance(identifier, str) else []
    return names + _identifiers(resource.get("identifier"))


def named_classes(
    resources: Sequence[Sourced], classes: Sequence[tuple[int, ...]], table: Table
) -> dict[str, tuple[int, ...]]:
    """The classes of those that are not general alone, by each name under which later records may refer to them."""
    found = zip(resources, classes, strict=True)
    return {name: own for one, own in found if own != (GENERAL,) for name in names_of(one, table)}


def _references(value: Any, is_link: Callable[[str], bool], inside: bool = False) -> Iterator[str]:
    if isinstance(value, list):
        for item in value:
            yield from _references(item, is_link, inside)
    elif isinstance(value, dict):
        if inside:
            reference = value.get("reference")
            if isinstance(reference, str):
                yield plain_reference(reference)
            yield from _identifiers(value.get("identifier"))
        for name, item in value.items():
            if isinstance(item, dict | list) and name != "meta":
                yield from _references(item, is_link, inside or is_link(name))


def _identifiers(value: Any) -> list[str]:
    """Names of a resource that is known by its business identifiers."""
    return [
        f"{one['system']}|{one['value']}"
        for one in parts(value)
        if isinstance(one.get("system"), str) and isinstance(one.get("value"), str)
    ]
