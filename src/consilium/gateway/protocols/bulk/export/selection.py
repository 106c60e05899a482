"""Apply the kick-off parameters `_type`, `_typeFilter` and `_elements` to a chart.

Source: HL7 FHIR Bulk Data Access 2.0.0, Export, "Query Parameters".
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace
from typing import Final

from consilium.formats.fhir import definitions
from consilium.gateway.protocols.bulk.export.copies import ExportableEntry
from consilium.gateway.protocols.rest.responses import encode
from consilium.gateway.protocols.search.criteria import parse_criteria
from consilium.gateway.protocols.search.index import index_of
from consilium.gateway.protocols.search.matching import selected_positions
from consilium.gateway.protocols.search.projection import subset_of
from consilium.gateway.protocols.search.query import Query
from consilium.gateway.shared.charts.chart import OpenChart

_NEXT_FILTER: Final = re.compile(r",(?=[A-Z][A-Za-z]*\?)")
"""A comma that separates two searches. Any other comma separates the values of one search parameter."""


def split_filters(values: Iterable[str]) -> list[str]:
    """Return the searches in the values of `_typeFilter`."""
    return [search for value in values for search in _NEXT_FILTER.split(value)]


def is_root_element(element_path: str) -> bool:
    """Return whether a value of `_elements` names a root element, as `Patient.gender` and `gender` do."""
    type_prefix, _, element_name = element_path.rpartition(".")
    return any(
        member.name.removesuffix("[x]") == element_name
        for resource_type in definitions.resource_types()
        if type_prefix in ("", resource_type)
        for member in definitions.types()[resource_type].members.values()
    )


class Selection:
    """The resources and elements that an export requests. An empty collection selects everything."""

    def __init__(
        self, types: Collection[str], filters: Sequence[str], elements: Sequence[str], base: str, now_ms: int
    ) -> None:
        self._types = types
        self._queries = [parse_criteria(type_filter, "_typeFilter", base, now_ms) for type_filter in filters]
        self._elements = elements

    @property
    def has_only_provenance(self) -> bool:
        """Whether Provenance is the only requested type."""
        return set(self._types) == {"Provenance"}

    def of(self, chart: OpenChart, copies: Iterable[ExportableEntry]) -> list[ExportableEntry]:
        """Return the entries that match the requested types and filters. This indexes the chart, so call it in a
        thread.
        """
        matching_ids_by_type: dict[str, set[str]] = {}
        for query in self._queries:
            index = index_of(chart, query.type)
            matching_ids = (
                index.entries[entry_index].id
                for entry_index in selected_positions(chart, index, query.criteria)
            )
            matching_ids_by_type.setdefault(query.type, set()).update(matching_ids)
        return [
            copy
            for copy in copies
            if (not self._types or copy.entry.type in self._types)
            and (
                copy.entry.type not in matching_ids_by_type
                or copy.entry.id in matching_ids_by_type[copy.entry.type]
            )
        ]

    def with_requested_elements(self, copy: ExportableEntry) -> ExportableEntry:
        """Return an entry with only the requested and the mandatory elements."""
        entry = copy.entry
        if not self._elements or entry.type not in definitions.resource_types():
            return copy
        element_names = tuple(element_path.removeprefix(f"{entry.type}.") for element_path in self._elements)
        resource = subset_of(entry.resource, Query(entry.type, elements=element_names))
        return replace(copy, entry=replace(entry, resource=resource, body=encode(resource)))
