"""Apply `formats.clinical.records` to the entries of an open chart."""

from __future__ import annotations

from functools import partial
from typing import Any

from consilium.formats.clinical import records
from consilium.formats.fhir.values import Resource
from consilium.gateway.shared.charts.chart import Entry, OpenChart
from consilium.gateway.shared.charts.medication_states import find_resource

Record = records.Record[Entry]


def resolve(container: Resource, reference: Any, chart: OpenChart) -> Resource | None:
    """Return the target of a Reference, which is either in the chart or contained in the resource."""
    return records.resolve(container, reference, partial(find_resource, chart))
