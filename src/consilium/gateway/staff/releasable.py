"""Find an institution's documents that are restricted only because their author has not released them.

The ingestion pipeline classifies a released version again, and its result counts. This preview keeps the portal from
offering a release that would fail, or that would separate a letter from the sensitive record that it was written for.
"""

from __future__ import annotations

from collections.abc import Collection

from consilium.contracts.kernel.classes import GENERAL
from consilium.gateway.charts.chart import Entry, OpenChart
from consilium.ingest.classification.classifier import SourcedResource, classify
from consilium.ingest.classification.links import is_document
from consilium.ingest.classification.table import network_table


def releasable_documents(chart: OpenChart, sensitive: Collection[bytes], institution: bytes) -> list[bytes]:
    """Return the record ids of the documents and files that the label N would make general. This is CPU-heavy."""
    table = network_table()
    label = {"security": [{"system": table.confidentiality_system, "code": "N"}]}
    own = [one for one in chart if one.author == institution and one.record in sensitive]

    def is_candidate(entry: Entry) -> bool:
        return is_document(entry.resource, table) and not entry.resource["meta"].get("security")

    released = [
        SourcedResource(None, {**one.resource, "meta": label} if is_candidate(one) else one.resource)
        for one in own
    ]
    return [
        one.record
        for one, classified in zip(own, classify(released, table), strict=True)
        if is_candidate(one) and classified.classes == (GENERAL,)
    ]
