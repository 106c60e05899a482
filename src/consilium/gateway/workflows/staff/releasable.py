"""Find an institution's documents that are treated as sensitive only because their author has not labelled them N
(normal).

Adding that label releases a document. The ingestion pipeline then classifies the new version, and its result is final.
This preview keeps the portal from offering a release that would fail, or that would separate a letter from the
sensitive record that it was written for.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Any, Final

from consilium.contracts.kernel.classes import GENERAL
from consilium.formats.fhir.values import rewritten
from consilium.gateway.shared.charts.chart import Entry, OpenChart
from consilium.gateway.shared.charts.file_entries import is_plain_file
from consilium.ingest.classification.classifier import SourcedResource, classify
from consilium.ingest.classification.links import is_document
from consilium.ingest.classification.table import Table, network_table

_PDF_START: Final = "JVBER"
"""The beginning of a PDF file in Base64."""


def releasable_documents(
    chart: OpenChart, sensitive_ids: Collection[bytes], institution: bytes, table: Table | None = None
) -> list[bytes]:
    """Return the record ids of the documents that would stop being sensitive if labelled N (normal). This is
    CPU-heavy.
    """
    table = table or network_table()
    label = {"security": [{"system": table.confidentiality_system, "code": "N"}]}
    restricted_entries = [
        entry for entry in chart if entry.author == institution and entry.record in sensitive_ids
    ]
    # A file from `records send` is no resource, so it cannot get a label.
    stored_urls = [
        f"Binary/{entry.id}".encode()
        for entry in restricted_entries
        if entry.type == "Binary" and is_plain_file(entry)
    ]

    def is_candidate(entry: Entry) -> bool:
        is_fixed = entry.is_generated or any(url in entry.body for url in stored_urls)
        return is_document(entry.resource, table) and not (is_fixed or entry.resource["meta"].get("security"))

    relabelled_resources = [
        SourcedResource(
            None,
            rewritten(
                {**entry.resource, "meta": label} if is_candidate(entry) else entry.resource, _without_pdf
            ),
        )
        for entry in restricted_entries
    ]
    return [
        entry.record
        for entry, classification in zip(
            restricted_entries, classify(relabelled_resources, table), strict=True
        )
        if is_candidate(entry) and classification.classes == (GENERAL,)
    ]


def _without_pdf(value: Any) -> Any:
    """Replace a PDF file with an empty one, because reading it would delay every opening of the chart."""
    return "" if isinstance(value, str) and value.startswith(_PDF_START) else value
