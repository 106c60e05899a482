"""Apply the kick-off parameters `_type`, `_typeFilter` and `_elements` to a chart.

Source: HL7 FHIR Bulk Data Access 2.0.0, Export, "Query Parameters".
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace
from typing import Final

from consilium.formats.fhir import definitions
from consilium.gateway.bulk.export.copies import ExportableEntry
from consilium.gateway.charts.chart import OpenChart
from consilium.gateway.rest.responses import encode
from consilium.gateway.search.criteria import parse_criteria
from consilium.gateway.search.index import index_of
from consilium.gateway.search.matching import places
from consilium.gateway.search.projection import shown
from consilium.gateway.search.query import Query

_NEXT_FILTER: Final = re.compile(r",(?=[A-Z][A-Za-z]*\?)")
"""A comma that separates two searches. Any other comma separates the values of one search parameter."""


def split_filters(values: Iterable[str]) -> list[str]:
    """Return the searches in the values of `_typeFilter`."""
    return [one for value in values for one in _NEXT_FILTER.split(value)]


def is_root_element(text: str) -> bool:
    """Return whether a value of `_elements` names a root element, as `Patient.gender` and `gender` do."""
    kind, _, name = text.rpartition(".")
    return any(
        member.name.removesuffix("[x]") == name
        for one in definitions.resource_types()
        if kind in ("", one)
        for member in definitions.types()[one].members.values()
    )


class Selection:
    """The resources and elements that an export requests. An empty collection selects everything."""

    def __init__(
        self, types: Collection[str], filters: Sequence[str], elements: Sequence[str], base: str, now_ms: int
    ) -> None:
        self._types = types
        self._queries = [parse_criteria(one, "_typeFilter", base, now_ms) for one in filters]
        self._elements = elements

    @property
    def has_only_provenance(self) -> bool:
        """Whether Provenance is the only requested type."""
        return set(self._types) == {"Provenance"}

    def of(self, chart: OpenChart, copies: Iterable[ExportableEntry]) -> list[ExportableEntry]:
        """Return the selected ones among a chart's entries. This indexes the chart, so call it in a thread."""
        matches: dict[str, set[str]] = {}
        for query in self._queries:
            index = index_of(chart, query.type)
            found = (index.entries[one].id for one in places(chart, index, query.criteria))
            matches.setdefault(query.type, set()).update(found)
        return [
            one
            for one in copies
            if (not self._types or one.entry.type in self._types)
            and (one.entry.type not in matches or one.entry.id in matches[one.entry.type])
        ]

    def reduced(self, copy: ExportableEntry) -> ExportableEntry:
        """Return an entry with only the requested and the mandatory elements."""
        entry = copy.entry
        if not self._elements or entry.type not in definitions.resource_types():
            return copy
        names = tuple(one.removeprefix(f"{entry.type}.") for one in self._elements)
        resource = shown(entry.resource, Query(entry.type, elements=names))
        return replace(copy, entry=replace(entry, resource=resource, body=encode(resource)))
