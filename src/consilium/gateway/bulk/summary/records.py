"""Apply `formats.clinical.records` to the entries of an open chart."""

from __future__ import annotations

from functools import partial
from typing import Any

from consilium.formats.clinical import records
from consilium.formats.fhir.values import Resource
from consilium.gateway.charts.chart import Entry, OpenChart

Record = records.Record[Entry]


def find_resource(chart: OpenChart, url: str) -> Resource | None:
    """Return the resource that a relative URL names, or None."""
    resource_type, _, identifier = url.partition("/")
    entry = chart.find(resource_type, identifier)
    return None if entry is None else entry.resource


def resolve(container: Resource, reference: Any, chart: OpenChart) -> Resource | None:
    """Return the target of a Reference, which is either in the chart or contained in the resource."""
    return records.resolve(container, reference, partial(find_resource, chart))
